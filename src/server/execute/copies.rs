//! The short values that a program has read without locks.
//!
//! Invariant: a key is read once, and keeps that value for the rest of the evaluation. The result counts only if all
//! keys are [unchanged](Copies::are_unchanged) in the end, because they were then as they were read at one moment.

use std::ops::Range;

use annulus_core::cell_size::INLINE_VALUE_BYTES_MAX;
use annulus_core::config::program::KEPT_BYTES_MAX;
use annulus_core::config::retired::UNLOCKED_KEYS_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, WallTime};
use annulus_store::reading::Sighting;
use annulus_store::{LiveCell, Need, Store};
use annulus_value::hash::times;
use annulus_value::mutation::Current;

struct Copied {
    hash: KeyHash,
    /// Where its key is among the bytes, and where the value behind that ends.
    key: Range<usize>,
    end: usize,
    /// Its cell without the value; `None` if it is absent.
    cell: Option<Current<'static>>,
    sighting: Sighting,
}

/// The keys of one evaluation.
#[derive(Default)]
pub(super) struct Copies {
    keys: Vec<Copied>,
    bytes: Vec<u8>,
}

impl Copies {
    #[inline]
    pub(super) fn cleared(&mut self) -> &mut Self {
        self.keys.clear();
        self.bytes.clear();
        self.bytes.shrink_to(16 * KEPT_BYTES_MAX);
        self
    }

    #[inline]
    pub(super) const fn len(&self) -> usize {
        self.keys.len()
    }

    /// The place of a key that was read.
    #[inline]
    pub(super) fn find(&self, hash: KeyHash, key: &[u8]) -> Option<usize> {
        self.keys.iter().rposition(|it| it.hash == hash && self.bytes[it.key.clone()] == *key)
    }

    /// The cell of the key at a place.
    #[inline]
    pub(super) fn cell(&self, place: usize) -> Option<Current<'_>> {
        let Copied { key, end, cell, .. } = &self.keys[place];
        cell.map(|cell| Current { value: &self.bytes[key.end..*end], ..cell })
    }

    /// Reads a further key, and returns its place; `None` if that needs its lock. `accept` is as for [`Store::sight`].
    #[inline]
    pub(super) fn add(
        &mut self,
        (store, now): (&Store, WallTime),
        (hash, key): (KeyHash, &[u8]),
        accept: impl Fn() -> bool,
    ) -> Option<usize> {
        let (place, start) =
            (Some(self.keys.len()).filter(|count| *count < UNLOCKED_KEYS_MAX)?, self.bytes.len());
        let copy = |cell: Option<LiveCell<'_>>| {
            let (cell, value) = (cell.map(LiveCell::current), cell.map_or(&[][..], LiveCell::value));
            // A writer with an earlier time may be about to prolong the life of an expired field.
            let has_expired = |cell: Current<'_>| {
                times::are_in(cell.value_type, value) && times::soonest(value) <= Some(now)
            };
            if value.len() > INLINE_VALUE_BYTES_MAX || cell.is_some_and(has_expired) {
                return None;
            }
            self.bytes.extend_from_slice(key);
            self.bytes.extend_from_slice(value);
            Some(cell.map(|Current { version, expires_at, value_type, .. }| Current {
                version,
                expires_at,
                value: &[],
                value_type,
            }))
        };
        let (cell, sighting) = store.sight((hash, key), (now, Need::Value), accept, copy)?;
        self.keys.push(Copied {
            hash,
            key: start..start + key.len(),
            end: self.bytes.len(),
            cell: cell?,
            sighting,
        });
        Some(place)
    }

    /// Whether all keys are still as they were read.
    pub(super) fn are_unchanged(&self, store: &Store) -> bool {
        seeded_bug!(ProgramReadsOnce => return true);
        self.keys.iter().all(|it| store.is_unchanged((it.hash, &self.bytes[it.key.clone()]), it.sighting))
    }
}
