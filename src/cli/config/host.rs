//! Times and thresholds of `check-host`.

use std::time::Duration;

/// For how long the cores are watched for interruptions, and for how long at most syncs are repeated.
pub const MEASURING_TIME: Duration = Duration::from_secs(2);

/// The time after which a measurement is given up. Both together leave the command within ten seconds.
pub const MEASURING_TIME_MAX: Duration = Duration::from_secs(4);

/// The shortest time between two readings of the clock that counts as an interruption.
pub const GAP_MIN: Duration = Duration::from_micros(5);

/// The delay at p99.9 above which a core is reported.
pub const JITTER_MAX: Duration = Duration::from_micros(100);

/// The number of syncs that are timed, and the bytes that are appended before each.
pub const SYNCS: usize = 200;
/// See [`SYNCS`].
pub const SYNC_BYTES: usize = 4096;

/// The median time of a sync above which a disk is reported.
pub const SYNC_TIME_MAX: Duration = Duration::from_millis(2);

/// The microseconds that a core may take to leave a sleep state.
pub const WAKE_UP_US_MAX: u64 = 20;

/// The mean number of interrupts a second from which a device is reported.
pub const INTERRUPTS_PER_SECOND_MIN: f64 = 10.0;
