//! Says which expired values a loader may free, and counts their bytes, so that it knows when a sweep is worthwhile.
//!
//! Invariant: the count decides only when memory is freed, never what is loaded.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use crate::cell::Cell;
use annulus_core::types::WallTime;

/// What a loader does with values that have expired by `now`, the time of the machine's clock. The member of a mirror
/// must do nothing with them: only its primary removes keys, and records each removal.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the variants say it")]
pub enum ExpiredValues {
    /// Their cells are removed, as on a standalone node.
    Removed { now: WallTime },
    /// They leave hollow cells after a `grace` period, as in a ring.
    Hollowed { now: WallTime, grace: Duration },
}

impl ExpiredValues {
    /// The latest expiry time of a value that may be freed when the log has reached this time.
    pub(super) fn freed_until(self, log_time: WallTime) -> WallTime {
        match self {
            Self::Removed { now } => now.min(log_time),
            Self::Hollowed { now, grace } => {
                WallTime(now.min(log_time).0.saturating_sub(grace.as_millis() as u64))
            }
        }
    }
}

/// One loader's sweeps of its shards.
#[derive(Clone)]
pub(super) struct Sweeps {
    pub(super) values: ExpiredValues,
    /// Values that expire later are never freed.
    until: WallTime,
    /// Bytes of the other values in the store. Without many of them, a sweep is not worth its time.
    expired_bytes: Arc<AtomicI64>,
    /// What this loader has yet to add to that.
    pub(super) uncounted_bytes: i64,
    /// The time of the last group. Earlier groups do not count, because their clock may have been ahead.
    pub(super) log_time: WallTime,
    /// How far the log may go on before the next sweep.
    pub(super) bytes_left: i64,
    pub(super) has_met_patch: bool,
    pub(super) has_freed: bool,
}

impl Sweeps {
    pub(super) fn new(values: ExpiredValues) -> Self {
        Self {
            values,
            until: values.freed_until(WallTime(u64::MAX)),
            expired_bytes: Arc::default(),
            uncounted_bytes: 0,
            log_time: WallTime(0),
            bytes_left: 0,
            has_met_patch: false,
            has_freed: false,
        }
    }

    /// Counts a cell that is about to be replaced or removed.
    pub(super) fn record_removed(&mut self, cell: Option<&Cell>) {
        if let Some(cell) = cell.filter(|cell| cell.expires_at().is_some_and(|at| at <= self.until)) {
            self.uncounted_bytes -= cell.charged_bytes() as i64;
        }
    }

    /// Counts a cell of so many bytes that replaces the `present` one.
    pub(super) fn on_stored(&mut self, present: Option<&Cell>, bytes: usize, expires_at: Option<WallTime>) {
        self.record_removed(present);
        if expires_at.is_some_and(|at| at <= self.until) {
            self.uncounted_bytes += bytes as i64;
        }
    }

    /// Records that the log has a patch, by which a value may grow much more than the log does.
    pub(super) fn on_patch(&mut self, grown_bytes: usize) {
        self.has_met_patch = true;
        self.bytes_left -= grown_bytes as i64;
    }

    /// Adds this loader's count to that of all, and returns the sum.
    pub(super) fn share_count(&mut self) -> i64 {
        let bytes = std::mem::take(&mut self.uncounted_bytes);
        self.expired_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes
    }
}
