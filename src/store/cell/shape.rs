//! The layout of a cell: where its parts are, and how much memory it takes.
//!
//! Invariant: offsets and sizes follow from the lengths of key and value and from the flags. Nothing here touches
//! memory.

use crate::cell::segments::ExternalValue;
use annulus_core::cell_size::{EXPIRY_BYTES, HEADER_BYTES, WIDE_BYTES, is_wide, size_class_bytes};

/// The layout of a cell.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) wide: bool,
    pub(super) expires: bool,
    /// Whether the value is in shared bytes outside the cell.
    pub(super) held: bool,
    pub(super) key_bytes: usize,
    pub(super) value_bytes: usize,
}

impl Shape {
    #[inline]
    pub(super) fn new(key_bytes: usize, value_bytes: usize, expires: bool) -> Self {
        let wide = is_wide(key_bytes, value_bytes);
        Self { wide, expires, held: false, key_bytes, value_bytes }
    }

    #[inline]
    pub(super) const fn expiry_offset(self) -> usize {
        HEADER_BYTES + if self.wide { WIDE_BYTES } else { 0 }
    }

    #[inline]
    pub(super) const fn key_offset(self) -> usize {
        self.expiry_offset() + if self.expires { EXPIRY_BYTES } else { 0 }
    }

    #[inline]
    pub(super) const fn value_offset(self) -> usize {
        self.key_offset() + self.key_bytes
    }

    /// Offset of the handle of such a value.
    pub(super) const fn handle_offset(self) -> usize {
        self.value_offset().next_multiple_of(align_of::<ExternalValue>())
    }

    /// The size of its size class.
    #[inline(always)]
    pub(super) fn allocated_bytes(self) -> usize {
        size_class_bytes(if self.held {
            self.handle_offset() + size_of::<ExternalValue>()
        } else {
            self.value_offset() + self.value_bytes
        })
    }
}
