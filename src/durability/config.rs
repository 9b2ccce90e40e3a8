//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

use annulus_core::config::{RESERVE_BYTES, SNAPSHOT_LEAVES_BYTES};

/// Size of a segment of the commit log. It grows on while the next one is prepared.
pub const SEGMENT_BYTES: u64 = 64 << 20;

/// Size of a part of a snapshot, approximately.
pub const PART_BYTES: u64 = 16 << 20;

/// How often the free space is measured, and how long a group that did not fit waits before it is tried again.
pub const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// The free space is also measured whenever the commit log has grown by this much.
pub const SPACE_INTERVAL_BYTES: u64 = 8 << 20;

const _: () = assert!(PART_BYTES + PART_BYTES / 4 + SNAPSHOT_LEAVES_BYTES < RESERVE_BYTES);

/// A snapshot is overdue when the log has more segments than its length needs, by more than this. Each start adds one.
pub const SHORT_SEGMENTS_MAX: u64 = 32;
