//! A program of a standalone node that cannot end at once: it is large, or it writes a key that a large one holds.
//!
//! Invariant: it takes effect at one moment, like any program, and whether or not its client is still there. A large
//! one holds its keys while a helper evaluates it, so other programs cannot outdate its result. Plain commands such as
//! DEL can; after a few evaluations it therefore runs on its worker. The worker resumes it whenever it is reminded.

use std::mem;
use std::sync::Arc;

use crate::command::CommandError;
use crate::config::program::{EVALUATIONS_ASIDE_MAX, TIME_MAX_STANDALONE};
use crate::program::{Outcome, Program};
use crate::server::execute::engine::Engine;
use crate::server::execute::environment::Node;
use crate::server::execute::programs::{Hindrance, Manner, carry_out};
use crate::server::execute::snapshot::Evaluated;
use crate::server::session::transaction::Watches;
use crate::server::shared::Shared;
use crate::server::shared::aside::Aside;
use crate::server::shared::holds::Ticket;

/// What a helper returns: the program, its result, and how long that took in nanoseconds.
type Returned = (Program, Option<(Evaluated, Outcome)>, u64);

enum State {
    /// It waits until none of its keys is held.
    Held,
    /// It waits for its turn to hold them.
    Large,
    Aside(Aside<Returned>),
}

/// Such a program.
pub(crate) struct Deferred {
    shared: Arc<Shared>,
    program: Program,
    watches: Watches,
    ticket: Ticket,
    state: State,
    /// How often a helper has evaluated it.
    evaluations: u32,
    /// Bytes of memory that it takes while it waits.
    pub(crate) held_bytes: usize,
    /// How long it has run, on any thread.
    pub(crate) spent_ns: u64,
}

impl Deferred {
    /// A program that [`carry_out`] has just left undone.
    #[cold]
    pub(super) fn new(
        engine: &Engine,
        program: Program,
        watches: Watches,
        hindrance: Hindrance,
    ) -> Box<Self> {
        let mut deferred = Box::new(Self {
            shared: Arc::clone(&engine.shared),
            held_bytes: size_of::<Self>() + program.commands.bytes() + program.listings.bytes(),
            program,
            watches,
            ticket: Ticket::default(),
            state: State::Held,
            evaluations: 0,
            spent_ns: 0,
        });
        deferred.queue(engine, hindrance);
        deferred
    }

    /// Has it wait for the keys that its last pass has used too.
    fn queue(&mut self, engine: &Engine, hindrance: Hindrance) {
        self.state = if hindrance == Hindrance::Held { State::Held } else { State::Large };
        if self.shared.holds.join(&mut self.ticket, &engine.workbench.hashes) {
            self.remind_all();
        }
    }

    fn remind_all(&self) {
        (0..self.shared.mailboxes.len()).for_each(|worker| self.shared.remind(worker));
    }

    /// Goes on as far as it can, and returns its result if it has ended.
    pub(crate) fn resume(&mut self, engine: &mut Engine) -> Option<Result<Outcome, CommandError>> {
        loop {
            let (mut outcome, evaluated);
            (outcome, self.program.setting.now) = (Outcome::default(), engine.clock.wall());
            let manner = match &self.state {
                State::Held if self.shared.holds.hinder(&self.ticket) => return None,
                State::Held => Manner::Small,
                State::Large if !self.shared.holds.take(&mut self.ticket) => return None,
                State::Large if self.evaluations >= EVALUATIONS_ASIDE_MAX => Manner::Whole,
                State::Large => {
                    self.state = State::Aside(self.put_aside(engine));
                    return None;
                }
                State::Aside(aside) => {
                    let (program, result, spent_ns) = aside.take()?;
                    (self.program, self.spent_ns) = (program, self.spent_ns + spent_ns);
                    self.program.setting.now = engine.clock.wall();
                    match result {
                        Some(result) => {
                            (evaluated, outcome) = result;
                            Manner::Evaluated(&evaluated)
                        }
                        None => Manner::Whole,
                    }
                }
            };
            let begun = engine.time.now();
            let result = carry_out(engine, &mut self.program, Some(&self.watches), manner, &mut outcome);
            self.spent_ns += engine.time.now().nanos_since(begun);
            match result {
                Ok(Some(hindrance)) => self.queue(engine, hindrance),
                result => return Some(result.map(|_| outcome)),
            }
        }
    }

    fn put_aside(&mut self, engine: &Engine) -> Aside<Returned> {
        let (program, clock, bytes_max) =
            (mem::take(&mut self.program), engine.time, engine.limits.request_bytes_max);
        self.evaluations += 1;
        self.shared.run_aside(engine.publishing.worker, move |shared| {
            let (begun, node) = (clock.now(), &mut Node::new(shared, clock, bytes_max, TIME_MAX_STANDALONE));
            let result = Evaluated::of(&program, &shared.store, node);
            (program, result, clock.now().nanos_since(begun))
        })
    }
}

impl Drop for Deferred {
    fn drop(&mut self) {
        if self.shared.holds.leave(&mut self.ticket) {
            self.remind_all();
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
pub(crate) struct Pending {
    pub(crate) slot: usize,
    pub(crate) session: u64,
    pub(crate) deferred: Box<Deferred>,
    /// The operation and the arguments of its request; `None` if it is a try of a blocking command.
    pub(crate) request: Option<(u16, Vec<Vec<u8>>)>,
}
