//! Pauses before a failed link is retried.
//!
//! Invariant: the pauses double up to a bound, with jitter: each is between half of its nominal length and all of it
//! ("equal jitter" in Brooker, "Exponential Backoff and Jitter", AWS Architecture Blog, 2015).

use std::time::Duration;

use crate::config::{RETRY_PAUSE_MAX, RETRY_PAUSE_MIN};
use annulus_core::invariant::{assert_invariants, first_violation};

/// State of the retries of a link.
#[derive(Debug)]
pub struct Retry {
    /// The nominal length of the next pause.
    next: Duration,
}

impl Default for Retry {
    fn default() -> Self {
        Self { next: RETRY_PAUSE_MIN }
    }
}

impl Retry {
    /// Returns the pause after another failure.
    pub fn pause(&mut self, random: &mut fastrand::Rng) -> Duration {
        assert_invariants(self.first_violation());
        let pause = self.next;
        self.next = (pause * 2).min(RETRY_PAUSE_MAX);
        pause.mul_f64(0.5 + random.f64() / 2.0)
    }

    /// Returns the first invariant that is violated.
    fn first_violation(&self) -> Option<&'static str> {
        first_violation!([
            (self.next >= RETRY_PAUSE_MIN, "the pause before a retry has a minimum"),
            (self.next <= RETRY_PAUSE_MAX, "the pause before a retry is bounded"),
        ])
    }

    /// Resets the pause.
    pub fn forget(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_bound_and_begin_anew() {
        let mut retry = Retry::default();
        let random = &mut fastrand::Rng::with_seed(1);
        let mut expected = RETRY_PAUSE_MIN;
        for _ in 0..10 {
            let pause = retry.pause(random);
            assert!(pause >= expected / 2 && pause <= expected, "{pause:?} of {expected:?}");
            expected = (expected * 2).min(RETRY_PAUSE_MAX);
        }
        assert_eq!(expected, RETRY_PAUSE_MAX);
        retry.forget();
        assert!(retry.pause(random) <= RETRY_PAUSE_MIN);
    }

    #[test]
    fn the_bounds_of_the_pause_are_checked() {
        let reported = [RETRY_PAUSE_MIN, RETRY_PAUSE_MIN / 2, RETRY_PAUSE_MAX * 2];
        assert_eq!(
            reported.map(|next| Retry { next }.first_violation()),
            [
                None,
                Some("the pause before a retry has a minimum"),
                Some("the pause before a retry is bounded")
            ]
        );
    }
}
