//! Settings and constants of the commit log and of snapshots.

use std::time::Duration;

/// The log writer pauses between synced groups if they are shorter than this on average.
pub const GATHERED_BYTES: u64 = 8 << 10;

/// The log writer pauses between groups only while the log grows by so many bytes a second.
pub const GATHERED_RATE_MIN: u64 = 24 << 20;

/// How long the log writer pauses between short synced groups.
pub const GATHERING_PAUSE: Duration = Duration::from_micros(100);

/// The pauses go on as long as they keep this percentage of the throughput.
pub const GATHERING_KEEPS_PERCENT: u64 = 85;

/// The throughput is judged at this interval, …
pub const GATHERING_WINDOW: Duration = Duration::from_millis(100);

/// … and is measured without pauses again after so many of them.
pub const GATHERING_WINDOWS: u32 = 20;

/// A snapshot rests only while it has written this many times what the commit log has grown by since its beginning.
pub const SNAPSHOT_LEAD: u64 = 2;

/// How often a node looks for old files that it need not keep any more.
pub const HISTORY_INTERVAL: Duration = Duration::from_secs(2);

/// A history whose limits are not known may grow to at least this size, if the disk has twice as much free.
pub const ASSUMED_HISTORY_BYTES_MIN: u64 = 1 << 30;

/// How often a starting node logs how much it has loaded.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// An event loop writes up to so many bytes to the log in a turn, which takes a small part of its millisecond.
pub const SHORT_GROUP_BYTES: u64 = 128 << 10;

/// A write is slow if it takes longer than this, …
pub const SLOW_WRITE: Duration = Duration::from_millis(1);

/// … plus the time that its bytes take at this rate.
pub const QUICK_BYTES_PER_MICROSECOND: u64 = 200;

/// The loops then leave the disk to the log writer for so many times as long, …
pub const SLOW_WRITE_REST_FACTOR: u32 = 10;

/// … up to this time.
pub const SLOW_WRITE_REST_MAX: Duration = Duration::from_secs(60);

/// Behind a sync that has taken so long, at most a segment's bytes are acknowledged.
pub const HUNG_SYNC: Duration = Duration::from_secs(5);

/// How long the log writer sleeps if it is not woken.
pub const IDLE: Duration = Duration::from_millis(100);

/// The same for a thread that is woken for all its work.
pub const LONG_IDLE: Duration = Duration::from_secs(60);

/// How often the thread `files` looks for work.
pub const TICK: Duration = Duration::from_secs(1);

/// How often the thread `files` looks for the end of a snapshot or a check.
pub const BUSY_TICK: Duration = Duration::from_millis(20);

/// How often the log writer looks whether the space on the disk was measured, if it waits for that.
pub const MEASUREMENT_PAUSE: Duration = Duration::from_millis(1);

/// How often a snapshot that is written looks whether the commit log has been synced as far.
pub const SNAPSHOT_SYNC_PAUSE: Duration = Duration::from_millis(2);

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
