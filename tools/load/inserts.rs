//! Assigns keys to inserts, and tracks which inserts were answered.
//!
//! Invariant: no index is assigned twice, by any thread. All inserts below [`answered`](Inserts::answered) have been
//! answered, so that reads of the newest keys find them. Failed inserts count as answered; reads of their keys are
//! misses.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::load::parts::Share;

/// The growing set of keys, shared by all connections. Indexes are relative to the first key.
pub(crate) struct Inserts {
    next: AtomicU64,
    /// The parts of a run take turns with the indexes.
    step: u64,
    answered: AtomicU64,
    /// Answered indexes above one that is still outstanding.
    early: Mutex<BinaryHeap<Reverse<u64>>>,
}

impl Inserts {
    /// Begins with `keys` existing keys. With several parts, only this part's inserts are tracked.
    pub(crate) fn new(keys: u64, share: Share) -> Self {
        let first = keys + share.index as u64;
        let step = share.count as u64;
        Self { next: first.into(), step, answered: first.into(), early: Mutex::default() }
    }

    /// The index of the next insert.
    pub(crate) fn take(&self) -> u64 {
        self.next.fetch_add(self.step, Ordering::Relaxed)
    }

    /// The insert of `index` was answered or has failed.
    pub(crate) fn settle(&self, index: u64) {
        let mut early = self.early.lock();
        early.push(Reverse(index));
        let mut answered = self.answered.load(Ordering::Relaxed);
        while early.peek() == Some(&Reverse(answered)) {
            early.pop();
            answered += self.step;
        }
        self.answered.store(answered, Ordering::Release);
    }

    /// All inserts below this index were answered.
    #[inline]
    pub(crate) fn answered(&self) -> u64 {
        self.answered.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_there_once_all_below_them_are_answered() {
        let inserts = Inserts::new(10, Share::WHOLE);
        assert_eq!([inserts.take(), inserts.take(), inserts.take()], [10, 11, 12]);
        assert_eq!(inserts.answered(), 10);
        inserts.settle(12);
        inserts.settle(11);
        assert_eq!(inserts.answered(), 10);
        inserts.settle(10);
        assert_eq!(inserts.answered(), 13);
    }

    #[test]
    fn threads_share_the_growth() {
        let inserts = Inserts::new(0, Share::WHOLE);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..1000).for_each(|_| inserts.settle(inserts.take())));
            }
        });
        assert_eq!((inserts.take(), inserts.answered()), (4000, 4000));
    }
}
