//! Takes the hash tables of the shards from the store's slabs, whatever the allocator of the process is.
//!
//! Invariant: the layout alone determines where a table is. So all memory of the store can be backed by
//! huge pages.
#![allow(unsafe_code)]

use std::alloc::Layout;
use std::ptr::NonNull;
use std::sync::atomic::Ordering;

use allocator_api2::alloc::{AllocError, Allocator, Global};
use hashbrown::raw::RawTable;

use crate::allocation::slabs::{self, InUse, LARGE_TABLE_BYTES};
use annulus_core::cell_size::{SLAB_BLOCK_BYTES_MAX, SMALL_BLOCK_BYTES_MAX, size_class_bytes};

/// The alignment of hash tables is at most this.
const TABLE_ALIGNMENT: usize = 16;
/// The tables of 32 slots and more. Smaller ones would each begin a slab of their own class.
const TABLE_BYTES_MIN: usize = 288;

/// The size class of a table that is in a slab. It is a multiple of the alignment, so all its blocks are aligned. A
/// memory checker sees the end of a table only if that has an allocation of its own.
fn block_bytes(layout: Layout) -> Option<usize> {
    let fits = (TABLE_BYTES_MIN..=SLAB_BLOCK_BYTES_MAX).contains(&layout.size());
    (fits && layout.align() <= TABLE_ALIGNMENT && !cfg!(feature = "memory-checker"))
        .then(|| size_class_bytes(layout.size().next_multiple_of(TABLE_ALIGNMENT)))
}

/// The allocator of the tables.
#[derive(Clone, Copy, Default)]
pub struct TableAllocator;

// SAFETY: both allocators keep the promises, and a block is given back to its own, because the layout is the same then.
unsafe impl Allocator for TableAllocator {
    fn allocate(&self, layout: Layout) -> Result<NonNull<[u8]>, AllocError> {
        match block_bytes(layout) {
            Some(bytes) => {
                if bytes > SMALL_BLOCK_BYTES_MAX {
                    LARGE_TABLE_BYTES.fetch_add(bytes, Ordering::Relaxed);
                }
                Ok(NonNull::slice_from_raw_parts(slabs::allocate_table(bytes), layout.size()))
            }
            None => Global.allocate(layout),
        }
    }

    unsafe fn deallocate(&self, block: NonNull<u8>, layout: Layout) {
        // SAFETY: the caller's promises are passed on.
        let Some(bytes) = block_bytes(layout) else { return unsafe { Global.deallocate(block, layout) } };
        if bytes > SMALL_BLOCK_BYTES_MAX {
            LARGE_TABLE_BYTES.fetch_sub(bytes, Ordering::Relaxed);
        }
        // SAFETY: as above.
        unsafe { slabs::free(block, bytes) }
    }
}

/// The [destination](slabs::destination) of a hash table.
pub(crate) fn table_destination<T>(table: &RawTable<T, TableAllocator>) -> Result<Option<usize>, InUse> {
    let (start, layout) = table.allocation_info();
    // SAFETY: the allocator took it from there for this layout, and the table is borrowed.
    block_bytes(layout).map_or(Ok(None), |bytes| unsafe { slabs::destination(start, bytes) })
}

#[test]
fn tables_of_every_size_are_aligned_beside_each_other() {
    for bytes in (1..SLAB_BLOCK_BYTES_MAX + 99).step_by(if cfg!(miri) { 9001 } else { 7 }) {
        let layout = Layout::from_size_align(bytes, TABLE_ALIGNMENT).expect("a layout");
        let blocks = [(); 3].map(|()| TableAllocator.allocate(layout).expect("there is memory").cast::<u8>());
        assert!(blocks.iter().all(|block| block.addr().get().is_multiple_of(TABLE_ALIGNMENT)), "{bytes}");
        // SAFETY: each block is given back once, with its layout.
        blocks.into_iter().for_each(|block| unsafe { TableAllocator.deallocate(block, layout) });
    }
}

#[test]
#[cfg(not(feature = "memory-checker"))]
fn a_table_and_a_cell_of_one_size_lie_in_different_huge_pages() {
    let layout = Layout::from_size_align(2320, TABLE_ALIGNMENT).expect("a layout");
    let bytes = block_bytes(layout).expect("it is in a slab");
    let are_apart = |_| {
        let table = TableAllocator.allocate(layout).expect("there is memory").cast::<u8>();
        let cell = slabs::allocate(bytes);
        // SAFETY: each block is given back once, with its size.
        unsafe {
            TableAllocator.deallocate(table, layout);
            slabs::free(cell, bytes);
        }
        std::thread::yield_now();
        table.addr().get() >> 21 != cell.addr().get() >> 21
    };
    // Another test may hold the lock of the tables' class.
    assert!((0..1000).any(are_apart));
}
