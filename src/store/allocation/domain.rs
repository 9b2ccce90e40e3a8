//! Assigns each thread to one of the domains in which cells are allocated and counted without contention.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::config::store::DOMAINS;

thread_local!(static OWN: std::cell::Cell<usize> = const { std::cell::Cell::new(usize::MAX) });

/// The domain of this thread, below [`DOMAINS`]: data that all threads would share is divided into domains. A thread
/// always has the same one. Several can have the same, so it does not give exclusive access.
#[inline]
pub(crate) fn own_domain() -> usize {
    let own = OWN.get();
    if own < DOMAINS { own } else { assign() }
}

/// Runs `allocate` as a thread of another domain. The global allocator cannot be given a domain in any other way.
pub(crate) fn in_domain<R>(domain: usize, allocate: impl FnOnce() -> R) -> R {
    let own = OWN.replace(domain);
    let allocated = allocate();
    OWN.set(own);
    allocated
}

#[cold]
fn assign() -> usize {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    let own = THREADS.fetch_add(1, Ordering::Relaxed) % DOMAINS;
    OWN.set(own);
    own
}
