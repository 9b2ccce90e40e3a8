//! The size of a cell in memory: used by the store, which allocates it, and by proposers, which check whether it fits.
//!
//! Invariant: sizes are rounded up to the size classes of the store's slabs or of the allocator, so a value can change
//! its length within its class. `store::cell` allocates; this file only computes.

/// Values up to this many bytes are copied out of the store; longer ones are shared by reference.
pub const INLINE_VALUE_BYTES_MAX: usize = 1024;

/// Keys up to this many bytes have their length in the header.
pub const NARROW_KEY_BYTES_MAX: usize = u8::MAX as usize;

/// The parts of a cell before the key: always the first one, the second one for a long key or value, the third one with
/// an expiry time.
pub const HEADER_BYTES: usize = 16;
/// See [`HEADER_BYTES`].
pub const WIDE_BYTES: usize = 16;
/// See [`HEADER_BYTES`].
pub const EXPIRY_BYTES: usize = 8;

/// Bytes of a key's slot in the hash table.
pub const SLOT_BYTES: usize = 9;

/// Cells of up to this many bytes come from slabs. It is the size class of the longest value that a cell contains.
pub const SLAB_BLOCK_BYTES_MAX: usize = 80 << 10;
/// Up to this many bytes, size classes are 1/64 of the next power of two apart, or `FINE_STEP_BYTES` if that is more.
pub const SMALL_BLOCK_BYTES_MAX: usize = 8 << 10;
const FINE_BYTES_MAX: usize = 512;
const FINE_STEP_BYTES: usize = 8;
const SLAB_STEPS_LOG: u32 = 5;

/// Number of the slabs' size classes, including that of size 0, and the unused ones between the coarser classes.
pub const SIZE_CLASSES: usize = size_class(SLAB_BLOCK_BYTES_MAX) + 1;

/// Above the small blocks, the size classes are those of mimalloc, which become coarser at these sizes.
const MEDIUM_BYTES_MAX: usize = 128 << 10;
const LARGE_STEP_BYTES: usize = 64 << 10;

/// Whether a cell needs the second part of the header.
#[inline]
pub const fn is_wide(key_bytes: usize, value_bytes: usize) -> bool {
    key_bytes > NARROW_KEY_BYTES_MAX || value_bytes > INLINE_VALUE_BYTES_MAX
}

/// Bytes that a cell with a key and a value of these lengths takes.
#[inline]
#[must_use]
pub const fn cell_bytes(key_bytes: usize, value_bytes: usize, expires: bool) -> usize {
    let wide = if is_wide(key_bytes, value_bytes) { WIDE_BYTES } else { 0 };
    let expiry = if expires { EXPIRY_BYTES } else { 0 };
    size_class_bytes(HEADER_BYTES + wide + expiry + key_bytes + value_bytes)
}

/// Rounds `bytes` up to its size class.
#[inline]
pub const fn size_class_bytes(bytes: usize) -> usize {
    let step = if bytes <= FINE_BYTES_MAX {
        FINE_STEP_BYTES
    } else if bytes <= SMALL_BLOCK_BYTES_MAX {
        1 << ((bytes - 1).ilog2() - SLAB_STEPS_LOG)
    } else if bytes <= MEDIUM_BYTES_MAX {
        bytes.next_power_of_two() / 8
    } else {
        LARGE_STEP_BYTES
    };
    // Each step is a power of two, and the compiler would divide.
    (bytes + step - 1) & !(step - 1)
}

/// The index of the slabs' size class of `bytes`.
#[inline]
pub const fn size_class(bytes: usize) -> usize {
    if bytes <= FINE_BYTES_MAX {
        return bytes / FINE_STEP_BYTES;
    }
    // Classes begin at the next lower power of two.
    let log = (bytes - 1).ilog2();
    let doublings = (log - FINE_BYTES_MAX.ilog2()) as usize;
    let steps = (bytes - (1 << log)) >> (log - SLAB_STEPS_LOG);
    FINE_BYTES_MAX / FINE_STEP_BYTES + (doublings << SLAB_STEPS_LOG) + steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_exact_to_a_32nd_for_small_blocks() {
        let classes = [
            (1, 8),
            (40, 40),
            (512, 512),
            (513, 528),
            (1056, 1056),
            (1057, 1088),
            (8192, 8192),
            (8193, 10_240),
            (128 << 10, 128 << 10),
            ((128 << 10) + 1, 192 << 10),
        ];
        for (bytes, class) in classes {
            assert_eq!(size_class_bytes(bytes), class, "{bytes}");
        }
    }

    #[test]
    fn each_size_of_a_slab_has_a_number() {
        let mut sizes: Vec<usize> = (1..=SLAB_BLOCK_BYTES_MAX).map(size_class_bytes).collect();
        sizes.dedup();
        let numbers: Vec<usize> = sizes.iter().map(|bytes| size_class(*bytes)).collect();
        let small = size_class(SMALL_BLOCK_BYTES_MAX);
        assert_eq!(numbers[..small], (1..=small).collect::<Vec<_>>());
        assert!(numbers.is_sorted_by(|a, b| a < b) && numbers.last() == Some(&(SIZE_CLASSES - 1)));
    }
}
