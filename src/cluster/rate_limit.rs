//! A token bucket: allows a burst, and then one event per interval.
//!
//! Invariant: in any period it admits at most the burst plus one event for each interval in that period. It reads no
//! clock.

use std::time::Duration;

use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::types::Timestamp;

/// The state of a token bucket.
#[derive(Clone, Copy, Debug)]
pub struct RateLimit {
    burst: u32,
    interval: Duration,
    /// Tokens left.
    left: u32,
    /// Start of the interval that will add the next token.
    since: Timestamp,
}

impl RateLimit {
    /// Returns a full bucket.
    #[must_use]
    pub const fn new(burst: u32, interval: Duration, now: Timestamp) -> Self {
        Self { burst, interval, left: burst, since: now }
    }

    /// Takes a token; returns whether there was one.
    pub fn admit(&mut self, now: Timestamp) -> bool {
        let interval_ns = (self.interval.as_nanos() as u64).max(1);
        let accrued = now.nanos_since(self.since) / interval_ns;
        let left = u64::from(self.left).saturating_add(accrued).min(u64::from(self.burst)) as u32;
        let full = left == self.burst;
        self.since = if full { now } else { Timestamp(self.since.0.saturating_add(accrued * interval_ns)) };
        self.left = left.saturating_sub(1);
        assert_invariants(self.first_violation());
        left > 0
    }

    /// Returns the first invariant that is violated.
    pub(crate) fn first_violation(&self) -> Option<&'static str> {
        first_violation!([(self.left <= self.burst, "unused events accrue only up to the burst")])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_admits_a_burst_and_then_one_an_interval() {
        let mut limit = RateLimit::new(32, Duration::from_secs(2), Timestamp(0));
        let seconds = 3600;
        let admitted = (0..seconds * 100).filter(|step| limit.admit(Timestamp(step * 10_000_000))).count();
        assert!((1800..=1832).contains(&admitted), "{admitted}");
        let later = Timestamp(2 * seconds * 1_000_000_000);
        let at_once = (0..1000).filter(|_| limit.admit(later)).count();
        assert_eq!(at_once, 32, "what was not used accrues up to the burst");
    }

    #[test]
    fn the_invariant_of_a_rate_limit_is_checked() {
        let mut limit = RateLimit::new(2, Duration::from_secs(1), Timestamp(0));
        assert_eq!(limit.first_violation(), None);
        limit.left = 3;
        assert_eq!(limit.first_violation(), Some("unused events accrue only up to the burst"));
    }
}
