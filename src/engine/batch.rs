//! Writes of several keys that take effect together.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Engine;
use crate::error::EngineError;
use crate::state::{State, check_value, clock, expiry_after};
use crate::write::check_not_nested;
use annulus_core::types::KeyHash;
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
        check_not_nested()?;
        let state = &self.state;
        let mut writes = Vec::with_capacity(batch.0.len());
        // Keys with the same lifetime expire together.
        let now = state.now();
        for (key, new) in &batch.0 {
            let edited = |(value, lifetime): &NewString| {
                check_value(value)?;
                let expires_at = lifetime.map(|lifetime| expiry_after(now, lifetime));
                let mut edited = Edited { expires_at, ..Edited::default() };
                edited.edits.replace().extend_from_slice(value);
                Ok(edited)
            };
            writes.push((state.hash(key)?, &key[..], new.as_ref().map(edited).transpose()?));
        }
        let written = state.write_all(&writes);
        let saved = state.await_saved();
        written.map_err(|full| state.refusal(full)).and(saved)
    }
}

impl State {
    fn write_all(&self, writes: &[(KeyHash, &[u8], Option<Edited>)]) -> Result<(), OutOfMemory> {
        let writes = writes.iter().map(|(hash, key, new)| (*hash, *key, new.as_ref()));
        let mut entitlement = Entitlement { share: Portion::Nothing, has_made_room: false };
        let mut clock = clock();
        loop {
            let mut shards = self.store.lock_shards(writes.clone().map(|(hash, ..)| hash));
            clock.catch_up(self.store.time());
            let written = shards.write_all(writes.clone(), entitlement, &mut clock, &mut Vec::new());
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
