//! The few operations of the short paths that have code for one processor, each with its portable twin.
//!
//! Invariant: both twins have the same effect. Miri and the memory checkers cannot look into assembly, so they get the
//! portable one on every processor.
#![allow(unsafe_code)]

cfg_select! {
    all(target_arch = "x86_64", not(miri), not(feature = "memory-checker")) => {
        pub(crate) use x86_64::{copy_words, first_match, store_bytes};
    }
    _ => {
        pub(crate) use portable::{copy_words, first_match, store_bytes};
    }
}

pub(crate) const CACHE_LINE_BYTES: usize = 64;
pub(crate) const WORD_BYTES: usize = size_of::<u64>();

/// Prefetches the cache line at `address`, which need not be valid.
#[inline(always)]
pub(crate) fn prefetch(address: usize) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: a prefetch of any address, mapped or not, has no effect that a program can see.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(std::ptr::without_provenance(address));
    }
    #[cfg(all(target_arch = "aarch64", not(miri)))]
    // SAFETY: as above.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, preserves_flags, readonly));
    }
    #[cfg(any(miri, not(any(target_arch = "x86_64", target_arch = "aarch64"))))]
    let _ = address;
}

#[cfg_attr(target_arch = "x86_64", allow(dead_code, reason = "only the tests use all of it"))]
mod portable {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::WORD_BYTES;

    /// The index of the first control byte from `control` on that is `tag`, if that is near.
    ///
    /// # Safety
    /// A group of hashbrown's control bytes begins there, and no thread changes it.
    #[inline(always)]
    pub(crate) unsafe fn first_match(control: *const u8, tag: u8) -> Option<usize> {
        const ONES: u64 = u64::from_ne_bytes([1; WORD_BYTES]);
        // SAFETY: a group has at least a word.
        let differences =
            u64::from_le(unsafe { control.cast::<u64>().read_unaligned() }) ^ (ONES * u64::from(tag));
        // A borrow may mark further bytes, but only above one that is 0.
        let zeros = differences.wrapping_sub(ONES) & !differences & ONES << 7;
        (zeros != 0).then(|| zeros.trailing_zeros() as usize / 8)
    }

    /// Copies at least two words, each as by a relaxed load and a relaxed store.
    ///
    /// # Safety
    /// There are at least two, and `to` has room for them.
    #[inline(always)]
    pub(crate) unsafe fn copy_words(from: &[AtomicU64], to: *mut u64) {
        for (index, word) in from.iter().enumerate() {
            // SAFETY: the caller's promise.
            unsafe { AtomicU64::from_ptr(to.add(index)) }
                .store(word.load(Ordering::Relaxed), Ordering::Relaxed);
        }
    }

    /// Replaces 1 to 7 bytes of a word, from the byte `first` on.
    #[inline(always)]
    fn merge(word: &AtomicU64, first: usize, part: &[u8]) {
        let last = part.len() - 1;
        let bytes = match (part.first_chunk(), part.last_chunk()) {
            (Some(low), Some(high)) => {
                u64::from(u32::from_le_bytes(*low)) | u64::from(u32::from_le_bytes(*high)) << (8 * (last - 3))
            }
            _ => {
                let middle = last / 2;
                u64::from(part[0])
                    | u64::from(part[middle]) << (8 * middle)
                    | u64::from(part[last]) << (8 * last)
            }
        };
        let mask = ((1 << (8 * part.len())) - 1) << (8 * first);
        let kept = u64::from_le(word.load(Ordering::Relaxed)) & !mask;
        word.store((kept | bytes << (8 * first)).to_le(), Ordering::Relaxed);
    }

    /// Writes bytes at any offset of these words, which other threads may read meanwhile, but not write.
    #[inline(always)]
    pub(crate) fn store_bytes(words: &[AtomicU64], offset: usize, bytes: &[u8]) {
        let (head, rest) = bytes.split_at((offset.wrapping_neg() % WORD_BYTES).min(bytes.len()));
        if !head.is_empty() {
            merge(&words[offset / WORD_BYTES], offset % WORD_BYTES, head);
        }
        let (whole, tail) = rest.as_chunks();
        let first = offset.div_ceil(WORD_BYTES);
        for (word, bytes) in words[first..][..whole.len()].iter().zip(whole) {
            word.store(u64::from_ne_bytes(*bytes), Ordering::Relaxed);
        }
        if !tail.is_empty() {
            merge(&words[first + whole.len()], 0, tail);
        }
    }
}

/// Rust has no atomic access of 16 bytes that may tear, and a plain one beside a writer is undefined. So the copies are
/// assembly. A reader may get any mixture of old and new bytes from them, which its sequence lock then rejects.
#[cfg(all(target_arch = "x86_64", not(miri)))]
#[cfg_attr(feature = "memory-checker", allow(dead_code, reason = "only the tests use it"))]
mod x86_64 {
    use std::arch::asm;
    use std::arch::x86_64::{_mm_cmpeq_epi8, _mm_loadu_si128, _mm_movemask_epi8, _mm_set1_epi8};
    use std::sync::atomic::{AtomicU64, Ordering};

    /// # Safety
    /// As for the portable twin. A group has 16 bytes on this processor.
    #[inline(always)]
    pub(crate) unsafe fn first_match(control: *const u8, tag: u8) -> Option<usize> {
        // SAFETY: the caller's promise, and every such processor has SSE2.
        let matches = unsafe {
            _mm_movemask_epi8(_mm_cmpeq_epi8(_mm_loadu_si128(control.cast()), _mm_set1_epi8(tag as i8)))
        };
        (matches != 0).then(|| matches.trailing_zeros() as usize)
    }

    /// Copies 16 bytes.
    ///
    /// # Safety
    /// Both ranges have them.
    #[inline(always)]
    unsafe fn copy_part(from: *const u8, to: *mut u8) {
        // SAFETY: the caller's promise.
        unsafe {
            asm!(
                "movups {part}, [{from}]",
                "movups [{to}], {part}",
                from = in(reg) from,
                to = in(reg) to,
                part = out(xmm_reg) _,
                options(nostack, preserves_flags),
            );
        }
    }

    /// Copies whole parts of 16 bytes from the front, and returns how many bytes that were. The length mostly comes
    /// from a cache miss, and decides only a branch here. If an address depended on it, the processor would fetch
    /// neither the rest of the cell nor the next key meanwhile.
    ///
    /// # Safety
    /// Both ranges have these `bytes`, which are at least 16.
    #[inline(always)]
    unsafe fn copy_parts(from: *const u8, to: *mut u8, bytes: usize) -> usize {
        let copied;
        // SAFETY: no part begins behind `bytes - 16`.
        unsafe {
            asm!(
                "2:",
                "movups {part}, [{from} + {at}]",
                "movups [{to} + {at}], {part}",
                "add {at}, 16",
                "cmp {at}, {last}",
                "jbe 2b",
                from = in(reg) from,
                to = in(reg) to,
                last = in(reg) bytes.unchecked_sub(16),
                at = inout(reg) 0_usize => copied,
                part = out(xmm_reg) _,
                options(nostack),
            );
        }
        copied
    }

    /// # Safety
    /// As for the portable twin.
    #[inline(always)]
    pub(crate) unsafe fn copy_words(from: &[AtomicU64], to: *mut u64) {
        // SAFETY: the caller's promises are passed on. At most one word is left.
        unsafe {
            let copied = copy_parts(from.as_ptr().cast(), to.cast(), size_of_val(from));
            if copied < size_of_val(from) {
                let last = (*from.as_ptr().byte_add(copied)).load(Ordering::Relaxed);
                AtomicU64::from_ptr(to.byte_add(copied)).store(last, Ordering::Relaxed);
            }
        }
    }

    /// Stores the first and the last bytes of a slice, each by one instruction with a register of this type.
    macro_rules! store_ends {
        ($bytes:ident, $to:ident, $number:ty, $class:ident, $register:literal) => {
            asm!(
                concat!("mov [{to}], {first", $register, "}"),
                concat!("mov [{end}], {last", $register, "}"),
                to = in(reg) $to,
                end = in(reg) $to.add($bytes.len() - size_of::<$number>()),
                first = in($class) <$number>::from_ne_bytes(*$bytes.first_chunk().expect("it is so long")),
                last = in($class) <$number>::from_ne_bytes(*$bytes.last_chunk().expect("it is so long")),
                options(nostack, preserves_flags),
            )
        };
    }

    #[inline(always)]
    pub(crate) fn store_bytes(words: &[AtomicU64], offset: usize, bytes: &[u8]) {
        assert!(offset <= size_of_val(words) && bytes.len() <= size_of_val(words) - offset);
        // SAFETY: the range lies within the words, which are atomic, and so are no part of `bytes`. Each arm writes
        // only within that range.
        unsafe {
            let to = words.as_ptr().cast::<u8>().cast_mut().add(offset);
            match bytes.len() {
                length @ 16.. => {
                    copy_parts(bytes.as_ptr(), to, length);
                    copy_part(bytes.as_ptr().add(length - 16), to.add(length - 16));
                }
                8.. => store_ends!(bytes, to, u64, reg, ":r"),
                4.. => store_ends!(bytes, to, u32, reg, ":e"),
                2.. => store_ends!(bytes, to, u16, reg, ":x"),
                1 => store_ends!(bytes, to, u8, reg_byte, ""),
                0 => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    /// The same tests for each twin. A search looks at so many control bytes.
    macro_rules! tests_of {
        ($twin:ident, $searched:expr) => {
            mod $twin {
                use super::super::$twin::{copy_words, first_match, store_bytes};
                use super::AtomicU64;

                #[test]
                fn bytes_are_stored_at_any_offset_and_leave_their_neighbours() {
                    for (offset, length) in (0..17).flat_map(|at| (0..55).map(move |length| (at, length))) {
                        let words = [u64::MAX; 9].map(AtomicU64::new);
                        let mut model = [u8::MAX; 72];
                        let bytes: Vec<u8> = (1..=length).collect();
                        store_bytes(&words, offset, &bytes);
                        model[offset..][..bytes.len()].copy_from_slice(&bytes);
                        let stored = words.map(|word| word.into_inner().to_ne_bytes());
                        assert_eq!(stored.as_flattened(), model, "{offset} {length}");
                    }
                }

                #[test]
                fn any_number_of_words_is_copied_and_no_other() {
                    let from: [_; 12] = std::array::from_fn(|index| AtomicU64::new(index as u64));
                    for count in 2..=10 {
                        let mut to = [99; 12];
                        // SAFETY: there is room behind the first word.
                        unsafe { copy_words(&from[1..=count], to[1..].as_mut_ptr()) };
                        let copied = |index| if (1..=count).contains(&index) { index as u64 } else { 99 };
                        assert_eq!(to, std::array::from_fn(copied));
                    }
                }

                #[test]
                fn the_first_control_byte_with_a_tag_is_found() {
                    let mut random = fastrand::Rng::with_seed(1);
                    for _ in 0..if cfg!(miri) { 50 } else { 20_000 } {
                        let bytes = [0, 1, 2, 3, 4, 5, 0x7e, 0x7f, 0x80, 0xff];
                        let group = [(); 16].map(|()| bytes[random.usize(..bytes.len())]);
                        let tag = bytes[random.usize(..8)];
                        let expected = group[..$searched].iter().position(|byte| *byte == tag);
                        // SAFETY: this is a whole group.
                        assert_eq!(unsafe { first_match(group.as_ptr(), tag) }, expected, "{group:?} {tag}");
                    }
                }
            }
        };
    }

    tests_of!(portable, 8);
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    tests_of!(x86_64, 16);
}
