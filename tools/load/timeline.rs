//! Combines the counters that threads report for each interval.
//!
//! Invariant: intervals are returned in order and only once, after every thread has reported them or later ones. The
//! counters of a stage are the sum of its intervals.

use std::collections::BTreeMap;

use crate::load::counters::{Counters, Shape};

/// The intervals of a stage so far.
pub(crate) struct Timeline {
    /// For each thread, the number of intervals that it has reported or skipped; the maximum number when it has ended.
    told: Vec<u32>,
    /// Intervals that are incomplete.
    pending: BTreeMap<u32, Counters>,
    pub(crate) sum: Counters,
}

impl Timeline {
    /// A timeline for this number of threads.
    pub(crate) fn new(threads: usize, shape: Shape) -> Self {
        Self { told: vec![0; threads], pending: BTreeMap::new(), sum: Counters::new(shape) }
    }

    /// Adds a thread's counters for interval `number`, and returns the memory if it is not needed.
    pub(crate) fn tell(&mut self, thread: usize, number: u32, counters: Counters) -> Option<Counters> {
        self.told[thread] = self.told[thread].max(number + 1);
        if let Some(pending) = self.pending.get_mut(&number) {
            pending.add(&counters);
            return Some(counters);
        }
        self.pending.insert(number, counters);
        None
    }

    /// `thread` has ended.
    pub(crate) fn end(&mut self, thread: usize) {
        self.told[thread] = u32::MAX;
    }

    /// The next complete interval with its number. It is then included in the sum.
    pub(crate) fn next(&mut self) -> Option<(u32, Counters)> {
        let complete = self.told.iter().copied().min().unwrap_or(u32::MAX);
        let number = *self.pending.first_key_value().filter(|(number, _)| **number < complete)?.0;
        let counters = self.pending.remove(&number)?;
        self.sum.add(&counters);
        Some((number, counters))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHAPE: Shape = Shape { targets: 1, operations: 1, open: false };

    fn reads(reads: u64) -> Counters {
        let mut counters = Counters::new(SHAPE);
        counters.reads = reads;
        counters
    }

    fn next(timeline: &mut Timeline) -> Option<(u32, u64)> {
        timeline.next().map(|(number, counters)| (number, counters.reads))
    }

    #[test]
    fn an_interval_waits_for_the_slowest_thread() {
        let mut timeline = Timeline::new(2, SHAPE);
        assert!(timeline.tell(0, 0, reads(1)).is_none());
        assert!(timeline.tell(0, 1, reads(2)).is_none());
        assert_eq!(next(&mut timeline), None);
        assert!(timeline.tell(1, 0, reads(10)).is_some());
        assert_eq!(next(&mut timeline), Some((0, 11)));
        assert_eq!(next(&mut timeline), None);
        // A thread that was delayed reports two intervals at once.
        assert!(timeline.tell(1, 2, reads(20)).is_none());
        assert_eq!(next(&mut timeline), Some((1, 2)));
        assert_eq!(next(&mut timeline), None);
        timeline.end(0);
        assert_eq!(next(&mut timeline), Some((2, 20)));
        assert_eq!((next(&mut timeline), timeline.sum.reads), (None, 33));
    }
}
