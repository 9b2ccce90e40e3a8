//! Decides when a replica may free the value of an expired cell: when no node and no operation can still need it.
//!
//! Invariant: a value is kept after its expiry for the allowed clock drift plus the operation timeout, by the replica's
//! clock. If these settings are lowered, the old ones apply until all operations that began under them have ended. The
//! cell itself stays: only an expiry mark makes the key absent.

use std::time::Duration;

use annulus_core::config::EXPIRY_SETTINGS_HELD;
use annulus_core::types::{Timestamp, WallTime};

/// How long values are kept after their expiry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExpiryGrace {
    present: Duration,
    /// The longest recent period, and until when it applies.
    held: Duration,
    held_until: Timestamp,
}

impl ExpiryGrace {
    /// Adopts the cluster's settings.
    pub fn adopt(&mut self, now: Timestamp, drift_max: Duration, operation_timeout: Duration) {
        self.held = self.at(now);
        self.held_until = now.after(EXPIRY_SETTINGS_HELD);
        self.present = drift_max + operation_timeout;
    }

    /// The latest expiry of a value that may be freed at `wall`.
    #[must_use]
    pub fn latest(&self, now: Timestamp, wall: WallTime) -> WallTime {
        let grace_ms = u64::try_from(self.at(now).as_millis()).unwrap_or(u64::MAX);
        WallTime(wall.0.saturating_sub(grace_ms))
    }

    /// The period at `now`. A tombstone lives somewhat longer.
    #[must_use]
    pub fn at(&self, now: Timestamp) -> Duration {
        if now < self.held_until { self.present.max(self.held) } else { self.present }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WALL: WallTime = WallTime(1_000_000);

    fn at(seconds: u64) -> Timestamp {
        Timestamp::default().after(Duration::from_secs(seconds))
    }

    #[test]
    fn a_value_is_kept_for_the_drift_and_the_longest_deadline_of_late() {
        let mut grace = ExpiryGrace::default();
        let drift = Duration::from_millis(500);
        let kept_ms = |grace: &ExpiryGrace, now| WALL.0 - grace.latest(now, WALL).0;
        grace.adopt(at(0), drift, Duration::from_secs(1));
        assert_eq!(kept_ms(&grace, at(0)), 1_500);
        grace.adopt(at(1), drift, Duration::from_secs(60));
        assert_eq!(kept_ms(&grace, at(1)), 60_500);
        grace.adopt(at(2), drift, Duration::from_secs(2));
        grace.adopt(at(3), drift, Duration::from_secs(1));
        assert_eq!(kept_ms(&grace, at(3)), 60_500, "operations may be left that were given a minute");
        assert_eq!(kept_ms(&grace, at(3 + EXPIRY_SETTINGS_HELD.as_secs())), 1_500);
    }
}
