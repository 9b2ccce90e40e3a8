//! The tokens and the options of the sockets between a follower and the primary.

use crate::state::features::Connections;
use crate::state::proxying::MuxLink;
use crate::state::proxying::Side;
use annulus_link::mux_link::MuxLinkEnd;
use annulus_reactor::net::stream::Stream;
use mio::Token;

/// The token of the connection to the primary for the client in slot 0. Those of links are far above.
pub(super) const PROXY_SOCKETS: usize = 1 << 40;

/// The token of the first mux link, and that of the connection which becomes one.
pub(super) const MUX_LINKS: usize = 1 << 39;

pub(super) const OPENING: usize = MUX_LINKS - 1;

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

/// The token of the mux link that is added next.
pub(super) fn next_mux_link_token(connections: &Connections) -> Token {
    Token(MUX_LINKS + connections.service.proxy.mux_links.vacant_key())
}

/// Adds a mux link whose socket has that token, and returns its key.
pub(super) fn add_mux_link(connections: &mut Connections, mut stream: Stream, side: Side) -> usize {
    let peer = stream.socket().peer_addr().ok();
    connections.service.proxy.mux_links.insert(MuxLink {
        end: MuxLinkEnd::new(stream),
        peer,
        side,
        kills: None,
    })
}
