//! Limits of background work: how much time recoveries, rebalances, anti-entropy and sweeps may take from clients.

use std::time::Duration;

/// Size of the pages that a source delivers while it has no clients, approximately.
pub const QUIET_PAGE_BYTES: usize = 512 << 10;
/// Share of turns that may keep clients waiting longer than the setting `background-p99`.
pub const LATE_SHARE_MAX: f64 = 0.01;
/// Background work always gets this share of a thread's time, so that it ends.
pub const SHARE_MIN: f64 = 0.03125;
/// Recoveries and rebalances get at least this share while dead cells are crowded: none is dropped until they end.
pub const HURRIED_SHARE: f64 = 0.5;
/// A snapshot gets no more than this while clients are served. Its thread takes a core from them, or from the
/// commit log, without making any turn of a worker longer.
pub const SNAPSHOT_SHARE_MAX: f64 = 0.125;
/// Interval at which the share is adapted.
pub const WINDOW: Duration = Duration::from_millis(50);
/// Interval at which each worker reports its turns.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(20);
/// Growth of the share after a window in which clients did not wait too long.
pub const GROWTH: f64 = 1.1;
/// A job that has done nothing for this long does not divide the share any more.
pub const ACTIVE_FOR: Duration = Duration::from_millis(200);
/// Maximum rest after a piece: one that took long, because the machine was busy or a disk slow, does not stop its job.
pub const REST_MAX: Duration = Duration::from_millis(100);

const _: () = assert!(REPORT_INTERVAL.as_nanos() < WINDOW.as_nanos());
const _: () = assert!(SHARE_MIN > 0.0 && SHARE_MIN < 1.0 && GROWTH > 1.0);
