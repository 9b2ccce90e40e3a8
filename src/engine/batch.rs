//! Writes of several keys that take effect together.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Engine;
use crate::error::EngineError;
use crate::meter::Operation;
use crate::state::{State, check_value, clock, expiry_after};
use annulus_core::cell_size::cell_bytes;
use annulus_core::types::{KeyHash, WallTime};
use annulus_store::{Entitlement, OutOfMemory};
use annulus_value::demand::Portion;
use annulus_value::mutation::Edited;

/// Writes that [`Engine::apply`] makes at one moment. Of several writes of a key, the last one counts.
#[derive(Clone, Default)]
pub struct WriteBatch(BTreeMap<Vec<u8>, Option<NewString>>);

/// A value, and its lifetime.
type NewString = (Vec<u8>, Option<Duration>);

impl WriteBatch {
    /// A batch without writes.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds what [`Engine::put`] does.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> &mut Self {
        self.add(key.as_ref(), Some((value.as_ref().into(), None)))
    }

    /// Adds what [`Engine::put_for`] does. The lifetime begins when the batch is applied.
    pub fn put_for(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lifetime: Duration,
    ) -> &mut Self {
        self.add(key.as_ref(), Some((value.as_ref().into(), Some(lifetime))))
    }

    /// Adds what [`Engine::remove`] does.
    pub fn remove(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        self.add(key.as_ref(), None)
    }

    fn add(&mut self, key: &[u8], new: Option<NewString>) -> &mut Self {
        self.0.insert(key.into(), new);
        self
    }
}

impl std::fmt::Debug for WriteBatch {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("WriteBatch").field("keys", &self.0.len()).finish()
    }
}

impl Engine {
    /// Makes all writes of the batch, or none. No read sees a part of them, and no crash leaves a part.
    ///
    /// # Errors
    /// [`EngineError`]: a key or a value is invalid, there is no room for all of them, or they cannot be saved.
    pub fn apply(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        let _timer = self.state.time(Operation::Apply);
        let state = &self.state;
        state.admit_write()?;
        let mut writes = Vec::with_capacity(batch.0.len());
        for (key, new) in &batch.0 {
            new.as_ref().map_or(Ok(()), |(value, _)| check_value(value))?;
            writes.push((state.hash(key)?, &key[..], None));
        }
        let written = state.check_room(batch, writes.iter().map(|(hash, ..)| *hash)).and_then(|()| {
            // Keys with the same lifetime expire together.
            let now = state.now_for_saving();
            for ((_, _, edited), new) in writes.iter_mut().zip(batch.0.values()) {
                *edited = new.as_ref().map(|new| copy_of(new, now));
            }
            state.write_all(&writes)
        });
        state.collect_events();
        let saved = state.await_saved();
        written.map_err(|full| state.refusal(full)).and(saved)
    }
}

fn copy_of((value, lifetime): &NewString, now: WallTime) -> Edited {
    let expires_at = lifetime.map(|lifetime| expiry_after(now, lifetime));
    let mut edited = Edited { expires_at, ..Edited::default() };
    edited.edits.replace().extend_from_slice(value);
    edited
}

impl State {
    /// Refuses a batch that the store would refuse, before its values are copied. `hashes` are those of its keys.
    fn check_room(
        &self,
        batch: &WriteBatch,
        hashes: impl Iterator<Item = KeyHash> + Clone,
    ) -> Result<(), OutOfMemory> {
        let size = |(key, new): (&Vec<u8>, &Option<NewString>)| {
            new.as_ref().map_or(0, |(value, lifetime)| cell_bytes(key.len(), value.len(), lifetime.is_some()))
        };
        let new_bytes: usize = batch.0.iter().map(size).sum();
        if new_bytes > 0 && self.store.journal().is_full() {
            return Err(OutOfMemory::Disk);
        }
        if self.store.cache().may_admit(new_bytes) {
            return Ok(());
        }
        let shards = self.store.lock_shards(hashes.clone());
        let present =
            hashes.zip(batch.0.keys()).filter_map(|(hash, key)| shards.cell(hash, key, WallTime(0)));
        let freed_bytes: usize = present
            .map(|cell| cell_bytes(cell.key().len(), cell.value().len(), cell.expires_at().is_some()))
            .sum();
        if self.store.cache().may_admit(new_bytes.saturating_sub(freed_bytes)) {
            Ok(())
        } else {
            Err(OutOfMemory::Values)
        }
    }

    fn write_all(&self, writes: &[(KeyHash, &[u8], Option<Edited>)]) -> Result<(), OutOfMemory> {
        let writes = writes.iter().map(|(hash, key, new)| (*hash, *key, new.as_ref()));
        let mut entitlement = Entitlement { share: Portion::Nothing, has_made_room: false };
        let mut clock = clock();
        loop {
            let mut shards = self.store.lock_shards(writes.clone().map(|(hash, ..)| hash));
            let now = clock.catch_up(self.store.time());
            if self.is_observed() {
                shards.remove_expired(writes.clone().map(|(hash, key, _)| (hash, key)), now);
            }
            let written = shards.write_all(writes.clone(), entitlement, &mut clock, &mut Vec::new());
            if written.is_ok() {
                for (hash, key, _) in writes.clone().filter(|(.., new)| new.is_none()) {
                    self.computations.on_removal(hash, key);
                }
            }
            drop(shards);
            match written {
                Err((OutOfMemory::Values, bytes)) if self.store.cache().evictor().evicts() => {
                    self.store.cache().make_room(bytes)?;
                }
                written => return written.map_err(|(full, _)| full),
            }
            entitlement.has_made_room = true;
        }
    }
}
