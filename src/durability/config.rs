//! Constants of the commit log and of snapshots.

use std::time::Duration;

use annulus_core::config::durability::{RESERVE_BYTES, SNAPSHOT_LEAVES_BYTES};

/// Size of a segment of the commit log. It grows on while the next one is prepared.
pub const SEGMENT_BYTES: u64 = 64 << 20;

/// So many bytes of the log are read at once where its blocks are short.
pub const READ_AHEAD_BYTES: usize = 64 << 10;

/// A snapshot is overdue when the log has more segments than its length needs, by more than this. Each start adds one.
pub const SHORT_SEGMENTS_MAX: u64 = 32;

/// A longer page of a snapshot is written in pieces of this size.
pub const SNAPSHOT_PIECE_BYTES: usize = 1 << 20;

/// Size of a page of a snapshot, approximately. A client may wait for a core while one is written …
pub const SNAPSHOT_PAGE_BYTES_MIN: usize = 64 << 10;

/// … but each one begins by sorting a shard, so it has at least so many bytes for each cell of that.
pub const SNAPSHOT_PAGE_BYTES_PER_CELL: usize = 64;

/// Size of a part of a snapshot, approximately.
pub const PART_BYTES: u64 = 16 << 20;

/// If groups up to this length are synced one by one, zeros are written ahead of them …
pub const SHORT_SYNC_BYTES: u64 = 32 << 10;

/// … as many as the segment has bytes, up to this number.
pub const PREALLOCATED_BYTES_MAX: u64 = 1 << 20;

/// Spares are removed if no segment of the commit log has begun for this long.
pub const SPARES_UNUSED_MAX: Duration = Duration::from_secs(600);

/// By how much a cell may be longer in a file than in memory.
pub const CELL_BYTES_ON_DISK_MORE: u64 = 16;

/// How often the free space is measured, and how long a group that did not fit waits before it is tried again.
pub const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// The free space is also measured whenever the commit log has grown by this much.
pub const SPACE_INTERVAL_BYTES: u64 = 8 << 20;

/// While the disk has ample space, the log may be this many times as long as the outdated parts of the last snapshot.
pub const LOG_PER_OUTDATED: u64 = 2;

const _: () = assert!(PART_BYTES + PART_BYTES / 4 + SNAPSHOT_LEAVES_BYTES < RESERVE_BYTES);
