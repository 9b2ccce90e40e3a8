//! Carries out what the blocking commands of a worker ask for: their tries, and their replies.
//!
//! Invariant: a command is counted once, when it ends. The rules of its user are checked before each try.

use std::sync::atomic::Ordering;

use crate::blocking::delivery::leave;
use crate::blocking::execute::Tried;
use crate::blocking::worker::Parked;
use crate::execute::context::fail;
use crate::execute::deferred::Deferred;
use crate::execute::engine::Engine;
use crate::layout::{Layout, Tried as Ended};
use crate::net::transport::Transport;
use crate::session::{ConnectionId, Presence, Session};
use crate::shared::slow_log::excerpt;
use crate::users::shared::refused;
use crate::worker::connection::BySession;
use crate::worker::connections::Connections;
use crate::worker::dispatch::log_if_slow;
use annulus_command::spec::entry;
use annulus_command::users::error::{Forbidden, UserError};
use annulus_command::users::forbidden_of_command;
use annulus_command::{CommandError, Dialect};
use annulus_core::config::blocking::CLIENTS_PER_TURN_MAX;
use annulus_core::config::passing::LEASE_CHECK_INTERVAL;
use annulus_core::config::work;
use annulus_core::metrics::{ErrorKind, Timing};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Level, Timestamp};
use annulus_program::Outcome;
use annulus_program::wait::{Next, Unblocking, Wait};
use annulus_value::budget::Budget;

impl Connections {
    /// Adds a blocking command, whose connection already waits.
    pub(crate) fn park(&mut self, engine: &Engine, client: ConnectionId, wait: Box<Wait>) {
        engine.shared.waiters.waited_keys.fetch_add(wait.key_count(), Ordering::Relaxed);
        if let Some(connection) = self.slab.client_mut(client) {
            connection.working_bytes = wait.held_bytes();
            self.charge(client.slot);
        }
        let parked = Parked {
            client,
            wait,
            timer: None,
            is_counted: false,
            is_passed_over: false,
            tried_at: engine.now,
            tried_ns: 0,
        };
        self.blocked.parked.insert(client.session, parked);
        self.blocked.stir(engine, client.session);
    }

    /// Carries out CLIENT UNBLOCK; returns whether the client is blocked on this worker.
    pub(crate) fn unblock(&mut self, engine: &Engine, session: u64, unblocking: Unblocking) -> bool {
        let Some(parked) = self.blocked.parked.get_mut(&session).filter(|it| it.is_counted) else {
            return false;
        };
        parked.wait.unblock(unblocking);
        self.blocked.stir(engine, session);
        true
    }

    /// Attends to the clients that were woken or stirred, or whose time has come.
    #[cold]
    pub(crate) fn attend_blocked(&mut self, engine: &mut Engine, layout: &mut Layout) {
        let budget = std::mem::replace(&mut engine.budget, Budget::new(work::STEPS));
        // No try is made under rules that have been replaced.
        self.adopt_users(engine);
        for _ in 0..CLIENTS_PER_TURN_MAX {
            let due =
                self.blocked.timers.first().filter(|(at, _)| *at <= engine.now && !engine.budget.is_spent());
            let Some(&(_, session)) = due else { break };
            self.advance(engine, layout, session);
        }
        self.blocked.next_at = self.blocked.timers.first().map_or(Timestamp(u64::MAX), |(at, _)| *at);
        (engine.budget, engine.ends_turn) = (budget, false);
        engine.publishing.set_due(true);
    }

    /// Handles the tries that have ended in a cluster.
    pub(super) fn conclude_tries(&mut self, engine: &mut Engine, layout: &mut Layout) {
        for Ended { session, since, looked_at, result } in layout.take_tried(engine) {
            if let Some(parked) =
                self.blocked.parked.get_mut(&session).filter(|it| it.wait.waiter.since == since)
            {
                parked.note(engine, looked_at, result);
                self.advance(engine, layout, session);
            }
        }
    }

    /// Goes on with a command whose try has ended.
    pub(crate) fn conclude_try(
        &mut self,
        engine: &mut Engine,
        layout: &mut Layout,
        session: u64,
        result: Result<Outcome, CommandError>,
    ) {
        if let Some(parked) = self.blocked.parked.get_mut(&session) {
            parked.note(engine, 0, result);
            self.advance(engine, layout, session);
        }
    }

    /// Goes on with a command until it ends or must wait.
    fn advance(&mut self, engine: &mut Engine, layout: &mut Layout, session: u64) {
        while let Some(parked) = self.blocked.parked.get_mut(&session) {
            let connection = self.slab.client_mut(parked.client);
            let has_left = match connection.as_ref().map_or(Presence::Gone, |it| it.presence()) {
                Presence::Waits => false,
                // As in Valkey, a client that has closed its sending side gets what is there when its command arrives.
                Presence::Finished => parked.wait.is_blocked(),
                Presence::Gone => true,
            };
            match (parked.wait.next(engine.now, has_left), connection) {
                // The worker stirs all its waiters when it serves again.
                (Next::Try, Some(connection)) if self.passing.holds_tries() && parked.wait.is_blocked() => {
                    parked.count(engine, &mut connection.session);
                    return self.blocked.set_timer(session, None);
                }
                (Next::Try, Some(connection))
                    if parked.wait.is_blocked() && lacks_lease(engine, &connection.stream) =>
                {
                    if !std::mem::replace(&mut parked.is_passed_over, true) {
                        let wait = &parked.wait;
                        wait.registered()
                            .iter()
                            .for_each(|waited| leave(engine, layout, &waited.key, wait.waiter));
                    }
                    return self.blocked.set_timer(session, Some(engine.now.after(LEASE_CHECK_INTERVAL)));
                }
                (Next::Try, Some(connection))
                    if let Err(error) = engine.check_level(level_of(&connection.session, &parked.wait)) =>
                {
                    self.end(engine, session, Some(Err(error)));
                }
                (Next::Try, Some(connection)) => {
                    parked.is_passed_over = false;
                    let Some(forbidden) = forbidden(&connection.session, &parked.wait) else {
                        let client = parked.client;
                        if let Some(deferred) = parked.make_try(engine, layout, &connection.session) {
                            self.defer_try(engine, client, deferred);
                        }
                        continue;
                    };
                    connection.note_refusal(engine, connection.session.user_name(), refused(&forbidden));
                    self.end(engine, session, Some(Err(UserError::Forbidden(forbidden).into())));
                }
                (Next::Sleep(until), connection) => {
                    connection.into_iter().for_each(|it| parked.count(engine, &mut it.session));
                    return self.blocked.set_timer(session, until);
                }
                (Next::Reply(reply), _) => self.end(engine, session, Some(reply)),
                (Next::Close | Next::Try, _) => self.end(engine, session, None),
            }
        }
    }

    /// Ends a command with a reply, or else closes its connection.
    fn end(
        &mut self,
        engine: &mut Engine,
        session: u64,
        reply: Option<Result<Option<Vec<u8>>, CommandError>>,
    ) {
        let Some(parked) = self.blocked.remove(engine, session) else { return };
        let operation = parked.wait.id.0;
        let level = (!engine.has_all_keys).then_some(Level::Linearizable);
        let timing =
            Timing { queue_ns: 0, local_ns: 0, replicas_ns: parked.tried_ns, disk_ns: 0, flush_ns: 0 };
        engine.recorder.record_many(operation, level, &timing, 1);
        if let Some(Ok(Some(error))) = &reply
            && error.starts_with(b"-")
        {
            engine.recorder.error_reply(ErrorKind::State, Some(operation), error);
        }
        self.end_pause(engine, parked.client, |engine, session, output| {
            session.closing |= reply.is_none();
            session.awaits_all =
                matches!(reply, Some(Ok(Some(_)))) && level_of(session, &parked.wait) == Level::All;
            log_if_slow(engine, session, operation, parked.tried_ns / 1000, || {
                excerpt(&parked.wait.arguments())
            });
            if let Some(reply) = reply.as_ref().filter(|_| level.is_some() && entry(parked.wait.id).writes())
            {
                session.last_write =
                    session.last_write.after(level, reply.as_ref().map(drop).map_err(CommandError::kind));
            }
            match reply {
                Some(Ok(reply)) => output.give(reply.unwrap_or_else(|| Outcome::aborted(session.resp).reply)),
                Some(Err(error)) => fail(engine, output, Dialect::Resp(session.resp), operation, &error),
                None => {}
            }
        });
        self.blocked.left.push(parked.wait);
    }
}

impl Parked {
    /// Counts it among the blocked clients, once it has found nothing.
    fn count(&mut self, engine: &Engine, session: &mut Session) {
        if self.wait.is_blocked() && !std::mem::replace(&mut self.is_counted, true) {
            engine.shared.waiters.blocked_clients.fetch_add(1, Ordering::Relaxed);
            session.readiness.block();
        }
    }

    /// Makes the try that is due, or in a cluster starts it. Returns its program if that is deferred.
    fn make_try(
        &mut self,
        engine: &mut Engine,
        layout: &mut Layout,
        session: &Session,
    ) -> Option<Box<Deferred>> {
        self.tried_at = engine.time.now();
        match layout.make_try(engine, session, &mut self.wait)? {
            (_, Ok(Tried::Deferred(deferred))) => return Some(deferred),
            (looked_at, Ok(Tried::Ended(outcome))) => self.note(engine, looked_at, Ok(outcome)),
            (looked_at, Err(error)) => self.note(engine, looked_at, Err(error)),
        }
        None
    }

    fn note(&mut self, engine: &Engine, looked_at: usize, result: Result<Outcome, CommandError>) {
        self.tried_ns = engine.time.now().nanos_since(self.tried_at);
        self.wait.note(looked_at, result, engine.now);
    }
}

fn level_of(session: &Session, wait: &Wait) -> Level {
    wait.level.unwrap_or(session.context.level)
}

/// Whether the follower of a passed client may have given it up, so that an element for it would be lost.
fn lacks_lease(engine: &Engine, transport: &Transport) -> bool {
    seeded_bug!(WaiterServedWithoutLease => return false);
    matches!(transport, Transport::Circuit(circuit) if !circuit.has_lease(engine.time.now()))
}

/// What the user of a session may no longer do of its blocking command.
fn forbidden(session: &Session, wait: &Wait) -> Option<Forbidden> {
    let (level, budget) = (level_of(session, wait), &mut Budget::new(work::STEPS_OF_PERMISSION));
    forbidden_of_command(
        session.restricted_user()?,
        wait.id,
        &wait.arguments(),
        session.database(),
        level,
        budget,
    )
}
