//! Settings and constants of the commit log and of snapshots.

use std::time::Duration;

/// How often `Durability::Interval` syncs the commit log.
pub const SYNC_INTERVAL: Duration = Duration::from_millis(100);

/// A snapshot is written when the commit log has become longer than this, and longer than the parts of the last
/// snapshot that are outdated.
pub const LOG_BYTES_MIN: u64 = 256 << 20;

/// While less space than this is free on the disk, no value of a client is stored.
pub const FREE_BYTES_MIN: u64 = 128 << 20;

/// Space that a node which saves values holds in its reserve, for removals and snapshots on a full disk.
pub const RESERVE_BYTES: u64 = 32 << 20;

/// The part of the disk's reserve that is kept for the metadata, a restart and `FLUSHALL`. Each node of a cluster holds
/// it.
pub const RESERVE_BYTES_LEAST: u64 = 1 << 20;

/// How much of the reserve is given up first when a write finds no space.
pub const RESERVE_STEP_BYTES: u64 = 64 << 10;

/// Space that a snapshot leaves free for the commit log.
pub const SNAPSHOT_LEAVES_BYTES: u64 = 4 << 20;

/// Pause before a failed snapshot is tried again.
pub const SNAPSHOT_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// Pause before a snapshot is tried again that has lacked descriptors or space; removals may have made it shorter.
pub const FULL_SNAPSHOT_RETRY_PAUSE: Duration = Duration::from_secs(5);
