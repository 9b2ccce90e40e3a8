//! Periodic work: removes expired cells and fields and what exceeds the limit of a cache, empties sparse slabs,
//! closes connections at their timeouts, and logs warnings.
//!
//! Invariant: each round handles a bounded number of slots and connections; a timeout is noticed within about a second.
//! A round skips the shards that are locked, and leaves those that are always taken to a [helper](overdue).

mod overdue;

use std::sync::atomic::Ordering;

use self::overdue::{OverdueJob, OverdueWork};
use crate::clients::connection::is_late;
use crate::config::turn::{DEADLINE_ROUNDS, SHARD_CELLS_MIN, SHARD_EXCESS, SHARDS_INTERVAL};
use crate::state::features::Connections;
use crate::state::layout::{Frees, Layout};
use crate::turn::field_sweep::FieldSweep;
use annulus_cluster::background::{Job, OtherWork};
use annulus_core::config::turn::{SWEEP_SLOTS, SWEEP_YIELD_MIN};
use annulus_core::notification::KeyEvent;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_machine::purge::Purge;
use annulus_protocol::message::trace::Work;
use annulus_reactor::config::turn;
use annulus_store::config::store::SKIPS_MAX;
use annulus_store::expiry::expired_fields::Expiring;
use annulus_store::{LockMode, Settler, Store, Sweeper};

/// The state of the periodic work.
pub(super) struct Housekeeping {
    /// Index of the worker.
    index: usize,
    /// Its part of the sweeps.
    job: Job,
    pub(super) next_at: Timestamp,
    sweeper: Sweeper,
    /// When it next looks for expired cells. Rounds that other work brings forward do not.
    sweeps_at: Timestamp,
    settler: Settler,
    /// The same for the steps of the settler.
    settles_at: Timestamp,
    /// Drops dead cells that all replicas have agreed on.
    collector: Sweeper,
    pub(super) fields: FieldSweep,
    /// Announces expired keys whose cells stay for other nodes.
    keys: FieldSweep,
    /// In how many rounds in a row locked shards have blocked the eviction of a cache's excess.
    blocked_evictions: u8,
    overdue: Option<OverdueJob>,
    purge: Purge,
    /// Whether the warning about dead cells was logged.
    dead_cells_logged: bool,
    /// When the sizes of shards are checked next.
    shards_at: Timestamp,
    /// The connection at which the next round of timeouts begins.
    deadline_slot: usize,
}

impl Housekeeping {
    pub(super) fn new(index: usize, workers: usize) -> Self {
        Self {
            index,
            job: Job::Sweep(index as u16),
            next_at: Timestamp::default(),
            sweeper: Sweeper::new(index, workers),
            sweeps_at: Timestamp::default(),
            settler: Settler::new(index, workers),
            settles_at: Timestamp::default(),
            collector: Sweeper::new(index, workers),
            fields: FieldSweep::new(Expiring::Fields, index, workers),
            keys: FieldSweep::new(Expiring::Keys, index, workers),
            blocked_evictions: 0,
            overdue: None,
            purge: Purge::default(),
            dead_cells_logged: false,
            shards_at: Timestamp::default(),
            deadline_slot: 0,
        }
    }

    /// Runs one round.
    pub(super) fn keep(
        &mut self,
        worker: &mut WorkerContext,
        connections: &mut Connections,
        layout: &mut Layout,
    ) {
        let frees = layout.frees(worker, connections);
        let unused_bytes = worker.shared.freeing.unused_bytes.load(Ordering::Relaxed);
        let freeing = &worker.shared.freeing;
        let looks = self.purge.look(worker.now, unused_bytes, freeing.last(), worker.time);
        freeing.follow(self.index, self.purge.followed());
        worker.lap(Work::Other);
        let mut sweeps = (frees != Frees::Nothing && self.keys.run(worker, layout, self.job))
            | self.sweep(worker, frees)
            | (frees != Frees::Nothing && self.fields.run(worker, layout, self.job));
        self.poll_overdue(worker, connections, frees);
        worker.lap(Work::Expiry);
        sweeps |= frees == Frees::Cells && self.evict_excess(worker);
        worker.lap(Work::Eviction);
        if sweeps {
            worker.shared.freeing.step();
        }
        worker.shared.store.memory().free_retired();
        if worker.now >= self.settles_at {
            worker.shared.store.settle(&mut self.settler);
            self.settles_at = worker.now.after(turn::HOUSEKEEPING_INTERVAL / 2);
        }
        let defragments = self.defragment(worker);
        worker.lap(Work::Defragmentation);
        let idle_until = worker.now.after(turn::HOUSEKEEPING_INTERVAL);
        self.next_at = if sweeps || looks || defragments {
            // Writes wait for a crowded store, whatever the budget says.
            let budget = || worker.shared.background.next(self.job, worker.now);
            let next_at = if worker.shared.store.cache().is_crowded() { worker.now } else { budget() };
            next_at.max(worker.now.after(turn::SWEEP_PAUSE)).min(idle_until)
        } else {
            idle_until
        };
        worker.recorder.sample_rate(worker.now);
        self.log_dead_cells(&worker.shared.store);
        self.meet_deadlines(worker, connections);
        self.look_at_shards(worker);
    }

    /// Takes the result of the helper that has waited for overdue shards, and gives it the next ones. A worker that
    /// may sleep waits for them itself.
    fn poll_overdue(&mut self, worker: &mut WorkerContext, connections: &mut Connections, frees: Frees) {
        if let Some(job) = &self.overdue {
            let Some(done) = job.take() else { return };
            self.overdue = None;
            worker.recorder.totals.expired += done.expired_keys;
            if frees == Frees::Cells {
                self.fields.remove_found(worker, done.due_hashes);
            }
        }
        if frees == Frees::Cells {
            let work = OverdueWork {
                keys: self.sweeper.take_overdue(),
                fields: self.fields.take_overdue(),
                has_excess: self.blocked_evictions == SKIPS_MAX,
            };
            self.overdue = work.begin(worker, connections);
        }
    }

    /// Evicts keys of a cache that holds more than its limit, because that was lowered or its saved values are
    /// larger; returns `true` if it should continue soon.
    fn evict_excess(&mut self, worker: &mut WorkerContext) -> bool {
        let begun = worker.time.now();
        let deadline = begun.after(turn::SWEEP_TIME_MAX);
        let mut has_evicted = false;
        loop {
            let evicted = worker.shared.store.cache().evict_excess(LockMode::Skips);
            self.blocked_evictions =
                if evicted.is_err() { SKIPS_MAX.min(self.blocked_evictions + 1) } else { 0 };
            has_evicted |= evicted == Ok(true);
            if evicted != Ok(true) || worker.time.now() >= deadline {
                break;
            }
        }
        if has_evicted {
            let background_ns = worker.time.now().nanos_since(begun);
            worker.client_waits.record_other_work(OtherWork { peers_waited_ns: 0, background_ns });
        }
        has_evicted
    }

    /// Continues a pass that empties sparse slabs; returns `true` while one runs.
    fn defragment(&self, worker: &mut WorkerContext) -> bool {
        let defragmentation = &worker.shared.freeing.defragmentation;
        if !defragmentation.is_running() {
            return false;
        }
        // Rounds that other work brings forward do not exceed the budget.
        if worker.shared.background.next(self.job, worker.now) > worker.now {
            return true;
        }
        let begun = worker.time.now();
        let deadline = begun.after(turn::SWEEP_TIME_MAX);
        defragmentation.advance(&worker.shared.store, || worker.time.now() < deadline);
        let now = worker.time.now();
        let background_ns = now.nanos_since(begun);
        worker.client_waits.record_other_work(OtherWork { peers_waited_ns: 0, background_ns });
        worker.shared.background.spent(self.job, now, background_ns);
        true
    }

    /// Logs a shard that is much larger than the others: clients choose keys with colliding hashes, or the hash is bad.
    fn look_at_shards(&mut self, worker: &WorkerContext) {
        // The first worker checks all shards.
        if self.index != 0 || worker.now < self.shards_at {
            return;
        }
        self.shards_at = worker.now.after(SHARDS_INTERVAL);
        let store = &worker.shared.store;
        let (shard, cells, shards) = store.greatest_shard();
        let mean = store.len() / shards;
        if is_far_above(cells, mean) {
            tracing::warn!(
                "unbalanced shard {shard} of {shards}: it holds {cells} cells, the mean is {mean}; clients may have \
                 chosen keys that collide"
            );
        }
    }

    /// Removes expired cells or, in a cluster, frees their values; returns `true` if many had expired, so that it
    /// should continue soon.
    fn sweep(&mut self, worker: &mut WorkerContext, frees: Frees) -> bool {
        self.sweeper.set_lock_mode(worker.lock_mode);
        self.collector.set_lock_mode(worker.lock_mode);
        let collected = matches!(frees, Frees::Values { .. })
            && worker.shared.store.replica().collect(&mut self.collector, SWEEP_SLOTS) > 0;
        let is_due = worker.shared.store.expiry().had_expiring() && worker.now >= self.sweeps_at;
        is_due && self.free_expired(worker, frees) || collected
    }

    fn free_expired(&mut self, worker: &mut WorkerContext, frees: Frees) -> bool {
        let begun = worker.time.now();
        let deadline = begun.after(turn::SWEEP_TIME_MAX);
        let mut fruitful = false;
        loop {
            let store = &worker.shared.store;
            let swept = match frees {
                Frees::Nothing => return false,
                Frees::Values { until } => store.expiry().free_expired(&mut self.sweeper, until, SWEEP_SLOTS),
                Frees::Cells => store.expiry().sweep(&mut self.sweeper, worker.clock.wall(), SWEEP_SLOTS),
            };
            worker.recorder.totals.expired += swept;
            fruitful |= swept * SWEEP_YIELD_MIN > SWEEP_SLOTS as u64;
            // The few expired cells may be anywhere, so all slots are visited within seconds.
            let now = worker.time.now();
            if self.sweeper.has_come_round() || now >= deadline {
                let worked_ns = now.nanos_since(begun);
                worker
                    .client_waits
                    .record_other_work(OtherWork { peers_waited_ns: 0, background_ns: worked_ns });
                // Subscribers wait for the expired keys in the other shards.
                let is_announced = frees == Frees::Cells
                    && store.listeners().announcements().classes().include(KeyEvent::Expired);
                fruitful |= is_announced && !self.sweeper.has_come_round();
                // Looking for expired cells takes little, and should not count as a job.
                if fruitful {
                    worker.shared.background.spent(self.job, now, worked_ns);
                } else {
                    self.sweeps_at = worker.now.after(turn::HOUSEKEEPING_INTERVAL / 2);
                }
                return fruitful;
            }
        }
    }

    /// Logs a warning when dead cells exceed half of their limit: once, until they have fallen to a quarter.
    fn log_dead_cells(&mut self, store: &Store) {
        let Some(bytes_max) = store.memory().dead_bytes_max() else { return };
        let bytes = store.memory().dead_bytes() + store.memory().reserved_dead_bytes();
        if self.index != 0 || bytes <= bytes_max / 4 {
            self.dead_cells_logged = false;
        } else if bytes > bytes_max / 2 && !self.dead_cells_logged {
            self.dead_cells_logged = true;
            tracing::warn!(
                bytes,
                bytes_max,
                "dead cells of removed and expired keys, and those that values will leave, take more than half of \
                 what they may: at the limit no new keys are made; raise --dead-max"
            );
        }
    }

    /// Closes those of the next connections that have exceeded a timeout.
    fn meet_deadlines(&mut self, worker: &mut WorkerContext, connections: &mut Connections) {
        let own_timeout = worker.shared.settings.idle_timeout();
        let slots = connections.slab.capacity();
        let first = if self.deadline_slot < slots { self.deadline_slot } else { 0 };
        let end = slots.min(first + slots.div_ceil(DEADLINE_ROUNDS));
        for slot in first..end {
            connections.charge_anew(slot);
            let Some(connection) = connections.slab.get_mut(slot) else { continue };
            let idle_timeout = connections.service.proxy.idle_timeout(&connection.stream, own_timeout);
            if connection.may_close(worker.now) {
                connections.close(worker, slot);
            } else if connection.awaits_commit() {
                // A waiting client is neither idle nor slow to read.
                connection.active_at = worker.now;
            } else if is_late(connection, worker.now, &worker.limits, idle_timeout) {
                worker.recorder.totals.connections_timed_out += 1;
                connections.close(worker, slot);
            }
        }
        self.deadline_slot = end;
    }
}

/// Whether a shard with this number of cells is logged.
const fn is_far_above(cells: usize, mean: usize) -> bool {
    cells >= SHARD_CELLS_MIN && cells >= SHARD_EXCESS * mean
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_of_sixteen_times_the_mean_is_told_and_one_of_few_cells_is_not() {
        assert!(is_far_above(1600, 100));
        assert!(!is_far_above(1599, 100));
        assert!(!is_far_above(1023, 1), "so few are no reason to worry");
        assert!(is_far_above(1024, 0));
    }
}
