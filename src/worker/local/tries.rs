//! The further tries of a command on a node with all keys. This is where a single command waits for a shard,
//! for a key lock or for a helper.
//!
//! Invariant: it holds no shard while it waits, and no request waits for ever. One that others have passed a few times
//! locks its keys or goes ahead, and a helper sleeps in the queue of a shard that stays taken. A large program locks
//! and keeps a read set of its keys while a helper evaluates it, so other commands rarely outdate its result; after a
//! few evaluations the helper runs it under the locks of its shards. The try of a woken client waits for no key lock.
//! A command batch waits only for its shard, and is abandoned at any other obstacle.

use std::mem;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use crate::config::STEPS_PER_LOCKED_SHARD;
use crate::local::continuation::Continuation;
use annulus_command::CommandError;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_execute::carry_out::{ExecutionMode, carry_out};
use annulus_execute::config::HELD_KEYS_MAX;
use annulus_execute::delegation::Delegated;
use annulus_execute::snapshot::{Evaluated, ReadSetGuard};
use annulus_execute::stop::{Obstacle, Stop};
use annulus_execute::worker_context::WorkerContext;
use annulus_program::{Outcome, Program};
use annulus_protocol::config::TURN_STEPS;
use annulus_protocol::message::trace::{Culprit, WaitReason};
use annulus_reactor::scheduler::commit::CommitState;
use annulus_reactor::task::Cancellation;
use annulus_shared::found_store::FoundStore;
use annulus_shared::offload::HelperPool;
use annulus_shared::session::transaction::Watches;
use annulus_store::access::accessor::Precedence;
use annulus_store::key_locks::{Label, Ticket, WouldBlock};
use annulus_value::budget::Budget;

/// In so many turns a request tries a shard that is locked. Then a helper waits for the shard, and runs the request.
const TRIES_ON_WORKER_MAX: u32 = 32;

/// It stops trying after this time too. A try has no place in the shard's queue, and a busy worker has long turns.
const TRYING_ON_WORKER_MAX: Duration = Duration::from_millis(1);

/// How often a program lets others pass before it goes ahead of them.
const SETBACKS_MAX: u32 = 2;

/// How often a standalone node evaluates a large program on a helper. If other commands have replaced its keys each
/// time, it is evaluated under the locks of their shards, so that it ends.
const OFFLOADED_EVALUATIONS_MAX: u32 = 3;

/// What a command does.
#[expect(clippy::large_enum_variant, reason = "it is kept in a box")]
enum Work {
    /// The read set is that of an evaluation which was outdated.
    Program {
        program: Program,
        watches: Watches,
        read_set_guard: Option<ReadSetGuard>,
    },
    Continuation(Box<dyn Continuation>),
}

impl Work {
    fn try_once(
        &mut self,
        worker: &mut WorkerContext,
        mode: ExecutionMode<'_>,
        mut outcome: Outcome,
    ) -> Result<Outcome, Stop> {
        worker.read_clock();
        match self {
            Self::Program { program, watches, .. } => {
                carry_out(worker, program, Some(watches), mode, &mut outcome).map(|()| outcome)
            }
            Self::Continuation(work) => work.resume(worker).map(|()| outcome),
        }
    }

    /// Does what [`try_once`](Self::try_once) does, on a helper. Returns `None` if the command was cancelled before.
    fn commit(
        &mut self,
        worker: &mut WorkerContext,
        job: &Job,
        mode: ExecutionMode<'_>,
        outcome: Outcome,
    ) -> Option<Result<Outcome, Stop>> {
        let shared = Arc::clone(&worker.shared);
        let _committing = job.command.as_ref().map(|command| shared.helpers.begin_commit(command));
        let has_ended = |tried: &Result<Outcome, Stop>| !matches!(tried, Err(Stop::Retry(_)));
        job.commit.run(|| self.try_once(worker, mode, outcome), has_ended)
    }

    /// Evaluates a large program without locks, and stores its result. If that is outdated and it `is_last`, the
    /// program runs under the locks.
    fn evaluate(
        &mut self,
        worker: &mut WorkerContext,
        job: &Job,
        is_last: bool,
    ) -> Option<Result<Outcome, Stop>> {
        let Self::Program { program, read_set_guard, .. } = self else {
            unreachable!("only programs are evaluated")
        };
        let (evaluated, outcome) = Evaluated::of(program, read_set_guard.take(), &worker.shared, worker.time);
        let tried = self.commit(worker, job, ExecutionMode::Evaluated(&evaluated), outcome);
        // The block frees the writes, which must not stay beside those of a further evaluation.
        let Evaluated { read_set_guard: outdated, hashes, memory, .. } = { evaluated };
        match (tried?, &mut *self) {
            (Err(Stop::Retry(_)), _) if is_last => {
                let mode = ExecutionMode::Whole { locks_all: hashes.is_none(), memory: &memory };
                let turns = Arc::clone(&worker.shared.turns);
                turns.excusing(|| self.commit(worker, job, mode, Outcome::default()))
            }
            (tried @ Err(Stop::Retry(_)), Self::Program { read_set_guard, .. }) => {
                *read_set_guard = Some(outdated);
                Some(tried)
            }
            (tried, _) => Some(tried),
        }
    }

    fn allocated_bytes(&self) -> usize {
        match self {
            Self::Program { program, .. } => program.commands.bytes(),
            Self::Continuation(work) => work.allocated_bytes(),
        }
    }

    fn is_woken_try(&self) -> bool {
        matches!(self, Self::Program { program, .. } if program.is_woken_try())
    }

    const fn is_command_batch(&self) -> bool {
        matches!(self, Self::Program { program, .. } if program.setting.is_pipeline)
    }
}

/// What a helper knows of the attempt whose work it has.
struct Job {
    commit: Arc<CommitState>,
    /// The command, if it is large, so that others may wait for its shards.
    command: Option<Arc<Culprit>>,
}

/// The work that a helper returns, with the result of its try, unless the command was cancelled before.
type Returned = (Box<Work>, Option<Result<Outcome, Stop>>);

enum State {
    /// The last try has met this obstacle.
    OnWorker(Box<Work>, Obstacle),
    /// The reason says whether the helper works, or only waits for a shard.
    OnHelper(Delegated<Returned>, WaitReason),
    Ended,
}

/// How a poll of an attempt has ended.
pub(crate) enum Step {
    /// A program has this outcome, or the continuation is finished.
    Ended(Result<Outcome, CommandError>, Option<Box<dyn Continuation>>),
    /// The last try has done nothing, and no further one follows.
    Abandoned,
    /// Its waker will be called. A large command may be the cause.
    Sleeps(WaitReason, Option<Arc<Culprit>>),
    /// The command goes on in the next turn.
    Yields(WaitReason, Option<Arc<Culprit>>),
}

/// Names the command of an attempt for those who wait for it.
pub(crate) type Describe<'d> = &'d dyn Fn(&WorkerContext) -> Option<Culprit>;

/// A command whose first try has not ended it.
pub(crate) struct FurtherTries {
    state: State,
    /// Its place at the key locks, from the first one that it meets.
    ticket: Option<Ticket>,
    commit: Arc<CommitState>,
    store: FoundStore,
    /// How often a helper has evaluated it, how often others have passed it, and how often a shard was locked.
    evaluations: u32,
    setbacks: u32,
    tries: u32,
    /// When the first of these tries has failed.
    trying_since: Timestamp,
    goes_ahead: bool,
    /// Whether it has used this turn already.
    yields: bool,
    allocated_bytes: usize,
    is_single_step: bool,
    /// Whether it has been too much work for its worker, and its command as the culprit of others' waits.
    is_large: bool,
    command: Option<Arc<Culprit>>,
    /// How long it has run, on any thread.
    pub(crate) spent_ns: u64,
}

impl FurtherTries {
    /// A program that [`carry_out`] has just left undone.
    #[cold]
    pub(crate) fn of_program(
        worker: &WorkerContext,
        program: Program,
        watches: Watches,
        obstacle: Obstacle,
    ) -> Self {
        Self::new(worker, Work::Program { program, watches, read_set_guard: None }, obstacle)
    }

    /// A command that is no program, and that has just met an obstacle.
    #[cold]
    pub(crate) fn of(worker: &WorkerContext, work: Box<dyn Continuation>, obstacle: Obstacle) -> Self {
        Self::new(worker, Work::Continuation(work), obstacle)
    }

    fn new(worker: &WorkerContext, work: Work, obstacle: Obstacle) -> Self {
        let mut tries = Self {
            state: State::Ended,
            ticket: None,
            commit: Arc::default(),
            store: FoundStore::of(&worker.shared),
            evaluations: 0,
            setbacks: 0,
            tries: 0,
            trying_since: Timestamp::default(),
            goes_ahead: false,
            yields: false,
            allocated_bytes: 0,
            is_single_step: !matches!(&work, Work::Continuation(work) if !work.is_single_step()),
            is_large: false,
            command: None,
            spent_ns: 0,
        };
        tries.keep(worker, Box::new(work), obstacle);
        // A shard is often free again by the end of the turn.
        tries.yields = obstacle == Obstacle::NeedsTurn;
        tries
    }

    /// Takes back a continuation that has not been polled, and the obstacle that it has met.
    pub(crate) fn into_continuation(mut self) -> Option<(Box<dyn Continuation>, Obstacle)> {
        let State::OnWorker(work, obstacle) = mem::replace(&mut self.state, State::Ended) else {
            return None;
        };
        if let Work::Continuation(work) = *work { Some((work, obstacle)) } else { None }
    }

    /// Bytes of memory that it takes while it waits.
    pub(crate) const fn allocated_bytes(&self) -> usize {
        size_of::<Self>() + size_of::<Work>() + self.allocated_bytes
    }

    pub(crate) const fn is_large(&self) -> bool {
        self.is_large
    }

    /// Whether its last try has met the lock of a woken client.
    pub(crate) const fn awaits_woken_client(&self) -> bool {
        matches!(self.state, State::OnWorker(_, Obstacle::WouldBlock(WouldBlock::Woken(_))))
    }

    /// Whether it takes effect in one step, as programs do.
    pub(crate) const fn is_single_step(&self) -> bool {
        self.is_single_step
    }

    /// Whether it may still have an effect or a result.
    pub(crate) fn is_armed(&self) -> bool {
        !self.commit.is_cancelled() || !self.commit.cancel()
    }

    /// Has it make no further try, and releases its keys.
    pub(crate) fn cancel(&mut self, worker: &WorkerContext) -> Cancellation {
        if !self.commit.cancel() {
            return Cancellation::Committing(Arc::clone(&self.commit));
        }
        self.ticket = None;
        if matches!(&self.state, State::OnHelper(job, _) if !job.withdraw(&worker.shared)) {
            return Cancellation::Disarmed;
        }
        self.state = State::Ended;
        self.allocated_bytes = 0;
        Cancellation::Dropped
    }

    /// Goes on as far as it can.
    pub(crate) fn poll(&mut self, worker: &mut WorkerContext, waker: &Waker, describe: Describe<'_>) -> Step {
        loop {
            let (work, tried) = match mem::replace(&mut self.state, State::Ended) {
                State::OnHelper(job, reason) => {
                    let Some((ended, spent_ns)) = job.poll(worker, waker) else {
                        self.state = State::OnHelper(job, reason);
                        return Step::Sleeps(reason, self.culprit(worker, reason, None));
                    };
                    self.spent_ns += spent_ns;
                    let (work, Some(tried)) = ended else { return Step::Abandoned };
                    (work, tried)
                }
                State::Ended => return Step::Abandoned,
                State::OnWorker(..) if self.commit.is_cancelled() => return Step::Abandoned,
                State::OnWorker(mut work, obstacle) => {
                    if let Some(step) = self.wait(worker, &work, obstacle, waker, describe) {
                        self.state = State::OnWorker(work, obstacle);
                        return step;
                    }
                    if obstacle == Obstacle::Large || self.tries > TRIES_ON_WORKER_MAX {
                        self.delegate(worker, work, obstacle == Obstacle::Large);
                        continue;
                    }
                    let tried = self.try_here(worker, &mut work);
                    (work, tried)
                }
            };
            let result = match tried {
                Ok(outcome) => Ok(outcome),
                Err(Stop::Failed(error)) => Err(error),
                Err(Stop::Retry(obstacle)) if obstacle != Obstacle::SHARD && work.is_command_batch() => {
                    return Step::Abandoned;
                }
                Err(Stop::Retry(obstacle)) => {
                    self.keep(worker, work, obstacle);
                    continue;
                }
            };
            self.ticket = None;
            let finished = if let Work::Continuation(work) = *work { Some(work) } else { None };
            return Step::Ended(self.store.check(&worker.shared).and(result), finished);
        }
    }

    /// Keeps the work after a try that has not ended it. It queues for the keys that this try has used.
    fn keep(&mut self, worker: &WorkerContext, work: Box<Work>, obstacle: Obstacle) {
        self.allocated_bytes = work.allocated_bytes();
        self.yields = matches!(obstacle, Obstacle::NeedsTurn | Obstacle::SHARD);
        let used = match (&*work, obstacle, &worker.workbench.hashes[..]) {
            (Work::Program { .. }, _, hashes) => hashes,
            (_, Obstacle::WouldBlock(cause), hashes)
                if cause.key().is_some_and(|it| hashes.contains(&it)) =>
            {
                hashes
            }
            _ => &[],
        };
        let used = used[used.len().saturating_sub(HELD_KEYS_MAX)..].iter().copied();
        let new_ticket = || Ticket::new(&worker.shared.store);
        match (obstacle, &*work) {
            _ if self.commit.is_cancelled() => {}
            (Obstacle::NeedsProgram, _) => {
                unreachable!("a direct command becomes a program in its first try")
            }
            // The command has made progress, so reset its ticket and priority.
            (Obstacle::NeedsTurn, _) => {
                self.ticket = None;
                self.tries = 0;
                self.setbacks = 0;
                self.goes_ahead = false;
            }
            (Obstacle::SHARD, _) => self.count_locked_shard(worker.time.now()),
            (Obstacle::Outdated, _)
            | (Obstacle::Large, Work::Continuation(_) | Work::Program { read_set_guard: Some(_), .. }) => {}
            (Obstacle::Large, _) => self.ticket.get_or_insert_with(new_ticket).join(used),
            (Obstacle::WouldBlock(cause), _) => {
                let ticket = self.ticket.get_or_insert_with(new_ticket);
                ticket.join(used.chain(cause.key()));
                if cause == WouldBlock::AnyWoken {
                    ticket.lock_keyspace();
                }
            }
        }
        // An evaluation that has kept its read set is repeated as soon as it has its keys.
        let is_outdated = matches!(&*work, Work::Program { read_set_guard: Some(_), .. });
        self.state = State::OnWorker(work, if is_outdated { Obstacle::Large } else { obstacle });
    }

    /// Counts a try that has found a shard locked. If the tries have taken too long, a helper makes the next one.
    fn count_locked_shard(&mut self, now: Timestamp) {
        if self.tries == 0 {
            self.trying_since = now;
        }
        self.tries += 1;
        let is_overdue = now >= self.trying_since.after(TRYING_ON_WORKER_MAX);
        seeded_bug!(TriesOutlastLongTurns => let is_overdue = false);
        if is_overdue && self.tries <= TRIES_ON_WORKER_MAX {
            self.tries = TRIES_ON_WORKER_MAX + 1;
            self.yields = false;
        }
    }

    /// How it waits before its next try, if it must.
    fn wait(
        &mut self,
        worker: &WorkerContext,
        work: &Work,
        obstacle: Obstacle,
        waker: &Waker,
        describe: Describe<'_>,
    ) -> Option<Step> {
        let mut cause = None;
        let sleeps = match obstacle {
            Obstacle::SHARD | Obstacle::NeedsTurn | Obstacle::NeedsProgram | Obstacle::Outdated => false,
            Obstacle::Large => {
                if !mem::replace(&mut self.is_large, true) {
                    self.command = describe(worker).map(Arc::new);
                }
                !self.has_keys(work, waker)
            }
            Obstacle::WouldBlock(blocked) => self.is_still_blocked(worker, *cause.insert(blocked), waker),
        };
        if sleeps {
            return Some(Step::Sleeps(WaitReason::Key, self.culprit(worker, WaitReason::Key, cause)));
        }
        let yields = mem::take(&mut self.yields) || obstacle != Obstacle::Large && worker.budget.is_spent();
        let reason = if obstacle == Obstacle::SHARD { WaitReason::Shard } else { WaitReason::Turn };
        yields.then(|| Step::Yields(reason, self.culprit(worker, reason, None)))
    }

    /// Whether a large command has locked its keys, or needs not.
    fn has_keys(&mut self, work: &Work, waker: &Waker) -> bool {
        let (Work::Program { read_set_guard, .. }, Some(ticket)) = (work, &mut self.ticket) else {
            return true;
        };
        if self.evaluations == 0 {
            // Pushes would otherwise wait for a whole evaluation, although that usually succeeds beside them.
            ticket.unlock_keyspace();
        }
        let has_locked = ticket.lock_keys(self.command.clone().map(|it| it as Label), waker);
        // Others wait for its read set, and some of them are before it in the queues.
        work.is_woken_try() || read_set_guard.is_some() || has_locked && !ticket.sleep_on_wake_locks(waker)
    }

    /// Whether the cause of its last try lasts. Each poll finds that later requests have passed it.
    fn is_still_blocked(&mut self, worker: &WorkerContext, cause: WouldBlock, waker: &Waker) -> bool {
        let ticket = self.ticket.as_mut().expect("it has joined the queue");
        // The order of tickets bounds the waits for other tickets.
        self.setbacks += u32::from(!matches!(cause, WouldBlock::Owned(_) | WouldBlock::Keyspace));
        let is_passed = self.setbacks > SETBACKS_MAX;
        seeded_bug!(ProxiedRequestWaitsOn => let is_passed = false);
        match cause {
            // Its lock keeps further pushes from waking clients at its keys.
            WouldBlock::Woken(_) if is_passed => _ = ticket.lock_keys(None, waker),
            WouldBlock::ReadSet(_) => self.goes_ahead |= is_passed,
            _ => {}
        }
        let sleeps = ticket.sleep_on(&worker.shared.store, cause, waker);
        // Only later commands about all keys are left.
        self.goes_ahead |=
            cause == WouldBlock::Keyspace && !sleeps && worker.keys_without_rules().check_wake_up().is_err();
        sleeps
    }

    fn culprit(
        &self,
        worker: &WorkerContext,
        reason: WaitReason,
        cause: Option<WouldBlock>,
    ) -> Option<Arc<Culprit>> {
        match reason {
            WaitReason::Helper => self.command.clone(),
            WaitReason::Shard => worker.shared.helpers.committing(),
            WaitReason::Key => self.ticket.as_ref()?.culprit(cause)?.downcast().ok(),
            _ => None,
        }
    }

    fn precedence(&self) -> Precedence {
        let goes_ahead = self.goes_ahead || self.ticket.as_ref().is_some_and(Ticket::has_lock);
        if goes_ahead { Precedence::Ahead } else { Precedence::Normal }
    }

    fn try_here(&mut self, worker: &mut WorkerContext, work: &mut Work) -> Result<Outcome, Stop> {
        let begun = worker.time.now();
        worker.precedence = self.precedence();
        let tried = work.try_once(worker, ExecutionMode::Metered, Outcome::default());
        worker.precedence = Precedence::Normal;
        self.spent_ns += worker.time.now().nanos_since(begun);
        if matches!(tried, Err(Stop::Retry(_))) {
            worker.budget.charge(STEPS_PER_LOCKED_SHARD);
        }
        tried
    }

    /// Has a helper make the next try, because that `is_large`, or because its shard stays taken.
    fn delegate(&mut self, worker: &WorkerContext, mut work: Box<Work>, is_large: bool) {
        let evaluates = is_large && matches!(*work, Work::Program { .. });
        self.evaluations += u32::from(evaluates);
        let is_last = self.evaluations >= OFFLOADED_EVALUATIONS_MAX;
        let precedence = if evaluates { Precedence::Ahead } else { self.precedence() };
        let job =
            Job { commit: Arc::clone(&self.commit), command: self.command.clone().filter(|_| is_large) };
        let delegated =
            worker.delegate(if evaluates { HelperPool::Long } else { HelperPool::Brief }, move |worker| {
                worker.precedence = precedence;
                if matches!(*work, Work::Continuation(_)) {
                    // The command returns to its worker after a while, where it can be cancelled.
                    worker.budget = Budget::new(TURN_STEPS);
                }
                let tried = match evaluates {
                    true => work.evaluate(worker, &job, is_last),
                    false => work.commit(worker, &job, ExecutionMode::Metered, Outcome::default()),
                };
                (work, tried)
            });
        self.state =
            State::OnHelper(delegated, if is_large { WaitReason::Helper } else { WaitReason::Shard });
    }
}

impl Drop for FurtherTries {
    fn drop(&mut self) {
        self.commit.cancel();
    }
}
