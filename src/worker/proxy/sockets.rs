//! The tokens and the options of the sockets between a follower and the primary.

use crate::state::features::Connections;
use crate::state::passage::Side;
use crate::state::passage::Trunk;
use annulus_link::trunk::TrunkEnd;
use annulus_reactor::net::stream::Stream;
use mio::Token;

/// The token of the connection to the primary for the client in slot 0. Those of links are far above.
pub(super) const PASSAGES: usize = 1 << 40;

/// The token of the first trunk, and that of the connection which becomes one.
pub(super) const TRUNKS: usize = 1 << 39;

pub(super) const OPENING: usize = TRUNKS - 1;

/// Lets one client's connection between nodes stay full for any time, because the primary does not read while the
/// client is blocked. Keepalive still detects a machine that has vanished.
pub(super) fn tolerate_full_buffers(stream: &mut Stream) {
    #[cfg(target_os = "linux")]
    if let Some(socket) = annulus_machine::sockets::real(stream.socket()) {
        let _ = socket2::SockRef::from(socket).set_tcp_user_timeout(None);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = stream;
}

/// The token of the trunk that is added next.
pub(super) fn next_trunk_token(connections: &Connections) -> Token {
    Token(TRUNKS + connections.service.passing.trunks.vacant_key())
}

/// Adds a trunk whose socket has that token, and returns its key.
pub(super) fn add_trunk(connections: &mut Connections, mut stream: Stream, side: Side) -> usize {
    let peer = stream.socket().peer_addr().ok();
    connections.service.passing.trunks.insert(Trunk { end: TrunkEnd::new(stream), peer, side, kills: None })
}
