//! The limits and times that several files use. Units are the last part of a name.

use annulus_core::config::RESIDENT_PERCENT_MAX;

// The bound of touching memory ahead.

/// Memory is touched ahead while less than one of so many bytes of the limit is resident and unused.
pub const UNUSED_SHARE: u64 = 10;

const _: () = assert!(2 * 100 / UNUSED_SHARE <= RESIDENT_PERCENT_MAX.unsigned_abs() - 100);

// Precision of latency histograms, and limits of the HTTP endpoint.

/// Connections of the HTTP endpoint at a time.
pub const HTTP_CONNECTIONS_MAX: usize = 64;

/// Pages of the console that are updated at a time.
pub const WATCHERS_MAX: usize = 16;
