//! Searches for the highest rate that meets a latency objective.
//!
//! Invariant: every step halves the remaining range on a logarithmic scale. A rate counts as missed after two failures,
//! and the lowest missed rate is tested again at the end, so that a brief disturbance does not determine the result.
//! This module only chooses rates; `steps` runs them.

mod steps;

pub(crate) use steps::{of_rates, of_speeds};

use crate::quantities::RATE_MAX;

/// The state of a search.
struct Search {
    /// The lowest rate to test.
    least: f64,
    precision: f64,
    kept: Option<f64>,
    missed: Option<f64>,
    /// The rate to test; `None` when the search is finished.
    next: Option<f64>,
    /// Whether that rate was missed once.
    missed_before: bool,
    /// Whether it is tested again to confirm that it is missed.
    confirming: bool,
}

impl Search {
    /// Begins with `start`, or `least` if that is higher; `precision` is relative to the rate.
    fn new(start: f64, least: f64, precision: f64) -> Self {
        let least = least.min(RATE_MAX);
        let next = Some(start.clamp(least, RATE_MAX));
        Self { least, precision, kept: None, missed: None, next, missed_before: false, confirming: false }
    }

    /// The next rate to test.
    fn next(&self) -> Option<f64> {
        self.next
    }

    /// Records whether the rate met the objective.
    fn tell(&mut self, is_met: bool) {
        let Some(rate) = self.next else { return };
        if self.confirming {
            // Met after all: the earlier failure was due to chance, and the range above is open again.
            self.confirming = false;
            self.missed = None;
            if !is_met {
                self.next = None;
                return;
            }
        } else if !is_met && !self.missed_before {
            self.missed_before = true;
            return;
        }
        self.missed_before = false;
        let side = if is_met { &mut self.kept } else { &mut self.missed };
        *side = Some(rate);
        self.next = match (self.kept, self.missed) {
            (Some(kept), None) => (kept < RATE_MAX).then_some((kept * 2.0).min(RATE_MAX)),
            (None, Some(missed)) => (missed > self.least).then_some((missed / 2.0).max(self.least)),
            (Some(kept), Some(missed)) if missed > kept * (1.0 + self.precision) => {
                Some((kept * missed).sqrt())
            }
            (Some(_), Some(missed)) => {
                self.confirming = true;
                Some(missed)
            }
            (None, None) => None,
        };
    }

    /// The highest rate that has met the objective, if any.
    fn found(&self) -> Option<f64> {
        self.kept
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use fastrand::Rng;

    use super::*;
    use crate::load::objective::Objective;

    /// Latency of a simulated server with one queue and random arrivals: exponentially distributed, with a mean that
    /// grows without limit as the rate approaches the capacity.
    fn p99_s(rate: f64, capacity: f64) -> f64 {
        if rate >= capacity { f64::INFINITY } else { 100_f64.ln() / (capacity - rate) }
    }

    /// The rate that was found, and the number of steps.
    fn found(start: f64, precision: f64, mut meets: impl FnMut(f64) -> bool) -> (Option<f64>, usize) {
        let mut search = Search::new(start, 1.0, precision);
        let mut steps = 0;
        while let Some(rate) = search.next() {
            search.tell(meets(rate));
            steps += 1;
            assert!(steps < 100, "it does not end");
        }
        (search.found(), steps)
    }

    #[test]
    fn it_ends_within_its_precision_below_the_highest_rate_from_any_start() {
        for capacity in [37.0, 9_000.0, 123_456.0, 4e6] {
            // The rate at which the 99th percentile is a hundred mean service times.
            let highest = capacity * (1.0 - 100_f64.ln() / 100.0);
            for start in [1.0, 1_000.0, 250_000.0] {
                for precision in [0.2, 0.05, 0.01] {
                    let meets = |rate| p99_s(rate, capacity) <= 100.0 / capacity;
                    let (found, steps) = found(start, precision, meets);
                    let found = found.unwrap();
                    let within = found <= highest && highest <= found * (1.0 + precision);
                    assert!(within, "{found} of {highest} from {start}");
                    assert!(steps < 50, "{steps} steps from {start} to {highest}");
                }
            }
        }
    }

    #[test]
    fn one_miss_in_ten_by_chance_costs_little() {
        let mut misled = 0;
        for seed in 0..100 {
            let mut rng = Rng::with_seed(seed);
            let (found, _) = found(1000.0, 0.05, |rate| rate <= 50_000.0 && rng.f64() > 0.1);
            let found = found.unwrap_or(0.0);
            assert!(found <= 50_000.0, "seed {seed}: {found}");
            misled += usize::from(found < 50_000.0 / 1.05);
        }
        // This needs three random failures at one rate: a probability of 0.1% in each of about fifteen steps.
        assert!(misled <= 5, "{misled} of 100 searches");
    }

    #[test]
    fn what_nothing_meets_and_what_everything_meets_ends_too() {
        assert_eq!(found(1000.0, 0.05, |_| false).0, None);
        assert_eq!(found(1000.0, 0.05, |_| true).0, Some(RATE_MAX));
    }

    #[test]
    fn no_rate_is_tried_that_cannot_be_judged() {
        let second = Some(Duration::from_secs(1));
        let objective = Objective { latencies: [second, None, None, second, None], errors: None };
        let least = objective.least_rate(Duration::from_secs(2));
        assert!((least - 500.0).abs() < 1e-6, "a thousand requests a step: {least}");
        let mut search = Search::new(3.0, least, 0.1);
        assert_eq!(search.next(), Some(least));
        search.tell(false);
        search.tell(false);
        assert_eq!((search.next(), search.found()), (None, None));
    }
}
