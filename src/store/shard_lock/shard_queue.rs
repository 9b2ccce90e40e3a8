//! The queue of the threads that sleep on a shard. It makes DashMap's lock fair, which by itself prefers readers.
//!
//! Invariant: sleepers get the lock in the order of their arrival, and only the first one waits in the lock itself.
//! While it does, all tries fail, so it waits only for the holders and for the tries that have begun. While the next
//! sleeper is waking up, a bounded number of tries may pass it: threads that share a busy shard would otherwise sleep
//! for each operation, and never leave the queue empty again.
//!
//! This module does not know the lock. It is generic in its primitives, so that a model checker runs the same code.

use std::ops::DerefMut;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use annulus_core::unpoisoned::Unpoisoned;

/// The gate of an empty queue.
pub const OPEN: u32 = 0;

/// The gate that lets no try pass. A higher number lets so many more pass.
pub const CLOSED: u32 = 1;

/// What a queue is made of. The tests replace these by those of a model checker.
pub trait Primitives: 'static {
    /// An atomic number, initially 0. It guards no data, so it needs no ordering.
    type Gate: Default;
    /// A mutex.
    type Mutex<T: Default>: Default;
    /// A signal that is given once.
    type Signal: Default;

    /// Reads a gate.
    fn load(gate: &Self::Gate) -> u32;
    /// Sets a gate.
    fn store(gate: &Self::Gate, value: u32);
    /// Sets a gate to what `change` makes of it, in one step.
    fn update(gate: &Self::Gate, change: impl FnMut(u32) -> Option<u32>);
    /// Locks a mutex.
    fn lock<T: Default>(mutex: &Self::Mutex<T>) -> impl DerefMut<Target = T>;
    /// Sleeps until a signal has been given.
    fn wait(signal: &Self::Signal);
    /// Gives a signal.
    fn give(signal: &Self::Signal);
}

/// The primitives of the standard library.
pub(crate) struct Standard;

impl Primitives for Standard {
    type Gate = AtomicU32;
    type Mutex<T: Default> = Mutex<T>;
    type Signal = OnceLock<()>;

    fn load(gate: &AtomicU32) -> u32 {
        gate.load(Ordering::Relaxed)
    }

    fn store(gate: &AtomicU32, value: u32) {
        gate.store(value, Ordering::Relaxed);
    }

    fn update(gate: &AtomicU32, change: impl FnMut(u32) -> Option<u32>) {
        let _ = gate.try_update(Ordering::Relaxed, Ordering::Relaxed, change);
    }

    fn lock<T: Default>(mutex: &Mutex<T>) -> impl DerefMut<Target = T> {
        mutex.lock().unpoisoned()
    }

    fn wait(signal: &OnceLock<()>) {
        signal.wait();
    }

    fn give(signal: &OnceLock<()>) {
        signal.set(()).expect("a sleeper leaves the queue once");
    }
}

/// The sleepers of one lock. Up to `PASSES` tries may pass between two of them.
pub struct ShardQueue<P: Primitives, const PASSES: u32> {
    gate: P::Gate,
    /// The signal that the last sleeper gives when it has the lock. Each sleeper waits for that of the one before it.
    last: P::Mutex<Option<Arc<P::Signal>>>,
}

impl<P: Primitives, const PASSES: u32> Default for ShardQueue<P, PASSES> {
    fn default() -> Self {
        Self { gate: P::Gate::default(), last: Default::default() }
    }
}

impl<P: Primitives, const PASSES: u32> ShardQueue<P, PASSES> {
    /// Calls `try_lock`, unless it is the turn of a sleeper. The caller gets no place in the queue, and never waits.
    pub fn try_pass<G>(&self, try_lock: impl FnOnce() -> Option<G>) -> Option<G> {
        if P::load(&self.gate) == CLOSED {
            return None;
        }
        let guard = try_lock()?;
        P::update(&self.gate, |gate| (gate > CLOSED).then(|| gate - 1));
        Some(guard)
    }

    /// Sleeps until all earlier sleepers have got the lock, and then calls `lock`, which may sleep too.
    pub fn wait<G>(&self, lock: impl FnOnce() -> G) -> G {
        let own = Arc::<P::Signal>::default();
        let mut last = P::lock(&self.last);
        match last.replace(Arc::clone(&own)) {
            None => {
                P::store(&self.gate, CLOSED);
                drop(last);
            }
            Some(earlier) => {
                drop(last);
                P::wait(&earlier);
                P::store(&self.gate, CLOSED);
            }
        }
        let guard = lock();
        // The gate changes under the mutex, so that a new first sleeper closes it afterwards.
        let mut last = P::lock(&self.last);
        if last.take_if(|last| Arc::ptr_eq(last, &own)).is_some() {
            P::store(&self.gate, OPEN);
        } else {
            P::store(&self.gate, CLOSED + PASSES);
            drop(last);
            P::give(&own);
        }
        guard
    }

    /// Identifies the last sleeper, so that a test can wait until a further one has its place.
    #[cfg(test)]
    pub(crate) fn last_sleeper(&self) -> Option<usize> {
        P::lock(&self.last).as_ref().map(|last| Arc::as_ptr(last).addr())
    }
}
