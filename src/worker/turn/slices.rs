//! Divides a round of housekeeping into slices, between which a polling worker serves its clients.
//!
//! Invariant: each stage of a round works for about [`SWEEP_TIME_MAX`] at most, however it is divided. A slice takes at
//! least one step, and lasts as long as the clients had since the last one, so no load can starve a round. A worker
//! that sleeps between requests does a round in one slice, which takes fewer system calls and commits.

use std::task::Poll;
use std::time::Duration;

use annulus_cluster::background::OtherWork;
use annulus_core::config::SWEEP_SLOTS;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;

/// Maximum duration of a sweep before it pauses.
const SWEEP_TIME_MAX: Duration = Duration::from_millis(1);

/// A polling worker looks for requests after so much housekeeping, unless its clients have just had more time.
const SLICE_MIN: Duration = Duration::from_micros(5);

/// Slots that a step of its sweeps examines. A step still takes a whole shard.
const SLICED_SWEEP_SLOTS: usize = 256;

#[derive(Default)]
pub(crate) struct Slices {
    /// When the present slice ends; `None` if rounds are not divided.
    ends_at: Option<Timestamp>,
    /// When the last slice ended, if it left its round unfinished.
    paused_at: Option<Timestamp>,
    /// Time that the present stage has had in earlier slices.
    worked_ns: u64,
}

/// The end of a stage.
pub(crate) struct Worked {
    pub(crate) until: Timestamp,
    /// Its time in all slices.
    pub(crate) ns: u64,
}

impl Slices {
    /// Begins the next slice of a divided round.
    pub(crate) fn begin(&mut self, now: Timestamp) {
        let served_ns = self.paused_at.take().map_or(0, |at| now.nanos_since(at));
        self.ends_at = Some(now.after(Duration::from_nanos(served_ns).max(SLICE_MIN)));
    }

    /// The slots that one step of a sweep should examine.
    pub(crate) const fn sweep_slots(&self) -> usize {
        if self.ends_at.is_some() { SLICED_SWEEP_SLOTS } else { SWEEP_SLOTS }
    }

    /// Whether the slice is over. The round then goes on in the next turn.
    pub(crate) fn pauses(&mut self, now: impl FnOnce() -> Timestamp) -> bool {
        self.paused_at = self.ends_at.and_then(|ends_at| Some(now()).filter(|now| *now >= ends_at));
        self.paused_at.is_some()
    }

    /// Takes the steps of a stage, while they return that there is more to do and the stage has time.
    pub(crate) fn run(
        &mut self,
        worker: &mut WorkerContext,
        mut step: impl FnMut(&mut WorkerContext) -> bool,
    ) -> Poll<Worked> {
        let begun = worker.time.now();
        loop {
            let has_more = step(worker);
            if let Some(end) = self.after_step(worker, begun, has_more) {
                return end;
            }
        }
    }

    /// Follows each step of a stage, and counts its time as background work if it ends or pauses.
    pub(crate) fn after_step(
        &mut self,
        worker: &mut WorkerContext,
        begun: Timestamp,
        has_more: bool,
    ) -> Option<Poll<Worked>> {
        let now = worker.time.now();
        let end = self.end_step(begun, now, has_more)?;
        let background_ns = now.nanos_since(begun);
        worker.client_waits.record_other_work(OtherWork { peers_waited_ns: 0, background_ns });
        Some(end)
    }

    /// `None` if another step follows in this slice, in which the stage has `begun` at that time.
    fn end_step(&mut self, begun: Timestamp, now: Timestamp, has_more: bool) -> Option<Poll<Worked>> {
        let ns = self.worked_ns + now.nanos_since(begun);
        if !has_more || Duration::from_nanos(ns) >= SWEEP_TIME_MAX {
            return Some(Poll::Ready(Worked { until: now, ns }));
        }
        self.pauses(|| now).then(|| {
            self.worked_ns = ns;
            Poll::Pending
        })
    }

    pub(crate) fn end_stage(&mut self) {
        self.worked_ns = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The steps in each slice of an endless stage. A step takes 4 µs, and the clients so long between two slices.
    fn steps_of_slices(is_divided: bool, served_us: u64) -> Vec<u32> {
        let mut slices = Slices::default();
        let mut now = Timestamp::default();
        let mut steps = Vec::new();
        loop {
            if is_divided {
                slices.begin(now);
            }
            let begun = now;
            let mut ends = (1..).filter_map(|count| {
                now = now.after(Duration::from_micros(4));
                Some((count, slices.end_step(begun, now, true)?))
            });
            let (count, end) = ends.next().unwrap();
            steps.push(count);
            if let Poll::Ready(worked) = end {
                assert_eq!(Duration::from_nanos(worked.ns), SWEEP_TIME_MAX);
                return steps;
            }
            now = now.after(Duration::from_micros(served_us));
        }
    }

    #[test]
    fn a_stage_gets_the_same_time_in_short_slices_as_in_one() {
        assert_eq!(steps_of_slices(false, 1), [250]);
        assert_eq!(steps_of_slices(true, 1), [2; 125]);
    }

    #[test]
    fn a_slice_lasts_as_long_as_the_clients_had_before_it() {
        assert_eq!(steps_of_slices(true, 400), [2, 100, 100, 48]);
    }
}
