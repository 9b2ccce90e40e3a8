//! Observes the turns of the workers, and publishes and logs which ones are stuck. It also takes the readings
//! that explain their stalls.
//!
//! Invariant: one thread does this: the thread `heartbeats` in a mirror, the control thread in a ring, and a thread of
//! its own on a standalone node. `cluster::worker_watch` decides.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::Shared;
use crate::config::COUNTER_READING_INTERVAL;
use crate::statistics::turns::Turns;
use annulus_cluster::config::WATCH_INTERVAL;
use annulus_cluster::worker_watch::WorkerWatch;
use annulus_core::types::Timestamp;
use annulus_machine::clock::Clock;
use annulus_machine::kernel_counters::KernelCounters;
use annulus_machine::threads;

/// The state of the thread that observes the workers.
#[derive(Default)]
pub struct TurnObserver {
    watches: Vec<WorkerWatch>,
    /// When it next reads the counters that explain the workers' stalls, and the memory for that reading.
    reads_counters_at: Timestamp,
    spare_counters: KernelCounters,
}

impl TurnObserver {
    /// Renews the verdicts. It must be called at least once in each [`WATCH_INTERVAL`].
    pub fn look(&mut self, shared: &Shared, now: Timestamp) {
        let Turns { workers, locking_programs, .. } = &*shared.turns;
        // The workers of a node that stops end one after another.
        if shared.run.stopping.load(Ordering::Relaxed) {
            return;
        }
        let may_sleep = locking_programs.load(Ordering::Relaxed) > 0;
        let excuse = if may_sleep { shared.settings.program_time_max() } else { Duration::ZERO };
        self.watches.resize_with(workers.len(), WorkerWatch::default);
        for (worker, (watch, turns)) in self.watches.iter_mut().zip(workers).enumerate() {
            let is_stuck = watch.judge(turns.count.load(Ordering::Relaxed), excuse, now);
            match (turns.is_stuck.swap(is_stuck, Ordering::Relaxed), is_stuck) {
                (false, true) => tracing::error!(worker, "a worker is stuck: its clients get no replies"),
                (true, false) => tracing::info!(worker, "a worker that was stuck goes on"),
                _ => {}
            }
        }
        if now >= self.reads_counters_at && !shared.settings.stall_threshold().is_zero() {
            self.reads_counters_at = now.after(COUNTER_READING_INTERVAL);
            shared.stall_reasons.take_reading(&mut self.spare_counters, now);
        }
    }

    /// Observes the workers of a standalone node until it stops.
    pub fn run(mut self, shared: &Shared, clock: Clock) {
        shared.turns.thread.get_or_init(threads::current);
        while !shared.run.stopping.load(Ordering::Relaxed) {
            self.look(shared, clock.now());
            threads::park_timeout(WATCH_INTERVAL);
        }
    }
}
