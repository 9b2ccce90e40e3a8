//! Constants of the mirror layout.

use std::time::Duration;

/// Maximum number of members. Further nodes follow without counting.
pub const MEMBERS_MAX: usize = 5;

/// For so long after it has sent a heartbeat that a majority answers, a primary answers reads by itself.
pub const LEASE: Duration = Duration::from_millis(250);

/// While more bytes than these are not committed, a primary makes no further group, and its clients slow down.
pub const UNCOMMITTED_BYTES_MAX: usize = 16 << 20;

/// The same holds while more bytes than these wait for the own disk. A follower then reads no further group.
pub const UNWRITTEN_BYTES_MAX: usize = 64 << 20;
