//! The computations of missing values that are running, and the threads that wait for them.
//!
//! Invariant: a key has at most one computation, and no thread waits for one that in turn waits for that thread. A
//! thread may take these locks while it has a shard, and never takes a shard while it has one of them. The store is
//! left to the caller.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, ThreadId};

use crossbeam::utils::CachePadded;

use crate::config::engine::COMPUTATION_PARTS;
use crate::error::EngineError;
use crate::fork::Origin;
use annulus_core::types::KeyHash;
use annulus_store::Absence;

/// What each waiting thread waits for. All engines share this, because a cycle may lead through several of them.
static WAITS: Mutex<HashMap<ThreadId, Arc<Computation>, BuildHasherDefault<DefaultHasher>>> =
    Mutex::new(HashMap::with_hasher(BuildHasherDefault::new()));

type Part = Mutex<Vec<Arc<Computation>>>;

/// The running computations of an engine.
#[derive(Default)]
pub(crate) struct Computations(OnceLock<Box<[CachePadded<Part>]>>);

/// One run of a user's closure.
pub(crate) struct Computation {
    hash: KeyHash,
    key: Box<[u8]>,
    thread: ThreadId,
    origin: Origin,
    /// The store reports each creation of the key here, so a `put` need not know of computations.
    absence: OnceLock<Absence>,
    /// The store keeps no trace of the removal of an absent key, so the engine records that itself.
    is_removed: AtomicBool,
    /// It is set at the end, and has no value after a failure.
    outcome: OnceLock<Option<Vec<u8>>>,
}

/// What a thread does that has missed a key.
pub(crate) enum Role<'c> {
    Computes(Running<'c>),
    Waits(Arc<Computation>),
}

/// The computation of this thread, which ends when this is dropped.
pub(crate) struct Running<'c> {
    part: &'c Part,
    computation: Arc<Computation>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn part_of(parts: &[CachePadded<Part>], hash: KeyHash) -> &Part {
    &parts[hash.0 as usize % COMPUTATION_PARTS]
}

impl Computations {
    /// Finds the computation of a key, or begins one.
    pub(crate) fn join(&self, (hash, key): (KeyHash, &[u8])) -> Role<'_> {
        let parts = self.0.get_or_init(|| (0..COMPUTATION_PARTS).map(|_| CachePadded::default()).collect());
        let part = part_of(parts, hash);
        let mut running = lock(part);
        // In the child of a `fork`, the thread of an inherited computation may not exist.
        if let Some(other) =
            running.iter().find(|other| other.is_of(hash, key) && !other.origin.is_ancestor())
        {
            return Role::Waits(Arc::clone(other));
        }
        let computation = Arc::new(Computation {
            hash,
            key: key.into(),
            thread: thread::current().id(),
            origin: Origin::present(),
            absence: OnceLock::new(),
            is_removed: AtomicBool::new(false),
            outcome: OnceLock::new(),
        });
        running.push(Arc::clone(&computation));
        Role::Computes(Running { part, computation })
    }

    /// Outdates the computation of a key that is being removed, under the lock of its shard.
    #[inline(always)]
    pub(crate) fn on_removal(&self, hash: KeyHash, key: &[u8]) {
        if let Some(parts) = self.0.get() {
            outdate(part_of(parts, hash), hash, key);
        }
    }

    /// Outdates all computations, and returns the hashes of their keys.
    pub(crate) fn outdate_all(&self) -> Vec<KeyHash> {
        let mut hashes = Vec::new();
        for part in self.0.get().into_iter().flatten() {
            for computation in lock(part).iter() {
                computation.is_removed.store(true, Ordering::Release);
                hashes.push(computation.hash);
            }
        }
        hashes
    }
}

#[cold]
#[inline(never)]
fn outdate(part: &Part, hash: KeyHash, key: &[u8]) {
    for computation in lock(part).iter().filter(|computation| computation.is_of(hash, key)) {
        computation.is_removed.store(true, Ordering::Release);
    }
}

impl Computation {
    fn is_of(&self, hash: KeyHash, key: &[u8]) -> bool {
        self.hash == hash && *self.key == *key
    }

    /// Whether its key was written or removed since it began.
    fn is_outdated(&self) -> bool {
        self.is_removed.load(Ordering::Acquire) || self.absence.get().is_some_and(|absence| !absence.lasts())
    }

    /// Waits for its end. Returns its value, unless it has failed, or was outdated before this call.
    pub(crate) fn wait(self: Arc<Self>) -> Result<Option<Vec<u8>>, EngineError> {
        let is_outdated = self.is_outdated();
        let this_thread = thread::current().id();
        let mut waits = lock(&WAITS);
        let mut next = Some(&self);
        while let Some(awaited) = next.filter(|awaited| awaited.outcome.get().is_none()) {
            if awaited.thread == this_thread {
                return Err(EngineError::Cycle);
            }
            next = waits.get(&awaited.thread);
        }
        waits.insert(this_thread, Arc::clone(&self));
        drop(waits);
        let outcome = self.outcome.wait();
        lock(&WAITS).remove(&this_thread);
        Ok(if is_outdated { None } else { outcome.clone() })
    }
}

impl Running<'_> {
    /// Lets each later creation of the key outdate the computation.
    pub(crate) fn watch(&self, absence: Absence) {
        assert!(self.computation.absence.set(absence).is_ok(), "a computation watches its key once");
    }

    /// Whether the key was written or removed meanwhile. The answer lasts while the key's shard is locked.
    pub(crate) fn is_outdated(&self) -> bool {
        self.computation.is_outdated()
    }

    /// Ends the computation, and passes its value to the threads that wait.
    pub(crate) fn succeed(self, value: &[u8]) {
        self.end(Some(value));
    }

    fn end(&self, value: Option<&[u8]>) {
        self.computation.outcome.get_or_init(|| {
            lock(self.part).retain(|other| !Arc::ptr_eq(other, &self.computation));
            let is_awaited = Arc::strong_count(&self.computation) > 1;
            value.filter(|_| is_awaited).map(<[u8]>::to_vec)
        });
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.end(None);
    }
}
