//! Limits and times of clients that block.

use std::time::Duration;

/// The pause after a try that the cluster has refused. It doubles with each further refusal …
pub const REFUSAL_PAUSE_MIN: Duration = Duration::from_millis(10);

/// … up to this.
pub const REFUSAL_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Memory that is charged to a connection for each key that it waits for, in addition to the key.
pub const WAITED_KEY_BYTES: usize = 256;

/// In a ring, a blocking pop looks at its further keys together if they are at least so many, and at most at so many.
pub const LOOKS_MIN: usize = 3;
/// See [`LOOKS_MIN`].
pub const LOOKS_MAX: usize = 256;
