//! Writes of several keys that take effect together.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Engine;
use crate::error::EngineError;
use crate::meter::Operation;
use crate::state::{State, check_value, clock, expiry_after, string_of};
use annulus_core::cell_size::cell_bytes;
use annulus_core::types::{KeyHash, WallTime};
use annulus_store::{Entitlement, LockedShards, OutOfMemory};
use annulus_value::demand::Portion;
use annulus_value::mutation::Edited;

/// Writes that [`Engine::apply`] makes at one moment. Of several writes of a key, the last one counts.
#[derive(Clone, Default)]
pub struct WriteBatch {
    writes: BTreeMap<Vec<u8>, Option<NewString>>,
    conditions: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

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

    /// Has the batch fail with [`EngineError::Conflict`] unless the key has this value just before its writes. `None`
    /// stands for an absent key.
    pub fn require(&mut self, key: impl AsRef<[u8]>, value: Option<&[u8]>) -> &mut Self {
        self.conditions.push((key.as_ref().into(), value.map(Vec::from)));
        self
    }

    fn add(&mut self, key: &[u8], new: Option<NewString>) -> &mut Self {
        self.writes.insert(key.into(), new);
        self
    }
}

impl std::fmt::Debug for WriteBatch {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("WriteBatch")
            .field("keys", &self.writes.len())
            .field("conditions", &self.conditions.len())
            .finish()
    }
}

impl Engine {
    /// Makes all writes of the batch, or none. No read sees a part of them, and no crash leaves a part.
    ///
    /// # Errors
    /// [`EngineError`]: a key or a value is invalid, a [condition](WriteBatch::require) is not met, there is no room
    /// for all writes, or they cannot be saved.
    pub fn apply(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        let _timer = self.state.time(Operation::Apply);
        let state = &self.state;
        state.admit_write()?;
        let mut writes = Vec::with_capacity(batch.writes.len());
        for (key, new) in &batch.writes {
            new.as_ref().map_or(Ok(()), |(value, _)| check_value(value))?;
            writes.push((state.hash(key)?, &key[..], None));
        }
        let conditions =
            batch.conditions.iter().map(|(key, value)| Ok((state.hash(key)?, &key[..], value.as_deref())));
        let conditions = conditions.collect::<Result<Vec<_>, EngineError>>()?;
        let room = state.check_room(batch, writes.iter().map(|(hash, ..)| *hash));
        let written = room.map_err(|full| state.refusal(full)).and_then(|()| {
            state.assist_for(
                writes.len(),
                batch.writes.values().flatten().map(|(value, _)| value.len()).sum(),
            );
            // Keys with the same lifetime expire together.
            let now = state.now_for_saving();
            for ((_, _, edited), new) in writes.iter_mut().zip(batch.writes.values()) {
                *edited = new.as_ref().map(|new| copy_of(new, now));
            }
            state.write_all(&writes, &conditions)
        });
        state.collect_events();
        let saved = state.await_saved();
        written.and(saved)
    }
}

/// A key with its hash, and the value that it must have.
type Condition<'b> = (KeyHash, &'b [u8], Option<&'b [u8]>);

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
        let new_bytes: usize = batch.writes.iter().map(size).sum();
        if new_bytes > 0 && self.store.journal().is_full() {
            return Err(OutOfMemory::Disk);
        }
        if self.store.cache().may_admit(new_bytes) {
            return Ok(());
        }
        let shards = self.store.lock_shards(hashes.clone());
        let present =
            hashes.zip(batch.writes.keys()).filter_map(|(hash, key)| shards.cell(hash, key, WallTime(0)));
        let freed_bytes: usize = present
            .map(|cell| cell_bytes(cell.key().len(), cell.value().len(), cell.expires_at().is_some()))
            .sum();
        if self.store.cache().may_admit(new_bytes.saturating_sub(freed_bytes)) {
            Ok(())
        } else {
            Err(OutOfMemory::Values)
        }
    }

    fn check_conditions(
        &self,
        shards: &LockedShards<'_>,
        conditions: &[Condition<'_>],
        now: WallTime,
    ) -> Result<(), EngineError> {
        for &(hash, key, required) in conditions {
            // The answer depends on the last change of the key, which may not be saved yet.
            self.store.journal().record_all_seen();
            if shards.cell(hash, key, now).map(string_of).transpose()? != required {
                return Err(EngineError::Conflict);
            }
        }
        Ok(())
    }

    fn write_all(
        &self,
        writes: &[(KeyHash, &[u8], Option<Edited>)],
        conditions: &[Condition<'_>],
    ) -> Result<(), EngineError> {
        let writes = writes.iter().map(|(hash, key, new)| (*hash, *key, new.as_ref()));
        let hashes = writes.clone().map(|(hash, ..)| hash).chain(conditions.iter().map(|(hash, ..)| *hash));
        let mut entitlement = Entitlement { share: Portion::Nothing, has_made_room: false };
        let mut clock = clock();
        loop {
            let mut shards = self.store.lock_shards(hashes.clone());
            let now = clock.catch_up(if conditions.is_empty() { self.store.time() } else { self.now() });
            self.check_conditions(&shards, conditions, now)?;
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
                Err((OutOfMemory::Values, bytes)) if self.store.cache().may_make_room() => {
                    self.store.cache().make_room(bytes).map_err(|full| self.refusal(full))?;
                }
                written => return written.map_err(|(full, _)| self.refusal(full)),
            }
            entitlement.has_made_room = true;
        }
    }
}
