//! A request of a node with all keys that cannot end at once: it is large, or it is [hindered](super::hindrance).
//!
//! Invariant: it takes effect at one moment, and whether or not its client is still there, unless a hand-over cancels
//! it. It holds no lock while it waits. A large program holds and claims its keys while a helper evaluates it, so other
//! commands rarely outdate its result; after a few evaluations the helper runs it under the locks. No request waits for
//! ever: one that others have passed a few times goes ahead of them, a helper sleeps on a shard that stays taken, and
//! the try of a woken client waits for no other program. The worker resumes a request whenever it is reminded.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::execute::commit::{Manner, carry_out};
use crate::execute::delegation::Delegated;
use crate::execute::engine::Engine;
use crate::execute::hindrance::Hindrance;
use crate::execute::snapshot::{Claiming, Evaluated};
use crate::net::output::Output;
use crate::session::ConnectionId;
use crate::session::transaction::Watches;
use crate::shared::Shared;
use crate::shared::aside::{Lane, Permit};
use crate::shared::found_store::FoundStore;
use crate::shared::holds::Ticket;
use crate::users::shared::Actor;
use annulus_command::{CommandError, Dialect};
use annulus_core::config::program::{
    EVALUATIONS_ASIDE_MAX, HELD_KEYS_MAX, SETBACKS_MAX, TRIES_ON_WORKER_MAX,
};
use annulus_core::config::work::STEPS_PER_TAKEN_SHARD;
use annulus_core::message::failure::{Cause, Failure};
use annulus_core::types::Timestamp;
use annulus_program::{Outcome, Program};

/// Runs a command that is no program, and writes its reply. An error may [stand for](Hindrance::of) a hindrance.
pub(crate) type Task = Box<dyn FnMut(&mut Engine, &mut Output) -> Result<(), CommandError> + Send>;

/// The end of a request, or why it has done nothing.
type Tried = Result<Result<Outcome, CommandError>, Hindrance>;

/// What a request does.
#[derive(Default)]
struct Work {
    program: Program,
    watches: Watches,
    /// It takes the place of the program, and its reply is in `out`.
    task: Option<Task>,
    out: Output,
    /// The claim of an evaluation that was outdated.
    claiming: Option<Claiming>,
}

impl Work {
    fn try_once(&mut self, engine: &mut Engine, manner: Manner<'_>, mut outcome: Outcome) -> Tried {
        engine.read_clock();
        let result = match &mut self.task {
            None => carry_out(engine, &mut self.program, Some(&self.watches), manner, &mut outcome),
            Some(task) => task(engine, &mut self.out).map(|()| None).or_else(|error| {
                self.out = Output::default();
                Hindrance::of(&error).map(Some).ok_or(error)
            }),
        };
        match result {
            Ok(Some(hindrance)) => Err(hindrance),
            result => Ok(result.map(|_| outcome)),
        }
    }

    /// Does what [`try_once`](Self::try_once) does, on a helper.
    fn try_permitted(
        &mut self,
        engine: &mut Engine,
        permit: Permit,
        manner: Manner<'_>,
        outcome: Outcome,
    ) -> Tried {
        let shared = Arc::clone(&engine.shared);
        let tried = shared.helpers.with_permit(permit, || self.try_once(engine, manner, outcome));
        tried.unwrap_or_else(|| Ok(Err(Failure::Refused(Cause::NotOpen).into())))
    }

    /// Evaluates a large program without locks, and stores its result. If that is outdated and it `is_last`, the
    /// program runs under the locks.
    fn evaluate(&mut self, engine: &mut Engine, permit: Permit, is_last: bool) -> Tried {
        let (evaluated, outcome) =
            Evaluated::of(&mut self.program, self.claiming.take(), &engine.shared, engine.time);
        let tried = self.try_permitted(engine, permit, Manner::Evaluated(&evaluated), outcome);
        let Evaluated { claiming, hashes, .. } = evaluated;
        match tried {
            Ok(_) => tried,
            Err(_) if is_last => {
                let manner = Manner::Whole { locks_all: hashes.is_none() };
                let turns = Arc::clone(&engine.shared.turns);
                turns.excusing(|| self.try_permitted(engine, permit, manner, Outcome::default()))
            }
            Err(_) => {
                self.claiming = Some(claiming);
                tried
            }
        }
    }
}

enum State {
    Hindered(Hindrance),
    Delegated(Delegated<(Box<Work>, Tried)>),
}

/// Such a request.
pub(crate) struct Deferred {
    shared: Arc<Shared>,
    worker: usize,
    work: Box<Work>,
    ticket: Ticket,
    store: FoundStore,
    state: State,
    /// How often a helper has evaluated it, how often others have passed it, and how often a shard was taken.
    evaluations: u32,
    setbacks: u32,
    tries: u32,
    /// Bytes of memory that it takes while it waits.
    pub(crate) held_bytes: usize,
    /// The start of the turn in which its request was read.
    pub(crate) arrived: Timestamp,
    /// How long it has run, on any thread.
    pub(crate) spent_ns: u64,
    /// Whether it has been too much work for its worker.
    pub(crate) is_large: bool,
    is_cancelled: bool,
    /// Who has sent a program, for audit lines. The client may have left when it ends.
    pub(crate) actor: Option<Actor>,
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
        let held_bytes = program.commands.bytes();
        Self::of(engine, Work { program, watches, ..Work::default() }, held_bytes, hindrance)
    }

    /// A command that is large or has found a shard taken, and whose `task` holds so many bytes.
    #[cold]
    pub(crate) fn of_task(engine: &Engine, task: Task, held_bytes: usize, hindrance: Hindrance) -> Box<Self> {
        Self::of(engine, Work { task: Some(task), ..Work::default() }, held_bytes, hindrance)
    }

    fn of(engine: &Engine, work: Work, held_bytes: usize, hindrance: Hindrance) -> Box<Self> {
        let worker = engine.publishing.worker;
        engine.shared.helpers.waiting[worker].fetch_add(1, Ordering::SeqCst);
        let mut deferred = Box::new(Self {
            shared: Arc::clone(&engine.shared),
            worker,
            held_bytes: size_of::<Self>() + size_of::<Work>() + held_bytes,
            work: Box::new(work),
            ticket: Ticket::default(),
            store: FoundStore::of(&engine.shared),
            state: State::Hindered(hindrance),
            evaluations: 0,
            setbacks: 0,
            tries: 0,
            arrived: engine.now,
            spent_ns: 0,
            is_large: false,
            is_cancelled: false,
            actor: None,
        });
        deferred.queue(engine, hindrance);
        deferred
    }

    /// Has a program wait for the keys that its last pass has used too. The last of them is the one that has hindered
    /// it.
    fn queue(&mut self, engine: &Engine, hindrance: Hindrance) {
        let hashes = &engine.workbench.hashes;
        self.state = State::Hindered(hindrance);
        if hindrance != Hindrance::Taken
            && self.work.task.is_none()
            && self.shared.holds.join(&mut self.ticket, &hashes[hashes.len().saturating_sub(HELD_KEYS_MAX)..])
        {
            self.shared.remind_waiting();
        }
    }

    /// The reply of a command that is no program, once it has ended.
    pub(crate) fn take_output(&mut self) -> Output {
        mem::take(&mut self.work.out)
    }

    /// Has it make no further try, and releases its keys. A try that a helper is making may still succeed.
    pub(crate) fn cancel(&mut self) {
        if !mem::replace(&mut self.is_cancelled, true) {
            self.shared.holds.leave(&mut self.ticket);
            self.shared.remind_waiting();
        }
    }

    pub(crate) const fn is_cancelled(&self) -> bool {
        self.is_cancelled
    }

    /// Whether a helper has ended its try, and the worker has yet to take the result.
    pub(crate) fn has_ended(&self) -> bool {
        matches!(&self.state, State::Delegated(delegated) if delegated.has_ended())
    }

    /// Goes on as far as it can, and returns its result if it has ended.
    pub(crate) fn resume(&mut self, engine: &mut Engine) -> Option<Result<Outcome, CommandError>> {
        loop {
            let tried = match &self.state {
                &State::Hindered(hindrance) if self.is_cancelled => Err(hindrance),
                &State::Hindered(hindrance) => self.try_after(engine, hindrance)?,
                State::Delegated(delegated) => {
                    let ((work, tried), spent_ns) = delegated.take(engine)?;
                    (self.work, self.spent_ns) = (work, self.spent_ns + spent_ns);
                    if self.work.claiming.is_some() && !self.is_cancelled {
                        self.evaluate_aside(engine);
                        return None;
                    }
                    // Its claim has ended.
                    self.shared.remind_waiting();
                    tried
                }
            };
            match tried {
                Ok(result) => return Some(self.store.check(&self.shared).and(result)),
                Err(_) if self.is_cancelled => return Some(Err(Failure::Refused(Cause::NotOpen).into())),
                Err(hindrance) => self.queue(engine, hindrance),
            }
            if matches!(self.state, State::Hindered(Hindrance::Taken)) {
                // The other clients come first.
                self.shared.remind(self.worker);
                return None;
            }
        }
    }

    /// Tries the request again. Returns `None` if it must still wait, or if a helper makes that try.
    fn try_after(&mut self, engine: &mut Engine, hindrance: Hindrance) -> Option<Tried> {
        let is_large = hindrance == Hindrance::Large;
        self.is_large |= is_large;
        if self.work.task.is_none() {
            self.is_over(hindrance).then_some(())?;
            if is_large {
                self.evaluate_aside(engine);
                return None;
            }
        }
        // A shard that was taken in between must not cost it the place that it has earned.
        let has_waited = matches!(hindrance, Hindrance::Claimed(_) | Hindrance::Taken);
        let goes_ahead = self.ticket.holds() || has_waited && self.setbacks > SETBACKS_MAX;
        let manner = match goes_ahead {
            true => Manner::Ahead,
            false if self.ticket.has_joined() => Manner::Small,
            false => Manner::First,
        };
        self.tries += u32::from(hindrance == Hindrance::Taken);
        if is_large || self.tries > TRIES_ON_WORKER_MAX {
            self.delegate(engine, Lane::Brief, move |work, engine, permit| {
                work.try_permitted(engine, permit, manner, Outcome::default())
            });
            return None;
        }
        let begun = engine.time.now();
        let tried = self.work.try_once(engine, manner, Outcome::default());
        self.spent_ns += engine.time.now().nanos_since(begun);
        if matches!(tried, Err(Hindrance::Taken)) {
            engine.budget.charge(STEPS_PER_TAKEN_SHARD);
        }
        Some(tried)
    }

    /// Whether a program need not wait for a hindrance any more.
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
            Hindrance::Reserved | Hindrance::Taken => true,
            Hindrance::Large if self.work.program.is_woken_try() => {
                holds.take(ticket);
                true
            }
            Hindrance::Large => holds.take(ticket) && !is_reserved(ticket),
        }
    }

    fn evaluate_aside(&mut self, engine: &Engine) {
        self.evaluations += 1;
        let is_last = self.evaluations >= EVALUATIONS_ASIDE_MAX;
        self.delegate(engine, Lane::Long, move |work, engine, permit| work.evaluate(engine, permit, is_last));
    }

    fn delegate(
        &mut self,
        engine: &Engine,
        lane: Lane,
        job: impl FnOnce(&mut Work, &mut Engine, Permit) -> Tried + Send + 'static,
    ) {
        let (mut work, permit) = (mem::take(&mut self.work), self.shared.helpers.permit(self.worker));
        self.state = State::Delegated(engine.delegate(lane, move |engine| {
            let tried = job(&mut work, engine, permit);
            (work, tried)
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

/// A deferred request that is no try of a blocking command.
pub(crate) struct DeferredRequest {
    pub(crate) deferred: Box<Deferred>,
    /// The protocol of the client.
    pub(crate) dialect: Dialect,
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

/// A deferred request with its connection.
pub(crate) struct WaitingProgram {
    pub(crate) client: ConnectionId,
    pub(crate) deferred: Box<Deferred>,
    /// The protocol, the operation and the arguments; `None` if it is a try of a blocking command.
    pub(crate) request: Option<(Dialect, u16, Vec<Vec<u8>>)>,
}
