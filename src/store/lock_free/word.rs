//! The atomic number of which slots, seqlocks and undo records consist.
#![allow(unsafe_code)]

use std::sync::atomic::{self, AtomicU64, Ordering};

use super::processor::copy_words;

/// An atomic number, initially 0. The tests replace it by that of a model checker.
pub trait Word: Default + 'static {
    /// Reads it.
    fn load(&self, order: Ordering) -> u64;

    /// Sets it.
    fn store(&self, value: u64, order: Ordering);

    /// A fence between operations on such numbers.
    fn fence(order: Ordering);

    /// A place that acts as a full fence if another thread makes a barrier of the process.
    fn await_barrier();

    /// Copies at least two such numbers, each by a relaxed load and a relaxed store.
    #[inline]
    fn copy(from: &[Self], to: &[Self]) {
        from.iter().zip(to).for_each(|(from, to)| to.store(from.load(Ordering::Relaxed), Ordering::Relaxed));
    }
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

    #[inline(always)]
    fn await_barrier() {
        atomic::compiler_fence(Ordering::SeqCst);
    }

    #[inline(always)]
    fn copy(from: &[Self], to: &[Self]) {
        assert!(from.len() >= 2 && to.len() == from.len());
        // SAFETY: there is room. If the two overlap, the result is a mixture, as it is beside a writer.
        unsafe { copy_words(from, to.as_ptr().cast::<u64>().cast_mut()) }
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
