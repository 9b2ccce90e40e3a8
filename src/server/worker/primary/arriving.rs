//! Makes an ordinary client of a connection that a follower has passed on.
//!
//! Invariant: no request runs before the session has arrived, and this node knows every change of users that the
//! follower knew. The client's address and certificate count, never those of the follower.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use mio::Token;

use super::tolerate_full_buffers;
use crate::command::CommandError;
use crate::command::users::DEFAULT_USER;
use crate::protocol::passed_session::decode_session;
use crate::server::execute::engine::Engine;
use crate::server::machine::sockets::Registry;
use crate::server::net::stream::Stream;
use crate::server::session::Session;
use crate::server::session::binding::Binding;
use crate::server::session::passed::Credentials;
use crate::server::session::readiness::Readiness;
use crate::server::worker::accept::{BOTH_WAYS, FIRST_CONNECTION, connections_max_for, host_of};
use crate::server::worker::connection::{Connection, Received};
use crate::server::worker::connections::{Connections, refuse_connection};
use crate::server::worker::passage::Passage;

impl Connections {
    /// Serves the connection of a follower, which was welcomed and is counted for this worker.
    #[cold]
    pub(in crate::server::worker) fn serve_passed(
        &mut self,
        engine: &mut Engine,
        registry: &Registry,
        mut stream: Stream,
    ) {
        let slot = self.slab.vacant_key();
        if let Err(error) = registry.register(stream.socket(), Token(slot + FIRST_CONNECTION), BOTH_WAYS) {
            tracing::warn!(%error, "cannot serve a connection");
            engine.shared.loads[self.index].fetch_sub(1, Ordering::Relaxed);
            return;
        }
        engine.recorder.totals.connections_accepted += 1;
        tolerate_full_buffers(&mut stream);
        let id = engine.shared.next_connection.fetch_add(1, Ordering::Relaxed);
        let mut session = Session::new(id, engine.now, false, false);
        session.set_binding(Binding::Unbound);
        session.readiness.wait(Readiness::AwaitsSession);
        let follower = stream.socket().peer_addr().ok();
        let connection = Connection::new(stream, follower, session, engine.now);
        // These credentials give no user.
        let credentials = Credentials { is_encrypted: true, certificate_names: Vec::new() };
        let passage = Some(Box::new(Passage::Arrived(credentials)));
        self.slab.insert(Connection { passage, readable: true, is_told_of_room: true, ..connection });
        self.queue(slot);
    }

    /// Reads the session that precedes a client's bytes, and continues it when it is complete.
    pub(super) fn receive_session(&mut self, engine: &mut Engine, slot: usize, space: &mut [u8]) {
        let connection = &mut self.slab[slot];
        while connection.readable && matches!(decode_session(connection.input.bytes()), Ok(None)) {
            let Received::Bytes(count) = connection.receive(space) else {
                connection.broken = true;
                return;
            };
            engine.recorder.totals.bytes_read += count as u64;
            connection.input.extend(&space[..count]);
        }
        match connection.continue_session(engine) {
            Ok(true) => self.admit_passed(engine, slot),
            Ok(false) => {}
            Err(why) => {
                connection.broken = true;
                self.note_cut(engine, slot, &why);
            }
        }
    }

    /// Holds a client whose address is now known to the limit of connections, which has already counted it.
    fn admit_passed(&mut self, engine: &mut Engine, slot: usize) {
        let (peer, protocol) = (self.slab[slot].peer, self.slab[slot].session.protocol);
        if engine.shared.connections()
            > connections_max_for(engine.shared.settings.connections_max(), host_of(peer))
        {
            engine.recorder.totals.connections_refused += 1;
            self.slab[slot].session.closing = true;
            let mut output = self.take_output(slot);
            refuse_connection(protocol, &CommandError::TooManyClients, output.bytes());
            self.send_unless_held(engine, slot, output);
        } else if engine.shared.traces.is_on() {
            self.trace(engine, slot);
        }
    }
}

impl Connection {
    /// Continues the session at the beginning of the input. Returns `false` if that has to wait, or why the connection
    /// must be closed.
    fn continue_session(&mut self, engine: &Engine) -> Result<bool, String> {
        let mut input = self.take_input();
        let users = engine.shared.users.current();
        let decoded = decode_session(input.bytes())
            .map_err(|error| format!("its follower sent no session: {error}"))?;
        let Some((passed, length)) =
            decoded.filter(|(passed, _)| passed.users_revision <= users.table.revision)
        else {
            self.broken |= self.finished || self.session.closing;
            self.input = input;
            return Ok(false);
        };
        self.peer = passed.peer;
        let account = users.get(passed.user.as_bytes());
        let account =
            account.filter(|it| passed.user == DEFAULT_USER || it.created_at == passed.user_created_at);
        let account = Arc::clone(account.ok_or("its user was deleted")?);
        let certificate_names = passed.certificate_names.iter().map(|name| (*name).to_owned()).collect();
        let credentials = Credentials { is_encrypted: passed.is_encrypted, certificate_names };
        self.passage = Some(Box::new(Passage::Arrived(credentials)));
        self.begin_session(&engine.shared);
        self.session.continue_passed(&passed, account);
        input.use_up(length);
        (self.input, self.session.readiness) = (input, Readiness::Ready);
        (self.active_at, self.received_at) = (engine.now, engine.now);
        Ok(true)
    }
}
