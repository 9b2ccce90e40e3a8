//! The lock of a shard: one writer or many readers, whose readers write no shared cache line while it is in demand.
//!
//! Readers normally count themselves in the lock's state. When they have met there often, the lock becomes *biased*: a
//! reader then only reads the state, and names the lock in a word that belongs to its thread. The next writer revokes
//! the bias, and waits until no such word names the lock (the idea is that of BRAVO).
//!
//! Invariant: a reader waits only for a writer that holds the lock, never for one that waits or revokes. So a thread
//! may read a shard that it is reading already. Nothing here allocates.
#![allow(unsafe_code)]

use std::cell::UnsafeCell;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{self, Acquire, Relaxed, Release, SeqCst};
use std::sync::{Condvar, Mutex, PoisonError};

use crossbeam::utils::{Backoff, CachePadded};

use crate::config::store::{MEETINGS_BEFORE_BIAS, READER_WORDS};

/// Some thread sleeps until the lock is released.
const SLEEPERS: usize = 1;
const BIASED: usize = 2;
/// A writer has ended the bias, and waits for the readers that have used it.
const REVOKING: usize = 4;
const WRITER: usize = 8;
/// The unit in which readers are counted. In a reader's word, the lock's address is above this bit.
const READER: usize = 16;

/// What a lock is made of, so that a model checker can run the same code.
pub(crate) trait Parts: Default + 'static {
    type Word: Word;
    /// Number of times that readers meet before the lock becomes biased.
    const MEETINGS: usize;
    /// Whether a thread pauses a few times before it sleeps.
    const SPINS: bool;

    /// The words in which the readers of biased locks name them.
    fn reader_words() -> &'static [CachePadded<Self::Word>];
    /// The word of this thread, which other threads may have too.
    fn own_word() -> &'static Self::Word;
    /// Lets a moment pass.
    fn pause(backoff: &Backoff);
    /// Sleeps until the next `wake`, if `is_blocked`. That runs under the same mutex as the argument of `wake`.
    fn sleep_if(&self, is_blocked: impl FnOnce() -> bool);
    /// Calls `first`, and wakes all sleepers.
    fn wake(&self, first: impl FnOnce());
}

/// An atomic number.
pub(crate) trait Word: Default {
    fn load(&self, order: Ordering) -> usize;
    fn fetch_sub(&self, amount: usize, order: Ordering) -> usize;
    /// Replaces `present` by `new`; returns whether it has.
    fn replace(&self, present: usize, new: usize, order: Ordering) -> bool;
}

/// The states of a lock and their changes, without the data.
#[derive(Default)]
pub(crate) struct RawLock<P: Parts> {
    state: P::Word,
    /// Counts downward how often a reader has met another one.
    meetings: P::Word,
    parts: P,
}

impl<P: Parts> RawLock<P> {
    /// Locks for a short read, during which a writer may spin. Returns the word to pass to `unlock_read`.
    #[inline]
    pub(crate) fn read_briefly(&self) -> &P::Word {
        // Even a replacement that fails would take the cache line from the other cores.
        if self.state.load(Relaxed) == 0 && self.state.replace(0, READER, Acquire) {
            return &self.state;
        }
        self.read_in_company()
    }

    #[cold]
    #[inline(never)]
    fn read_in_company(&self) -> &P::Word {
        if self.state.load(Relaxed) & BIASED != 0 {
            let word = P::own_word();
            let before = word.load(Relaxed);
            if before & READER == 0 && word.replace(before, self.name(), SeqCst) {
                // Either this sees that the bias has ended, or the writer that ends it sees the word.
                if self.state.load(SeqCst) & BIASED != 0 {
                    return word;
                }
                word.fetch_sub(READER, Relaxed);
            }
        }
        let word = self.read();
        if self.meetings.fetch_sub(1, Relaxed) % P::MEETINGS == 1 % P::MEETINGS {
            // A writer that sleeps is woken by the last counted reader, and would not learn of the bias.
            let state = self.state.load(Relaxed);
            if state & (SLEEPERS | REVOKING) == 0 {
                self.state.replace(state, state | BIASED, Relaxed);
            }
        }
        word
    }

    /// What the word of a reader holds while it reads under this lock's bias.
    fn name(&self) -> usize {
        (std::ptr::from_ref(self).addr() * 2 * READER) | READER
    }

    /// Locks for a read of any length. Returns the word to pass to `unlock_read`.
    pub(crate) fn read(&self) -> &P::Word {
        let backoff = Backoff::new();
        loop {
            match self.try_read() {
                Ok(word) => return word,
                Err(state) => self.wait(state, &backoff),
            }
        }
    }

    /// The same, unless a writer holds the lock; then returns the state.
    fn try_read(&self) -> Result<&P::Word, usize> {
        loop {
            let state = self.state.load(Relaxed);
            if state & WRITER != 0 {
                return Err(state);
            }
            if self.state.replace(state, state + READER, Acquire) {
                return Ok(&self.state);
            }
        }
    }

    #[inline]
    pub(crate) fn unlock_read(&self, word: &P::Word) {
        if word.fetch_sub(READER, Release) == READER | SLEEPERS {
            self.wake();
        }
    }

    #[inline]
    pub(crate) fn write(&self) {
        if !self.state.replace(0, WRITER, Acquire) {
            self.write_in_company();
        }
    }

    #[cold]
    #[inline(never)]
    fn write_in_company(&self) {
        let backoff = Backoff::new();
        while let Err(state) = self.write_unless_held(true) {
            self.wait(state, &backoff);
        }
    }

    /// Locks for a write if nobody holds the lock; returns whether it has.
    pub(crate) fn try_write(&self) -> bool {
        self.write_unless_held(false).is_ok()
    }

    /// Locks for a write, or returns the state that prevents it. It `waits` only for readers that use the bias.
    fn write_unless_held(&self, waits: bool) -> Result<(), usize> {
        loop {
            let state = self.state.load(Relaxed);
            if state & BIASED != 0 {
                if self.state.replace(state, state - BIASED + REVOKING, SeqCst) && !self.revoke(waits) {
                    return Err(state);
                }
            } else if state & !SLEEPERS != 0 {
                return Err(state);
            } else if self.state.replace(state, state | WRITER, Acquire) {
                return Ok(());
            }
        }
    }

    /// Ends the bias when its readers have left. Unless it `waits` for them, it restores the bias and returns `false`.
    fn revoke(&self, waits: bool) -> bool {
        let backoff = Backoff::new();
        let has_left = |word: &CachePadded<P::Word>| {
            while word.load(SeqCst) == self.name() {
                if !waits {
                    return false;
                }
                P::pause(&backoff);
            }
            true
        };
        let is_revoked = P::reader_words().iter().all(has_left);
        let change = if is_revoked { REVOKING } else { REVOKING - BIASED };
        if self.state.fetch_sub(change, Release) & SLEEPERS != 0 {
            self.wake();
        }
        is_revoked
    }

    #[inline]
    pub(crate) fn unlock_write(&self) {
        if self.state.fetch_sub(WRITER, Release) != WRITER {
            self.wake();
        }
    }

    /// Waits for a while, or until `state` has changed.
    fn wait(&self, state: usize, backoff: &Backoff) {
        if P::SPINS && !backoff.is_completed() {
            P::pause(backoff);
        } else {
            self.parts.sleep_if(|| self.state.replace(state, state | SLEEPERS, Relaxed));
        }
    }

    #[cold]
    #[inline(never)]
    fn wake(&self) {
        // The flag changes only under the mutex.
        self.parts.wake(|| _ = self.state.fetch_sub(self.state.load(Relaxed) & SLEEPERS, Relaxed));
    }
}

/// The parts of a lock in a running program.
#[derive(Default)]
struct Threads {
    mutex: Mutex<()>,
    released: Condvar,
}

static WORDS: [CachePadded<AtomicUsize>; READER_WORDS] =
    [const { CachePadded::new(AtomicUsize::new(0)) }; READER_WORDS];

impl Parts for Threads {
    type Word = AtomicUsize;
    const MEETINGS: usize = MEETINGS_BEFORE_BIAS;
    const SPINS: bool = true;

    fn reader_words() -> &'static [CachePadded<AtomicUsize>] {
        &WORDS
    }

    #[inline]
    fn own_word() -> &'static AtomicUsize {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static OWN: &'static AtomicUsize = &WORDS[THREADS.fetch_add(1, Relaxed) % READER_WORDS]);
        OWN.with(|own| *own)
    }

    fn pause(backoff: &Backoff) {
        backoff.snooze();
    }

    fn sleep_if(&self, is_blocked: impl FnOnce() -> bool) {
        let held = self.mutex.lock().unwrap_or_else(PoisonError::into_inner);
        if is_blocked() {
            drop(self.released.wait(held));
        }
    }

    fn wake(&self, first: impl FnOnce()) {
        let held = self.mutex.lock();
        first();
        drop(held);
        self.released.notify_all();
    }
}

impl Word for AtomicUsize {
    #[inline]
    fn load(&self, order: Ordering) -> usize {
        self.load(order)
    }

    #[inline]
    fn fetch_sub(&self, amount: usize, order: Ordering) -> usize {
        self.fetch_sub(amount, order)
    }

    #[inline]
    fn replace(&self, present: usize, new: usize, order: Ordering) -> bool {
        self.compare_exchange(present, new, order, Relaxed).is_ok()
    }
}

/// Data behind a lock, on a cache line of their own.
#[derive(Default)]
#[repr(C, align(64))]
pub(crate) struct ShardLock<T> {
    raw: RawLock<Threads>,
    data: UnsafeCell<T>,
}

// SAFETY: the data are reached only through guards, of which there is one that writes or any number that read.
unsafe impl<T: Send + Sync> Sync for ShardLock<T> {}

impl<T> ShardLock<T> {
    /// Locks for the lookup of one key.
    #[inline]
    pub(crate) fn read_briefly(&self) -> ReadGuard<'_, T> {
        ReadGuard { lock: self, word: self.raw.read_briefly() }
    }

    pub(crate) fn read(&self) -> ReadGuard<'_, T> {
        ReadGuard { lock: self, word: self.raw.read() }
    }

    pub(crate) fn try_read(&self) -> Option<ReadGuard<'_, T>> {
        self.raw.try_read().ok().map(|word| ReadGuard { lock: self, word })
    }

    #[inline]
    pub(crate) fn write(&self) -> WriteGuard<'_, T> {
        self.raw.write();
        WriteGuard(self)
    }

    pub(crate) fn try_write(&self) -> Option<WriteGuard<'_, T>> {
        self.raw.try_write().then(|| WriteGuard(self))
    }
}

/// Shared access, until it is dropped.
pub(crate) struct ReadGuard<'l, T> {
    lock: &'l ShardLock<T>,
    word: &'l AtomicUsize,
}

impl<T> Deref for ReadGuard<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        // SAFETY: no writer holds the lock while this guard exists.
        unsafe { &*self.lock.data.get() }
    }
}

impl<T> Drop for ReadGuard<'_, T> {
    #[inline]
    fn drop(&mut self) {
        self.lock.raw.unlock_read(self.word);
    }
}

/// Exclusive access, until it is dropped.
pub(crate) struct WriteGuard<'l, T>(&'l ShardLock<T>);

impl<T> Deref for WriteGuard<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        // SAFETY: this is the only guard of the lock.
        unsafe { &*self.0.data.get() }
    }
}

impl<T> DerefMut for WriteGuard<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: this is the only guard of the lock, and it is borrowed exclusively.
        unsafe { &mut *self.0.data.get() }
    }
}

impl<T> Drop for WriteGuard<'_, T> {
    #[inline]
    fn drop(&mut self) {
        self.0.raw.unlock_write();
    }
}

#[cfg(test)]
mod tests;
