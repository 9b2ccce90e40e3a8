//! The state of a worker that traces, which tells its long pieces of work from its stalls.
//!
//! Invariant: the parts of a turn follow each other without a gap, and each long one is recorded once.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;
use std::time::Duration;

use crate::machine::clock::thread_time;
use crate::net::tap::Recording;
use crate::session::ConnectionId;
use annulus_core::config::trace::{ABSENCE_MIN, CPU_TIME_INTERVAL, WORK_STRETCH_MAX};
use annulus_core::message::trace::{Lookout, TraceRecord, WorkerAbsence};
use annulus_core::types::Timestamp;

/// The state of a worker that traces.
pub(crate) struct Tracer {
    pub(crate) worker: usize,
    pub(crate) recording: Recording,
    pub(super) published_at: Timestamp,
    pub(super) lookout: Lookout,
    /// The end of the last part of this turn.
    pub(super) lap_at: Timestamp,
    /// The thread's CPU time, and when it was read.
    cpu: (Duration, Timestamp),
    /// By slot: the connections whose command goes on in later turns, and since when.
    pub(crate) unfinished: BTreeMap<usize, (ConnectionId, Timestamp)>,
}

impl Tracer {
    pub(crate) fn new(worker: usize, now: Timestamp) -> Self {
        Self {
            worker,
            recording: Recording::default(),
            published_at: now,
            lookout: Lookout::new(now),
            lap_at: now,
            cpu: (thread_time(), now),
            unfinished: BTreeMap::new(),
        }
    }

    /// Ends a part of the turn, in which `command` ran, and returns its time. A long one is an absence.
    pub(crate) fn lap(&mut self, now: Timestamp, command: Option<&str>) -> Range<Timestamp> {
        let time = mem::replace(&mut self.lap_at, now)..now;
        if now < self.cpu.1.after(CPU_TIME_INTERVAL) {
            return time;
        }
        let (before, _) = mem::replace(&mut self.cpu, (thread_time(), now));
        let (used, took) =
            (self.cpu.0.saturating_sub(before), Duration::from_nanos(now.nanos_since(time.start)));
        if took >= ABSENCE_MIN {
            let has_worked = used >= ABSENCE_MIN.max(took / WORK_STRETCH_MAX);
            let absence = if has_worked {
                WorkerAbsence::Worked(command.map(String::from))
            } else {
                WorkerAbsence::Stalled
            };
            self.recording.add(&TraceRecord::Worker(self.worker, time.clone(), absence));
        }
        time
    }
}
