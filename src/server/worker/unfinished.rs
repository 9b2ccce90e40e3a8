//! Commands that take several turns.
//!
//! Invariant: all of a worker's unfinished commands share a [`Budget`] per turn and continue in turn, so that none
//! delays other clients; new requests have a separate budget. The connection waits, and keeps its later requests. A
//! command is cancelled when its client is gone, and a bounded time after the client has closed its sending side.

use std::collections::VecDeque;

use crate::execute::context::fail;
use crate::execute::engine::Engine;
use crate::execute::long_running::Unfinished;
use crate::session::{ConnectionId, Presence};
use crate::shared::found_store::FoundStore;
use crate::worker::connection::BySession;
use crate::worker::connections::Connections;
use crate::worker::dispatch::log_if_slow;
use annulus_command::CommandError;
use annulus_core::config::work;
use annulus_core::types::{Level, Timestamp};
use annulus_value::budget::{Budget, Progress};

/// The unfinished command of a connection.
struct UnfinishedRequest {
    client: ConnectionId,
    unfinished: Box<Unfinished>,
    store: FoundStore,
    /// The start of the turn in which its request was read.
    arrived: Timestamp,
    /// When the client was first seen to have closed its sending side.
    closed_since: Option<Timestamp>,
}

impl UnfinishedRequest {
    /// Whether it must be cancelled at `now`, although the client may still wait for the reply.
    fn is_overdue(&mut self, now: Timestamp) -> bool {
        now >= self.closed_since.get_or_insert(now).after(work::AFTER_CLOSE)
    }
}

/// The unfinished commands of a worker; the first one continues next.
#[derive(Default)]
pub(super) struct UnfinishedCommands(VecDeque<UnfinishedRequest>);

impl UnfinishedCommands {
    /// Number of commands.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether every command is finished.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether any command can continue at once.
    #[inline]
    pub(super) fn can_continue(&self) -> bool {
        !self.0.is_empty() && self.0.iter().any(|pending| !pending.unfinished.work.awaits_helper())
    }

    /// Adds the rest of a command, whose connection already waits.
    pub(super) fn add(&mut self, client: ConnectionId, unfinished: Box<Unfinished>, engine: &Engine) {
        let (store, arrived) = (FoundStore::of(&engine.shared), engine.now);
        self.0.push_back(UnfinishedRequest { client, unfinished, store, arrived, closed_since: None });
    }

    /// Continues the commands, one part of each, until the turn's budget is spent.
    #[inline]
    pub(super) fn resume(&mut self, engine: &mut Engine, connections: &mut Connections) {
        if !self.0.is_empty() {
            self.resume_each(engine, connections);
        }
    }

    #[cold]
    fn resume_each(&mut self, engine: &mut Engine, connections: &mut Connections) {
        for _ in 0..self.0.len() {
            if engine.budget.is_spent() {
                break;
            }
            let Some(pending) = self.0.pop_front() else { break };
            let (client, operation, arrived) =
                (pending.client, pending.unfinished.operation, pending.arrived);
            match resume_one(pending, engine, connections) {
                Some(pending) => self.0.push_back(pending),
                None => connections.record_late(engine, client, operation, arrived),
            }
        }
        // Otherwise requests about long values would wait as long as any command is unfinished.
        engine.budget = Budget::new(work::STEPS);
        engine.ends_turn = false;
    }
}

/// Runs a part of a command; returns it if it is unfinished.
fn resume_one(
    mut pending: UnfinishedRequest,
    engine: &mut Engine,
    connections: &mut Connections,
) -> Option<UnfinishedRequest> {
    let slot = pending.client.slot;
    match connections.presence(pending.client) {
        Presence::Waits => {}
        Presence::Finished if !pending.is_overdue(engine.now) => {}
        Presence::Gone if connections.slab.client(pending.client).is_none() => {
            return None;
        }
        Presence::Finished | Presence::Gone => {
            give_up(engine, connections, slot);
            return None;
        }
    }
    let begun = engine.time.now();
    let result = pending.unfinished.work.resume(engine);
    connections.hold(engine, slot);
    let (now, Unfinished { operation, excerpt, spent_ns, .. }) =
        (engine.time.now(), &mut *pending.unfinished);
    *spent_ns += now.nanos_since(begun);
    let sender = Some((&connections.slab[slot].session, connections.slab[slot].peer));
    engine.lap_if_long(begun..now, |engine| engine.shared.culprit(*operation, excerpt, sender));
    let held_bytes =
        if result == Ok(Progress::Unfinished) { pending.unfinished.work.held_bytes() } else { 0 };
    let connection = &mut connections.slab[slot];
    // Each request of a batch may name a level.
    connection.session.awaits_all |= engine.named_level.take() == Some(Level::All);
    // A waiting client is not idle.
    connection.active_at = engine.now;
    if connection.working_bytes != held_bytes {
        connection.working_bytes = held_bytes;
        if held_bytes > 0 {
            // If the connection exceeds the memory limit it is closed here, and the command is cancelled in the next
            // turn.
            connections.settle(engine, slot);
        }
    }
    match result {
        Ok(Progress::Unfinished) => return Some(pending),
        Ok(Progress::Done) => {
            let error = pending.store.check(&engine.shared).err();
            finish(pending, error, engine, connections);
        }
        Err(error) => finish(pending, Some(error), engine, connections),
    }
    None
}

/// Closes a connection whose command was cancelled.
fn give_up(engine: &mut Engine, connections: &mut Connections, slot: usize) {
    let connection = &mut connections.slab[slot];
    connection.working_bytes = 0;
    if connection.half_closed_since.is_none() {
        connection.session.readiness.end_pause();
        connection.broken |= !connection.session.closing;
        connections.settle(engine, slot);
    }
}

/// Writes the reply to a finished command, or its error.
fn finish(
    pending: UnfinishedRequest,
    error: Option<CommandError>,
    engine: &mut Engine,
    connections: &mut Connections,
) {
    let Unfinished { mut work, dialect, operation, excerpt, spent_ns } = *pending.unfinished;
    connections.end_pause(engine, pending.client, |engine, session, output| {
        log_if_slow(engine, session, operation, spent_ns / 1000, || excerpt);
        match error {
            Some(error) => fail(engine, output, dialect, operation, &error),
            None => {
                work.change_session(session);
                work.answer(output);
            }
        }
    });
}
