//! Limits and times of captures, with which backups and exports read the keys of one moment.

use std::time::Duration;

use crate::config::turn::HOUSEKEEPING_INTERVAL;

/// Maximum number of captures of a node. Each makes every write dearer.
pub const CAPTURES_MAX: usize = 16;

/// The captures, snapshots and copies of a node may together hold this fraction (1/2) of the memory limit, and at
/// least so many bytes.
pub const HELD_SHARE: usize = 2;
/// See [`HELD_SHARE`].
pub const HELD_BYTES_LEAST: usize = 16 << 20;

/// Memory that they have freed is not taken for a waste of the allocator at once: each measurement of the resident
/// memory forgets this fraction of it.
pub const FREED_DECAY_SHARE: usize = 128;

/// The unit in which they read a long value, and in which a writer saves old bytes for them.
pub const VALUE_SEGMENT_BYTES: usize = 64 << 10;

/// What writers save for a capture is kept in pages of this size.
pub const SAVED_PAGE_BYTES: usize = 512 << 10;
const _: () = assert!(SAVED_PAGE_BYTES.is_power_of_two());

/// Memory that is charged for a name, in addition to its bytes.
pub const NAME_BYTES: usize = 40;

/// Bytes that one request reads from the store, and the most that one reply carries.
pub const PAGE_BYTES: usize = 128 << 10;
/// See [`PAGE_BYTES`].
pub const REPLY_BYTES_MAX: usize = 1 << 20;

/// The longest time for which a backup holds the writes of a ring.
pub const HOLD_MAX: Duration = Duration::from_millis(200);

/// The time after which a node ends such a hold by itself, so that this is noticed within [`HOLD_MAX`].
pub const HOLD: Duration = HOLD_MAX.saturating_sub(Duration::from_millis(20));
const _: () = assert!(HOLD.as_nanos() > HOUSEKEEPING_INTERVAL.as_nanos());

/// The shortest time from one hold of a node to the next.
pub const HOLD_INTERVAL: Duration = Duration::from_secs(1);
