//! The atomic number of which slots, seqlocks and undo records consist.

use std::sync::atomic::{self, AtomicU64, Ordering};

/// An atomic number, initially 0. The tests replace it by that of a model checker.
pub trait Word: Default + 'static {
    /// Reads it.
    fn load(&self, order: Ordering) -> u64;

    /// Sets it.
    fn store(&self, value: u64, order: Ordering);

    /// A fence between operations on such numbers.
    fn fence(order: Ordering);
}

impl Word for AtomicU64 {
    #[inline(always)]
    fn load(&self, order: Ordering) -> u64 {
        Self::load(self, order)
    }

    #[inline(always)]
    fn store(&self, value: u64, order: Ordering) {
        Self::store(self, value, order);
    }

    #[inline(always)]
    fn fence(order: Ordering) {
        atomic::fence(order);
    }
}

/// So many words, each 0.
pub(crate) fn zeros<W: Word>(count: usize) -> Box<[W]> {
    (0..count).map(|_| W::default()).collect()
}

/// An address as a word, from which [`pointer`] makes a pointer again.
#[inline(always)]
pub(crate) fn address<T>(pointer: *const T) -> u64 {
    pointer.expose_provenance() as u64
}

#[inline(always)]
pub(crate) fn pointer<T>(address: u64) -> *mut T {
    std::ptr::with_exposed_provenance_mut(address as usize)
}
