//! Records how long requests have waited, and for what: in the worker's histograms, in the trace, and among the stalls.
//!
//! Invariant: a short wait is only counted, without a lock or an allocation. A worker learns of the end of a wait only
//! when it runs, so the last part of a wait belongs to any stall of the worker that went on meanwhile.

use std::ops::Range;

use crate::config::LONG_WAIT_NS_MIN;
use crate::held_back::HeldBack;
use crate::worker_context::WorkerContext;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::trace::{Culprit, RecordedWait, TraceRecord, WaitReason};
use annulus_shared::statistics::stalls::{Cause, Waiting};

/// Who is responsible for a wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// Something else has held the request up. Only such waits rank a stall.
    Imposed,
    /// The request's own work has taken so long. It is listed among the stalls, like any slow command.
    OwnWork,
    /// The client has asked to wait, which is no stall.
    Requested,
}

/// A wait of some requests of one connection.
pub struct Wait<'c> {
    pub session: u64,
    pub reason: WaitReason,
    pub time: Range<Timestamp>,
    pub origin: Origin,
    pub culprit: Option<&'c Culprit>,
    /// The follower or replica that they have waited for.
    pub member: Option<NodeNumber>,
    /// The number of the requests.
    pub count: u64,
}

impl Wait<'_> {
    /// An imposed wait of one request, for which nobody is named.
    pub const fn new(session: u64, reason: WaitReason, time: Range<Timestamp>) -> Self {
        Self { session, reason, time, origin: Origin::Imposed, culprit: None, member: None, count: 1 }
    }

    fn cause(&self) -> Cause {
        match (self.culprit, self.member) {
            (Some(culprit), _) => Cause::Work(culprit.clone()),
            (None, Some(member)) => Cause::Member(member),
            (None, None) => Cause::Reason(self.reason),
        }
    }
}

impl WorkerContext {
    /// Records a wait of a request of the session with this id. The culprit is the request that has caused it.
    ///
    /// A wait for the log is here that of a request for its own snapshot. Replies that await a commit are recorded by
    /// `commits`.
    #[inline]
    pub(crate) fn record_wait(
        &mut self,
        session: u64,
        reason: WaitReason,
        time: Range<Timestamp>,
        culprit: Option<&Culprit>,
    ) {
        let origin = match reason {
            WaitReason::Blocked | WaitReason::Log => Origin::Requested,
            WaitReason::Helper | WaitReason::Login | WaitReason::Cluster => Origin::OwnWork,
            _ => Origin::Imposed,
        };
        self.add_wait(Wait { origin, culprit, ..Wait::new(session, reason, time) });
    }

    #[inline]
    pub fn add_wait(&mut self, wait: Wait<'_>) {
        let waited_ns = wait.time.end.nanos_since(wait.time.start);
        if waited_ns < LONG_WAIT_NS_MIN {
            self.recorder.wait_times.add(wait.reason, waited_ns, wait.count);
        } else {
            self.add_long_wait(wait);
        }
    }

    #[cold]
    fn add_long_wait(&mut self, mut wait: Wait<'_>) {
        let Wait { session, reason, origin, culprit, member, count, .. } = wait;
        // Such a request has not begun, so nothing else would add this wait to its latency.
        if matches!(reason, WaitReason::ClientPause | WaitReason::Primary) && self.shared.is_stall(&wait.time)
        {
            let since = self.held_back.map_or(self.now, |held| held.since).min(wait.time.start);
            self.held_back = Some(HeldBack { since, until: self.now, is_backlog: false });
        }
        if origin == Origin::Imposed {
            wait.time.end = self.charge_stalled_laps(&wait.time, count);
        }
        let waited_ns = wait.time.end.nanos_since(wait.time.start);
        if waited_ns == 0 {
            return;
        }
        self.recorder.wait_times.add(reason, waited_ns, count);
        if let Some(member) = member {
            self.recorder.wait_times.add_for_member(member, waited_ns, count);
        }
        self.shared.traces.add(|| {
            let time = wait.time.clone();
            let culprit = culprit.cloned();
            TraceRecord::Wait(RecordedWait { connection: session, reason, time, culprit, member })
        });
        if origin != Origin::Requested && self.shared.is_stall(&wait.time) {
            let waiting = Waiting::of(waited_ns, if origin == Origin::Imposed { count } else { 0 });
            self.shared.stalls.add(wait.cause(), wait.time, self.clock.wall(), waiting);
        }
    }

    /// Charges the end of a wait to the stalls that the worker has just had. Returns when the rest of the wait ends.
    fn charge_stalled_laps(&mut self, time: &Range<Timestamp>, count: u64) -> Timestamp {
        let mut end = time.end;
        for lap in self.laps.stalled.iter().rev().filter(|lap| lap.delays(time.end)) {
            let start = lap.time.start.max(time.start);
            let in_lap_ns = lap.time.end.min(end).nanos_since(start);
            if in_lap_ns == 0 {
                continue;
            }
            // A request of the lap's own turn may be its culprit. The others are counted with the unread input.
            if time.start < lap.turn_began_at || !lap.runs_requests() {
                self.recorder.wait_times.add(WaitReason::Turn, end.nanos_since(start), count);
                self.shared.stalls.charge(&lap.cause, Waiting::of(in_lap_ns, count));
            }
            end = start;
        }
        end
    }
}
