//! Limits and times of captures, with which backups and exports read the keys of one moment.

use std::time::Duration;

/// The longest time for which a backup holds the writes of a ring.
pub const HOLD_MAX: Duration = Duration::from_millis(200);

/// The time after which a node ends such a hold by itself, so that this is noticed within [`HOLD_MAX`].
pub const HOLD: Duration = HOLD_MAX.saturating_sub(Duration::from_millis(20));

/// The shortest time from one hold of a node to the next.
pub const HOLD_INTERVAL: Duration = Duration::from_secs(1);
