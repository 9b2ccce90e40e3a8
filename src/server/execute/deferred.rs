//! A program of a node with all keys that cannot end at once: it is large, or it is [hindered](super::hindrance).
//!
//! Invariant: it takes effect at one moment, like any program, and whether or not its client is still there. A large
//! one holds and claims its keys while a helper evaluates it, so other commands rarely outdate its result; after a few
//! evaluations it runs on its worker. No program waits for ever: one that others have passed a few times goes ahead of
//! them, and the try of a woken client waits for nothing. The worker resumes it whenever it is reminded.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::execute::commit::{Manner, carry_out};
use crate::execute::engine::Engine;
use crate::execute::hindrance::Hindrance;
use crate::execute::snapshot::{Claiming, Evaluated};
use crate::session::ConnectionId;
use crate::session::transaction::Watches;
use crate::shared::Shared;
use crate::shared::aside::Aside;
use crate::shared::holds::Ticket;
use annulus_command::CommandError;
use annulus_core::config::program::{EVALUATIONS_ASIDE_MAX, HELD_KEYS_MAX, SETBACKS_MAX};
use annulus_core::types::Timestamp;
use annulus_program::{Outcome, Program};

/// What a helper returns: the program, its result, and how long that took in nanoseconds.
type Returned = (Program, (Evaluated, Outcome), u64);

enum State {
    Hindered(Hindrance),
    Aside(Aside<Returned>),
}

/// Such a program.
pub(crate) struct Deferred {
    shared: Arc<Shared>,
    worker: usize,
    program: Program,
    watches: Watches,
    ticket: Ticket,
    state: State,
    /// How often a helper has evaluated it, and how often others have passed it.
    evaluations: u32,
    setbacks: u32,
    /// Bytes of memory that it takes while it waits.
    pub(crate) held_bytes: usize,
    /// The start of the turn in which its request was read.
    pub(crate) arrived: Timestamp,
    /// How long it has run, on any thread.
    pub(crate) spent_ns: u64,
}

impl Deferred {
    /// A program that [`carry_out`] has just left undone.
    #[cold]
    pub(crate) fn new(
        engine: &Engine,
        program: Program,
        watches: Watches,
        hindrance: Hindrance,
    ) -> Box<Self> {
        let worker = engine.publishing.worker;
        engine.shared.helpers.waiting[worker].fetch_add(1, Ordering::SeqCst);
        let mut deferred = Box::new(Self {
            shared: Arc::clone(&engine.shared),
            worker,
            held_bytes: size_of::<Self>() + program.commands.bytes(),
            program,
            watches,
            ticket: Ticket::default(),
            state: State::Hindered(hindrance),
            evaluations: 0,
            setbacks: 0,
            arrived: engine.now,
            spent_ns: 0,
        });
        deferred.queue(engine, hindrance);
        deferred
    }

    /// Has it wait for the keys that its last pass has used too. The last of them is the one that has hindered it.
    fn queue(&mut self, engine: &Engine, hindrance: Hindrance) {
        let hashes = &engine.workbench.hashes;
        self.state = State::Hindered(hindrance);
        if self.shared.holds.join(&mut self.ticket, &hashes[hashes.len().saturating_sub(HELD_KEYS_MAX)..]) {
            self.shared.remind_waiting();
        }
    }

    /// Goes on as far as it can, and returns its result if it has ended.
    pub(crate) fn resume(&mut self, engine: &mut Engine) -> Option<Result<Outcome, CommandError>> {
        loop {
            let hindrance = match &self.state {
                State::Hindered(hindrance) => *hindrance,
                State::Aside(aside) => {
                    let (program, (evaluated, outcome), spent_ns) = aside.take()?;
                    (self.program, self.spent_ns) = (program, self.spent_ns + spent_ns);
                    return self.commit(engine, evaluated, outcome);
                }
            };
            if !self.is_over(hindrance) {
                return None;
            }
            if hindrance == Hindrance::Large {
                self.put_aside(engine, None);
                return None;
            }
            let goes_ahead = self.ticket.holds()
                || matches!(hindrance, Hindrance::Claimed(_)) && self.setbacks > SETBACKS_MAX;
            let mut outcome = Outcome::default();
            match self.carry_out(engine, if goes_ahead { Manner::Ahead } else { Manner::Small }, &mut outcome)
            {
                Ok(Some(hindrance)) => self.queue(engine, hindrance),
                result => return Some(result.map(|_| outcome)),
            }
        }
    }

    /// Whether it need not wait for a hindrance any more.
    fn is_over(&mut self, hindrance: Hindrance) -> bool {
        let (Shared { holds, store, waiters, .. }, ticket) = (&*self.shared, &mut self.ticket);
        let is_reserved = |ticket: &Ticket| ticket.hashes().any(|hash| waiters.reservations.has(hash));
        match hindrance {
            Hindrance::Held => !holds.hinder(ticket),
            Hindrance::Claimed(claim) if store.claim_lasts(claim) => false,
            Hindrance::Claimed(_) => {
                self.setbacks += 1;
                true
            }
            Hindrance::Reserved if is_reserved(ticket) => {
                self.setbacks += 1;
                // Its hold keeps further pushes from reserving the key again.
                if self.setbacks > SETBACKS_MAX {
                    holds.take(ticket);
                }
                false
            }
            Hindrance::Reserved => true,
            Hindrance::Large if self.program.is_woken_try() => {
                holds.take(ticket);
                true
            }
            Hindrance::Large => holds.take(ticket) && !is_reserved(ticket),
        }
    }

    /// Stores the result of a helper. If that is outdated, it has the program evaluated again.
    fn commit(
        &mut self,
        engine: &mut Engine,
        evaluated: Evaluated,
        mut outcome: Outcome,
    ) -> Option<Result<Outcome, CommandError>> {
        let mut result = self.carry_out(engine, Manner::Evaluated(&evaluated), &mut outcome);
        let Evaluated { claiming, writes, hashes, .. } = evaluated;
        if writes.as_slice().len() > HELD_KEYS_MAX {
            // To free the writes takes about as long as to store them.
            self.shared.run_aside(self.worker, move |_| drop(writes));
        }
        if matches!(result, Ok(Some(_))) {
            if self.evaluations < EVALUATIONS_ASIDE_MAX {
                self.put_aside(engine, Some(claiming));
                return None;
            }
            outcome = Outcome::default();
            result = self.carry_out(engine, Manner::Whole { locks_all: hashes.is_none() }, &mut outcome);
        }
        drop(claiming);
        self.shared.remind_waiting();
        Some(result.map(|_| outcome))
    }

    fn carry_out(
        &mut self,
        engine: &mut Engine,
        manner: Manner<'_>,
        outcome: &mut Outcome,
    ) -> Result<Option<Hindrance>, CommandError> {
        let begun = engine.time.now();
        engine.read_clock();
        let result = carry_out(engine, &mut self.program, Some(&self.watches), manner, outcome);
        self.spent_ns += engine.time.now().nanos_since(begun);
        result
    }

    fn put_aside(&mut self, engine: &Engine, claiming: Option<Claiming>) {
        let (mut program, clock) = (mem::take(&mut self.program), engine.time);
        self.evaluations += 1;
        self.state = State::Aside(self.shared.run_aside(self.worker, move |shared| {
            let begun = clock.now();
            let result = Evaluated::of(&mut program, claiming, shared, clock);
            (program, result, clock.now().nanos_since(begun))
        }));
    }
}

impl Drop for Deferred {
    fn drop(&mut self) {
        self.shared.helpers.waiting[self.worker].fetch_sub(1, Ordering::SeqCst);
        if self.shared.holds.leave(&mut self.ticket) {
            self.shared.remind_waiting();
        }
    }
}

/// The request whose reply a deferred program makes.
pub(crate) struct DeferredRequest {
    pub(crate) deferred: Box<Deferred>,
    /// The operation for the metrics.
    pub(crate) operation: u16,
    /// The arguments, truncated for the slow log.
    pub(crate) excerpt: Vec<Vec<u8>>,
}

impl std::fmt::Debug for DeferredRequest {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("DeferredRequest").field("operation", &self.operation).finish_non_exhaustive()
    }
}

/// A deferred program with its connection.
pub(crate) struct WaitingProgram {
    pub(crate) client: ConnectionId,
    pub(crate) deferred: Box<Deferred>,
    /// The operation and the arguments of its request; `None` if it is a try of a blocking command.
    pub(crate) request: Option<(u16, Vec<Vec<u8>>)>,
}
