//! Changes a part of a stored value, at the cost of that part.
//!
//! Invariant: a value is changed in place unless a reply or a message shares it whole; then it is copied once. For a
//! reader of [segments](crate::cell::segments), only those that change are saved. A long string that was written whole
//! gets a new cell for a new expiry time, and so stays readable without a lock, unless its segments are being read. The
//! journal gets the patch, unless the value is short.

use crate::cache::evict::Unstored;
use crate::cell::Cell;
use crate::cell::segments::{ExternalValue, changes_value, resize};
use crate::memory::Exchange;
use crate::table::entry::Entry;
use crate::table::writer::Exclusive;
use crate::{Store, is_long};
use annulus_core::cell_size::{INLINE_VALUE_BYTES_MAX, cell_bytes};
use annulus_core::patch::{Difference, Draft, Edits};
use annulus_core::types::{ValueType, Version, WallTime};
use annulus_value::mutation::NewValue;

impl Store {
    /// Stores a value that is made from the present one, for a client; returns how many bytes were copied.
    #[inline(never)]
    pub(crate) fn store_changed<G: Exclusive>(
        &self,
        entry: Entry<'_, G>,
        key: &[u8],
        version: Version,
        expires_at: Option<WallTime>,
        value: NewValue<'_>,
    ) -> Result<usize, Unstored> {
        if entry.cell().is_none_or(Cell::is_dead) {
            let mut whole = Vec::new();
            value.apply_to(&mut whole);
            return self.store(entry, key, version, expires_at, ValueType::String, NewValue::Bytes(&whole));
        }
        let present = entry.cell().map_or(&[][..], Cell::value);
        let mut edits = Edits::default();
        let mut bytes = Vec::new();
        let patch = if let NewValue::Patched(patch) = value {
            patch
        } else {
            edits.reset(present.len());
            value.apply_to_draft(&mut Draft::new(present, &mut edits));
            edits.patch(present, &mut bytes)
        };
        let bytes = cell_bytes(key.len(), patch.new_bytes(), expires_at.is_some());
        let exchange = Exchange::new(entry.cell(), bytes, false, 0);
        if matches!(value, NewValue::Unchanged) {
            self.memory().charge_kept_value(&exchange)?;
        } else {
            self.charge(key, &exchange)?;
        }
        Ok(patch.bytes().len() + Self::patch(entry, version, expires_at, Difference::Patch(patch)))
    }

    /// Applies a difference from the value in `entry`, and returns how many bytes of that were copied. The type stays.
    /// The caller has charged the memory of the new cell.
    pub(crate) fn patch<G: Exclusive>(
        mut entry: Entry<'_, G>,
        version: Version,
        expires_at: Option<WallTime>,
        patch: Difference<'_>,
    ) -> usize {
        entry.uncount();
        let cell = entry.cell().expect("a patch has a base");
        let base = cell.version();
        let is_long_string = cell.value().len() > INLINE_VALUE_BYTES_MAX && !cell.is_edited();
        let stays_whole = is_long_string
            && !changes_value(patch, cell.value().len())
            && !cell.external_value().is_some_and(ExternalValue::has_readers);
        if stays_whole {
            let (new, copied_bytes) = match cell.external_value() {
                Some(value) => (Cell::taking_over(version, expires_at, cell.key(), value.twin()), 0),
                None => (Cell::new(version, expires_at, cell.key(), &[], cell.value()), cell.value().len()),
            };
            entry.put_patched(new, base, patch);
            return copied_bytes;
        }
        if let Some(saved_bytes) = entry.patch_in_place((version, expires_at), patch) {
            entry.record_patch(base, patch);
            return saved_bytes;
        }
        let taken = entry.take_patched(patch);
        let cell = entry.cell().expect("a patch has a base");
        let (copied_bytes, value) = taken.unwrap_or_else(|| {
            if let Some(held) = cell.external_value().filter(|held| !changes_value(patch, held.bytes().len()))
            {
                return (0, held.bytes().clone().into());
            }
            let kept = &cell.value()[..cell.value().len().min(patch.new_bytes())];
            let mut copy = Vec::with_capacity(patch.new_bytes());
            copy.extend_from_slice(kept);
            resize(&mut copy, patch.new_bytes());
            patch.overwrite(&mut copy);
            (kept.len(), ExternalValue::edited(copy))
        });
        let new = match is_long(value.bytes()) {
            true => Cell::taking_over(version, expires_at, cell.key(), value),
            false => Cell::new(version, expires_at, cell.key(), &[], value.bytes()),
        };
        let new = new.of_type(cell.value_type()).edited();
        entry.put_patched(new, base, patch);
        copied_bytes
    }
}
