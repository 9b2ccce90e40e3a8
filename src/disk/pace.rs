//! The pace of a thread that writes a snapshot, or checks the files.
//!
//! Invariant: it rests as the budget for background work says, unless space on the disk depends on it. Waiting clients
//! slow a snapshot down, but do not let the commit log fill the disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus_cluster::background::Job;
use annulus_core::types::Timestamp;
use annulus_machine::clock::{Clock, pause};
use annulus_shared::Shared;

/// The pace of one thread.
pub(super) struct Pace {
    shared: Arc<Shared>,
    clock: Clock,
    cancels: Arc<AtomicBool>,
    /// When the present piece of work began.
    begun: Timestamp,
}

impl Pace {
    /// The pace of work that begins now, and ends early if `cancels` is set.
    pub(super) fn new(shared: Arc<Shared>, clock: Clock, cancels: Arc<AtomicBool>) -> Self {
        Self { shared, clock, cancels, begun: clock.now() }
    }

    /// Ends a piece of work. Rests, unless the disk is full or the commit log has more than `log_bytes_max` bytes.
    /// Returns whether the work goes on.
    pub(super) fn rest(&mut self, log_bytes_max: u64) -> bool {
        let Shared { background, saving, run, store, .. } = &*self.shared;
        let now = self.clock.now();
        let worked_ns = now.nanos_since(self.begun);
        if store.journal().is_full() || saving.log_bytes.load(Ordering::Relaxed) > log_bytes_max {
            background.spent_without_rest(Job::Snapshot, now, worked_ns);
        } else {
            pause(Duration::from_nanos(background.spent(Job::Snapshot, now, worked_ns).nanos_since(now)));
        }
        self.begun = self.clock.now();
        !run.stopping.load(Ordering::Relaxed) && !self.cancels.load(Ordering::Relaxed)
    }
}
