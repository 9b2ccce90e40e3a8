//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

/// How long the log writer pauses between short synced groups.
pub const GATHERING_PAUSE: Duration = Duration::from_micros(100);

/// An event loop writes up to so many bytes to the log in a turn, which takes a small part of its millisecond.
pub const SHORT_GROUP_BYTES: u64 = 128 << 10;

/// How often the thread `files` looks for work.
pub const TICK: Duration = Duration::from_secs(1);
