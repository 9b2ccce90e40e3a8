//! Measures how long bytes may have waited in a socket before an event loop saw them.
//!
//! Invariant: the loop sleeps for at most a tick, so a longer poll proves that its thread did not run. Time in which it
//! may have slept is never counted, because bytes would have woken it. The kernel's receive timestamps cannot replace
//! this: TCP merges the segments that wait, and keeps the time of the last one.

use std::ops::Range;
use std::time::Duration;

use annulus_core::types::Timestamp;

/// The longest sleep. It is the resolution of a poll's timeout.
const TICK: Duration = Duration::from_millis(1);

/// The polls of one event loop.
#[derive(Clone, Copy, Debug)]
pub struct Lookout {
    /// When the present poll began, and when it must end.
    polled_at: Timestamp,
    due_at: Timestamp,
    /// Whatever arrived before this time was reported by an earlier poll.
    looked_at: Timestamp,
    unseen_since: Timestamp,
}

impl Lookout {
    /// A loop that has seen everything until `now`.
    #[must_use]
    pub const fn new(now: Timestamp) -> Self {
        Self { polled_at: now, due_at: now, looked_at: now, unseen_since: now }
    }

    /// Begins a poll; returns the timeout to use instead of `wanted`.
    pub fn begin_poll(&mut self, now: Timestamp, wanted: Duration) -> Duration {
        let timeout = if wanted.is_zero() { wanted } else { TICK };
        self.polled_at = now;
        self.due_at = now.after(timeout);
        timeout
    }

    /// Ends a poll, which `has_more` if it could not report all events. Returns the time by which it overslept.
    pub fn end_poll(&mut self, now: Timestamp, has_more: bool) -> Range<Timestamp> {
        let woke_at = now.min(self.due_at);
        self.unseen_since = Timestamp(self.looked_at.0 + woke_at.nanos_since(self.polled_at));
        self.looked_at = if has_more { self.unseen_since } else { woke_at };
        woke_at..now
    }

    /// Since when the loop has been away from the sockets that the last poll reported.
    #[must_use]
    pub const fn unseen_since(&self) -> Timestamp {
        self.unseen_since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_and_stalls_count_and_sleep_does_not() {
        let at = |us: u64| Timestamp(us * 1000);
        let mut lookout = Lookout::new(at(0));
        let mut unseen_us = |from, to, has_more| {
            assert_eq!(lookout.begin_poll(at(from), Duration::from_secs(1)), TICK);
            lookout.end_poll(at(to), has_more);
            at(to).nanos_since(lookout.unseen_since()) / 1000
        };
        assert_eq!(unseen_us(0, 700, false), 0, "an event woke it");
        assert_eq!(unseen_us(5700, 5700, false), 5000, "the last turn took so long");
        assert_eq!(unseen_us(5700, 56_700, false), 50_000, "it was stopped in the poll");
        assert_eq!(unseen_us(56_700, 56_700, true), 50_000, "an interrupted poll reports nothing");
        assert_eq!(unseen_us(56_800, 56_800, false), 50_100, "the rest of the events");
        assert_eq!(unseen_us(56_800, 57_800, false), 0);
    }
}
