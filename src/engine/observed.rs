//! The paths of reads and writes in an engine with statistics or a listener, so that those of other engines stay short.
//!
//! Invariant: an expired key is announced once, by the sweep or by the write that meets it first.

use std::cell::Cell;

use crate::error::EngineError;
use crate::meter::Operation;
use crate::state::{State, check_value, clock};
use annulus_core::types::{KeyHash, WallTime};
use annulus_store::access::accessor::Precedence;
use annulus_store::{LiveCell, LockMode, OutOfMemory, is_long};
use annulus_value::mutation::{Mutation, NewValue};

impl State {
    #[cold]
    #[inline(never)]
    pub(crate) fn read_observed<R>(
        &self,
        key: &[u8],
        read: impl FnOnce(Option<&[u8]>) -> R,
    ) -> Result<R, EngineError> {
        let _timer = self.time(Operation::Read);
        self.read((self.hash(key)?, key), |found| {
            self.count_lookup(found.is_some());
            read(found.map(|(_, value)| value))
        })
    }

    #[cold]
    #[inline(never)]
    pub(crate) fn put_observed(
        &self,
        key: &[u8],
        value: &[u8],
        expires_at: Option<WallTime>,
    ) -> Result<(), EngineError> {
        let _timer = self.time(Operation::Put);
        let hash = self.hash(key)?;
        self.admit_write()?;
        check_value(value)?;
        self.end_write(self.put_unsaved_observed((hash, key), value, expires_at))
    }

    #[cold]
    #[inline(never)]
    pub(crate) fn put_unsaved_observed(
        &self,
        key: (KeyHash, &[u8]),
        value: &[u8],
        expires_at: Option<WallTime>,
    ) -> Result<(), OutOfMemory> {
        let long = if is_long(value) { self.copy_long(value) } else { None };
        let new = long.as_deref().map_or(NewValue::Bytes(value), NewValue::Shared);
        self.change_observed(key, |_| (Mutation::string(new, expires_at), ()))
    }

    /// Does what [`change_unsaved`](Self::change_unsaved) does, and announces an expired cell that it replaces.
    #[cold]
    #[inline(never)]
    pub(crate) fn change_observed<'v, R>(
        &self,
        key: (KeyHash, &[u8]),
        mut decide: impl FnMut(Option<LiveCell<'_>>) -> (Mutation<'v>, R),
    ) -> Result<R, OutOfMemory> {
        let accessor = self.store.accessor(LockMode::Sleeps, Precedence::Normal);
        loop {
            let updated =
                accessor.update_with_events::<true, _, 0>(key, &mut clock(), &Cell::new([]), |cell| {
                    // The clock may be further than the store's time was. The next try then announces the cell.
                    if cell.is_some_and(|cell| !self.lasts(cell)) {
                        return (Mutation::Keep, None);
                    }
                    let (mutation, answer) = decide(cell);
                    (mutation, Some(answer))
                });
            self.collect_events();
            // After the outer error, the write has had to unlock its shard to make room.
            if let Ok(updated) = updated
                && let Some(answer) = updated?.answer
            {
                return Ok(answer);
            }
        }
    }
}
