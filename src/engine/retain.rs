//! The removal of many keys, a page of a scan at a time.
//!
//! Invariant: only the engine's [own strings](State::own_string) are shown and removed. The removals of a page are
//! saved before the user's closure runs again.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::Engine;
use crate::config::{PAGE_BYTES, PAGE_KEYS};
use crate::error::EngineError;
use crate::meter::Operation;
use crate::state::State;
use annulus_core::space::Space;
use annulus_value::mutation::Mutation;

/// A key, and the value with which it may be removed; `None` stands for any value.
type Candidate = (Vec<u8>, Option<Vec<u8>>);

/// Tells by a key and its value whether the key stays.
type Keeps<'f> = &'f mut dyn FnMut(&[u8], &[u8]) -> bool;

impl Engine {
    /// Passes each key with its value to `keeps`, and removes those for which it returns `false`. Returns their number.
    ///
    /// The keys go one by one, so a read, a crash or a panic of the closure may meet only some of them gone. A key that
    /// gets another value after the closure has seen it stays. The closure holds up no other thread, and may use the
    /// engine. It sees no collection, no other database and no key of an import, and these all stay.
    ///
    /// It also sees each key whose value is [being computed](Self::get_or_compute), with an empty value. If it then
    /// returns `false` or panics, that value is not stored.
    ///
    /// # Errors
    /// Those of [`remove`](Self::remove). After [`EngineError::Unsaved`], some keys may be gone.
    pub fn retain(&self, mut keeps: impl FnMut(&[u8], &[u8]) -> bool) -> Result<usize, EngineError> {
        let _timer = self.state.time(Operation::Retain);
        self.state.remove_unless(Some(&mut keeps))
    }

    /// Removes all keys that [`retain`](Self::retain) would see, one by one, and returns their number. A key that is
    /// added meanwhile may stay, but no value that is being computed is stored.
    ///
    /// # Errors
    /// Those of [`retain`](Self::retain).
    pub fn clear(&self) -> Result<usize, EngineError> {
        let _timer = self.state.time(Operation::Clear);
        self.state.remove_unless(None)
    }
}

impl State {
    fn remove_unless(&self, mut keeps: Option<Keeps<'_>>) -> Result<usize, EngineError> {
        self.admit_write()?;
        // A closure that decodes values may not expect an empty one.
        self.outdate_computations(|key| {
            keeps
                .as_mut()
                .is_some_and(|keeps| catch_unwind(AssertUnwindSafe(|| keeps(key, &[]))).unwrap_or(false))
        });
        let mut removed = 0;
        let mut cursor = 0;
        loop {
            let (mut page, next) = self.candidates(cursor, keeps.is_some())?;
            if let Some(keeps) = &mut keeps {
                page.retain(|(key, value)| !keeps(key, value.as_deref().expect("it was copied")));
            }
            removed += self.remove_page(&page).map_err(|error| match error {
                // `Stopped` would promise that nothing has changed.
                EngineError::Stopped(failure) if removed > 0 => EngineError::Unsaved(failure),
                error => error,
            })?;
            if next == 0 {
                return Ok(removed);
            }
            cursor = next;
        }
    }

    /// The own strings of a page, and the cursor of the next one.
    fn candidates(&self, cursor: u64, copies_values: bool) -> Result<(Vec<Candidate>, u64), EngineError> {
        let mut found = Vec::new();
        let mut bytes = 0;
        let page = self.store.scan_in(Space::DEFAULT.into(), cursor, PAGE_KEYS, self.now(), |cell| {
            if let Ok(value) = self.own_string(cell) {
                let value = copies_values.then(|| value.to_vec());
                bytes += cell.key().len() + value.as_ref().map_or(0, Vec::len);
                found.push((cell.key().to_vec(), value));
            }
            bytes < PAGE_BYTES
        });
        self.await_saved()?;
        Ok((found, page.next))
    }

    /// Removes the keys that still have their values, and returns their number.
    fn remove_page(&self, page: &[Candidate]) -> Result<usize, EngineError> {
        self.admit_write()?;
        let removed = page.iter().try_fold(0, |removed, (key, seen)| {
            let is_as_seen = |value: &[u8]| seen.as_ref().is_none_or(|seen| seen == value);
            let count = self.change_unsaved((self.store.hash(key), key), |cell| match cell {
                Some(cell) if self.own_string(cell).is_ok_and(is_as_seen) => (Mutation::Remove, 1),
                _ => (Mutation::Keep, 0),
            });
            count.map(|count| removed + count)
        });
        self.end_write(removed)
    }
}
