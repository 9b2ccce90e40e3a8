//! Writes of one key.
//!
//! Invariant: the closure of an update runs without a lock. Its result is stored only if the key still has the version
//! that the closure has seen.

use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crossbeam::utils::Backoff;

use crate::Engine;
use crate::error::EngineError;
use crate::log::Log;
use crate::meter::Operation;
use crate::state::{State, check_value, clock, expiry_after, string_of};
use annulus_core::config::KEY_BYTES_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, WallTime};
use annulus_store::{LiveCell, LongCopy, OutOfMemory, is_long};
use annulus_value::mutation::{Mutation, NewValue};

/// How often an update runs its closure. Among hundreds of threads that update one key, each succeeds far sooner.
const UPDATE_TRIES: u32 = 20_000;

/// What an [update](Engine::update) does with its key.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Change {
    /// Nothing.
    Keep,
    /// The key gets this value, and keeps its expiry time.
    Set(Vec<u8>),
    /// The key gets this value, and expires after this time.
    SetFor(Vec<u8>, Duration),
    /// The key is removed.
    Remove,
}

/// When a written key expires.
#[derive(Clone, Copy)]
enum Expiry {
    Kept,
    At(WallTime),
}

// It only tells why an update has given up. A pool may run other calls within a closure, so it must refuse nothing.
thread_local!(static HAS_WRITTEN: Cell<bool> = const { Cell::new(false) });

impl Engine {
    /// Stores a value that never expires, in the place of whatever the key has.
    ///
    /// # Errors
    /// [`EngineError`], here and below: the key or the value is invalid, there is no room, or it cannot be saved.
    #[inline]
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), EngineError> {
        self.state.put(key.as_ref(), value.as_ref(), None)
    }

    /// Stores a value that expires after `lifetime`, which is rounded up to milliseconds.
    #[inline]
    pub fn put_for(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lifetime: Duration,
    ) -> Result<(), EngineError> {
        let expires_at = expiry_after(self.state.now_for_saving(), lifetime);
        self.state.put(key.as_ref(), value.as_ref(), Some(expires_at))
    }

    /// Removes a key, and returns whether it existed.
    pub fn remove(&self, key: impl AsRef<[u8]>) -> Result<bool, EngineError> {
        let _timer = self.state.time(Operation::Remove);
        Ok(self.state.remove(key.as_ref(), |_| Ok(()))?.is_some())
    }

    /// Removes a key, and returns the value that it has had. A collection stays, with [`EngineError::WrongType`].
    pub fn take(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, EngineError> {
        let _timer = self.state.time(Operation::Take);
        Ok(self
            .state
            .remove(key.as_ref(), |cell| string_of(cell).map(|_| cell.share_whole()))?
            .map(Vec::from))
    }

    /// Gives the key the `new` value if it has the `expected` one, and returns whether it had. `None` stands for an
    /// absent key. The key keeps its expiry time.
    pub fn compare_and_set(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<bool, EngineError> {
        let _timer = self.state.time(Operation::CompareAndSet);
        let state = &self.state;
        let key = key.as_ref();
        let is_expected = |cell: Option<LiveCell<'_>>| Ok(cell.map(string_of).transpose()? == expected);
        state.write_if((state.hash(key)?, key), new.map(|value| (value, Expiry::Kept)), is_expected)
    }

    /// Passes the key's value to `decide`, and makes the change that it returns, with no other write of the key in
    /// between. Returns that change.
    ///
    /// The closure holds up no other thread, and runs again if the key changes meanwhile. It may use the engine, but
    /// its writes are then repeated too, and one of its own key ends in [`EngineError::NestedWrite`]. If it panics,
    /// nothing is changed.
    pub fn update(
        &self,
        key: impl AsRef<[u8]>,
        mut decide: impl FnMut(Option<&[u8]>) -> Change,
    ) -> Result<Change, EngineError> {
        let _timer = self.state.time(Operation::Update);
        let state = &self.state;
        state.admit_write()?;
        let key = key.as_ref();
        let backoff = Backoff::new();
        let key = (state.hash(key)?, key);
        let mut has_always_written = true;
        for _ in 0..UPDATE_TRIES {
            HAS_WRITTEN.set(false);
            let (version, change) = state.read(key, |found| {
                let (version, value) = found.unzip();
                (version, decide(value))
            })?;
            has_always_written &= HAS_WRITTEN.get();
            let new = match &change {
                Change::Keep => return Ok(change),
                Change::Set(value) => Some((&value[..], Expiry::Kept)),
                Change::SetFor(value, lifetime) => {
                    Some((&value[..], Expiry::At(expiry_after(state.now_for_saving(), *lifetime))))
                }
                Change::Remove => None,
            };
            let is_unchanged = |cell: Option<LiveCell<'_>>| {
                seeded_bug!(UpdateIgnoresVersion => return Ok(cell.is_some() == version.is_some()));
                Ok(cell.map(LiveCell::version) == version)
            };
            if state.write_if(key, new, is_unchanged)? {
                return Ok(change);
            }
            backoff.snooze();
        }
        Err(if has_always_written { EngineError::NestedWrite } else { EngineError::Contended })
    }
}

impl State {
    /// Refuses a write that can never be saved, before it takes any lock.
    #[inline(always)]
    pub(crate) fn admit_write(&self) -> Result<(), EngineError> {
        HAS_WRITTEN.set(true);
        self.log.as_ref().map_or(Ok(()), |log| self.admit_saved_write(log))
    }

    #[inline(never)]
    fn admit_saved_write(&self, log: &Log) -> Result<(), EngineError> {
        if self.housekeeping.is_resting.load(Ordering::Relaxed) && !log.is_barred() {
            // The thread has not looked for the files for a while. The log keeps the error.
            let _ = log.check_files(&self.store);
        }
        if log.is_barred() { Err(log.refusal()) } else { Ok(()) }
    }

    /// Removes a key unless `look` refuses its cell, and returns what that has found.
    #[inline(always)]
    fn remove<R>(
        &self,
        key: &[u8],
        look: impl Fn(LiveCell<'_>) -> Result<R, EngineError>,
    ) -> Result<Option<R>, EngineError> {
        let found = Cell::new(None);
        self.write_if((self.hash(key)?, key), None, |cell| {
            found.set(cell.map(&look).transpose()?);
            // The removal of a cell that has just expired is saved too, so that no wrong clock brings it back.
            Ok(cell.is_some() || self.log.is_some())
        })?;
        Ok(found.into_inner())
    }

    fn put(&self, key: &[u8], value: &[u8], expires_at: Option<WallTime>) -> Result<(), EngineError> {
        // The slot's cache miss overlaps the last one of the previous call only if few instructions lie between them.
        // So every check that can wait comes after the prefetch.
        if key.len() > KEY_BYTES_MAX {
            return Err(EngineError::KeyTooLong(key.len()));
        }
        let hash = self.store.hash(key);
        self.store.prefetch_slot(hash);
        if self.is_observed() {
            return self.put_observed(key, value, expires_at);
        }
        Self::check_key(key)?;
        self.admit_write()?;
        check_value(value)?;
        match self.put_unsaved((hash, key), value, expires_at) {
            Ok(()) if self.log.is_none() => Ok(()),
            written => self.end_write(written),
        }
    }

    /// Stores a value that was checked. The caller waits until it is saved.
    #[inline(always)]
    pub(crate) fn put_unsaved(
        &self,
        (hash, key): (KeyHash, &[u8]),
        value: &[u8],
        expires_at: Option<WallTime>,
    ) -> Result<(), OutOfMemory> {
        if is_long(value) {
            return self.put_long(hash, key, value, expires_at);
        }
        let decide =
            move |_: Option<LiveCell<'_>>| (Mutation::string(NewValue::Bytes(value), expires_at), ());
        self.store.update(hash, key, &mut clock(), decide).map(drop)
    }

    /// A long value is copied before the shard is locked.
    #[inline(never)]
    fn put_long(
        &self,
        hash: KeyHash,
        key: &[u8],
        value: &[u8],
        expires_at: Option<WallTime>,
    ) -> Result<(), OutOfMemory> {
        let long = self.copy_long(value);
        let new = long.as_deref().map_or(NewValue::Bytes(value), NewValue::Shared);
        let mutation = Mutation::string(new, expires_at);
        self.store.update(hash, key, &mut clock(), |_| (mutation, ())).map(drop)
    }

    /// A copy of a long value, unless that exceeds the memory limit: the store refuses such a value without a copy.
    pub(crate) fn copy_long(&self, value: &[u8]) -> Option<LongCopy> {
        let may_fit = self.store.memory().bytes_max().is_none_or(|max| value.len() as u64 <= max);
        may_fit.then(|| {
            self.assist_for(1, value.len());
            LongCopy::of(value)
        })
    }

    /// Waits until a write, or what it has seen, is saved.
    #[inline(never)]
    pub(crate) fn end_write<T>(&self, written: Result<T, OutOfMemory>) -> Result<T, EngineError> {
        let written = written.map_err(|full| self.refusal(full));
        let saved = self.await_saved();
        written.and_then(|answer| saved.map(|()| answer))
    }

    /// Makes the change that `decide` returns for the key's live cell, under the lock of its shard. `decide` may run
    /// several times. The caller waits until the change is saved.
    #[inline(always)]
    pub(crate) fn change_unsaved<'v, R>(
        &self,
        (hash, key): (KeyHash, &[u8]),
        mut decide: impl FnMut(Option<LiveCell<'_>>) -> (Mutation<'v>, R),
    ) -> Result<R, OutOfMemory> {
        if self.is_observed() {
            return self.change_observed((hash, key), decide);
        }
        let decide = |cell: Option<LiveCell<'_>>| decide(cell.filter(|cell| self.lasts(*cell)));
        self.store.update(hash, key, &mut clock(), decide).map(|updated| updated.answer)
    }

    /// The same as a whole write, which `decide` may refuse.
    pub(crate) fn change<'v, R>(
        &self,
        key: (KeyHash, &[u8]),
        decide: impl Fn(Option<LiveCell<'_>>) -> Result<(Mutation<'v>, R), EngineError>,
    ) -> Result<R, EngineError> {
        self.admit_write()?;
        let written = self.change_unsaved(key, |cell| match decide(cell) {
            Ok((mutation, answer)) => (mutation, Ok(answer)),
            Err(error) => (Mutation::Keep, Err(error)),
        });
        self.end_write(written)?
    }

    /// Stores the `new` value or removes the key, if the condition holds for its live cell. Returns whether it did.
    #[inline(always)]
    fn write_if(
        &self,
        (hash, key): (KeyHash, &[u8]),
        new: Option<(&[u8], Expiry)>,
        holds: impl Fn(Option<LiveCell<'_>>) -> Result<bool, EngineError>,
    ) -> Result<bool, EngineError> {
        self.admit_write()?;
        self.store.prefetch_slot(hash);
        new.map_or(Ok(()), |(value, _)| check_value(value))?;
        let long = new.filter(|(value, _)| is_long(value)).and_then(|(value, _)| self.copy_long(value));
        let mut failure = None;
        let updated = self.change_unsaved((hash, key), |cell| {
            if new.is_none() {
                self.computations.on_removal(hash, key);
            }
            let is_met = holds(cell).map_err(|error| failure = Some(error)) == Ok(true);
            let mutation = match new {
                _ if !is_met => Mutation::Keep,
                None => Mutation::Remove,
                Some((value, expiry)) => {
                    let expires_at = match expiry {
                        Expiry::Kept => cell.and_then(LiveCell::expires_at),
                        Expiry::At(at) => Some(at),
                    };
                    Mutation::string(
                        long.as_deref().map_or(NewValue::Bytes(value), NewValue::Shared),
                        expires_at,
                    )
                }
            };
            (mutation, is_met)
        });
        match updated {
            Ok(is_met) if failure.is_none() && self.awaits_nothing() => Ok(is_met),
            written => {
                let ended = self.end_write(written);
                failure.map_or(ended, Err)
            }
        }
    }
}
