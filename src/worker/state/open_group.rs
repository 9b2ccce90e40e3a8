//! Decides whether a worker leaves the open group for work that follows from its writes, such as the pop of a client
//! that a push has woken on another worker. Both then share one commit.
//!
//! Invariant: a worker that leaves a group open has a further turn soon, and has it committed then unless that turn
//! has a reason of its own. All such turns in a row end after [`GROUP_OPEN_MAX`].

use std::mem;
use std::time::Duration;

use annulus_core::config::Durability;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;

/// How long a worker leaves a group open for the work that follows from its writes.
const GROUP_OPEN_MAX: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(crate) struct OpenGroup {
    /// Whether this turn has left woken clients, or the requests behind a task, for later.
    pub(crate) expects_own_work: bool,
    /// Whether it has woken a request that may belong to another worker, or waits for a woken client.
    pub(crate) expects_other_worker: bool,
    /// Whether another worker has woken a client of this one, and may expect it to commit.
    pub(crate) is_expected: bool,
    /// Whether a task has replied since the worker has last decided.
    pub(crate) has_late_reply: bool,
    /// While the group is left open, the time at which that ends.
    pub(crate) until: Option<Timestamp>,
}

impl OpenGroup {
    /// Whether the worker asks for no commit now. `first` is the first group that its replies wait for, and `goes_on`
    /// says whether its next turn begins at once.
    #[inline]
    pub(crate) fn stays_open(&mut self, worker: &WorkerContext, first: Option<u64>, goes_on: bool) -> bool {
        let taken = mem::take(self);
        if !(taken.expects_own_work || taken.expects_other_worker || taken.is_expected) {
            return false;
        }
        self.until = taken.open_until(worker, first, goes_on);
        self.until.is_some()
    }

    /// Forgets the reasons of a turn that has ended.
    #[inline]
    pub(crate) const fn end_turn(&mut self) {
        self.expects_own_work = false;
        self.expects_other_worker = false;
    }

    #[cold]
    fn open_until(self, worker: &WorkerContext, first: Option<u64>, goes_on: bool) -> Option<Timestamp> {
        let shared = &worker.shared;
        seeded_bug!(GroupClosedAtOnce => return None);
        if !worker.has_all_keys {
            return None;
        }
        // A write without a sync costs less than to be woken by the worker that makes it.
        let is_dear = shared.commits_by_majority() || shared.saving.durability() == Durability::Always;
        let Some(first) = first else {
            if self.is_expected && is_dear {
                // This worker commits nothing, so the other one must.
                shared.saving.answer(&shared.mailboxes);
            }
            return None;
        };
        let until = self.until.unwrap_or(worker.now.after(GROUP_OPEN_MAX));
        let expects_more = self.expects_own_work && goes_on || self.expects_other_worker && is_dear;
        if !expects_more || worker.now >= until {
            return None;
        }
        // The worker asks to be woken before it looks at what is committed, so it misses no commit.
        shared.saving.record_waiting(worker.publishing.worker);
        (first > shared.store.journal().saved()).then_some(until)
    }
}
