//! Writes of one key.
//!
//! Invariant: the closure of an update runs without a lock. Its result is stored only if the key still has the version
//! that the closure has seen.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use crossbeam::utils::Backoff;

use crate::Engine;
use crate::config::engine::UPDATE_TRIES;
use crate::error::EngineError;
use crate::state::{State, check_value, clock, expiry_after, string_of};
use annulus_core::types::{KeyHash, WallTime};
use annulus_store::{LiveCell, is_long};
use annulus_value::mutation::{Mutation, NewValue};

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
    Never,
    Kept,
    At(WallTime),
}

thread_local!(static IS_UPDATING: Cell<bool> = const { Cell::new(false) });

/// Refuses the writes of this thread until it is dropped. One of the updated key would have the update repeat for ever.
struct Updating;

impl Updating {
    fn begin() -> Self {
        IS_UPDATING.set(true);
        Self
    }
}

impl Drop for Updating {
    fn drop(&mut self) {
        IS_UPDATING.set(false);
    }
}

#[inline(always)]
pub(crate) fn check_not_nested() -> Result<(), EngineError> {
    if IS_UPDATING.get() { Err(EngineError::NestedWrite) } else { Ok(()) }
}

impl Engine {
    /// Stores a value that never expires, in the place of whatever the key has.
    ///
    /// # Errors
    /// [`EngineError`], here and below: the key or the value is invalid, there is no room, or it cannot be saved.
    #[inline]
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), EngineError> {
        self.state.put(key.as_ref(), value.as_ref(), Expiry::Never)
    }

    /// Stores a value that expires after `lifetime`, which is rounded up to milliseconds.
    #[inline]
    pub fn put_for(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lifetime: Duration,
    ) -> Result<(), EngineError> {
        self.state.put(key.as_ref(), value.as_ref(), Expiry::At(expiry_after(self.state.now(), lifetime)))
    }

    /// Removes a key, and returns whether it existed.
    pub fn remove(&self, key: impl AsRef<[u8]>) -> Result<bool, EngineError> {
        let state = &self.state;
        let key = key.as_ref();
        state.write_if((state.hash(key)?, key), None, Some(|cell: Option<LiveCell<'_>>| Ok(cell.is_some())))
    }

    /// Gives the key the `new` value if it has the `expected` one, and returns whether it had. `None` stands for an
    /// absent key. The key keeps its expiry time.
    pub fn compare_and_set(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<bool, EngineError> {
        let state = &self.state;
        let key = key.as_ref();
        let is_expected = |cell: Option<LiveCell<'_>>| Ok(cell.map(string_of).transpose()? == expected);
        state.write_if((state.hash(key)?, key), new.map(|value| (value, Expiry::Kept)), Some(is_expected))
    }

    /// Passes the key's value to `decide`, and makes the change that it returns, with no other write of the key in
    /// between. Returns that change.
    ///
    /// The closure holds up no other thread, and runs again if another one changes the key meanwhile. It may read. Its
    /// writes, to any engine, fail with [`EngineError::NestedWrite`]. If it panics, nothing is changed.
    pub fn update(
        &self,
        key: impl AsRef<[u8]>,
        mut decide: impl FnMut(Option<&[u8]>) -> Change,
    ) -> Result<Change, EngineError> {
        check_not_nested()?;
        let state = &self.state;
        let key = key.as_ref();
        let backoff = Backoff::new();
        let key = (state.hash(key)?, key);
        for _ in 0..UPDATE_TRIES {
            let (version, change) = state.read(key, |found| {
                let _updating = Updating::begin();
                let (version, value) = found.unzip();
                (version, decide(value))
            })?;
            let new = match &change {
                Change::Keep => return Ok(change),
                Change::Set(value) => Some((&value[..], Expiry::Kept)),
                Change::SetFor(value, lifetime) => {
                    Some((&value[..], Expiry::At(expiry_after(state.now(), *lifetime))))
                }
                Change::Remove => None,
            };
            let is_unchanged = |cell: Option<LiveCell<'_>>| Ok(cell.map(LiveCell::version) == version);
            if state.write_if(key, new, Some(is_unchanged))? {
                return Ok(change);
            }
            backoff.snooze();
        }
        Err(EngineError::Contended)
    }
}

impl State {
    fn put(&self, key: &[u8], value: &[u8], expiry: Expiry) -> Result<(), EngineError> {
        self.write_if((self.hash(key)?, key), Some((value, expiry)), None::<fn(Option<LiveCell<'_>>) -> _>)
            .map(drop)
    }

    /// Stores a valid value that never expires, under a key whose slot was prefetched. It does not wait for the log.
    #[inline]
    pub(crate) fn put_unsaved(&self, key: (KeyHash, &[u8]), value: &[u8]) -> Result<(), EngineError> {
        self.write_unsaved(key, Some((value, Expiry::Never)), None::<fn(Option<LiveCell<'_>>) -> _>).map(drop)
    }

    /// Stores the `new` value or removes the key, unless there is a `condition` that does not hold. Returns whether it
    /// has done so.
    #[inline(always)]
    fn write_if(
        &self,
        (hash, key): (KeyHash, &[u8]),
        new: Option<(&[u8], Expiry)>,
        condition: Option<impl Fn(Option<LiveCell<'_>>) -> Result<bool, EngineError> + Copy>,
    ) -> Result<bool, EngineError> {
        check_not_nested()?;
        self.store.prefetch_slot(hash);
        new.map_or(Ok(()), |(value, _)| check_value(value))?;
        let written = self.write_unsaved((hash, key), new, condition);
        let saved = self.await_saved();
        let answer = written?;
        saved.map(|()| answer)
    }

    #[inline(always)]
    fn write_unsaved(
        &self,
        (hash, key): (KeyHash, &[u8]),
        new: Option<(&[u8], Expiry)>,
        condition: Option<impl Fn(Option<LiveCell<'_>>) -> Result<bool, EngineError> + Copy>,
    ) -> Result<bool, EngineError> {
        // A long value is copied before the shard is locked.
        let long = new.filter(|(value, _)| is_long(value)).map(|(value, _)| Bytes::copy_from_slice(value));
        let updated = self.store.update(hash, key, &mut clock(), |cell| {
            let cell = cell.filter(|cell| condition.is_some() && self.lasts(*cell));
            let answer = condition.map_or(Ok(true), |holds| holds(cell));
            let mutation = match (&answer, new) {
                (Ok(true), None) => Mutation::Remove,
                (Ok(true), Some((value, expiry))) => {
                    let expires_at = match expiry {
                        Expiry::Never => None,
                        Expiry::Kept => cell.and_then(LiveCell::expires_at),
                        Expiry::At(at) => Some(at),
                    };
                    Mutation::string(
                        long.as_ref().map_or(NewValue::Bytes(value), NewValue::Shared),
                        expires_at,
                    )
                }
                _ => Mutation::Keep,
            };
            (mutation, answer)
        });
        updated.map_err(|full| self.refusal(full))?.answer
    }
}
