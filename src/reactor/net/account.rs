//! Accounts for the memory of buffers on all threads of a node: one account for links between nodes, and another one
//! for clients' connections.
//!
//! Invariant: each thread reports the memory of its own links, and closes some of them while the total exceeds the
//! limit. A thread below its equal share closes none, so a new link is not closed because of older links on other
//! threads. At least one thread has its share or more, so the total is corrected within one turn of that thread.

use std::sync::atomic::{AtomicUsize, Ordering};

use crossbeam::utils::CachePadded;

/// The account of a node.
pub struct LinkBuffers {
    bytes_max: AtomicUsize,
    /// Bytes per thread: the workers, then the control thread. Each thread writes only its own.
    held: Box<[CachePadded<AtomicUsize>]>,
}

impl LinkBuffers {
    /// An account for `threads` threads, limited to `bytes_max` bytes.
    pub fn new(bytes_max: usize, threads: usize) -> Self {
        Self {
            bytes_max: AtomicUsize::new(bytes_max),
            held: (0..threads).map(|_| CachePadded::new(AtomicUsize::new(0))).collect(),
        }
    }

    /// The limit in bytes.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max.load(Ordering::Relaxed)
    }

    /// Changes the limit: longer messages need more.
    pub fn set_bytes_max(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// Sets the bytes of a thread's links.
    #[inline]
    pub fn report(&self, thread: usize, bytes: usize) {
        if self.held[thread].load(Ordering::Relaxed) != bytes {
            self.held[thread].store(bytes, Ordering::Relaxed);
        }
    }

    /// The total of all threads.
    #[inline]
    pub fn total(&self) -> usize {
        self.held.iter().map(|bytes| bytes.load(Ordering::Relaxed)).sum()
    }

    /// Whether this thread must close some of its links.
    #[inline]
    pub fn exceeds(&self, thread: usize) -> bool {
        let total = self.total();
        total > self.bytes_max() && self.held[thread].load(Ordering::Relaxed) >= total / self.held.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_thread_that_holds_its_share_or_more_closes_links_and_the_others_do_not() {
        let account = LinkBuffers::new(100, 3);
        account.report(0, 90);
        assert!(!account.exceeds(0), "the limit is not reached");
        account.report(1, 20);
        assert!(account.exceeds(0) && !account.exceeds(1) && !account.exceeds(2));
        account.report(0, 37);
        account.report(2, 50);
        assert!(account.exceeds(0) && account.exceeds(2) && !account.exceeds(1));
        account.report(2, 0);
        assert_eq!(account.total(), 57);
        assert!(!account.exceeds(0));
    }

    #[test]
    fn some_thread_closes_links_however_the_bytes_are_spread() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..1000 {
            let threads = random.usize(1..6);
            let account = LinkBuffers::new(1000, threads);
            (0..threads).for_each(|thread| account.report(thread, random.usize(0..1000)));
            let closes = (0..threads).any(|thread| account.exceeds(thread));
            assert_eq!(closes, account.total() > 1000);
        }
    }
}
