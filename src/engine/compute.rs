//! Reads that compute and store a missing value.
//!
//! Invariant: a computation is registered, and its key is found absent under the lock of its shard, before the closure
//! runs. Every later write or removal of the key therefore outdates it, and an outdated value is not stored.

use std::time::Duration;

use crate::Engine;
use crate::computations::{Role, Running};
use crate::error::EngineError;
use crate::meter::Operation;
use crate::state::{State, check_value, clock, expiry_after, string_of};
use annulus_core::types::KeyHash;
use annulus_store::access::accessor::Precedence;
use annulus_store::{LockMode, is_long};
use annulus_value::mutation::{Mutation, NewValue};

impl Engine {
    /// A copy of the key's value. If the key is absent, `compute` makes the value, which is stored and never expires.
    ///
    /// Of the threads that miss a key together, one runs its closure, and the others wait for its value. If it fails or
    /// panics, only its own caller learns that, and a thread that has waited runs its closure next.
    ///
    /// The closure runs under no lock, and may use the engine. If the key is written or removed meanwhile, or
    /// [`retain`](Self::retain) or [`clear`](Self::clear) begins, the computed value is not stored. The call then
    /// returns the key's value if it has one, and otherwise the computed one.
    ///
    /// # Errors
    /// That of the closure, and those of [`get`](Self::get). For an absent key also those of [`put`](Self::put), and
    /// [`EngineError::Cycle`] if the call would wait for a closure that waits for it.
    pub fn get_or_compute<V: Into<Vec<u8>>, E: From<EngineError>>(
        &self,
        key: impl AsRef<[u8]>,
        compute: impl FnOnce() -> Result<V, E>,
    ) -> Result<Vec<u8>, E> {
        self.state.get_or_compute(key.as_ref(), None, || compute().map(V::into))
    }

    /// Does what [`get_or_compute`](Self::get_or_compute) does, but a computed value expires `lifetime` after the
    /// closure has returned.
    pub fn get_or_compute_for<V: Into<Vec<u8>>, E: From<EngineError>>(
        &self,
        key: impl AsRef<[u8]>,
        lifetime: Duration,
        compute: impl FnOnce() -> Result<V, E>,
    ) -> Result<Vec<u8>, E> {
        self.state.get_or_compute(key.as_ref(), Some(lifetime), || compute().map(V::into))
    }
}

/// How the wait for a missing value has ended.
enum Miss<'s> {
    Found(Vec<u8>),
    ToCompute(Running<'s>),
}

impl State {
    fn get_or_compute<E: From<EngineError>>(
        &self,
        key: &[u8],
        lifetime: Option<Duration>,
        compute: impl FnOnce() -> Result<Vec<u8>, E>,
    ) -> Result<Vec<u8>, E> {
        let _timer = self.time(Operation::GetOrCompute);
        let key = (self.hash(key)?, key);
        let found = self.copy(key)?;
        self.count_lookup(found.is_some());
        if let Some(value) = found {
            return Ok(value);
        }
        match self.resolve_miss(key)? {
            Miss::Found(value) => Ok(value),
            Miss::ToCompute(running) => {
                let value = self.store_computed(key, &running, compute()?, lifetime)?;
                running.succeed(&value);
                Ok(value)
            }
        }
    }

    fn copy(&self, key: (KeyHash, &[u8])) -> Result<Option<Vec<u8>>, EngineError> {
        self.read(key, |found| found.map(|(_, value)| value.to_vec()))
    }

    /// Waits until another thread has provided the value, or it is the turn of this one.
    fn resolve_miss(&self, key: (KeyHash, &[u8])) -> Result<Miss<'_>, EngineError> {
        loop {
            self.admit_write()?;
            match self.computations.join(key) {
                Role::Waits(computation) => {
                    if let Some(value) = computation.wait()? {
                        return Ok(Miss::Found(value));
                    }
                }
                Role::Computes(running) => {
                    if self.is_observed() {
                        // The watch would remove an expired cell without announcing it.
                        self.change(key, |_| Ok((Mutation::Keep, ())))?;
                    }
                    let accessor = self.store.accessor(LockMode::Sleeps, Precedence::Normal);
                    let watched = accessor.watch(key, &mut clock());
                    self.await_saved()?;
                    if let Err(absence) = watched.expect("it sleeps on shards, and an engine locks no key") {
                        running.watch(absence);
                        return Ok(Miss::ToCompute(running));
                    }
                }
            }
            if let Some(value) = self.copy(key)? {
                return Ok(Miss::Found(value));
            }
        }
    }

    /// Stores a value unless it is outdated. Returns the key's value if it has another one, and otherwise this one.
    fn store_computed(
        &self,
        key: (KeyHash, &[u8]),
        running: &Running<'_>,
        value: Vec<u8>,
        lifetime: Option<Duration>,
    ) -> Result<Vec<u8>, EngineError> {
        check_value(&value)?;
        let long = if is_long(&value) { self.copy_long(&value) } else { None };
        let new = long.as_deref().map_or(NewValue::Bytes(&value), NewValue::Shared);
        let expires_at = lifetime.map(|lifetime| expiry_after(self.now_for_saving(), lifetime));
        let newer = self.change(key, |cell| match cell {
            Some(cell) => string_of(cell).map(|_| (Mutation::Keep, Some(cell.share_whole()))),
            None if running.is_outdated() => Ok((Mutation::Keep, None)),
            None => Ok((Mutation::string(new, expires_at), None)),
        })?;
        Ok(newer.map_or(value, Vec::from))
    }

    /// Keeps the values that are being computed out of the store, for a scan that begins afterwards.
    pub(crate) fn outdate_computations(&self) {
        for hash in self.computations.outdate_all() {
            // One may be storing its value just now, in a shard that a scan would still skip as empty.
            drop(self.store.lock_shards(std::iter::once(hash)));
        }
    }
}
