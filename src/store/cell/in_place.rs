//! Changes cells in place.
//!
//! Invariant: the caller holds the exclusive lock of the cell's shard. What readers without that lock may look at is
//! saved for them first, and is then written in atomic words: all of a narrow cell, and the version and expiry time of
//! a wide one. The value of a wide cell is changed only when that is edited, and no reply or message shares it.
#![allow(unsafe_code)]

use std::sync::atomic::{AtomicU64, Ordering};

use super::copying::Details;
use super::{Cell, EDITED, EXPIRES, HEADER_BYTES, Shape, TYPE_SHIFT, Wide};
use crate::cell::segments::ExternalValue;
use crate::lock_free::processor::{WORD_BYTES, store_bytes};
use annulus_core::cell_size::INLINE_VALUE_BYTES_MAX;
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::patch::Difference;
use annulus_core::types::{ValueType, Version, WallTime};
use annulus_value::hash::times;

/// The new version and expiry time of a cell.
pub(crate) type Renewal = (Version, Option<WallTime>);

impl Cell {
    /// Saves a narrow cell, and gives it the header of a shape with the same size and offsets. Returns its words.
    #[inline(always)]
    fn renew_narrow(
        &mut self,
        before: Shape,
        after: Shape,
        renewal: Renewal,
        save: impl FnOnce(&[AtomicU64]),
    ) -> &[AtomicU64] {
        let value_offset = before.value_offset();
        let saved = (value_offset + before.value_bytes).div_ceil(WORD_BYTES);
        let written = (value_offset + after.value_bytes).div_ceil(WORD_BYTES);
        // SAFETY: both shapes lie within the size class. All words of a narrow cell were written when it was made, and
        // `&mut self` excludes plain reads.
        let words = unsafe { std::slice::from_raw_parts(self.base().cast().as_ptr(), saved.max(written)) };
        save(&words[..saved]);
        self.write_header(before, renewal, after.value_bytes as u16);
        words
    }

    #[inline(always)]
    fn write_header(&self, shape: Shape, (version, expires_at): Renewal, value_bytes: u16) {
        // SAFETY: every cell has the first two words, and one with an expiry time has that. Callers have `&mut self`.
        let word = |index| unsafe { self.lend().word_at(index) };
        let details = Details::of(word(1).load(Ordering::Relaxed));
        word(0).store(version.stamp.0, Ordering::Relaxed);
        word(1).store(Details { writer: version.writer.0, value_bytes, ..details }.word(), Ordering::Relaxed);
        if let Some(at) = expires_at {
            word(shape.expiry_offset() / WORD_BYTES).store(at.0, Ordering::Relaxed);
        }
    }

    /// Replaces version, expiry time and value in place; the new value is the first `kept_bytes` of the old one
    /// followed by `added`. Returns `false`, with nothing changed, if this needs another allocation, if a reader may
    /// share the cell, or if a hash gains or loses its expiry times, which the table counts.
    #[inline(always)]
    pub(crate) fn change_in_place(
        &mut self,
        renewal @ (_, expires_at): Renewal,
        value_type: ValueType,
        (kept_bytes, added): (usize, &[u8]),
        save: impl FnOnce(&[AtomicU64]),
    ) -> bool {
        let details = self.lend().details();
        // No other flag is set in a narrow cell with a value.
        if details.flags != (value_type as u8) << TYPE_SHIFT | if expires_at.is_some() { EXPIRES } else { 0 }
        {
            return false;
        }
        let before = Shape { wide: false, expires: expires_at.is_some(), ..details.shape() };
        assert!(kept_bytes <= before.value_bytes, "no more can be kept than there is");
        let after = Shape { value_bytes: kept_bytes + added.len(), ..before };
        let fits = || {
            after.value_bytes <= INLINE_VALUE_BYTES_MAX && after.allocated_bytes() == before.allocated_bytes()
        };
        if after.value_bytes != before.value_bytes && !fits() {
            return false;
        }
        if value_type == ValueType::Hash
            && times::are_in(value_type, added) != times::are_in(value_type, self.value())
        {
            return false;
        }
        store_bytes(
            self.renew_narrow(before, after, renewal, save),
            after.value_offset() + kept_bytes,
            added,
        );
        true
    }

    /// Whether readers must take the lock of its shard for its value.
    #[inline]
    pub(crate) fn is_edited(&self) -> bool {
        self.shape().wide && self.wide().references.load(Ordering::Relaxed) & EDITED != 0
    }

    /// Seals a wide cell, and returns whether no reader, reply or message shares it.
    #[inline]
    fn begin_editing(&self) -> bool {
        let references = &self.wide().references;
        match references.load(Ordering::Acquire) {
            count if count & EDITED != 0 => count == 1 | EDITED,
            _ => references.fetch_or(EDITED, Ordering::Acquire) == 1,
        }
    }

    /// Whether the change of its value that the caller is about to make must copy that, because another key, a reply
    /// or a message shares it. No reader without a lock can begin to share it in between.
    pub(crate) fn is_shared(&self) -> bool {
        self.shape().value_bytes > INLINE_VALUE_BYTES_MAX
            && (!self.begin_editing() || self.external_value().is_some_and(ExternalValue::is_shared))
    }

    /// The value, if it lies outside the cell and no reply or message shares the cell. If the caller changes its
    /// length, the cell must be replaced.
    pub(crate) fn external_value_mut(&mut self) -> Option<&mut ExternalValue> {
        let shape = Some(self.shape()).filter(|shape| shape.held && self.begin_editing())?;
        // SAFETY: the shape says that a handle was written there. Readers without a reference do not look at it.
        Some(unsafe { self.base().add(shape.handle_offset()).cast().as_mut() })
    }

    /// Frees the value of a retired cell if that lies outside it and nobody shares it. Returns the bytes that are left.
    #[inline]
    pub(crate) fn give_up_value(&mut self) -> usize {
        match self.external_value_mut() {
            Some(value) => {
                *value = ExternalValue::default();
                self.shape().allocated_bytes()
            }
            None => self.charged_bytes(),
        }
    }

    /// Replaces version and expiry time, and applies a difference from the value, in place. Returns how many bytes
    /// were saved for readers of segments; `None`, with nothing changed, if this needs another cell, or a copy of the
    /// value. A short value beside a long key is never changed in place, so that it stays readable without a lock.
    pub(crate) fn patch_in_place(
        &mut self,
        renewal @ (_, expires_at): Renewal,
        difference: Difference<'_>,
        save: impl FnOnce(&[AtomicU64]),
    ) -> Option<usize> {
        let before = self.shape();
        let length = difference.new_bytes();
        let after = Shape { held: before.held, ..Shape::new(before.key_bytes, length, expires_at.is_some()) };
        let fits = (after.wide, after.expires, after.allocated_bytes())
            == (before.wide, before.expires, before.allocated_bytes());
        if !fits || before.held != (length >= LONG_VALUE_BYTES_MIN) || self.is_dead() {
            return None;
        }
        if !before.wide {
            let words = self.renew_narrow(before, after, renewal, save);
            let value = after.value_offset();
            // A value grows by less than the step between two size classes.
            store_bytes(
                words,
                value + before.value_bytes,
                &[0; 32][..length.saturating_sub(before.value_bytes)],
            );
            difference.for_each_range(|(offset, part)| {
                assert!(offset + part.len() <= length, "a range lies within its value");
                store_bytes(words, value + offset, part);
            });
            return Some(0);
        }
        if before.value_bytes.min(length) <= INLINE_VALUE_BYTES_MAX || !self.begin_editing() {
            return None;
        }
        let base = self.base();
        let mut saved_bytes = 0;
        if before.held {
            saved_bytes = self.external_value_mut()?.patch(difference)?;
        } else {
            // SAFETY: no other thread reads the value of an edited cell. Both shapes have the same size and offsets, so
            // the new value lies within the allocation, and what it adds is written before it is read. `difference`
            // borrows from elsewhere.
            unsafe {
                let value = base.add(before.value_offset());
                value.add(before.value_bytes).write_bytes(0, length.saturating_sub(before.value_bytes));
                difference.overwrite(std::slice::from_raw_parts_mut(value.as_ptr(), length));
            }
        }
        // SAFETY: the cell is wide, and no other thread reads the length of an edited one.
        unsafe {
            save(&self.lend().head_of_wide().map(AtomicU64::new));
            (&raw mut (*base.add(HEADER_BYTES).cast::<Wide>().as_ptr()).value_bytes).write(length as u32);
        }
        self.write_header(before, renewal, 0);
        Some(saved_bytes)
    }
}
