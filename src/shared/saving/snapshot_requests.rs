//! The snapshots that clients ask for, with SAVE and its kin.
//!
//! Invariant: requests are numbered, and a snapshot answers only those that were made before it began. So it has every
//! change that this node had stored at the time of the request.

use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Default)]
pub struct SnapshotRequests {
    /// The last request, the last one whose snapshot has ended, and the last one whose snapshot is complete.
    asked: AtomicU64,
    ended: AtomicU64,
    written: AtomicU64,
}

impl SnapshotRequests {
    /// Adds a request, and returns its number. The caller wakes the log writer.
    pub fn ask(&self) -> u64 {
        self.asked.fetch_add(1, Ordering::SeqCst) + 1
    }

    pub fn last(&self) -> u64 {
        self.asked.load(Ordering::SeqCst)
    }

    pub fn are_pending(&self) -> bool {
        self.last() > self.ended.load(Ordering::SeqCst)
    }

    /// Records the end of a snapshot that has begun after the request `last`.
    pub fn record_ended(&self, last: u64, is_written: bool) {
        if is_written {
            self.written.store(last, Ordering::SeqCst);
        }
        self.ended.store(last, Ordering::SeqCst);
    }

    /// Whether the snapshot of a request is complete; `None` until it has ended.
    pub fn outcome(&self, request: u64) -> Option<bool> {
        (self.ended.load(Ordering::SeqCst) >= request).then(|| self.written.load(Ordering::SeqCst) >= request)
    }
}
