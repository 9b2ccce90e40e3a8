//! Decides whether the log writer pauses between two synced groups, so that more changes gather for the next one.
//!
//! Each sync writes the last page of the log again. On a disk that syncs very quickly, the groups of a heavy load are
//! shorter than a page, and most of what is written is such repetition.
//!
//! Invariant: pauses begin only under such a load, and end as soon as they cost throughput, as they do if clients wait
//! for their replies before they send more.

use std::time::Duration;

use annulus_core::types::Timestamp;

/// The log writer pauses between synced groups if they are shorter than this on average.
const GATHERED_BYTES: u64 = 8 << 10;

/// The log writer pauses between groups only while the log grows by so many bytes a second.
const GATHERED_RATE_MIN: u64 = 24 << 20;

/// The pauses go on as long as they keep this percentage of the throughput.
const GATHERING_KEEPS_PERCENT: u64 = 85;

/// The throughput is judged at this interval, …
const GATHERING_WINDOW: Duration = Duration::from_millis(100);

/// … and is measured without pauses again after so many of them.
const GATHERING_WINDOWS: u32 = 20;

#[derive(Default)]
pub(super) struct Gathering {
    /// When the present measurement began, and the groups since then.
    since: Timestamp,
    groups: u64,
    bytes: u64,
    /// While it pauses: the bytes a second before that.
    rate_before: Option<u64>,
    /// The next window ends at this time.
    next_at: Timestamp,
    /// No pauses begin before this time, because the last ones have cost throughput.
    rests_until: Timestamp,
}

impl Gathering {
    /// Records a group that was synced; returns whether to pause before the next.
    pub(super) fn pauses_after(&mut self, bytes: u64, now: Timestamp) -> bool {
        self.groups += 1;
        self.bytes += bytes;
        if now >= self.next_at {
            self.next_at = now.after(GATHERING_WINDOW);
            self.judge(now);
        }
        self.rate_before.is_some()
    }

    fn judge(&mut self, now: Timestamp) {
        let rate = self.bytes.saturating_mul(1_000_000) / (now.nanos_since(self.since) / 1000).max(1);
        let is_short = self.bytes < self.groups * GATHERED_BYTES;
        self.rate_before = match self.rate_before {
            None => (is_short && rate >= GATHERED_RATE_MIN && now >= self.rests_until).then_some(rate),
            Some(before) if rate < before / 100 * GATHERING_KEEPS_PERCENT => {
                self.rests_until = now.after(GATHERING_WINDOW * GATHERING_WINDOWS / 2);
                None
            }
            Some(_) if now < self.since.after(GATHERING_WINDOW * GATHERING_WINDOWS) => return,
            // The load may have changed, so it is measured without pauses again.
            Some(_) => None,
        };
        self.since = now;
        self.groups = 0;
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::config::GATHERING_PAUSE;

    /// The share of ten seconds in which the log writer pauses, if a sync takes `sync_us`, and a cycle of so many
    /// microseconds brings `bytes`.
    fn paused_share(sync_us: u64, bytes: impl Fn(u64) -> u64) -> f64 {
        let mut gathering = Gathering::default();
        let mut pauses = false;
        let mut now_us = 0;
        let mut paused_us = 0;
        while now_us < 10_000_000 {
            let cycle_us = sync_us + u64::from(pauses) * GATHERING_PAUSE.as_micros() as u64;
            now_us += cycle_us;
            paused_us += u64::from(pauses) * cycle_us;
            pauses =
                gathering.pauses_after(bytes(cycle_us), Timestamp(0).after(Duration::from_micros(now_us)));
        }
        paused_us as f64 / now_us as f64
    }

    #[test]
    fn only_a_heavy_load_in_short_groups_that_does_not_wait_for_replies_is_gathered() {
        assert!(paused_share(60, |cycle_us| 50 * cycle_us) > 0.9);
        assert!(paused_share(60, |cycle_us| 5 * cycle_us) == 0.0, "the load is light");
        assert!(paused_share(500, |cycle_us| 50 * cycle_us) == 0.0, "the groups are long");
        assert!(paused_share(60, |_| 4000) < 0.12, "the clients wait");
    }
}
