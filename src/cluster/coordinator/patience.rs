//! How long a worker waits for replicas before it asks them again.
//!
//! Invariant: only answers that a request has needed are measured, so a slow or dead minority changes nothing. The wait
//! grows step by step, so one stall of this machine changes little, and it is forgotten when nothing is measured.

use std::time::Duration;

use crate::config::HEDGES_IN_TIMEOUT;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;

/// How long a measured time of answers counts.
const ANSWER_TIME_KEPT_FOR: Duration = Duration::from_secs(5);

pub(super) struct Patience {
    /// The shortest wait.
    least: Duration,
    /// About the longest time that the latest answers have taken, through the network and the disks of the replicas.
    answer_ns: u64,
    raised_at: Timestamp,
    measured_at: Timestamp,
}

impl Patience {
    pub(super) fn new(least: Duration) -> Self {
        Self { least, answer_ns: 0, raised_at: Timestamp::default(), measured_at: Timestamp::default() }
    }

    /// Records an answer to a request that was sent at `asked_at`.
    pub(super) fn record_answer(&mut self, asked_at: Timestamp, now: Timestamp) {
        let took_ns = now.nanos_since(asked_at);
        self.measured_at = now;
        if took_ns <= self.answer_ns {
            self.answer_ns -= (self.answer_ns - took_ns) / 32;
        } else if asked_at >= self.raised_at {
            let most_ns = 4 * self.answer_ns.max(self.least.as_nanos() as u64 / 2);
            self.answer_ns = took_ns.min(most_ns);
            self.raised_at = now;
        }
    }

    /// The wait at `now`, for operations with this timeout.
    #[inline]
    pub(super) fn at(&mut self, now: Timestamp, timeout: Duration) -> Duration {
        seeded_bug!(AnswerTimesIgnored => return self.least);
        if self.answer_ns == 0 || now > self.measured_at.after(ANSWER_TIME_KEPT_FOR) {
            self.answer_ns = 0;
            return self.least;
        }
        Duration::from_nanos(2 * self.answer_ns).min(timeout / HEDGES_IN_TIMEOUT).max(self.least)
    }
}

#[test]
fn the_wait_follows_slow_answers_and_hardly_one_stall() {
    let (ms, at) = (Duration::from_millis, |ms: u64| Timestamp(ms * 1_000_000));
    let mut patience = Patience::new(ms(10));
    (0..1_000).for_each(|_| patience.record_answer(at(0), at(900)));
    assert_eq!(patience.at(at(900), ms(1_000)), ms(40), "all of these were under way at once");
    patience.record_answer(at(900), at(970));
    assert_eq!([1_000, 200].map(|timeout| patience.at(at(970), ms(timeout))), [ms(140), ms(50)]);
    (0..200).for_each(|_| patience.record_answer(at(970), at(971)));
    assert_eq!(patience.at(at(971), ms(1_000)), ms(10));
    patience.record_answer(at(971), at(990));
    assert_eq!([1_000, 9_000].map(|now| patience.at(at(now), ms(1_000)) > ms(10)), [true, false]);
}
