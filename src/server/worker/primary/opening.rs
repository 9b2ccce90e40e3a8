//! Opens a follower's connection to the primary for a client that waits.
//!
//! Invariant: no byte of the client is sent before the process that the role names has welcomed this node. Until then a
//! failure costs the client nothing but time, and the connection is tried again.

use std::io::{self, ErrorKind};
use std::sync::atomic::Ordering;

use mio::{Interest, Token};

use super::PASSAGES;
use crate::config::link::HANDSHAKE_TIMEOUT;
use crate::config::passing::RETRY_INTERVAL;
use crate::protocol::handshake::{Handshake, LinkRefusal, Purpose, decode_handshake, encode_handshake};
use crate::protocol::passed_session::encode_session;
use crate::server::execute::engine::Engine;
use crate::server::machine::process::spares_files_and_links;
use crate::server::machine::sockets::{Registry, TcpStream};
use crate::server::net::link::{LinkError, Wire};
use crate::server::net::stream::Stream;
use crate::server::session::readiness::Readiness;
use crate::server::shared::cluster::ClusterHandle;
use crate::server::shared::mirror::PrimaryAddress;
use crate::server::worker::connections::Connections;
use crate::server::worker::passage::{Opening, Passage, Upstream};
use crate::types::Timestamp;

impl Opening {
    fn begin(
        now: Timestamp,
        cluster: &ClusterHandle,
        primary: PrimaryAddress,
        registry: &Registry,
        token: Token,
    ) -> io::Result<Self> {
        let mut socket = TcpStream::connect(primary.peers)?;
        if !spares_files_and_links(&socket) {
            return Err(io::Error::other(
                "a client of a follower takes two files: raise the limit of open files",
            ));
        }
        registry.register(&mut socket, token, Interest::READABLE | Interest::WRITABLE)?;
        let mut wire = Wire::new(Stream::connect(socket, cluster.identity.get())?);
        wire.output().extend(encode_handshake(&Handshake { purpose: Purpose::Pass, ..cluster.own }));
        Ok(Self { wire, primary, deadline: now.after(HANDSHAKE_TIMEOUT) })
    }

    /// Goes on with the handshake, and returns whether it is complete.
    fn is_welcomed(&mut self, cluster: &ClusterHandle) -> Result<bool, LinkError> {
        let wire = &mut self.wire;
        if let Some(error) = wire.socket().take_error()? {
            return Err(error.into());
        }
        match wire.flush() {
            // An event follows when the socket is connected.
            Err(error) if error.kind() == ErrorKind::NotConnected => return Ok(false),
            result => _ = result?,
        }
        let ended = wire.receive();
        let Some((bytes, _)) = wire.take_handshake() else { return Ok(ended.map(|_| false)?) };
        let theirs = decode_handshake(&bytes)?;
        match theirs.purpose {
            Purpose::Welcome => cluster.accept(&theirs, &wire.principal()).map_err(LinkError::Refused)?,
            Purpose::Refused(reason) => return Err(LinkError::Refused(reason)),
            _ => return Err(LinkError::Misplaced),
        }
        if (theirs.node, theirs.process_id) != (self.primary.node, self.primary.process_id) {
            return Err(LinkError::Refused(LinkRefusal::OtherProcess));
        }
        ended?;
        wire.socket().set_nodelay(true)?;
        Ok(true)
    }
}

impl Connections {
    /// Sees to it that a connection to `primary` is being opened for a client, or will be after a pause.
    pub(super) fn open_passage(
        &mut self,
        engine: &Engine,
        registry: &Registry,
        slot: usize,
        primary: PrimaryAddress,
    ) {
        let Some(cluster) = &engine.shared.cluster else { return };
        match self.slab[slot].passage.as_deref() {
            Some(Passage::Opening(opening)) if engine.now < opening.deadline => {
                self.primary.attend_by(opening.deadline);
            }
            Some(_) => self.fail_opening(engine.now, slot, &LinkError::Kernel(ErrorKind::TimedOut.into())),
            None if engine.now < self.primary.retry_at => self.primary.attend_by(self.primary.retry_at),
            None => match Opening::begin(engine.now, cluster, primary, registry, Token(PASSAGES + slot)) {
                Ok(opening) => {
                    self.primary.attend_by(opening.deadline);
                    self.slab[slot].passage = Some(Box::new(Passage::Opening(Box::new(opening))));
                }
                Err(error) => self.fail_opening(engine.now, slot, &error.into()),
            },
        }
    }

    /// Goes on with the handshake for a client, and passes the client on when that is complete.
    pub(super) fn greet_primary(&mut self, engine: &Engine, slot: usize) {
        let (connection, shared) = (&mut self.slab[slot], &engine.shared);
        let (Some(Passage::Opening(opening)), Some(cluster)) =
            (connection.passage.as_deref_mut(), &shared.cluster)
        else {
            return;
        };
        if connection.session.closing || shared.stopping.load(Ordering::Relaxed) {
            return self.primary.attend_by(engine.now);
        }
        match opening.is_welcomed(cluster) {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => return self.fail_opening(engine.now, slot, &error),
        }
        let Some(Passage::Opening(opening)) = connection.passage.take().map(|passage| *passage) else {
            return;
        };
        let Opening { wire, primary, .. } = *opening;
        let Some(stream) = wire.into_stream() else {
            return self.fail_opening(engine.now, slot, &LinkError::Hasty);
        };
        let (credentials, revision) = (connection.credentials(), shared.users.current().table.revision);
        let session = encode_session(&connection.session.to_passed(connection.peer, &credentials, revision));
        connection.passage = Some(Box::new(Passage::Open(Upstream::new(stream, primary, session))));
        connection.session.readiness = Readiness::PassedOn;
    }

    fn fail_opening(&mut self, now: Timestamp, slot: usize, error: &LinkError) {
        self.slab[slot].passage = None;
        self.primary.retry_at = now.after(RETRY_INTERVAL);
        self.primary.attend_by(self.primary.retry_at);
        let is_usual_in_failover = match error {
            LinkError::Kernel(kernel) => error.is_goodbye() || kernel.kind() == ErrorKind::ConnectionRefused,
            other => matches!(other, LinkError::Refused(LinkRefusal::OtherProcess)),
        };
        if !is_usual_in_failover {
            self.limited_log.log_client(now, "cannot reach the primary for", self.slab[slot].peer, error);
        }
    }
}
