//! Divides the turns of a worker into laps, and records each long one with its culprit.
//!
//! Invariant: the laps of a turn follow each other without a gap. A short lap costs two comparisons, and its culprit is
//! never computed. The thread's CPU time tells long work from a thread that did not run. To read it takes a system
//! call, so a worker *watches* it only while it traces, and for a while after each stall. While it traces,
//! it reads that time at the ticks of a fixed grid, and the short lap in which a tick falls is recorded as a sample.

use std::mem;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::thread_counters::{Baselines, ThreadCounters};
use crate::worker_context::WorkerContext;
use annulus_core::types::Timestamp;
use annulus_machine::clock::thread_time;
use annulus_machine::process::stops;
use annulus_machine::simulate;
use annulus_protocol::message::trace::{Culprit, TraceRecord, Work, WorkerAbsence};
use annulus_shared::statistics::stall_reasons::StallReason;
use annulus_shared::statistics::stalls::{Cause, Waiting};

/// The time from which a stall or one piece of work is recorded as an absence of the worker.
const ABSENCE_MIN: Duration = Duration::from_millis(1);

/// The time from which a command is a lap of its own while its worker traces, so that a sample can name it.
const SAMPLED_COMMAND_NS_MIN: u64 = 20_000;

/// What a worker finds this soon after the turn of a stall has waited for the stall, and so has what it finds within
/// one part in [`AFTER_STALL_PARTS`] of the stall's length.
const AFTER_STALL_NS: u64 = 1_000_000;

/// See [`AFTER_STALL_NS`].
const AFTER_STALL_PARTS: u64 = 16;

/// For how long after a stall a worker watches its CPU time.
const WATCH_AFTER_STALL: Duration = Duration::from_secs(60);

/// It then reads that so many times within the shortest stall that it records. A trace has a sample of each reading.
const CPU_READINGS_PER_STALL: u64 = 4;

/// A worker reads how long it has waited for a core once in so many times the shortest stall that it records.
const STALLS_PER_BASELINE: u32 = 8;

/// An absence is work if the thread ran for one part in so many of it: a busy machine slows a long command down.
const WORK_STRETCH_MAX: u64 = 20;

/// The state of a worker.
pub struct Laps {
    /// The end of the last lap, and of the poll after it at the latest.
    ended_at: Timestamp,
    wakes_by: Option<Timestamp>,
    /// The time from which a lap is recorded.
    long_ns: u64,
    /// The time from which a command is a lap of its own.
    command_ns: u64,
    is_traced: bool,
    /// The pipeline that a tracing worker serves. It is the culprit of the laps between and after its commands.
    pub pipeline: Option<Culprit>,
    /// The thread's CPU time, when it is read again, and until when that goes on.
    cpu_time: Duration,
    reads_cpu_at: Timestamp,
    watches_until: Timestamp,
    /// Whether the last long lap was watched. Otherwise its thread may not have run, although it seems to have worked.
    pub is_certain: bool,
    /// The laps of this turn and of the last one that were stalls, in their order.
    pub stalled: Vec<StalledLap>,
    /// The number of connections that had work when this turn began.
    pub active_connections: usize,
}

/// A lap that is kept among the stalls, and for which requests may yet be found to have waited.
pub struct StalledLap {
    pub time: Range<Timestamp>,
    /// It identifies the stall.
    pub cause: Arc<Cause>,
    pub turn_began_at: Timestamp,
    pub turn_ended_at: Option<Timestamp>,
}

impl StalledLap {
    /// Whether the worker has hardly slept between the lap and this time, so that what it finds then may be older.
    pub fn delays(&self, found_at: Timestamp) -> bool {
        let slept_ns_max = AFTER_STALL_NS.max(self.time.end.nanos_since(self.time.start) / AFTER_STALL_PARTS);
        self.turn_ended_at.is_none_or(|ended_at| found_at.nanos_since(ended_at) <= slept_ns_max)
    }

    /// Whether it is the work of requests, so that one client has waited for itself.
    pub fn runs_requests(&self) -> bool {
        matches!(*self.cause, Cause::Work(Culprit { work: Work::Command | Work::Requests, .. }))
    }
}

const NEVER: Timestamp = Timestamp(u64::MAX);

impl Default for Laps {
    /// No lap is recorded until a turn begins, and so none on a helper.
    fn default() -> Self {
        Self {
            ended_at: Timestamp::default(),
            wakes_by: None,
            long_ns: u64::MAX,
            command_ns: u64::MAX,
            is_traced: false,
            pipeline: None,
            cpu_time: Duration::ZERO,
            reads_cpu_at: NEVER,
            watches_until: Timestamp::default(),
            is_certain: false,
            stalled: Vec::new(),
            active_connections: 0,
        }
    }
}

impl WorkerContext {
    /// Ends the last lap of a turn, before a poll with this timeout.
    #[inline]
    pub fn end_laps(&mut self, timeout: Duration) {
        self.laps.wakes_by = Some(self.lap(Work::Other).after(timeout));
    }

    /// Begins the first lap of a turn. A poll that has outlasted its timeout proves that the thread did not run.
    #[inline]
    pub fn begin_laps(&mut self, is_traced: bool) {
        simulate!(_ => self.laps.wakes_by = None);
        let threshold = self.shared.settings.stall_threshold();
        let long = if is_traced { ABSENCE_MIN } else { threshold };
        let long_ns = if long.is_zero() { u64::MAX } else { long.as_nanos() as u64 };
        if (self.laps.long_ns, self.laps.is_traced) != (long_ns, is_traced) {
            self.restart_laps(long_ns, is_traced);
        }
        if !self.laps.stalled.is_empty() {
            self.laps.age_stalls();
        }
        self.laps.ended_at = self.now;
        if let Some(due) = self.laps.wakes_by.filter(|due| self.now.nanos_since(*due) >= long_ns) {
            self.laps.judge(&(due..self.now));
            self.record_absence(due..self.now, Work::NotRunning.into());
        }
    }

    #[cold]
    fn restart_laps(&mut self, long_ns: u64, is_traced: bool) {
        if self.laps.long_ns == u64::MAX {
            self.reset_baseline();
        }
        let wakes_by = self.laps.wakes_by;
        self.laps = Laps { long_ns, command_ns: long_ns, is_traced, wakes_by, ..Laps::default() };
        if is_traced {
            self.laps.command_ns = SAMPLED_COMMAND_NS_MIN;
            self.laps.is_certain = true;
            self.laps.judge(&(self.now..self.now));
        }
    }

    /// Ends a lap now in which the worker has done this work, and returns the time.
    #[inline]
    pub fn lap(&mut self, work: Work) -> Timestamp {
        let now = self.time.glance();
        self.lap_at(now, |_| work.into());
        now
    }

    /// Ends a lap at a time that is known.
    #[inline(always)]
    pub fn lap_at(&mut self, now: Timestamp, culprit: impl FnOnce(&Self) -> Culprit) {
        let time = mem::replace(&mut self.laps.ended_at, now)..now;
        if (now >= self.laps.reads_cpu_at || now.nanos_since(time.start) >= self.laps.long_ns)
            && let Some(has_worked) = self.laps.judge(&time)
        {
            self.record_lap(time, if has_worked { culprit(self) } else { Work::NotRunning.into() });
        }
    }

    /// Makes a lap of one command, if that has taken long.
    #[inline(always)]
    pub fn lap_if_long(&mut self, time: Range<Timestamp>, culprit: impl FnOnce(&Self) -> Culprit) {
        if time.end.nanos_since(time.start) >= self.laps.command_ns {
            self.lap_at(time.start, |_| Work::Requests.into());
            self.lap_at(time.end, culprit);
        }
    }

    /// Records a long lap as an absence, and a short one as the sample of the ticks that it contains.
    #[cold]
    fn record_lap(&mut self, time: Range<Timestamp>, culprit: Culprit) {
        let culprit = match &self.laps.pipeline {
            Some(pipeline) if culprit.work == Work::Requests => pipeline.clone(),
            _ => culprit,
        };
        if time.end.nanos_since(time.start) >= self.laps.long_ns {
            return self.record_absence(time, culprit);
        }
        let ticks = self.laps.last_tick(time.start)..self.laps.last_tick(time.end);
        if !ticks.is_empty() && culprit.work != Work::Other {
            self.shared.traces.add(|| TraceRecord::Sample(self.publishing.worker, ticks, culprit));
        }
    }

    #[cold]
    fn record_absence(&mut self, time: Range<Timestamp>, mut culprit: Culprit) {
        // A lap that was not watched looks like work, but a stop is certain.
        if !self.laps.is_certain && stops() > self.baselines.before(&time).stops {
            culprit = Work::NotRunning.into();
        }
        let absence = || WorkerAbsence::Held(culprit.clone());
        self.shared.traces.add(|| TraceRecord::Worker(self.publishing.worker, time.clone(), absence()));
        if !self.shared.is_stall(&time) {
            return;
        }
        let cause = match culprit.work {
            Work::NotRunning => Cause::NotRunning(self.find_reason(&time)),
            _ => Cause::Work(culprit),
        };
        self.shared.stall_reasons.count(cause.not_running().unwrap_or(StallReason::Work), &time);
        let nobody = Waiting::default();
        let cause = self.shared.stalls.add(cause, time.clone(), self.time.wall(), nobody);
        self.laps.stalled.push(StalledLap { time, cause, turn_began_at: self.now, turn_ended_at: None });
    }

    /// Why the thread did not run in this time, which has just ended.
    fn find_reason(&mut self, time: &Range<Timestamp>) -> StallReason {
        let before = self.baselines.before(time);
        self.reset_baseline();
        let after = self.baselines.newer;
        let queued = Duration::from_nanos(after.queued_ns.saturating_sub(before.queued_ns));
        self.shared.stall_reasons.find(time, queued, after.stops > before.stops)
    }

    #[cold]
    fn reset_baseline(&mut self) {
        let reading = ThreadCounters::read(&mut self.client_waits.cpu_queue, &self.time);
        self.baselines = Baselines::starting_with(reading);
    }

    /// Takes a new reading if the last one is so old that short waits for a core could add up to a stall.
    pub fn renew_baseline(&mut self) {
        let threshold = self.shared.settings.stall_threshold();
        let due_at = self.baselines.newer.at.after(threshold.saturating_mul(STALLS_PER_BASELINE));
        if !threshold.is_zero() && self.now >= due_at {
            self.baselines.add(ThreadCounters::read(&mut self.client_waits.cpu_queue, &self.time));
        }
    }
}

impl Laps {
    /// Marks the stalls of the turn that has ended, and forgets those of the turn before.
    #[cold]
    fn age_stalls(&mut self) {
        self.stalled.retain_mut(|lap| lap.turn_ended_at.replace(self.ended_at).is_none());
    }

    /// The last tick of the samples' grid up to this time.
    const fn last_tick(&self, at: Timestamp) -> Timestamp {
        Timestamp(at.0 - at.0 % (self.long_ns / CPU_READINGS_PER_STALL))
    }

    /// Reads the CPU time. If the lap was long or is a sample, returns whether the thread has worked in it.
    #[cold]
    fn judge(&mut self, time: &Range<Timestamp>) -> Option<bool> {
        let took_ns = time.end.nanos_since(time.start);
        let interval_ns = self.long_ns / CPU_READINGS_PER_STALL;
        let before = mem::replace(&mut self.cpu_time, thread_time());
        if took_ns >= self.long_ns {
            self.is_certain = self.reads_cpu_at != NEVER;
            self.watches_until = time.end.after(WATCH_AFTER_STALL);
        }
        let watches = self.is_traced || time.end < self.watches_until;
        let last = if self.is_traced { self.last_tick(time.end) } else { time.end };
        self.reads_cpu_at = if watches { Timestamp(last.0.saturating_add(interval_ns)) } else { NEVER };
        if took_ns < self.long_ns {
            return self.is_traced.then_some(true);
        }
        // While it is watched, earlier laps have used at most one interval of it.
        let used_ns = (self.cpu_time.saturating_sub(before).as_nanos() as u64).saturating_sub(interval_ns);
        Some(used_ns >= interval_ns.max(took_ns / WORK_STRETCH_MAX))
    }
}
