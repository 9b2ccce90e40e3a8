//! Settings and constants of the commit log and of snapshots.

use std::time::Duration;

pub use crate::types::Durability;

/// How often [`Durability::Interval`] syncs the commit log.
pub const SYNC_INTERVAL: Duration = Duration::from_millis(100);

/// Number of buckets of keys for which the last unsaved change is known. A read waits for another key's change only if
/// its bucket has two keys with such changes.
pub const KEY_BUCKETS: usize = 1 << 15;

/// While a thread has recorded more than this since the disk has taken a group, no value of a client is stored.
/// On a node with all keys the writes wait, and elsewhere they are refused.
pub const UNSAVED_BYTES_MAX: usize = 64 << 20;

/// Beyond so many of these bytes, a connection whose replies wait for the disk runs no further request, and no
/// long write begins. Clients then slow down to the pace of the disk, long before that bound.
pub const CROWDED_BYTES: usize = UNSAVED_BYTES_MAX / 16;

/// The same holds while the replies of so many turns of connections wait on one worker.
pub const HELD_TURNS_MAX: usize = 4096;

/// Size of a segment of the commit log; its last group may exceed it.
pub const SEGMENT_BYTES: u64 = 64 << 20;

/// Size of a page of a backup, approximately.
pub const PAGE_BYTES: usize = 256 << 10;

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

/// If synced groups are shorter than this on average, …
pub const GATHERED_BYTES: u64 = 8 << 10;

/// … although the log grows by so many bytes a second, …
pub const GATHERED_RATE_MIN: u64 = 24 << 20;

/// … the saver pauses so long between them, …
pub const GATHERING_PAUSE: Duration = Duration::from_micros(100);

/// … as long as that keeps this percentage of the throughput.
pub const GATHERING_KEEPS_PERCENT: u64 = 85;

/// The throughput is judged at this interval, …
pub const GATHERING_WINDOW: Duration = Duration::from_millis(100);

/// … and is measured without pauses again after so many of them.
pub const GATHERING_WINDOWS: u32 = 20;

/// Spares are removed if no segment of the commit log has begun for this long.
pub const SPARES_UNUSED_MAX: Duration = Duration::from_secs(600);

/// A snapshot is written when the commit log has become longer than this, and longer than the parts of the last
/// snapshot that are outdated.
pub const LOG_BYTES_MIN: u64 = 256 << 20;

/// While the disk has ample space, the log may be this many times as long as those parts.
pub const LOG_PER_OUTDATED: u64 = 2;

/// A snapshot rests only while it has written this many times what the commit log has grown by since its beginning.
pub const SNAPSHOT_LEAD: u64 = 2;

/// While less space than this is free on the disk, no value of a client is stored.
pub const FREE_BYTES_MIN: u64 = 128 << 20;

/// Space that a node which saves values holds in its reserve, for removals and snapshots on a full disk …
pub const RESERVE_BYTES: u64 = 32 << 20;

/// … the part of it that is kept for the metadata, a restart and `FLUSHALL`, which each node of a cluster holds …
pub const RESERVE_BYTES_LEAST: u64 = 1 << 20;

/// … and how much of it is given up first when a write finds no space.
pub const RESERVE_STEP_BYTES: u64 = 64 << 10;

/// Space that a snapshot leaves free for the commit log.
pub const SNAPSHOT_LEAVES_BYTES: u64 = 4 << 20;

const _: () = assert!(PART_BYTES + PART_BYTES / 4 + SNAPSHOT_LEAVES_BYTES < RESERVE_BYTES);

/// By how much a cell may be longer in a file than in memory.
pub const CELL_BYTES_ON_DISK_MORE: u64 = 16;

/// How often the free space is looked up, and how long a group that did not fit waits before it is tried again.
pub const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// How often a node looks for old files that it need not keep any more.
pub const HISTORY_INTERVAL: Duration = Duration::from_secs(2);

/// The free space is also looked up whenever the commit log has grown by this much.
pub const SPACE_INTERVAL_BYTES: u64 = 8 << 20;

/// A saved version counts as that of a wrong clock if it is further ahead than this, and beyond the clock bound.
pub const VERSION_AHEAD_MIN: Duration = Duration::from_secs(1);

/// How often a starting node logs how much it has loaded.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// How long the thread that writes the commit log sleeps if it is not woken.
pub const IDLE: Duration = Duration::from_millis(100);

/// How often a snapshot that is written looks whether the commit log has been synced as far.
pub const SNAPSHOT_SYNC_PAUSE: Duration = Duration::from_millis(2);

/// Pause before a failed snapshot is tried again.
pub const SNAPSHOT_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// The same if it has found no space, because removals may have made it shorter.
pub const FULL_SNAPSHOT_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Maximum number of threads that load values. Each looks at every key, so more would gain little.
pub const LOADERS_MAX: usize = 8;

/// Bytes that these threads get at once, approximately …
pub const LOAD_BATCH_BYTES: usize = 1 << 20;

/// … and the share of the store's bytes that may wait for them while the next group is read …
pub const LOAD_AHEAD_SHARE: usize = 32;

/// … but at least so many bytes …
pub const LOAD_AHEAD_BYTES_MIN: usize = 3 << 20;

/// … and at most so many.
pub const LOAD_AHEAD_BYTES_MAX: usize = 64 << 20;

/// How often a node that loads its values answers the clients that have connected meanwhile.
pub const LOADING_ANSWER_INTERVAL: Duration = Duration::from_millis(500);
