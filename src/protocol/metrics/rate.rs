//! The present rate of requests, or of bytes.
//!
//! Invariant: the rate is measured since a sample that is one to two intervals old, or older if there was none
//! meanwhile.

use std::time::Duration;

use annulus_core::types::Timestamp;

/// Minimum interval over which the rate of requests is computed.
const RATE_INTERVAL: Duration = Duration::from_secs(1);

/// A time, and the number of requests until then.
type Sample = (Timestamp, u64);

/// The last two samples.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rate {
    earlier: Sample,
    later: Sample,
}

impl Rate {
    /// Takes a sample if the last one is old enough.
    pub(super) fn sample(&mut self, now: Timestamp, requests: impl FnOnce() -> u64) {
        if now >= self.later.0.after(RATE_INTERVAL) {
            self.earlier = self.later;
            self.later = (now, requests());
        }
    }

    pub(super) fn per_second(&self, now: Timestamp, requests: u64) -> u64 {
        let (at, before) = self.earlier;
        let elapsed_ns = u128::from(now.nanos_since(at).max(1));
        let answered = u128::from(requests.saturating_sub(before));
        u64::try_from(answered * 1_000_000_000 / elapsed_ns).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_that_of_the_last_seconds() {
        let mut rate = Rate::default();
        let second = |seconds: u64| Timestamp(seconds * 1_000_000_000);
        for at in 1..=10 {
            rate.sample(second(at), || at * 500);
        }
        assert_eq!(rate.per_second(second(10), 5_000), 500);
        rate.sample(second(10), || panic!("it is too early"));
        assert_eq!(rate.per_second(second(11), 5_000), 250, "nothing was asked in the last of two seconds");
    }
}
