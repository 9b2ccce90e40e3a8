//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

/// A longer lifetime counts as this one, which is about 10,000 years. Some later times have special meanings.
pub const LIFETIME_MAX: Duration = Duration::from_secs(10_000 * 365 * 86_400);

/// A page of a scan ends after about so many keys, …
pub const PAGE_KEYS: usize = 1024;

/// … or bytes.
pub const PAGE_BYTES: usize = 1 << 20;

/// Writers help to sweep while more than one of so many keys has expired, which keeps far below twice the live keys.
pub const URGENT_YIELD: u64 = 4;

/// How long a `fork` or the thread of an engine sleeps before it looks for the other again.
pub const FORK_PAUSE: Duration = Duration::from_micros(200);

/// The least patience after a further run of a computation has overtaken the first one.
pub const PATIENCE_MIN: Duration = Duration::from_millis(1);
