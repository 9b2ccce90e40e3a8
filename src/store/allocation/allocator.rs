//! The process's allocator: large blocks are in [mappings](crate::allocation::mappings) of their own, and mimalloc has
//! everything else.
//!
//! Invariant: the layout alone determines which of the two has an allocation.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};
use std::ptr::{NonNull, null_mut};

use mimalloc::MiMalloc;

use crate::allocation::mappings::{GRAIN_BYTES, MAPPINGS, Mappings};

/// The global allocator of a node's process.
pub struct Allocator;

const WORD_BYTES: usize = size_of::<usize>();
/// The smallest size of a page, to which mappings are aligned.
const MAPPING_ALIGNMENT: usize = 4096;

#[inline]
const fn is_mapped(layout: Layout) -> bool {
    layout.size() >= GRAIN_BYTES && layout.align() <= MAPPING_ALIGNMENT
}

// SAFETY: both allocators keep the promises, and what one has allocated is given back to it, because the layout is
// the same then. A reallocation that changes sides copies.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if is_mapped(layout) {
            return MAPPINGS.allocate(layout.size()).map_or(null_mut(), NonNull::as_ptr);
        }
        if layout.align() <= WORD_BYTES {
            // SAFETY: any size may be asked for. Each block of mimalloc is aligned to a word, and is freed alike.
            return unsafe { libmimalloc_sys::mi_malloc(layout.size()).cast() };
        }
        // SAFETY: the caller's promises are passed on.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        if is_mapped(layout) {
            // SAFETY: `alloc` took it from there for this layout.
            unsafe { MAPPINGS.free(pointer, layout.size()) }
        } else {
            // SAFETY: the caller's promises are passed on.
            unsafe { MiMalloc.dealloc(pointer, layout) }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if is_mapped(layout) {
            return Mappings::allocate_zeroed(layout.size()).map_or(null_mut(), NonNull::as_ptr);
        }
        // SAFETY: the caller's promises are passed on.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller promises that a layout of the new size is one.
        let new_layout = unsafe { Layout::from_size_align_unchecked(new_size, layout.align()) };
        if is_mapped(layout) && is_mapped(new_layout) {
            // SAFETY: `alloc` took it from there for this layout. After a failure it is unchanged, and is copied.
            if let Some(resized) = unsafe { MAPPINGS.resize(pointer, layout.size(), new_size) } {
                return resized.as_ptr();
            }
        } else if !is_mapped(layout) && !is_mapped(new_layout) {
            // SAFETY: the caller's promises are passed on.
            return unsafe { MiMalloc.realloc(pointer, layout, new_size) };
        }
        // SAFETY: both blocks are at least as long as what is copied, and do not overlap.
        unsafe {
            let new = self.alloc(new_layout);
            if !new.is_null() {
                new.copy_from_nonoverlapping(pointer, layout.size().min(new_size));
                self.dealloc(pointer, layout);
            }
            new
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::cell_size::SMALL_BLOCK_BYTES_MAX;

    #[test]
    #[cfg_attr(miri, ignore = "Miri calls no functions of mimalloc")]
    fn blocks_of_every_size_are_aligned_beside_each_other() {
        for (bytes, align) in (1..=SMALL_BLOCK_BYTES_MAX + 8).flat_map(|bytes| [(bytes, 8), (bytes, 16)]) {
            let layout = Layout::from_size_align(bytes, align).expect("a layout");
            // SAFETY: each block is given back once, with its layout.
            unsafe {
                let blocks = [(); 3].map(|()| Allocator.alloc(layout));
                assert!(blocks.iter().all(|block| block.addr().is_multiple_of(align)), "{bytes} {align}");
                blocks.into_iter().for_each(|block| Allocator.dealloc(block, layout));
            }
        }
    }

    #[test]
    #[cfg_attr(miri, ignore = "Miri calls no functions of mimalloc")]
    fn a_block_keeps_its_bytes_when_it_changes_sides() {
        for align in [1, 8, 16, 64] {
            let layout = |bytes| Layout::from_size_align(bytes, align).expect("a layout");
            let mut bytes = 700;
            // SAFETY: each block is used within its length, and given back once, with its layout.
            unsafe {
                let mut block = Allocator.alloc_zeroed(layout(bytes));
                block.add(bytes - 1).write(7);
                let mapped =
                    [GRAIN_BYTES, 5 * GRAIN_BYTES + 1, GRAIN_BYTES + 1, GRAIN_BYTES - 1, GRAIN_BYTES, 700];
                for new in [1024, 4624, 2000, 8192, 20_000, 1500, 20_000, 700].into_iter().chain(mapped) {
                    block.add(699).write(7);
                    block = Allocator.realloc(block, layout(bytes), new);
                    bytes = new;
                    assert!(block.addr().is_multiple_of(align), "{bytes} {align}");
                    assert_eq!((block.read(), block.add(699).read()), (0, 7), "{bytes} {align}");
                }
                Allocator.dealloc(block, layout(bytes));
            }
        }
    }

    #[test]
    #[cfg_attr(miri, ignore = "Miri calls no functions of mimalloc")]
    fn a_zeroed_block_holds_nothing_of_a_retired_one() {
        let layout = Layout::from_size_align(2 * GRAIN_BYTES, 1).expect("a layout");
        MAPPINGS.begin_retiring(|| ());
        // SAFETY: each block is used within its length, and given back once, with its layout.
        unsafe {
            let used = Allocator.alloc(layout);
            used.write_bytes(7, layout.size());
            Allocator.dealloc(used, layout);
            let zeroed = Allocator.alloc_zeroed(layout);
            assert!(std::slice::from_raw_parts(zeroed, layout.size()) == vec![0; layout.size()]);
            Allocator.dealloc(zeroed, layout);
        }
        MAPPINGS.end_retiring();
    }
}
