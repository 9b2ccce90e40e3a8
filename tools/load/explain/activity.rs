//! What one worker of a node has done: its absences, its long turns, and the samples of its short work.
//!
//! Invariant: times are those of the node. Each list is bounded, and in the order of time. That something went on at a
//! time says nothing about a request: `track` decides which times were spent waiting for the worker.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use annulus_protocol::message::trace::{Culprit, Work};

/// Maximum length of each list. The samples of a worker that is always busy then reach back for 16 seconds.
const KEPT_MAX: usize = 1 << 16;
/// A worker has found nothing to do after a turn if it polls for longer than this, and than one part in so many of it.
const POLL_NS_MAX: i64 = 200_000;
const POLL_PARTS: i64 = 16;
/// A worker that has work when it runs again gives a sample of it within this time.
const RESUMED_WITHIN_NS: i64 = 500_000;

type Timeline<T> = VecDeque<(Range<i64>, T)>;

#[derive(Default)]
pub(super) struct Activity {
    absences: Timeline<Arc<Culprit>>,
    samples: Timeline<Arc<Culprit>>,
    /// Each has the time since which its events may have waited.
    turns: Timeline<i64>,
}

fn append<T>(timeline: &mut Timeline<T>, time: Range<i64>, entry: T) {
    timeline.drain(..timeline.len().saturating_sub(KEPT_MAX));
    timeline.push_back((time, entry));
}

fn within<T>(timeline: &Timeline<T>, time: Range<i64>) -> impl Iterator<Item = &(Range<i64>, T)> {
    let first = timeline.partition_point(|(it, _)| it.end <= time.start);
    timeline.range(first..).take_while(move |(it, _)| it.start < time.end)
}

impl Activity {
    pub(super) fn add_absence(&mut self, time: Range<i64>, culprit: Arc<Culprit>) {
        append(&mut self.absences, time, culprit);
    }

    pub(super) fn add_sample(&mut self, time: Range<i64>, culprit: Culprit) {
        append(&mut self.samples, time, culprit.into());
    }

    pub(super) fn add_turn(&mut self, time: Range<i64>, unseen_since: i64) {
        append(&mut self.turns, time, unseen_since);
    }

    /// The absences that overlap a time.
    pub(super) fn absences(&self, time: Range<i64>) -> impl Iterator<Item = &(Range<i64>, Arc<Culprit>)> {
        within(&self.absences, time)
    }

    /// The short work that was sampled at a moment.
    pub(super) fn sample(&self, at: i64) -> Option<&Arc<Culprit>> {
        within(&self.samples, at..at + 1).next().map(|(_, culprit)| culprit)
    }

    /// The work with which the worker has gone on after it did not run until a moment, if it had any.
    pub(super) fn resumed_work(&self, at: i64) -> Option<&Arc<Culprit>> {
        let soon = at..at + RESUMED_WITHIN_NS;
        let mut work = within(&self.samples, soon.clone()).chain(self.absences(soon)).map(|(_, it)| it);
        work.find(|it| !matches!(it.work, Work::NotRunning | Work::Other))
    }

    /// The end of the long turn that goes on at a moment, or else that moment.
    pub(super) fn end_of_turn(&self, at: i64) -> i64 {
        within(&self.turns, at..at + 1).next().map_or(at, |(turn, _)| turn.end)
    }

    /// The long turn that has lasted until a moment, with the time since which its events may have waited.
    fn turn_until(&self, at: i64) -> Option<&(Range<i64>, i64)> {
        let last = self.turns.partition_point(|(turn, _)| turn.start < at).checked_sub(1)?;
        Some(&self.turns[last])
            .filter(|(turn, _)| at - turn.end <= POLL_NS_MAX.max((turn.end - turn.start) / POLL_PARTS))
    }

    /// The beginning of that turn, or else that moment.
    pub(super) fn busy_since(&self, at: i64) -> i64 {
        self.turn_until(at).map_or(at, |(turn, _)| turn.start)
    }

    /// Since when an answer that has ended a wait at a moment may have lain unread, because the worker was busy.
    pub(super) fn unseen_since(&self, at: i64) -> i64 {
        self.turn_until(at).map_or(at, |(turn, since)| turn.start.min(*since))
    }
}
