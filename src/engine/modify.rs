//! Writes that change a part of a string: its number, or its lifetime.
//!
//! Invariant: they refuse a collection, and a key that belongs to an import.

use std::time::Duration;

use crate::Engine;
use crate::error::EngineError;
use crate::meter::Operation;
use crate::state::{State, expiry_after};
use annulus_store::LiveCell;
use annulus_value::mutation::{Mutation, NewValue};
use annulus_value::string::parse_integer;

impl Engine {
    /// Adds `amount` to the key's number, and returns the sum. The number is decimal text, as for `INCRBY` of a node.
    /// An absent key counts as 0 and never expires, and any other keeps its expiry time.
    ///
    /// # Errors
    /// [`EngineError::NotAnInteger`], [`EngineError::Overflow`], [`EngineError::WrongType`], [`EngineError::OfImport`],
    /// and those of [`put`](Self::put).
    pub fn increment(&self, key: impl AsRef<[u8]>, amount: i64) -> Result<i64, EngineError> {
        self.state.increment(key.as_ref(), amount, None)
    }

    /// Does what [`increment`](Self::increment) does, but a key that was absent expires after `lifetime`.
    pub fn increment_for(
        &self,
        key: impl AsRef<[u8]>,
        amount: i64,
        lifetime: Duration,
    ) -> Result<i64, EngineError> {
        self.state.increment(key.as_ref(), amount, Some(lifetime))
    }

    /// Lets a key expire after `lifetime` from now, or never if that is `None`. Returns whether the key exists.
    ///
    /// # Errors
    /// [`EngineError::WrongType`], [`EngineError::OfImport`], and those of [`put`](Self::put).
    pub fn set_lifetime(
        &self,
        key: impl AsRef<[u8]>,
        lifetime: Option<Duration>,
    ) -> Result<bool, EngineError> {
        let _timer = self.state.time(Operation::SetLifetime);
        let state = &self.state;
        let key = key.as_ref();
        let key = (state.hash(key)?, key);
        // The journal takes the lead off the expiry time of a whole value, but not off that of a patch.
        let mut rewrites = state.saves_with_lead();
        loop {
            let copy = match rewrites {
                true => state.read(key, |found| found.map(|(version, value)| (version, value.to_vec())))?,
                false => None,
            };
            let expires_at = lifetime.map(|lifetime| expiry_after(state.now_for_saving(), lifetime));
            let changed = state.change(key, |cell| {
                let Some(cell) = cell else { return Ok((Mutation::Keep, Some(false))) };
                state.own_string(cell)?;
                let value = match &copy {
                    _ if cell.expires_at() == expires_at => return Ok((Mutation::Keep, Some(true))),
                    _ if !rewrites => NewValue::Unchanged,
                    Some((version, value)) if *version == cell.version() => NewValue::Bytes(value),
                    _ => return Ok((Mutation::Keep, None)),
                };
                Ok((Mutation::string(value, expires_at), Some(true)))
            });
            match changed {
                Ok(Some(exists)) => return Ok(exists),
                // Another thread has written the key since the copy was made.
                Ok(None) => {}
                // An expiry time takes a few bytes, and the store makes room only for a new value.
                Err(EngineError::MemoryFull) if !rewrites && state.store.cache().may_make_room() => {
                    rewrites = true;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

impl State {
    #[inline]
    fn increment(&self, key: &[u8], amount: i64, lifetime: Option<Duration>) -> Result<i64, EngineError> {
        let _timer = self.time(Operation::Increment);
        let key = (self.hash(key)?, key);
        let first_expiry = lifetime.map(|lifetime| expiry_after(self.now_for_saving(), lifetime));
        self.change(key, |cell| {
            let number = match cell {
                Some(cell) => parse_integer(self.own_string(cell)?).ok_or(EngineError::NotAnInteger)?,
                None => 0,
            };
            let sum = number.checked_add(amount).ok_or(EngineError::Overflow)?;
            Ok((
                Mutation::string(NewValue::Integer(sum), cell.map_or(first_expiry, LiveCell::expires_at)),
                sum,
            ))
        })
    }
}
