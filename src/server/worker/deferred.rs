//! The deferred requests of a worker on a node with all keys: resumes them, and replies when they have ended.
//!
//! Invariant: the connection waits, and keeps its later requests. The requests are resumed in the order of their
//! arrival, within a budget, and only after a reminder: a turn without one pays nothing for them.

use std::mem;

use crate::execute::context::fail;
use crate::execute::deferred::{Deferred, DeferredRequest, WaitingProgram};
use crate::execute::engine::Engine;
use crate::execute::flushes;
use crate::execute::programs::{count_error, reply_with};
use crate::execute::refusals::log_refusals;
use crate::layout::Layout;
use crate::session::transaction::Stage;
use crate::session::{ConnectionId, Presence};
use crate::worker::connection::BySession;
use crate::worker::connections::Connections;
use crate::worker::dispatch::log_if_slow;
use crate::worker::transactions::prepare_reply;
use annulus_command::CommandError;
use annulus_command::program_error::ProgramError;
use annulus_core::config::work;
use annulus_core::message::trace::{Culprit, WaitReason, Work};
use annulus_program::Outcome;
use annulus_store::Store;
use annulus_value::budget::Budget;

/// The last large command, which stands in for the holder of a key.
static LARGE: std::sync::Mutex<Option<Culprit>> = std::sync::Mutex::new(None);

impl Connections {
    /// Adds the program of a request, whose connection already waits.
    pub(super) fn defer_request(&mut self, engine: &Engine, client: ConnectionId, request: DeferredRequest) {
        let DeferredRequest { deferred, dialect, operation, excerpt } = request;
        if let Some(connection) = self.slab.client_mut(client) {
            connection.working_bytes = deferred.held_bytes;
            self.charge(client.slot);
        }
        self.deferred.push(WaitingProgram { client, deferred, request: Some((dialect, operation, excerpt)) });
        engine.shared.remind(self.index);
    }

    /// Adds a try of a blocking command.
    pub(crate) fn defer_try(&mut self, engine: &Engine, client: ConnectionId, deferred: Box<Deferred>) {
        self.deferred.push(WaitingProgram { client, deferred, request: None });
        engine.shared.remind(self.index);
    }

    /// Lets the programs go on that can.
    pub(crate) fn resume_deferred(&mut self, engine: &mut Engine, layout: &mut Layout) {
        let (budget, mut waiting) = (mem::replace(&mut engine.budget, Budget::new(work::STEPS)), Vec::new());
        for mut pending in mem::take(&mut self.deferred) {
            let result = if engine.budget.is_spent() { None } else { self.resume_one(engine, &mut pending) };
            match result {
                Some(result) => self.conclude(engine, layout, pending, result),
                None => waiting.push(pending),
            }
        }
        if engine.budget.is_spent() {
            engine.shared.remind(self.index);
        }
        // A blocking command may have made another try meanwhile.
        waiting.append(&mut self.deferred);
        (self.deferred, engine.budget, engine.ends_turn) = (waiting, budget, false);
    }

    fn resume_one(
        &mut self,
        engine: &mut Engine,
        pending: &mut WaitingProgram,
    ) -> Option<Result<Outcome, CommandError>> {
        let connection = self.slab.client(pending.client);
        connection.iter().for_each(|connection| connection.follow_unsaved(engine));
        Store::set_author(connection.and_then(|it| it.session.tracking()).map(|_| pending.client.session));
        let result = pending.deferred.resume(engine);
        Store::set_author(None);
        let sender = connection.map(|it| (&it.session, it.peer));
        if let Some((_, operation, words)) = pending.request.as_ref().filter(|_| pending.deferred.is_large) {
            *LARGE.lock().expect("it is not poisoned") =
                Some(engine.shared.culprit(*operation, words, sender));
        }
        engine.lap_at(engine.time.glance(), |engine| match &pending.request {
            Some((_, operation, words)) => engine.shared.culprit(*operation, words, sender),
            None => Work::Command.into(),
        });
        result
    }

    fn conclude(
        &mut self,
        engine: &mut Engine,
        layout: &mut Layout,
        pending: WaitingProgram,
        result: Result<Outcome, CommandError>,
    ) {
        let WaitingProgram { client, mut deferred, request } = pending;
        let (spent_us, arrived, written) =
            (deferred.spent_ns / 1000, deferred.arrived, deferred.take_output());
        if let Some((_, operation, words)) = request.as_ref().filter(|_| deferred.is_large) {
            let sender = self.slab.client(client).map(|it| (&it.session, it.peer));
            let culprit = engine.shared.culprit(*operation, words, sender);
            engine.record_wait(client.session, WaitReason::Helper, arrived..engine.now, Some(&culprit));
        } else {
            let culprit = LARGE.lock().expect("it is not poisoned").clone();
            engine.record_wait(client.session, WaitReason::Key, arrived..engine.now, culprit.as_ref());
        }
        if let (Ok(outcome), Some(actor)) = (&result, deferred.actor.take()) {
            flushes::audit(outcome, || actor);
        }
        // Another worker's part in a hand-over may have killed the script before this one has cancelled it.
        let is_killed = matches!(result, Err(CommandError::Program(ProgramError::Killed(_))));
        let is_cut_off = deferred.is_cancelled() && result.is_err() || is_killed && self.passing.hands_over();
        drop(deferred);
        if is_cut_off && self.presence(client) != Presence::Gone {
            self.cut_off(engine, client.slot);
        }
        // Each reply costs a write to a socket.
        engine.budget.charge(work::STEPS_PER_REPLY);
        // The worker then sends wake-ups and invalidations, and computes anew how long it may sleep.
        engine.publishing.set_due(true);
        let sender = self.slab.client(client).map(|it| (&it.session, it.peer));
        result.iter().for_each(|outcome| log_refusals(engine, sender, &outcome.refusals));
        if sender.is_some() {
            self.hold(engine, client.slot);
        }
        let Some((dialect, operation, excerpt)) = request else {
            return self.conclude_try(engine, layout, client.session, result);
        };
        self.record_late(engine, client, operation, arrived);
        self.end_pause(engine, client, |engine, session, output| {
            log_if_slow(engine, session, operation, spent_us, || excerpt);
            match result {
                result if session.stage() == Stage::Replying => {
                    match &result {
                        Ok(outcome) => outcome.selected.into_iter().for_each(|space| session.select(space)),
                        Err(error) => engine.recorder.error(error.kind(), Some(operation)),
                    }
                    prepare_reply(session, result);
                }
                Ok(_) if written.waiting_bytes() > 0 => output.append(written),
                Ok(mut outcome) => {
                    count_error(engine, &outcome, operation);
                    reply_with(&mut outcome, output);
                }
                Err(error) => fail(engine, output, dialect, operation, &error),
            }
        });
    }
}
