//! Answers the handshake of a connection to the peer port, and gives the connection to the thread that serves it.
//!
//! Invariant: only the present process of a node is welcomed, except on a control link. Each thread bounds the number
//! and the time of its own callers.

use std::io;
use std::sync::atomic::Ordering;

use mio::{Interest, Token};

use crate::cluster::ClusterHandle;
use crate::messages::{ToControl, ToLayout, ToWorker};
use crate::{Clients, Shared};
use annulus_link::{LinkError, Wire};
use annulus_machine::sockets::{Registry, TcpStream};
use annulus_protocol::codec::addresses::decode_addresses;
use annulus_protocol::codec::handshake::{
    HANDSHAKE_BYTES, Handshake, LinkRefusal, Purpose, decode_handshake, encode_extended,
};
use annulus_protocol::codec::{Field, ProtocolError};
use annulus_reactor::net::stream::Stream;

/// The name of the other end in log lines.
pub const PEER: &str = "another node";

/// The first byte of a TLS connection (RFC 8446, section 5.1).
const TLS_HANDSHAKE: u8 = 22;

impl ClusterHandle {
    /// Registers an accepted socket, and begins TLS if the cluster uses it.
    pub fn open_caller(&self, mut socket: TcpStream, registry: &Registry, token: Token) -> io::Result<Wire> {
        registry.register(&mut socket, token, Interest::READABLE | Interest::WRITABLE)?;
        Stream::accept(socket, self.identity.get()).map(Wire::new)
    }

    /// Decodes a handshake, and answers it unless the control thread does. `judge` says whether this thread serves a
    /// purpose now, or returns `None` if it never does.
    pub fn greet_caller(
        &self,
        wire: &mut Wire,
        bytes: &[u8; HANDSHAKE_BYTES],
        judge: impl FnOnce(Purpose) -> Option<Result<(), LinkRefusal>>,
    ) -> Result<Handshake, LinkError> {
        let judged = match decode_handshake(bytes) {
            Ok(theirs) if matches!(theirs.purpose, Purpose::Control | Purpose::Join) => return Ok(theirs),
            Ok(theirs) => {
                let served = judge(theirs.purpose).ok_or(LinkError::Misplaced)?;
                served.and_then(|()| self.accept(&theirs, &wire.principal())).map(|()| theirs)
            }
            Err(_) if bytes[0] == TLS_HANDSHAKE => return Err(LinkError::Encrypted),
            Err(ProtocolError { field: Field::ProtocolVersion, .. }) => Err(LinkRefusal::Version),
            Err(error) => return Err(error.into()),
        };
        self.answer_caller(wire, judged.err(), &[])?;
        judged.map_err(LinkError::Refused)
    }

    /// Sends the welcome or the refusal.
    pub fn answer_caller(
        &self,
        wire: &mut Wire,
        refusal: Option<LinkRefusal>,
        extension: &[u8],
    ) -> io::Result<()> {
        // Without this, each answer would wait for the acknowledgement of the previous one.
        wire.socket().set_nodelay(true)?;
        let purpose = refusal.map_or(Purpose::Welcome, Purpose::Refused);
        wire.output().extend(encode_extended(&Handshake { purpose, ..self.own }, extension));
        wire.flush().map(drop)
    }

    /// If the control thread is overloaded, the connection ends, and the other node tries again.
    pub fn give_to_control(&self, stream: Stream, theirs: Handshake, extension: &[u8]) {
        let _ = self.control.send(ToControl::Serve(stream, theirs, decode_addresses(extension).collect()));
    }
}

/// Takes a connection out of a poll after its handshake, so that another thread can serve it.
pub fn detach(wire: Wire, registry: &Registry) -> Result<Stream, LinkError> {
    let mut stream = wire.into_stream().ok_or(LinkError::Hasty)?;
    registry.deregister(stream.socket())?;
    Ok(stream)
}

/// Gives a mux link or a single client to the worker with the fewest. If its mailbox is full, the connection ends.
pub fn give_to_worker(shared: &Shared, stream: Stream, theirs: &Handshake) {
    let Shared { clients: Clients { loads, .. }, mailboxes, mux_link_places, .. } = shared;
    if theirs.purpose == Purpose::MuxLink {
        let (worker, place) = mux_link_places.choose(theirs.node, mailboxes.len());
        return drop(
            mailboxes[worker]
                .send(ToWorker::Layout(ToLayout::ServeMuxLink(Box::new((stream, *theirs)), place))),
        );
    }
    let least = (0..loads.len()).min_by_key(|worker| loads[*worker].load(Ordering::Relaxed)).unwrap_or(0);
    loads[least].fetch_add(1, Ordering::Relaxed);
    if mailboxes[least].send(ToWorker::Layout(ToLayout::ServeProxied(Box::new(stream)))).is_err() {
        loads[least].fetch_sub(1, Ordering::Relaxed);
    }
}
