//! A connection that a follower opens to its primary, until both have introduced themselves.
//!
//! Invariant: only the process that the topology log has chosen is accepted. It sends nothing after its handshake
//! before the follower has spoken.

use std::io::ErrorKind;
use std::time::Duration;

use mio::{Interest, Token};

use crate::host::Host;
use annulus_core::types::Timestamp;
use annulus_link::config::HANDSHAKE_TIMEOUT;
use annulus_link::{LinkError, Wire};
use annulus_machine::sockets::{Event, Registry, TcpStream};
use annulus_protocol::codec::handshake::{
    Handshake, LinkRefusal, Purpose, decode_handshake, encode_handshake,
};
use annulus_reactor::net::stream::Stream;
use annulus_shared::cluster::callers::detach;
use annulus_shared::mirror::PrimaryAddress;

/// The pause before a follower connects to its primary again.
const RECONNECT_PAUSE: Duration = Duration::from_millis(25);

pub(super) struct Dialing {
    primary: PrimaryAddress,
    purpose: Purpose,
    token: Token,
    /// The present attempt.
    wire: Option<Box<Wire>>,
    /// When that attempt is given up, or when the next one begins.
    pub(super) due_at: Timestamp,
    /// Whether an attempt has shown that the primary's process is not at its address.
    pub(super) is_refused: bool,
}

impl Dialing {
    pub(super) const fn new(primary: PrimaryAddress, purpose: Purpose, token: Token) -> Self {
        Self { primary, purpose, token, wire: None, due_at: Timestamp(0), is_refused: false }
    }

    pub(super) fn on_event(&mut self, event: &Event) {
        self.wire.iter_mut().filter(|_| event.token() == self.token).for_each(|wire| wire.on_event(event));
    }

    /// Takes the next step. The connection that it returns is not registered with any poll.
    pub(super) fn poll(&mut self, host: &Host, registry: &Registry, now: Timestamp) -> Option<Stream> {
        let outcome = match self.wire {
            None if now < self.due_at => return None,
            None => self.connect(host, registry, now).map(|()| None),
            Some(_) => self.greet(host, registry, now),
        };
        outcome.unwrap_or_else(|error| {
            self.is_refused |= match error {
                LinkError::Kernel(error) => error.kind() == ErrorKind::ConnectionRefused,
                error => matches!(error, LinkError::Refused(LinkRefusal::Cluster)),
            };
            self.wire = None;
            self.due_at = now.after(RECONNECT_PAUSE);
            None
        })
    }

    fn connect(&mut self, host: &Host, registry: &Registry, now: Timestamp) -> Result<(), LinkError> {
        let mut socket = TcpStream::connect(self.primary.peers)?;
        registry.register(&mut socket, self.token, Interest::READABLE | Interest::WRITABLE)?;
        let mut wire = Box::new(Wire::new(Stream::connect(socket, host.cluster.identity.get())?));
        wire.output().extend(encode_handshake(&Handshake { purpose: self.purpose, ..host.cluster.own }));
        self.wire = Some(wire);
        self.due_at = now.after(HANDSHAKE_TIMEOUT);
        Ok(())
    }

    fn greet(
        &mut self,
        host: &Host,
        registry: &Registry,
        now: Timestamp,
    ) -> Result<Option<Stream>, LinkError> {
        let Some(wire) = &mut self.wire else { return Ok(None) };
        if let Some(error) = wire.socket().take_error()? {
            return Err(error.into());
        }
        if now >= self.due_at {
            return Err(LinkError::NoHandshake);
        }
        match wire.flush() {
            Err(error) if error.kind() == ErrorKind::NotConnected => return Ok(None),
            flushed => _ = flushed?,
        }
        let ended = wire.receive();
        let Some((bytes, _)) = wire.take_handshake() else { return Ok(ended.map(|_| None)?) };
        let theirs = decode_handshake(&bytes)?;
        self.is_refused |= theirs.process_id != self.primary.process_id;
        match theirs.purpose {
            Purpose::Refused(reason) => return Err(LinkError::Refused(reason)),
            Purpose::Welcome if theirs.process_id == self.primary.process_id => {
                host.cluster.accept(&theirs, &wire.principal()).map_err(LinkError::Refused)?;
            }
            _ => return Err(LinkError::Misplaced),
        }
        wire.socket().set_nodelay(true)?;
        self.due_at = now;
        self.wire.take().map(|wire| detach(*wire, registry)).transpose()
    }
}
