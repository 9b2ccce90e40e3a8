//! Which hash tables the allocator of a node takes from the slabs of the cells.
#![allow(unsafe_code)]

use std::alloc::Layout;

use hashbrown::raw::RawTable;

use crate::allocation::slabs::{self, InUse};
use annulus_core::cell_size::{SMALL_BLOCK_BYTES_MAX, size_class_bytes};

/// The alignment of hash tables, which hardly any other allocation has.
pub(crate) const TABLE_ALIGNMENT: usize = 16;
/// The tables of 32 slots and more.
const TABLE_BYTES_MIN: usize = 288;

#[inline]
pub(crate) const fn is_table(layout: Layout) -> bool {
    layout.align() == TABLE_ALIGNMENT
        && layout.size() >= TABLE_BYTES_MIN
        && layout.size() <= SMALL_BLOCK_BYTES_MAX
}

/// The size class of a table. It is a multiple of the alignment, so all its blocks are aligned.
#[inline]
pub(crate) const fn block_bytes(layout: Layout) -> usize {
    size_class_bytes(layout.size().next_multiple_of(TABLE_ALIGNMENT))
}

/// The [destination](slabs::destination) of a hash table. In a process with another allocator no table has one.
pub(crate) fn table_destination<T>(table: &RawTable<T>) -> Result<Option<usize>, InUse> {
    let (start, layout) = table.allocation_info();
    if !is_table(layout) || !slabs::contain_small(start) {
        return Ok(None);
    }
    // SAFETY: the allocator took it from there for this layout, and the table is borrowed.
    unsafe { slabs::destination(start, block_bytes(layout)) }
}
