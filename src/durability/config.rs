//! Constants of the commit log and of snapshots.

use annulus_core::config::durability::{RESERVE_BYTES, SNAPSHOT_LEAVES_BYTES};

/// Size of a segment of the commit log; its last group may exceed it.
pub const SEGMENT_BYTES: u64 = 64 << 20;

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

const _: () = assert!(PART_BYTES + PART_BYTES / 4 + SNAPSHOT_LEAVES_BYTES < RESERVE_BYTES);
