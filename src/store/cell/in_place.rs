//! Changes cells in place.
//!
//! Invariant: the caller has exclusive access to the cell. A value that a reply or message shares is not changed.
#![allow(unsafe_code)]

use std::sync::atomic::Ordering;

use super::{Cell, HEADER_BYTES, Header, Shape, Wide, pointer_to};
use crate::segments::HeldValue;
use annulus_core::config::link::LONG_VALUE_BYTES_MIN;
use annulus_core::patch::Difference;
use annulus_core::types::{ValueType, Version, WallTime};
use annulus_value::hash::times;

impl Cell {
    /// Replaces version, expiry time and value in place; the new value is the first `kept_bytes` of the old one
    /// followed by `added`. Returns `false`, with nothing changed, if this needs another allocation, if a reader may
    /// share the cell, or if a hash gains or loses its expiry times, which the table counts.
    #[inline(always)]
    pub(crate) fn change_in_place(
        &mut self,
        version: Version,
        expires_at: Option<WallTime>,
        value_type: ValueType,
        kept_bytes: usize,
        added: &[u8],
    ) -> bool {
        let before = self.shape();
        assert!(kept_bytes <= before.value_bytes, "no more can be kept than there is");
        let after = Shape::new(before.key_bytes, kept_bytes + added.len(), expires_at.is_some());
        let fits = after.allocated_bytes() == before.allocated_bytes() && value_type == self.value_type();
        if before.wide || after.wide || after.expires != before.expires || !fits || self.dead_kind().is_some()
        {
            return false;
        }
        if value_type == ValueType::Hash
            && times::are_in(value_type, added) != times::are_in(value_type, self.value())
        {
            return false;
        }
        let base = self.base();
        // SAFETY: `&mut self`, and a narrow cell is never shared. Both shapes have the same size and the same
        // offsets, so the writes stay within the allocation; `added` borrows from elsewhere.
        unsafe {
            let header = base.cast::<Header>().as_mut();
            header.stamp = version.stamp.0;
            header.writer = version.writer.0;
            header.value_bytes = after.value_bytes as u16;
            if let Some(at) = expires_at {
                base.add(after.expiry_offset()).cast::<u64>().write(at.0);
            }
            let tail = base.add(after.value_offset() + kept_bytes);
            tail.copy_from_nonoverlapping(pointer_to(added), added.len());
        }
        true
    }

    /// Whether no reply or message shares the cell.
    fn is_alone(&self) -> bool {
        !self.shape().wide || self.wide().references.load(Ordering::Acquire) == 1
    }

    /// Whether a change of its value must copy that, because another key, a reply or a message shares it.
    pub(crate) fn is_shared(&self) -> bool {
        !self.is_alone() || self.held_value().is_some_and(HeldValue::is_shared)
    }

    /// The value, if it lies outside the cell and no reply or message shares the cell. If the caller changes its
    /// length, the cell must be replaced.
    pub(crate) fn held_value_mut(&mut self) -> Option<&mut HeldValue> {
        let shape = Some(self.shape()).filter(|shape| shape.held && self.is_alone())?;
        // SAFETY: the shape says that a handle was written there; `&mut self` is the only reference to the cell.
        Some(unsafe { self.base().add(shape.handle_offset()).cast().as_mut() })
    }

    /// Replaces version and expiry time, and applies a difference from the value, in place. Returns how many bytes
    /// were saved for readers; `None`, with nothing changed, if this needs another cell, or a copy of the value.
    pub(crate) fn patch_in_place(
        &mut self,
        version: Version,
        expires_at: Option<WallTime>,
        difference: Difference<'_>,
    ) -> Option<usize> {
        let (before, length) = (self.shape(), difference.new_bytes());
        let after = Shape { held: before.held, ..Shape::new(before.key_bytes, length, expires_at.is_some()) };
        let fits = (after.wide, after.expires, after.allocated_bytes())
            == (before.wide, before.expires, before.allocated_bytes());
        if !fits || before.held != (length >= LONG_VALUE_BYTES_MIN) || !self.is_alone() || self.is_dead() {
            return None;
        }
        let (base, mut saved_bytes) = (self.base(), 0);
        if before.held {
            saved_bytes = self.held_value_mut()?.patch(difference)?;
        } else {
            // SAFETY: `&mut self` is the only reference to the cell. Both shapes have the same size and offsets, so the
            // new value lies within the allocation, and what it adds is written before it is read. `difference` borrows
            // from elsewhere.
            unsafe {
                let value = base.add(before.value_offset());
                value.add(before.value_bytes).write_bytes(0, length.saturating_sub(before.value_bytes));
                difference.overwrite(std::slice::from_raw_parts_mut(value.as_ptr(), length));
            }
        }
        // SAFETY: as above; the cell has a wide part and an expiry time if its shape says so.
        unsafe {
            let header = base.cast::<Header>().as_mut();
            (header.stamp, header.writer) = (version.stamp.0, version.writer.0);
            match before.wide {
                true => base.add(HEADER_BYTES).cast::<Wide>().as_mut().value_bytes = length as u32,
                false => header.value_bytes = length as u16,
            }
            if let Some(at) = expires_at {
                base.add(before.expiry_offset()).cast::<u64>().write(at.0);
            }
        }
        Some(saved_bytes)
    }
}
