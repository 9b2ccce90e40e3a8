//! What the workers of a node share of programs: the scripts at hand, and figures of the local replica.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::program::library::Library;
use crate::types::Timestamp;

/// Maximum number of lines that scripts log in a second.
const LINES_PER_SECOND_MAX: u64 = 100;

#[derive(Default)]
pub(crate) struct Programs {
    pub(crate) library: Library,
    /// Number of locks and of records in the local replica, when they were last counted.
    pub(crate) locks: AtomicU64,
    pub(crate) records: AtomicU64,
    /// How long the oldest of them has been there after its deadline.
    pub(crate) overdue_ms: AtomicU64,
    /// The second in which scripts have last logged, and how many lines.
    logged: [AtomicU64; 2],
}

impl Programs {
    /// The figures of the local replica, with their names in reports.
    pub(crate) fn gauges(&self) -> [(&'static str, u64); 3] {
        [
            ("transaction_locks", &self.locks),
            ("transaction_records", &self.records),
            ("transaction_overdue_ms", &self.overdue_ms),
        ]
        .map(|(name, gauge)| (name, gauge.load(Ordering::Relaxed)))
    }

    /// Whether a script may log another line.
    pub(crate) fn may_log(&self, now: Timestamp) -> bool {
        let ([last_second, lines], second) = (&self.logged, now.0 / 1_000_000_000);
        if last_second.swap(second, Ordering::Relaxed) != second {
            lines.store(0, Ordering::Relaxed);
        }
        lines.fetch_add(1, Ordering::Relaxed) < LINES_PER_SECOND_MAX
    }
}
