//! Moves a cell out of a sparse slab.
//!
//! Invariant: the new cell differs only in its address, and a value outside the cell stays where it is. The old cell is
//! left as it is, for readers without a lock. A cell that a reply, a message or a snapshot shares is not moved.
#![allow(unsafe_code)]

use std::sync::atomic::{AtomicU32, Ordering};

use super::{Cell, EDITED, HEADER_BYTES, Wide, is_in_slab};
use crate::allocation::domain::in_domain;
use crate::allocation::slabs::{self, InUse};
use crate::cell::segments::ExternalValue;

/// What should become of a cell.
pub(crate) enum Relocation {
    /// It is not in a sparse slab, or there is no better one.
    Stays,
    /// It is in a sparse slab, but others refer to it.
    Shared,
    /// This copy of so many bytes should take its place.
    Moved(Cell, usize),
}

impl Cell {
    /// Copies the cell if that helps to empty a sparse slab.
    pub(crate) fn relocate(&self) -> Result<Relocation, InUse> {
        let shape = self.shape();
        let old = self.base();
        let bytes = shape.allocated_bytes();
        if !is_in_slab(bytes) {
            return Ok(Relocation::Stays);
        }
        // SAFETY: a cell of this size is a block of the slabs.
        let Some(domain) = (unsafe { slabs::destination(old, bytes) })? else { return Ok(Relocation::Stays) };
        let references = if shape.wide { self.wide().references.load(Ordering::Relaxed) } else { 1 };
        if references & !EDITED != 1 || self.external_value().is_some_and(ExternalValue::has_readers) {
            return Ok(Relocation::Shared);
        }
        let new = in_domain(domain, || slabs::allocate(bytes));
        let rest = shape.expiry_offset();
        // SAFETY: both blocks have so many bytes and this shape. The references, which readers may change just now, and
        // the handle of a value are made anew.
        unsafe {
            new.copy_from_nonoverlapping(old, HEADER_BYTES);
            new.add(rest).copy_from_nonoverlapping(old.add(rest), bytes - rest);
            if shape.wide {
                let references = AtomicU32::new(references);
                new.add(HEADER_BYTES).cast().write(Wide { references, ..*self.wide() });
            }
            if let Some(value) = self.external_value() {
                new.add(shape.handle_offset()).cast().write(value.twin());
            }
        }
        let tags = self.lend().word() as usize & (super::TAGS | !0 << super::AGE_SHIFT);
        Ok(Relocation::Moved(Self { tagged: new.map_addr(|address| address | tags) }, bytes))
    }
}
