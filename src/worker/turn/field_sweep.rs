//! Has the expired fields in a worker's share of the shards removed, so that their memory returns without a read.
//! In a ring a second such sweep has expired keys removed, while their expiry is announced.
//!
//! Invariant: no command returns an expired field, so only the existence of a hash without fields depends on this. A
//! sweep takes a bounded time, and continues soon only while it finds enough for the cells that it examines, or
//! until it has come round if subscribers wait for what it finds. Neither the search nor a removal spins on a shard.

use std::mem;
use std::task::{Poll, ready};

use crate::local::expired_fields::{LocalRemovals, Removal};
use crate::state::layout::Layout;
use crate::turn::slices::Slices;
use annulus_cluster::background::Job;
use annulus_core::notification::KeyEvent;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_reactor::config::HOUSEKEEPING_INTERVAL;
use annulus_ring::upkeep::expired_fields::ProposedRemovals;
use annulus_store::expiry::expired_fields::{DueHash, Expiring};
use annulus_store::{LockMode, Sweeper};

/// The sweep continues soon if it has examined fewer cells than this for each expired field.
const CELLS_PER_FIELD_MAX: usize = 512;

pub(crate) struct FieldSweep {
    expiring: Expiring,
    sweeper: Sweeper,
    /// When it next looks. Rounds of housekeeping that other work brings forward do not.
    next_at: Timestamp,
    /// The expired fields that it has found in this round, and the cells that it has examined.
    fields: usize,
    cells: usize,
    /// Whether its last round has found many.
    pub(crate) was_fruitful: bool,
    local: LocalRemovals,
    proposed: ProposedRemovals,
}

impl FieldSweep {
    pub(crate) fn new(expiring: Expiring, index: usize, workers: usize) -> Self {
        Self {
            expiring,
            sweeper: Sweeper::new(index, workers),
            next_at: Timestamp::default(),
            fields: 0,
            cells: 0,
            was_fruitful: false,
            local: LocalRemovals::default(),
            proposed: ProposedRemovals::default(),
        }
    }

    /// Takes the removals that go on as tasks.
    pub(crate) fn take_tasks(&mut self) -> Vec<Removal> {
        mem::take(&mut self.local.new_tasks)
    }

    /// A sweeper for a helper, if shards were skipped too often.
    pub(crate) fn take_overdue(&mut self) -> Option<Sweeper> {
        self.sweeper.take_overdue()
    }

    /// Removes the expired fields of the hashes that this helper has found.
    pub(crate) fn remove_found(&mut self, worker: &mut WorkerContext, mut found: Vec<DueHash>) {
        skipping(worker, |worker| self.local.remove_found(worker, &mut found));
    }

    /// Sweeps for a while, as a part of this job; returns `true` if it should continue soon.
    pub(crate) fn run(
        &mut self,
        worker: &mut WorkerContext,
        layout: &mut Layout,
        job: Job,
        slices: &mut Slices,
    ) -> Poll<bool> {
        let store = &worker.shared.store;
        let classes = worker.shared.store.listeners().announcements().classes();
        let (is_needed, is_announced) = match self.expiring {
            Expiring::Fields => (store.expiry().had_expiring_fields(), classes.include(KeyEvent::Hexpired)),
            Expiring::Keys => (!worker.has_all_keys && classes.include(KeyEvent::Expired), true),
        };
        if !is_needed || worker.now < self.next_at {
            return Poll::Ready(false);
        }
        let mut is_unfinished = false;
        self.sweeper.set_lock_mode(worker.lock_mode);
        let awaits_removals = self.proposed.settle(&worker.shared.store, worker.now);
        let slots = slices.sweep_slots();
        let worked = ready!(slices.run(worker, |worker| {
            let due = match layout.ring_mut() {
                Some(ring) => {
                    self.proposed.step(self.expiring, ring, &worker.shared.store, &mut self.sweeper)
                }
                None => Some(skipping(worker, |worker| self.local.step(worker, &mut self.sweeper, slots))),
            };
            let Some(due) = due else { return false };
            self.fields += due.found.iter().map(|due| due.fields).sum::<usize>();
            self.cells += due.cells;
            is_unfinished = !self.sweeper.has_come_round();
            is_unfinished
        }));
        self.was_fruitful = mem::take(&mut self.fields) * CELLS_PER_FIELD_MAX > mem::take(&mut self.cells);
        let continues = awaits_removals || self.was_fruitful || is_announced && is_unfinished;
        if continues {
            worker.shared.background.spent(job, worked.until, worked.ns);
        } else {
            self.next_at = worker.now.after(HOUSEKEEPING_INTERVAL / 2);
        }
        Poll::Ready(continues)
    }
}

/// Runs removals that give up at once if their shard is locked. They then become tasks, as requests do.
fn skipping<R>(worker: &mut WorkerContext, remove: impl FnOnce(&mut WorkerContext) -> R) -> R {
    let lock_mode = mem::replace(&mut worker.lock_mode, LockMode::Skips);
    let result = remove(worker);
    worker.lock_mode = lock_mode;
    result
}
