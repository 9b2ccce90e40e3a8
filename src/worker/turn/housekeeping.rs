//! Periodic work: removes expired cells and fields and what exceeds the limit of a cache, empties sparse slabs,
//! closes connections at their timeouts, and logs warnings.
//!
//! Invariant: each round handles a bounded number of slots and connections; a timeout is noticed within about a second.
//! A polling worker serves clients between the [slices](super::slices) of a round.
//! A round skips the shards that are locked, and leaves those that are always taken to a [helper](overdue).

mod backlog;
mod overdue;

use std::mem;
use std::sync::atomic::Ordering;
use std::task::{Poll, ready};
use std::time::Duration;

use self::backlog::ExpiryBacklog;
use self::overdue::{OverdueJob, OverdueWork};
use crate::clients::connection::is_late;
use crate::state::features::Connections;
use crate::state::layout::{Frees, Layout};
use crate::turn::field_sweep::FieldSweep;
use crate::turn::slices::Slices;
use annulus_cluster::background::Job;
use annulus_core::config::{SWEEP_SLOTS, SWEEP_YIELD_MIN};
use annulus_core::notification::KeyEvent;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_machine::purge::Purge;
use annulus_protocol::message::trace::Work;
use annulus_reactor::config::{HOUSEKEEPING_INTERVAL, SWEEP_PAUSE};
use annulus_store::config::SKIPS_MAX;
use annulus_store::expiry::expired_fields::Expiring;
use annulus_store::{LockMode, Settler, Store, Sweeper};

/// Interval of housekeeping on a worker without connections, while its node has no clients and its store …
const RESTING_INTERVAL: Duration = Duration::from_millis(250);

/// … has stood still for so long. The settler has then looked at its shards again.
const RESTING_AFTER: Duration = Duration::from_secs(2);

/// Interval at which the store is checked for a shard with far more cells than the others.
const SHARDS_INTERVAL: Duration = Duration::from_secs(10);

/// A shard is logged if it holds this many times the mean and at least [`SHARD_CELLS_MIN`] cells.
const SHARD_EXCESS: usize = 16;

/// See [`SHARD_EXCESS`].
const SHARD_CELLS_MIN: usize = 1024;

/// Number of housekeeping rounds in which the deadlines of all connections are checked once.
const DEADLINE_ROUNDS: usize = 8;

#[derive(Clone, Copy)]
enum Stage {
    Purge,
    AnnounceKeys,
    CollectDead,
    FreeExpired,
    RemoveFields,
    PollOverdue,
    Evict,
    FreeRetired,
    Settle,
    Defragment,
}

/// The stages of a round, in their order, with the work as which a stall in them is reported.
const STAGES: [(Stage, Work); 10] = [
    (Stage::Purge, Work::Other),
    (Stage::AnnounceKeys, Work::Expiry),
    (Stage::CollectDead, Work::Expiry),
    (Stage::FreeExpired, Work::Expiry),
    (Stage::RemoveFields, Work::Expiry),
    (Stage::PollOverdue, Work::Expiry),
    (Stage::Evict, Work::Eviction),
    (Stage::FreeRetired, Work::Defragmentation),
    (Stage::Settle, Work::Defragmentation),
    (Stage::Defragment, Work::Defragmentation),
];

/// The progress of a round.
#[derive(Default)]
struct Round {
    /// Number of stages that have ended, once it has begun.
    stages: Option<usize>,
    /// Whether the present stage has found much to do.
    is_fruitful: bool,
    /// Whether an earlier one has, so that the next round should come soon.
    continues: bool,
    /// Whether those have freed much.
    has_freed: bool,
    /// Whether a sweep has found many expired keys or fields.
    has_backlog: bool,
}

/// The state of the periodic work.
pub(super) struct Housekeeping {
    /// Index of the worker.
    index: usize,
    /// Its part of the sweeps.
    job: Job,
    pub(super) next_at: Timestamp,
    round: Round,
    slices: Slices,
    sweeper: Sweeper,
    backlog: ExpiryBacklog,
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
    /// The size of the store when it last asked whether it may rest, and since when the store has stood still.
    used_bytes: u64,
    still_since: Timestamp,
}

impl Housekeeping {
    pub(super) fn new(index: usize, workers: usize) -> Self {
        Self {
            index,
            job: Job::Sweep(index as u16),
            next_at: Timestamp::default(),
            round: Round::default(),
            slices: Slices::default(),
            sweeper: Sweeper::new(index, workers),
            backlog: ExpiryBacklog::default(),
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
            used_bytes: 0,
            still_since: Timestamp::default(),
        }
    }

    /// Whether a round has begun and not ended.
    pub(super) const fn is_in_round(&self) -> bool {
        self.round.stages.is_some()
    }

    /// Runs a round, or its next slice. While that is pending, [`next_at`](Self::next_at) stays due.
    pub(super) fn keep(
        &mut self,
        worker: &mut WorkerContext,
        connections: &mut Connections,
        layout: &mut Layout,
    ) -> Poll<()> {
        if !worker.shared.spin.is_zero() {
            self.slices.begin(worker.time.now());
        }
        let frees = layout.frees(worker, connections);
        let first = *self.round.stages.get_or_insert(0);
        for (place, (stage, work)) in STAGES.into_iter().enumerate().skip(first) {
            let continues = self.run_stage(stage, frees, worker, connections, layout);
            worker.lap(work);
            let continues = ready!(continues);
            self.round.continues |= continues;
            self.round.has_freed |= continues && matches!(work, Work::Expiry | Work::Eviction);
            self.round.has_backlog |= match stage {
                Stage::FreeExpired => self.round.is_fruitful,
                Stage::RemoveFields => continues && self.fields.was_fruitful,
                _ => false,
            };
            self.round.is_fruitful = false;
            self.round.stages = Some(place + 1);
            self.slices.end_stage();
            if self.slices.pauses(|| worker.time.now()) {
                return Poll::Pending;
            }
        }
        self.end_round(worker, connections, layout);
        Poll::Ready(())
    }

    /// Returns `true` if the stage should run again soon.
    fn run_stage(
        &mut self,
        stage: Stage,
        frees: Frees,
        worker: &mut WorkerContext,
        connections: &mut Connections,
        layout: &mut Layout,
    ) -> Poll<bool> {
        match stage {
            Stage::Purge => return Poll::Ready(self.purge(worker)),
            Stage::AnnounceKeys | Stage::RemoveFields if frees == Frees::Nothing => {}
            Stage::AnnounceKeys => return self.keys.run(worker, layout, self.job, &mut self.slices),
            Stage::CollectDead => return Poll::Ready(self.collect_dead(worker, frees)),
            Stage::FreeExpired => return self.free_expired(worker, frees),
            Stage::RemoveFields => return self.fields.run(worker, layout, self.job, &mut self.slices),
            Stage::PollOverdue => self.poll_overdue(worker, connections, frees),
            Stage::Evict if frees == Frees::Cells => return self.evict_excess(worker),
            Stage::Evict => {}
            Stage::FreeRetired => {
                if self.round.has_freed {
                    worker.shared.freeing.step();
                }
                worker.shared.store.memory().free_retired();
            }
            Stage::Settle => ready!(self.settle(worker)),
            Stage::Defragment => return self.defragment(worker),
        }
        Poll::Ready(false)
    }

    fn end_round(&mut self, worker: &mut WorkerContext, connections: &mut Connections, layout: &Layout) {
        let idle_until = worker.now.after(HOUSEKEEPING_INTERVAL);
        let round = mem::take(&mut self.round);
        let store = &worker.shared.store;
        let is_outrun = self.backlog.is_outrun(round.has_backlog.then(|| store.live_len()), worker.now);
        self.next_at = if round.continues {
            // Writes wait for a crowded store, and for a sweep that they outrun, whatever the budget says.
            let budget = || worker.shared.background.next(self.job, worker.now);
            let next_at = if is_outrun || store.cache().is_crowded() { worker.now } else { budget() };
            next_at.max(worker.now.after(SWEEP_PAUSE)).min(idle_until)
        } else if layout.ring().is_none() && self.may_rest(worker, connections) {
            worker.now.after(RESTING_INTERVAL)
        } else {
            idle_until
        };
        worker.recorder.sample_rate(worker.now);
        self.log_dead_cells(&worker.shared.store);
        self.meet_deadlines(worker, connections);
        self.look_at_shards(worker);
    }

    /// Whether the next round is unlikely to find work, and no client would wait for that.
    fn may_rest(&mut self, worker: &WorkerContext, connections: &Connections) -> bool {
        let store = &worker.shared.store;
        if !connections.slab.is_empty()
            || store.expiry().had_expiring()
            || store.expiry().had_expiring_fields()
        {
            return false;
        }
        let used_bytes = store.memory().used_bytes();
        if mem::replace(&mut self.used_bytes, used_bytes) != used_bytes || self.settler.is_in_wave() {
            self.still_since = worker.now;
        }
        worker.now >= self.still_since.after(RESTING_AFTER)
            && !worker.shared.background.read(|it| it.has_clients(worker.now))
    }

    /// Returns free memory to the system; returns `true` if it should continue soon.
    fn purge(&mut self, worker: &WorkerContext) -> bool {
        let freeing = &worker.shared.freeing;
        let unused_bytes = freeing.unused_bytes.load(Ordering::Relaxed);
        let looks = self.purge.look(worker.now, unused_bytes, freeing.last(), worker.time);
        freeing.follow(self.index, self.purge.followed());
        looks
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
    fn evict_excess(&mut self, worker: &mut WorkerContext) -> Poll<bool> {
        let begun = worker.time.now();
        loop {
            let evicted = worker.shared.store.cache().evict_excess(LockMode::Skips);
            self.blocked_evictions =
                if evicted.is_err() { SKIPS_MAX.min(self.blocked_evictions + 1) } else { 0 };
            self.round.is_fruitful |= evicted == Ok(true);
            // Nearly every round finds no excess, and that is no background work.
            if !self.round.is_fruitful {
                return Poll::Ready(false);
            }
            if let Some(end) = self.slices.after_step(worker, begun, evicted == Ok(true)) {
                return end.map(|_| true);
            }
        }
    }

    /// Moves the recent keys of some quiet shards into their tables.
    fn settle(&mut self, worker: &WorkerContext) -> Poll<()> {
        if worker.now >= self.settles_at {
            // A step is bounded by its number of buckets, so only the end of a slice needs the clock.
            while worker.shared.store.settle_next(&mut self.settler).is_pending() {
                if self.slices.pauses(|| worker.time.now()) {
                    return Poll::Pending;
                }
            }
            self.settles_at = worker.now.after(HOUSEKEEPING_INTERVAL / 2);
        }
        Poll::Ready(())
    }

    /// Continues a pass that empties sparse slabs; returns `true` while one runs.
    fn defragment(&mut self, worker: &mut WorkerContext) -> Poll<bool> {
        if !worker.shared.freeing.defragmentation.is_running() {
            return Poll::Ready(false);
        }
        // Rounds that other work brings forward do not exceed the budget.
        if worker.shared.background.next(self.job, worker.now) <= worker.now {
            let step =
                |worker: &mut WorkerContext| worker.shared.freeing.defragmentation.step(&worker.shared.store);
            let worked = ready!(self.slices.run(worker, step));
            worker.shared.background.spent(self.job, worked.until, worked.ns);
        }
        Poll::Ready(true)
    }

    /// Logs a shard that is much larger than the others: clients choose keys with colliding hashes, or the hash is bad.
    fn look_at_shards(&mut self, worker: &WorkerContext) {
        // The first worker checks all shards.
        if self.index != 0 || worker.now < self.shards_at {
            return;
        }
        self.shards_at = worker.now.after(SHARDS_INTERVAL);
        let store = &worker.shared.store;
        let shards = store.shard_count();
        let mean = store.len() / shards;
        if let Some((shard, cells)) = store.shard_with_cells(far_above(mean)) {
            tracing::warn!(
                "unbalanced shard {shard} of {shards}: it holds {cells} cells, the mean is {mean}; clients may have \
                 chosen keys that collide"
            );
        }
    }

    /// Drops dead cells of a replica; returns `true` if there were any, so that it should continue soon.
    fn collect_dead(&mut self, worker: &WorkerContext, frees: Frees) -> bool {
        self.collector.set_lock_mode(worker.lock_mode);
        matches!(frees, Frees::Values { .. })
            && worker.shared.store.replica().collect(&mut self.collector, SWEEP_SLOTS) > 0
    }

    /// Removes expired cells or, in a cluster, frees their values; returns `true` if many had expired, so that it
    /// should continue soon.
    fn free_expired(&mut self, worker: &mut WorkerContext, frees: Frees) -> Poll<bool> {
        worker.recorder.totals.expired += worker.shared.store.expiry().take_reclaimed();
        let is_due = worker.shared.store.expiry().had_expiring() && worker.now >= self.sweeps_at;
        if !is_due || frees == Frees::Nothing {
            return Poll::Ready(false);
        }
        self.sweeper.set_lock_mode(worker.lock_mode);
        let slots = self.slices.sweep_slots();
        let worked = ready!(self.slices.run(worker, |worker| {
            let expiry = worker.shared.store.expiry();
            let swept = match frees {
                Frees::Values { until } => expiry.free_expired(&mut self.sweeper, until, slots),
                _ => expiry.sweep(&mut self.sweeper, worker.clock.wall(), slots),
            };
            worker.recorder.totals.expired += swept;
            self.round.is_fruitful |= swept * SWEEP_YIELD_MIN > slots as u64;
            // The few expired cells may be anywhere, so all slots are visited within seconds.
            !self.sweeper.has_come_round()
        }));
        // Subscribers wait for the expired keys in the other shards.
        let is_announced = frees == Frees::Cells
            && worker.shared.store.listeners().announcements().classes().include(KeyEvent::Expired);
        let continues = self.round.is_fruitful || is_announced && !self.sweeper.has_come_round();
        // Looking for expired cells takes little, and should not count as a job.
        if continues {
            worker.shared.background.spent(self.job, worked.until, worked.ns);
        } else {
            self.sweeps_at = worker.now.after(HOUSEKEEPING_INTERVAL / 2);
        }
        Poll::Ready(continues)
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

/// The number of cells from which a shard is logged.
fn far_above(mean: usize) -> usize {
    SHARD_CELLS_MIN.max(SHARD_EXCESS * mean)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_of_sixteen_times_the_mean_is_told_and_one_of_few_cells_is_not() {
        assert_eq!([100, 1, 0].map(far_above), [1600, 1024, 1024]);
    }
}
