//! Why workers have stalled: finds the reason in the kernel's counters, and keeps the totals of each reason.
//!
//! Invariant: a worker reads the counters of the process and of the machine only after it did not run. The readings
//! with which it compares them come from the thread that observes the workers, which never waits for the lock.

use std::mem;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;

use crate::config::COUNTER_READINGS_KEPT;
use annulus_core::types::Timestamp;
use annulus_machine::kernel_counters::{CounterFiles, KernelCounters, current_core};

/// The time within which such a reading normally ends.
const COUNTER_READING_TIME: Duration = Duration::from_millis(10);

/// Why a worker had a stall.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum StallReason {
    /// It ran. For all other reasons it did not.
    Work,
    CpuQuota,
    Neighbour,
    Stolen,
    PageFaults,
    Stopped,
    Unknown,
}

impl StallReason {
    const ALL: [Self; 7] = [
        Self::Work,
        Self::CpuQuota,
        Self::Neighbour,
        Self::Stolen,
        Self::PageFaults,
        Self::Stopped,
        Self::Unknown,
    ];

    /// Its name in INFO and in the metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Work => "work",
            Self::CpuQuota => "cpu_quota",
            Self::Neighbour => "neighbour",
            Self::Stolen => "stolen",
            Self::PageFaults => "page_faults",
            Self::Stopped => "stopped",
            Self::Unknown => "unknown",
        }
    }

    /// What has happened, and what an operator can do about it.
    pub const fn advice(self) -> &'static str {
        match self {
            Self::Work => "One piece of work took long. Divide large commands into smaller ones.",
            Self::CpuQuota => {
                "The node had used up its quota of CPU time. Raise the quota to a core for each worker, or remove it."
            }
            Self::Neighbour => "Other threads had the worker's core. Give each worker a core of its own.",
            Self::Stolen => {
                "The hypervisor gave the worker's core to another machine. Use a machine with dedicated cores."
            }
            Self::PageFaults => {
                "The node waited for memory that was on a disk. Turn swap off, or leave the machine more free memory."
            }
            Self::Stopped => "A signal such as SIGSTOP stopped the process. Find the program that sends it.",
            Self::Unknown => {
                "The kernel's counters show no reason. The worker may have waited for a lock or a disk, or its \
                 container or machine was paused."
            }
        }
    }
}

/// By how much the counters have risen between a reading before a stall and one after it.
#[derive(Clone, Copy, Default, Debug)]
struct CounterRise {
    was_stopped: bool,
    /// The time for which the worker was ready and had no core. This includes throttling.
    queued: Duration,
    throttled: Duration,
    stolen: Duration,
    major_faults: u64,
}

impl CounterRise {
    /// Why a worker did not run for so long. The readings span more than the stall, so a time counts only if it
    /// explains half of the stall, and the counters of the worker itself come before those of the process.
    fn reason(&self, took: Duration) -> StallReason {
        let explains = |time: Duration| time >= took / 2;
        if self.was_stopped {
            StallReason::Stopped
        } else if explains(self.queued) {
            if explains(self.throttled) { StallReason::CpuQuota } else { StallReason::Neighbour }
        } else if explains(self.stolen) {
            StallReason::Stolen
        } else if self.major_faults > 0 {
            StallReason::PageFaults
        } else {
            StallReason::Unknown
        }
    }
}

/// The number and the summed length of the workers' stalls for one reason.
#[derive(Default)]
struct ReasonTotal {
    count: AtomicU64,
    sum_ns: AtomicU64,
}

/// The state of a node.
pub struct StallReasons {
    files: CounterFiles,
    /// The last readings with the times at which they began, the newest last. No thread waits for this lock.
    readings: RwLock<[(Timestamp, KernelCounters); COUNTER_READINGS_KEPT]>,
    totals: [ReasonTotal; StallReason::ALL.len()],
}

impl Default for StallReasons {
    /// Opens the kernel's files, and takes the first reading.
    fn default() -> Self {
        let files = CounterFiles::open();
        let mut first = KernelCounters::default();
        files.read_into(&mut first);
        let readings = std::array::from_fn(|_| (Timestamp::default(), first.clone()));
        Self { files, readings: RwLock::new(readings), totals: Default::default() }
    }
}

impl StallReasons {
    /// Keeps a reading for later stalls, and leaves the oldest one in `spare`.
    pub fn take_reading(&self, spare: &mut KernelCounters, now: Timestamp) {
        self.files.read_into(spare);
        if let Some(mut readings) = self.readings.try_write() {
            readings[0].0 = now;
            mem::swap(&mut readings[0].1, spare);
            readings.rotate_left(1);
        }
    }

    /// Why the calling worker did not run in this time, which has just ended. The caller knows its own counters.
    pub fn find(&self, time: &Range<Timestamp>, queued: Duration, was_stopped: bool) -> StallReason {
        let mut after = KernelCounters::default();
        self.files.read_into(&mut after);
        let core = current_core();
        let stolen = |counters: &KernelCounters| counters.stolen.get(core).copied().unwrap_or_default();
        let readings = self.readings.try_read();
        // A reading that began just before the stall may have been held up by it, and then includes it.
        let precedes = |at: &Timestamp| at.after(COUNTER_READING_TIME) <= time.start;
        // While a new reading is added, only the counters of the worker itself can give a reason.
        let before = readings.as_ref().map_or(&after, |readings| {
            &readings.iter().rfind(|(at, _)| precedes(at)).unwrap_or(&readings[0]).1
        });
        let rise = CounterRise {
            was_stopped,
            queued,
            throttled: after.throttled.saturating_sub(before.throttled),
            stolen: stolen(&after).saturating_sub(stolen(before)),
            major_faults: after.major_faults.saturating_sub(before.major_faults),
        };
        rise.reason(Duration::from_nanos(time.end.nanos_since(time.start)))
    }

    /// Counts a stall of a worker.
    pub fn count(&self, reason: StallReason, time: &Range<Timestamp>) {
        let total = &self.totals[reason as usize];
        total.count.fetch_add(1, Ordering::Relaxed);
        total.sum_ns.fetch_add(time.end.nanos_since(time.start), Ordering::Relaxed);
    }

    /// Each reason with the number and the summed length of its stalls since the node started.
    pub fn totals(&self) -> impl Iterator<Item = (StallReason, u64, Duration)> {
        StallReason::ALL.into_iter().map(|reason| {
            let ReasonTotal { count, sum_ns } = &self.totals[reason as usize];
            (reason, count.load(Ordering::Relaxed), Duration::from_nanos(sum_ns.load(Ordering::Relaxed)))
        })
    }

    /// See [`KernelCounters::throttled`].
    pub fn throttled(&self) -> Duration {
        self.files.throttled()
    }
}

#[cfg(test)]
mod tests {
    use super::StallReason::{CpuQuota, Neighbour, PageFaults, Stolen, Stopped, Unknown};
    use super::*;

    /// The reason of a stall of 100 ms, from the milliseconds in the queue, of throttling and of stolen time.
    fn reason(times_ms: [u64; 3], major_faults: u64, was_stopped: bool) -> StallReason {
        let [queued, throttled, stolen] = times_ms.map(Duration::from_millis);
        CounterRise { was_stopped, queued, throttled, stolen, major_faults }
            .reason(Duration::from_millis(100))
    }

    #[test]
    fn each_reason_is_found_although_the_other_counters_rise_a_little() {
        assert_eq!(reason([95, 90, 10], 1, false), CpuQuota);
        assert_eq!(reason([95, 10, 10], 1, false), Neighbour);
        assert_eq!(reason([10, 10, 90], 1, false), Stolen);
        assert_eq!(reason([10, 10, 10], 1, false), PageFaults);
        assert_eq!(reason([10, 10, 10], 0, false), Unknown);
    }

    #[test]
    fn a_stop_is_named_however_busy_the_machine_is() {
        assert_eq!(reason([500, 500, 500], 9, true), Stopped);
    }

    #[test]
    fn throttling_is_no_reason_for_a_worker_that_did_not_wait_for_a_core() {
        assert_eq!(reason([49, 500, 0], 0, false), Unknown);
        assert_eq!(reason([50, 500, 0], 0, false), CpuQuota);
    }
}
