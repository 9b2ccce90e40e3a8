//! The computations of missing values, with the calls that run their closures and those that wait.
//!
//! A call may wait for a closure that in turn waits for it, or for its thread: a pool such as rayon runs other tasks
//! within a closure, and a future may never be polled again. The engine cannot see such waits, so no wait is endless.
//! When the *patience* has run out, one waiter runs its own closure too, and the first run to end ends the computation.
//! The default patience falls when such a run has won, and rises again when it was needless.
//!
//! Invariant: a key has at most one computation that new calls join. A thread takes a shard, a part and a computation's
//! lock in this order, and wakes nobody under them. The store is left to the caller.

use std::collections::HashMap;
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::{Context, Poll, Waker};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use bytes::Bytes;
use crossbeam::utils::CachePadded;
use slab::Slab;

use crate::config::PATIENCE_MIN;
use crate::error::EngineError;
use crate::fork::Origin;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::KeyHash;
use annulus_core::unpoisoned::Unpoisoned;
use annulus_store::Absence;

/// The running computations are divided among so many locks.
const COMPUTATION_PARTS: usize = 64;

/// The first and longest patience of those who wait for a computation, unless the builder sets one.
const PATIENCE_MAX: Duration = Duration::from_secs(5);

/// After a further run has overtaken the first one, the patience is so many times its duration.
const PATIENCE_RUNS: u32 = 4;

/// A call fails as a cycle if its thread is within so many closures of its key. A pool that runs other tasks within a
/// closure nests a few, and a cycle nests them without end.
const NESTED_RUNS_MAX: usize = 32;

type Part = HashMap<KeyHash, Vec<Arc<Computation>>>;

/// The computations of an engine that have a run.
pub(crate) struct Computations {
    parts: OnceLock<Box<[CachePadded<Mutex<Part>>]>>,
    patience: Mutex<Duration>,
    /// Whether the user has set the patience, which then stays.
    is_patience_fixed: bool,
}

pub(crate) struct Computation {
    pub(crate) hash: KeyHash,
    pub(crate) key: Box<[u8]>,
    origin: Origin,
    /// The store reports each creation of the key here, so a `put` need not know of computations.
    absence: OnceLock<Absence>,
    /// The store keeps no trace of the removal of an absent key, so the engine records that itself.
    is_removed: AtomicBool,
    progress: Mutex<Progress>,
}

struct Progress {
    end: Option<End>,
    runs: usize,
    /// When the last run began, and how long a waiter had waited for the one before it.
    last_run: (Instant, Duration),
    /// The thread of each run whose closure is executing.
    threads: Vec<ThreadId>,
    is_cyclic: bool,
    waiters: Slab<Option<Waker>>,
}

/// What the waiters of a computation learn.
#[derive(Clone)]
pub(crate) enum End {
    Value(Bytes),
    Failure,
    /// Its runs were cancelled, or have found the key present.
    Abandoned,
}

/// What a call does that has missed a key.
pub(crate) enum Role<'c> {
    Runs(Run<'c>),
    Waits(Waiter<'c>),
}

/// The right to run a closure. If the last one is dropped without an end, the waiters begin anew.
pub(crate) struct Run<'c> {
    computations: &'c Computations,
    computation: Arc<Computation>,
    /// When it began, unless it is the first one.
    overtaking_since: Option<Instant>,
}

/// Resolves to the end of a computation, or to a further run of it.
pub(crate) struct Waiter<'c> {
    computations: &'c Computations,
    computation: Arc<Computation>,
    place: usize,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unpoisoned()
}

impl Computations {
    pub(crate) fn new(patience: Option<Duration>) -> Self {
        let is_patience_fixed = patience.is_some();
        Self {
            parts: OnceLock::new(),
            patience: Mutex::new(patience.unwrap_or(PATIENCE_MAX)),
            is_patience_fixed,
        }
    }

    /// How long the waiters of a computation let its first run go on alone.
    pub(crate) fn patience(&self) -> Duration {
        *lock(&self.patience)
    }

    fn part_of(&self, hash: KeyHash) -> MutexGuard<'_, Part> {
        let parts =
            self.parts.get_or_init(|| (0..COMPUTATION_PARTS).map(|_| CachePadded::default()).collect());
        lock(&parts[hash.0 as usize % COMPUTATION_PARTS])
    }

    /// Finds the computation of a key, or begins one.
    pub(crate) fn join(&self, (hash, key): (KeyHash, &[u8])) -> Result<Role<'_>, EngineError> {
        let mut part = self.part_of(hash);
        let others = part.entry(hash).or_default();
        let thread = thread::current().id();
        let mut depth = 0;
        // The computations are in the order of their beginnings, and only the last one can be joined.
        for other in others.iter().filter(|other| other.is_of(key)) {
            let mut progress = lock(&other.progress);
            let own_runs = progress.threads.iter().filter(|it| **it == thread).count();
            depth += own_runs;
            // Without the mark, a closure that needs its key twice would run for each of countless paths.
            progress.is_cyclic |= depth >= NESTED_RUNS_MAX;
            if progress.is_cyclic && own_runs > 0 {
                return Err(EngineError::Cycle);
            }
            if progress.end.is_none() && !other.is_outdated() {
                return Ok(match depth {
                    0 => Role::Waits(self.wait_for(other, &mut progress)),
                    // The closure below this call cannot end before it.
                    _ => Role::Runs(self.overtake(other, &mut progress, Duration::ZERO)),
                });
            }
        }
        let computation = Arc::new(Computation::begin(hash, key));
        others.push(Arc::clone(&computation));
        Ok(Role::Runs(Run { computations: self, computation, overtaking_since: None }))
    }

    fn wait_for(&self, computation: &Arc<Computation>, progress: &mut Progress) -> Waiter<'_> {
        Waiter {
            computations: self,
            computation: Arc::clone(computation),
            place: progress.waiters.insert(None),
        }
    }

    fn overtake(&self, computation: &Arc<Computation>, progress: &mut Progress, waited: Duration) -> Run<'_> {
        let now = Instant::now();
        progress.runs += 1;
        progress.last_run = (now, waited);
        Run { computations: self, computation: Arc::clone(computation), overtaking_since: Some(now) }
    }

    /// Outdates the computations of a key that is being removed, under the lock of its shard.
    #[inline(always)]
    pub(crate) fn on_removal(&self, hash: KeyHash, key: &[u8]) {
        if self.parts.get().is_some() {
            self.outdate(hash, key);
        }
    }

    #[cold]
    #[inline(never)]
    fn outdate(&self, hash: KeyHash, key: &[u8]) {
        seeded_bug!(RemovalOutdatesNothing => return);
        let part = self.part_of(hash);
        part.get(&hash).into_iter().flatten().filter(|it| it.is_of(key)).for_each(|it| it.outdate());
    }

    /// The computations that are not outdated.
    pub(crate) fn current(&self) -> Vec<Arc<Computation>> {
        let mut all = Vec::new();
        for part in self.parts.get().into_iter().flatten() {
            all.extend(lock(part).values().flatten().cloned());
        }
        all.retain(|computation| !computation.origin.is_ancestor() && !computation.is_outdated());
        all
    }

    /// Wakes the waiters whose patience has run out, because a future has no timer.
    pub(crate) fn wake_overdue(&self) {
        let patience = self.patience();
        for part in self.parts.get().into_iter().flatten() {
            let mut wakers = Vec::new();
            for mut progress in lock(part).values().flatten().map(|it| lock(&it.progress)) {
                if !progress.waiters.is_empty() && progress.overdue(patience).is_some() {
                    wakers.extend(progress.take_wakers());
                }
            }
            // The panic of an executor must not end the engine's thread.
            wakers.into_iter().for_each(|waker| _ = catch_unwind(|| waker.wake()));
        }
    }
}

impl Computation {
    fn begin(hash: KeyHash, key: &[u8]) -> Self {
        let progress = Progress {
            end: None,
            runs: 1,
            last_run: (Instant::now(), Duration::ZERO),
            threads: Vec::new(),
            is_cyclic: false,
            waiters: Slab::new(),
        };
        Self {
            hash,
            key: key.into(),
            origin: Origin::present(),
            absence: OnceLock::new(),
            is_removed: AtomicBool::new(false),
            progress: Mutex::new(progress),
        }
    }

    /// In the child of a `fork`, the threads of an inherited computation may not exist.
    fn is_of(&self, key: &[u8]) -> bool {
        *self.key == *key && !self.origin.is_ancestor()
    }

    /// Keeps its value out of the store, and later calls from waiting for it.
    pub(crate) fn outdate(&self) {
        self.is_removed.store(true, Ordering::Release);
    }

    /// Whether its key was written or removed since it began.
    fn is_outdated(&self) -> bool {
        self.is_removed.load(Ordering::Acquire) || self.absence.get().is_some_and(|absence| !absence.lasts())
    }
}

impl Progress {
    /// The wait that has run out, if one has. Each is twice as long as the last one, so a slow source gets few runs.
    fn overdue(&self, patience: Duration) -> Option<Duration> {
        let (begun, waited) = self.last_run;
        Some(patience.max(waited.saturating_mul(2))).filter(|wait| begun.elapsed() >= *wait)
    }

    fn take_wakers(&mut self) -> Vec<Waker> {
        self.waiters.iter_mut().filter_map(|(_, waker)| waker.take()).collect()
    }
}

impl<'c> Future for Waiter<'c> {
    type Output = Result<End, Run<'c>>;

    fn poll(self: std::pin::Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let patience = self.computations.patience();
        let mut progress = lock(&self.computation.progress);
        if let Some(end) = &progress.end {
            return Poll::Ready(Ok(end.clone()));
        }
        if let Some(waited) = progress.overdue(patience) {
            return Poll::Ready(Err(self.computations.overtake(&self.computation, &mut progress, waited)));
        }
        progress.waiters[self.place] = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let waker = lock(&self.computation.progress).waiters.remove(self.place);
        // The last handle of a task may drop another waiter.
        drop(waker);
    }
}

impl Run<'_> {
    /// Lets each later creation of the key outdate the computation, unless another run has done that already.
    pub(crate) fn watch(&self, absence: Absence) {
        self.computation.absence.get_or_init(|| absence);
    }

    /// Whether the key was written or removed meanwhile. The answer lasts while the key's shard is locked.
    pub(crate) fn is_outdated(&self) -> bool {
        self.computation.is_outdated()
    }

    /// Executes the user's closure, or polls its future. A panic there is a failure of the computation.
    pub(crate) fn enter<R>(&self, execute: impl FnOnce() -> R) -> R {
        let mut entered = Entered { run: self, thread: thread::current().id(), has_returned: false };
        lock(&self.computation.progress).threads.push(entered.thread);
        let result = execute();
        entered.has_returned = true;
        result
    }

    /// Passes a value to the waiters, unless another run has ended before.
    pub(crate) fn succeed(&self, value: &[u8]) {
        let mut progress = lock(&self.computation.progress);
        if progress.end.is_some() {
            return;
        }
        if progress.runs > 1 {
            self.adapt_patience(progress.last_run.1);
        }
        let is_awaited = !progress.waiters.is_empty();
        progress.end =
            Some(End::Value(if is_awaited { Bytes::copy_from_slice(value) } else { Bytes::new() }));
        wake_all(progress);
    }

    /// The same for a failure.
    pub(crate) fn fail(&self) {
        let mut progress = lock(&self.computation.progress);
        // A further run that fails quickly may be part of a cycle, which says nothing of the patience.
        if progress.end.is_none() && progress.runs > 1 && self.overtaking_since.is_none() {
            self.adapt_patience(progress.last_run.1);
        }
        progress.end.get_or_insert(End::Failure);
        wake_all(progress);
    }

    /// This run has won against others, the last of which has begun after such a wait.
    fn adapt_patience(&self, waited: Duration) {
        if self.computations.is_patience_fixed {
            return;
        }
        let mut patience = lock(&self.computations.patience);
        *patience = match self.overtaking_since {
            Some(begun) => (*patience).min((begun.elapsed() * PATIENCE_RUNS).max(PATIENCE_MIN)),
            None => (*patience).max(waited.saturating_mul(2)).min(PATIENCE_MAX),
        };
    }
}

fn wake_all(mut progress: MutexGuard<'_, Progress>) {
    let wakers = progress.take_wakers();
    drop(progress);
    wakers.into_iter().for_each(Waker::wake);
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        let computation = &self.computation;
        let mut part = self.computations.part_of(computation.hash);
        let mut progress = lock(&computation.progress);
        progress.runs -= 1;
        if progress.runs > 0 {
            return;
        }
        let all = part.get_mut(&computation.hash).expect("a computation is listed while it has a run");
        all.retain(|other| !Arc::ptr_eq(other, computation));
        if all.is_empty() {
            part.remove(&computation.hash);
        }
        drop(part);
        progress.end.get_or_insert(End::Abandoned);
        wake_all(progress);
    }
}

/// The time in which a thread is within a user's closure.
struct Entered<'r> {
    run: &'r Run<'r>,
    thread: ThreadId,
    has_returned: bool,
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        let mut progress = lock(&self.run.computation.progress);
        let place = progress.threads.iter().rposition(|thread| *thread == self.thread);
        progress.threads.swap_remove(place.expect("the thread has entered"));
        drop(progress);
        if !self.has_returned {
            self.run.fail();
        }
    }
}
