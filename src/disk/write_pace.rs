//! Decides whether the disk takes writes so quickly that an event loop may wait for one.
//!
//! Invariant: after a slow write, the loops leave the disk alone for ten times as long, and then until the log writer
//! has seen a quick one. So a disk that is slow now and then takes a small share of a loop's time, and one that stays
//! slow takes none.

use std::ops::Range;
use std::time::Duration;

use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;

/// A write is slow if it takes longer than this, …
const SLOW_WRITE: Duration = Duration::from_millis(1);

/// … plus the time that its bytes take at this rate.
const QUICK_BYTES_PER_MICROSECOND: u64 = 200;

/// The loops then leave the disk to the log writer for so many times as long, …
const SLOW_WRITE_REST_FACTOR: u32 = 10;

/// … up to this time.
const SLOW_WRITE_REST_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct WritePace {
    /// After a slow write, the time before which no quick one counts.
    slow_until: Option<Timestamp>,
}

impl WritePace {
    pub(super) fn is_quick(&self) -> bool {
        seeded_bug!(LoopsWriteToSlowDisk => return true);
        self.slow_until.is_none()
    }

    /// Records a write of so many bytes by any thread, and returns whether it was slow.
    pub(super) fn record(&mut self, bytes: u64, time: &Range<Timestamp>) -> bool {
        let took = Duration::from_nanos(time.end.nanos_since(time.start));
        let is_slow = took > SLOW_WRITE + Duration::from_micros(bytes / QUICK_BYTES_PER_MICROSECOND);
        if is_slow {
            let rest = (took * SLOW_WRITE_REST_FACTOR).min(SLOW_WRITE_REST_MAX);
            self.slow_until = self.slow_until.max(Some(time.end.after(rest)));
        } else {
            self.slow_until.take_if(|until| *until <= time.end);
        }
        is_slow
    }
}

#[test]
fn a_slow_write_keeps_the_loops_away_until_a_later_write_is_quick() {
    let mut pace = WritePace::default();
    let mut after = |bytes, from_ms: u64, to_ms: u64| {
        pace.record(bytes, &(Timestamp(from_ms * 1_000_000)..Timestamp(to_ms * 1_000_000)));
        pace.is_quick()
    };
    assert!(after(100, 0, 0));
    assert!(after(10 << 20, 0, 20), "a long write may take longer");
    assert!(!after(100, 100, 105));
    assert!(!after(100, 150, 150), "it is too early");
    assert!(!after(100, 900, 905), "the disk is still slow");
    assert!(after(100, 960, 960));
}
