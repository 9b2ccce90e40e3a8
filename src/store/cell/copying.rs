//! Reads a cell while a writer may change it in place.
//!
//! Invariant: what a writer may change is read in atomic words, into a copy that may be torn. The caller uses the copy
//! only when it knows that no writer has come in between. A key, the flags and the size class never change.
#![allow(unsafe_code)]

use std::mem::MaybeUninit;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use super::{Cell, CellRef, EDITED, EXPIRES, HEADER_BYTES, HELD, Shape, TAGS, WIDE, Wide};
use crate::lock_free::processor::{WORD_BYTES, copy_words};
use crate::lock_free::word::address;
use annulus_core::cell_size::{INLINE_VALUE_BYTES_MAX, NARROW_KEY_BYTES_MAX, WIDE_BYTES, cell_bytes};

const NARROW_WORDS_MAX: usize = cell_bytes(NARROW_KEY_BYTES_MAX, INLINE_VALUE_BYTES_MAX, true) / WORD_BYTES;

/// What a reader needs of a cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// All of it.
    Value,
    /// Only its type, version and expiry time. Its key and value may then seem to be empty.
    Head,
}

/// The second word of a header.
#[derive(Clone, Copy)]
#[repr(C)]
pub(super) struct Details {
    pub(super) writer: u32,
    pub(super) flags: u8,
    pub(super) key_bytes: u8,
    pub(super) value_bytes: u16,
}

impl Details {
    #[inline(always)]
    pub(super) const fn of(word: u64) -> Self {
        // SAFETY: these are numbers without padding.
        unsafe { std::mem::transmute(word) }
    }

    #[inline(always)]
    pub(super) const fn word(self) -> u64 {
        // SAFETY: as above.
        unsafe { std::mem::transmute(self) }
    }

    /// The shape of a narrow cell. Of a wide one it tells the offsets up to the key.
    #[inline(always)]
    pub(super) const fn shape(self) -> Shape {
        let key_bytes = self.key_bytes as usize;
        let value_bytes = self.value_bytes as usize;
        Shape {
            wide: self.flags & WIDE != 0,
            expires: self.flags & EXPIRES != 0,
            held: false,
            key_bytes,
            value_bytes,
        }
    }
}

impl<'c> CellRef<'c> {
    /// # Safety
    /// The cell has this word, and it is not the one with the references of a wide cell.
    #[inline(always)]
    pub(super) unsafe fn word_at(self, index: usize) -> &'c AtomicU64 {
        // SAFETY: a cell is aligned to words.
        unsafe { self.base().cast().add(index).as_ref() }
    }

    #[inline(always)]
    pub(super) fn details(self) -> Details {
        // SAFETY: every cell has a header.
        Details::of(unsafe { self.word_at(1) }.load(Ordering::Relaxed))
    }

    /// The words of a narrow cell without key and value, with the version, type and expiry time of this one.
    ///
    /// # Safety
    /// It is wide.
    pub(super) unsafe fn head_of_wide(self) -> [u64; 3] {
        let details = self.details();
        // SAFETY: the flag says whether it has the word of an expiry time.
        let word = |index| unsafe { self.word_at(index) }.load(Ordering::Relaxed);
        let expiry =
            if details.flags & EXPIRES == 0 { 0 } else { word((HEADER_BYTES + WIDE_BYTES) / WORD_BYTES) };
        [word(0), Details { flags: details.flags & !(WIDE | HELD), ..details }.word(), expiry]
    }

    /// The wide part, as a pointer because a writer may change its length of the value.
    #[inline]
    fn wide_part(self) -> *const Wide {
        self.base().as_ptr().wrapping_add(HEADER_BYTES).cast()
    }
}

/// Whether the cell with this word belongs to `key`.
///
/// # Safety
/// The cell is not freed meanwhile.
#[inline(always)]
pub(crate) unsafe fn has_key(word: u64, key: &[u8]) -> bool {
    // SAFETY: only atomic words are read through it, and bytes that never change.
    let cell = unsafe { CellRef::of_word(word) };
    let shape = cell.details().shape();
    if shape.wide {
        // SAFETY: a wide cell has this length, and so many bytes of its key. No store touches either.
        return unsafe {
            let own = cell.base().add(shape.key_offset()).as_ptr();
            std::slice::from_raw_parts(own, (*cell.wide_part()).key_bytes as usize) == key
        };
    }
    // SAFETY: callers stay within the words of the key, whose length is that of `key` by then.
    let own =
        |index| unsafe { cell.word_at(shape.key_offset() / WORD_BYTES + index) }.load(Ordering::Relaxed);
    let (whole, tail) = key.as_chunks::<WORD_BYTES>();
    let has_tail = || {
        let own = u64::from_le(own(whole.len()));
        let unused_bits = 8 * (WORD_BYTES - tail.len());
        match key.last_chunk() {
            Some(last) => (own << unused_bits ^ u64::from_le_bytes(*last)) >> unused_bits == 0,
            None => tail.iter().zip(own.to_le_bytes()).all(|(given, own)| *given == own),
        }
    };
    shape.key_bytes == key.len()
        && whole.iter().enumerate().all(|(index, bytes)| own(index) == u64::from_ne_bytes(*bytes))
        && (tail.is_empty() || has_tail())
}

/// The words that the cell with this word uses at present, if it is narrow.
///
/// # Safety
/// The cell is not freed while they are used.
#[inline(always)]
pub(crate) unsafe fn narrow_words<'c>(word: u64) -> Option<&'c [AtomicU64]> {
    // SAFETY: only atomic words are read through it.
    let cell = unsafe { CellRef::of_word(word) };
    let shape = Some(cell.details().shape()).filter(|shape| !shape.wide)?;
    let count = (shape.value_offset() + shape.value_bytes).div_ceil(WORD_BYTES);
    // SAFETY: each length that a narrow cell has ever had lies within its size class, whose words were all written.
    Some(unsafe { std::slice::from_raw_parts(cell.base().cast().as_ptr(), count) })
}

/// Room for the copy of a narrow cell.
pub(crate) type CopySpace = MaybeUninit<[u64; NARROW_WORDS_MAX]>;

/// Copies the words of the cell with this word, and returns the word of the copy.
///
/// # Safety
/// They are at least those of a header, and at most those of a narrow cell.
#[inline(always)]
pub(crate) unsafe fn keep(space: &mut CopySpace, word: u64, words: &[AtomicU64]) -> u64 {
    debug_assert!((HEADER_BYTES / WORD_BYTES..=NARROW_WORDS_MAX).contains(&words.len()));
    let copy = space.as_mut_ptr().cast::<u64>();
    // SAFETY: there is room for them.
    unsafe { copy_words(words, copy) };
    address(copy) | word & TAGS as u64
}

/// A reader's own copy of a cell, or its reference to a wide one.
pub(crate) struct CellCopy<'s> {
    space: &'s mut CopySpace,
    shared: Option<Cell>,
}

impl<'s> CellCopy<'s> {
    #[inline(always)]
    pub(crate) const fn new(space: &'s mut CopySpace) -> Self {
        Self { space, shared: None }
    }

    /// Copies or shares the cell with this word, or takes its `saved` words if there are any. Returns the word of the
    /// result, which lasts until this is used again; `None` if the value is edited.
    ///
    /// # Safety
    /// The cell is not freed meanwhile, and `saved` has as many words as were saved of it.
    pub(crate) unsafe fn take(&mut self, word: u64, saved: &[AtomicU64], need: Need) -> Option<u64> {
        // SAFETY: the caller's promises are passed on. Only atomic words are read through the reference.
        unsafe {
            let Some(present) = narrow_words(word) else {
                return self.take_wide(CellRef::of_word(word), saved, need);
            };
            Some(keep(self.space, word, if saved.is_empty() { present } else { saved }))
        }
    }

    unsafe fn take_wide(&mut self, cell: CellRef<'_>, saved: &[AtomicU64], need: Need) -> Option<u64> {
        if need == Need::Head {
            // SAFETY: the cell is wide, and only its head is ever saved.
            return Some(unsafe {
                let present = cell.head_of_wide().map(AtomicU64::new);
                keep(self.space, cell.word(), if saved.is_empty() { &present } else { saved })
            });
        }
        // SAFETY: the cell is wide, and the reference of the table or of its retirement keeps it allocated.
        let references: &AtomicU32 = unsafe { &(*cell.wide_part()).references };
        let add = |count: u32| (count < EDITED / 2).then(|| count + 1);
        references.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        // SAFETY: this owns the reference that was added. A cell that is not edited has never been changed.
        self.shared = Some(unsafe { Cell::of_word(cell.word()) });
        Some(cell.word())
    }
}

#[test]
fn a_reader_without_a_lock_knows_a_key_of_any_length() {
    use annulus_core::types::{Version, WallTime};
    for (key_bytes, expires_at) in
        (0..27).chain([255, 256]).flat_map(|it| [(it, None), (it, Some(WallTime(9)))])
    {
        let key: Vec<u8> = (0..key_bytes).map(|at| at as u8).collect();
        let cell = Cell::new(Version::default(), expires_at, &key, b"", b"value");
        // SAFETY: the cell outlives the calls.
        let has = |key: &[u8]| unsafe { has_key(cell.lend().word(), key) };
        assert!(has(&key) && !has(&[&key[..], b"v"].concat()));
        for at in 0..key_bytes {
            let mut other = key.clone();
            other[at] ^= 0x81;
            assert!(!has(&other) && !has(&key[..at]), "{key_bytes} {at}");
        }
    }
}
