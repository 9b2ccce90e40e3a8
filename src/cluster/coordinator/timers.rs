//! Timers of operations.
//!
//! Invariant: timers fire in the order of their times. Most have the same duration and so are set in that order: these
//! are in a queue. The others are in a heap.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use annulus_core::types::Timestamp;

/// The time, a slot, and the number of the operation in that slot, which distinguishes it from earlier ones.
pub(super) type Timer = (Timestamp, u32, u32);

#[derive(Debug, Default)]
pub(super) struct Timers {
    in_order: VecDeque<Timer>,
    others: BinaryHeap<Reverse<Timer>>,
}

impl Timers {
    #[inline]
    pub(super) fn push(&mut self, timer: Timer) {
        if self.in_order.back().is_none_or(|last| last.0 <= timer.0) {
            self.in_order.push_back(timer);
        } else {
            self.others.push(Reverse(timer));
        }
    }

    /// How many there are.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.in_order.len() + self.others.len()
    }

    /// The time of the first timer.
    #[inline]
    pub(super) fn next(&self) -> Option<Timestamp> {
        let first = self.in_order.front().map(|(at, ..)| *at);
        let other = self.others.peek().map(|Reverse((at, ..))| *at);
        first.into_iter().chain(other).min()
    }

    /// Removes the first timer that is due.
    #[inline]
    pub(super) fn pop_due(&mut self, now: Timestamp) -> Option<Timer> {
        let first = self.in_order.front();
        if self.others.is_empty() {
            return if first?.0 <= now { self.in_order.pop_front() } else { None };
        }
        let other = self.others.peek().map(|Reverse(timer)| timer);
        let other_first = other.is_some_and(|other| first.is_none_or(|first| other < first));
        let timer = if other_first { other } else { first };
        timer.filter(|(at, ..)| *at <= now)?;
        if other_first { self.others.pop().map(|Reverse(timer)| timer) } else { self.in_order.pop_front() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_due_comes_in_the_order_of_its_time() {
        let mut timers = Timers::default();
        for at in [5, 7, 3, 9, 9, 4, 12] {
            timers.push((Timestamp(at), at as u32, 0));
        }
        assert_eq!(timers.next(), Some(Timestamp(3)));
        let due: Vec<u64> =
            std::iter::from_fn(|| timers.pop_due(Timestamp(9))).map(|(at, ..)| at.0).collect();
        assert_eq!(due, [3, 4, 5, 7, 9, 9]);
        assert_eq!((timers.next(), timers.pop_due(Timestamp(11))), (Some(Timestamp(12)), None));
    }
}
