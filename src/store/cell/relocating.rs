//! Moves a cell out of a sparse slab.
//!
//! Invariant: only the address of the cell changes. Its bytes do not refer to their own address, and a value outside
//! the cell stays where it is. A cell that a reply or message shares is not moved.
#![allow(unsafe_code)]

use std::sync::atomic::Ordering;

use super::Cell;
use crate::memory::in_domain;
use crate::slabs::{self, InUse};
use annulus_core::cell_size::SLAB_BLOCK_BYTES_MAX;

/// What became of a cell that could have been moved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Relocation {
    /// It is not in a sparse slab, or there is no better one.
    Stays,
    /// It is in a sparse slab, but a reply or message refers to it.
    Shared,
    /// So many bytes were moved.
    Moved(usize),
}

impl Cell {
    /// Moves the cell if that helps to empty a sparse slab.
    pub(crate) fn relocate(&mut self) -> Result<Relocation, InUse> {
        let (shape, old) = (self.shape(), self.base());
        let bytes = shape.allocated_bytes();
        if bytes > SLAB_BLOCK_BYTES_MAX {
            return Ok(Relocation::Stays);
        }
        // SAFETY: a cell of this size is a block of the slabs.
        let Some(domain) = (unsafe { slabs::destination(old, bytes) })? else { return Ok(Relocation::Stays) };
        if shape.wide && self.wide().references.load(Ordering::Acquire) != 1 {
            return Ok(Relocation::Shared);
        }
        let new = in_domain(domain, || slabs::allocate(bytes));
        let tags = self.tagged.addr().get() ^ old.addr().get();
        self.tagged = new.map_addr(|address| address | tags);
        // SAFETY: both blocks have so many bytes, and `&mut self` was the only reference to the old one. The copy takes
        // over the handle of a value outside the cell, which is therefore not dropped.
        unsafe {
            new.copy_from_nonoverlapping(old, bytes);
            slabs::free(old, bytes);
        }
        Ok(Relocation::Moved(bytes))
    }
}
