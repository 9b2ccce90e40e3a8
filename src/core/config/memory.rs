//! Settings and limits of the store's memory.
//!
//! Invariant: as in [`config`](super), a value of these types is valid.

use std::time::Duration;

use serde::Serialize;

use crate::config::ShardCount;

/// Minimum of `--memory-max`, in bytes.
pub const MEMORY_BYTES_MAX_LEAST: u64 = 16 << 20;

/// Default of `--memory-max` as a percentage of the memory that the process may use. The rest is for dead cells,
/// buffers and fragmentation.
pub const MEMORY_PERCENT_DEFAULT: u64 = 60;

/// If the resident memory of values exceeds this percentage of `--memory-max`, the effective limit is lowered by the
/// allocator's unused memory.
pub const RESIDENT_PERCENT_MAX: i64 = 122;
/// Resident memory for stacks, histograms and the like, which does not lower the limit.
pub const RESIDENT_BYTES_FREE: i64 = 16 << 20;

/// Minimum of the limit for dead cells, in bytes.
pub const DEAD_BYTES_MAX_LEAST: u64 = 1 << 20;

/// The default limit for dead cells, in addition to `--memory-max`, is that setting divided by this.
pub const DEAD_SHARE_DEFAULT: i64 = 4;

/// The reserve for writes that drain a full node, in addition to `--memory-max`, is that setting divided by this, …
pub const RESERVE_SHARE: i64 = 16;
/// … at most this many bytes, …
pub const RESERVE_BYTES_MAX: i64 = 256 << 20;
/// … and at most this many while the disk is full.
pub const RESERVE_ON_FULL_DISK_BYTES_MAX: i64 = 8 << 20;

/// While less memory than this is free, a coordinator asks the replicas for room before each change of a key.
pub const AMPLE_BYTES: i64 = 256 << 10;

/// Which keys a node may remove at its memory limit to make room for a write.
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
#[derive(Serialize, Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Eviction {
    /// None: the write is refused.
    #[default]
    #[cfg_attr(feature = "cli", value(name = "noeviction"))]
    #[serde(rename = "noeviction")]
    Never,
    /// All keys, the least used ones first.
    #[cfg_attr(feature = "cli", value(name = "allkeys"))]
    #[serde(rename = "allkeys")]
    All,
    /// Only keys with an expiry time, the least used ones first.
    #[cfg_attr(feature = "cli", value(name = "volatile"))]
    #[serde(rename = "volatile")]
    Volatile,
}

impl Eviction {
    /// All policies, by number.
    pub const ALL: [Self; 3] = [Self::Never, Self::All, Self::Volatile];

    /// The policy of this name, in upper or lower case. Redis's policies differ in the order in
    /// which keys go; here each of them has the same one.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Some(match &*name.to_ascii_lowercase() {
            "noeviction" => Self::Never,
            "allkeys" | "allkeys-lru" | "allkeys-lfu" | "allkeys-random" => Self::All,
            "volatile" | "volatile-lru" | "volatile-lfu" | "volatile-random" | "volatile-ttl" => {
                Self::Volatile
            }
            _ => return None,
        })
    }

    /// The name that CONFIG GET maxmemory-policy returns.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Never => "noeviction",
            Self::All => "allkeys",
            Self::Volatile => "volatile",
        }
    }
}

/// Configuration of the store.
#[derive(Clone, Debug, Default)]
pub struct StoreConfig {
    /// Number of shards.
    pub shards: ShardCount,
    /// Seed of the key hash; equal in the whole cluster.
    pub hash_seed: u64,
    /// Maximum memory of values and tables; `None` means no limit.
    pub memory_bytes_max: Option<u64>,
    /// Maximum memory of dead cells, in addition to that; by default that divided by [`DEAD_SHARE_DEFAULT`].
    pub dead_bytes_max: Option<u64>,
    /// Which keys may be removed at the memory limit.
    pub eviction: Eviction,
}

/// Returning memory to the system.
pub mod purge {
    use std::time::Duration;

    /// Interval at which the process's memory is measured while it, or its unused part, changes by at least
    /// [`CHANGE_BYTES_MIN`]. Writes between two measurements may exceed the limit.
    pub const MEASURING_PAUSE_MIN: Duration = Duration::from_millis(20);
    /// See [`MEASURING_PAUSE_MIN`].
    pub const CHANGE_BYTES_MIN: u64 = 1 << 20;
    /// The longest interval, while nothing changes.
    pub const MEASURING_PAUSE_MAX: Duration = Duration::from_millis(500);
    /// The same while half of the limit is resident. Clients can replace 100 MiB within the longer one.
    pub const MEASURING_PAUSE_NEAR_LIMIT: Duration = Duration::from_millis(40);
    /// A worker purges its heap when its unused memory has changed by at least this.
    pub const GROWTH_BYTES_MIN: u64 = 4 << 20;
    /// Number of purges after such a change, because blocks that other threads free are collected with a delay.
    pub const LAST_LOOKS: u32 = 50;
    /// Pause between two purges, as a multiple of the time that the last one took, …
    pub const TIME_SHARE: u32 = 5;
    /// … with this minimum …
    pub const PAUSE_MIN: Duration = Duration::from_millis(10);
    /// … and this maximum.
    pub const PAUSE_MAX: Duration = Duration::from_millis(200);
    /// Delay before free parts of a segment in use are returned. Mostly the rest of the segment becomes free as well,
    /// and event loops need not return the parts one by one.
    pub const SEGMENT_DELAY_MS: std::ffi::c_long = 1000;
    /// Cells that the background thread frees in one step, approximately. Small steps let workers keep up: each of
    /// these cells costs the worker that allocated it a cache miss.
    pub const STEP_CELLS: usize = 16 << 10;
    /// Bytes that it frees in one step.
    pub const STEP_BYTES: usize = 4 << 20;
    /// Maximum number of steps. Steps become larger for more cells.
    pub const STEPS_MAX: usize = 128;
    /// Pause between steps, repeated while workers have not caught up, …
    pub const STEP_PAUSE: Duration = Duration::from_millis(10);
    /// … at most this often.
    pub const STEP_PAUSES_MAX: u32 = 50;
    /// Number of freed mappings that wait to be reused or released. If there are more, the thread that frees one
    /// releases the shortest.
    pub const RETIRED_MAX: usize = 64;
    /// So many bytes of them are kept for reuse, …
    pub const RETIRED_BYTES_KEPT: usize = 48 << 20;
    /// … each for this long.
    pub const RETIRED_FOR: Duration = Duration::from_millis(500);
}

/// Emptying sparse slabs by moving their cells.
pub mod defragmentation {
    use std::time::Duration;

    /// A slab is sparse if its holes are at least its touched bytes divided by this.
    pub const SPARSE_SHARE: u32 = 10;
    /// A pass is worthwhile if the holes of all slabs exceed their used bytes divided by this, …
    pub const HOLE_SHARE: u64 = 6;
    /// … and this many bytes.
    pub const HOLE_BYTES_MIN: u64 = 2 << 20;
    /// It begins at once if the holes have grown since the last pass by the used bytes divided by this, and by
    /// [`HOLE_BYTES_MIN`].
    pub const GROWTH_SHARE: u64 = 16;
    /// Otherwise it begins only if the last pass has moved or skipped something, and after this pause, …
    pub const PAUSE_MIN: Duration = Duration::from_millis(250);
    /// … which doubles up to this after each pass that has gained less than [`HOLE_BYTES_MIN`].
    pub const PAUSE_MAX: Duration = Duration::from_secs(16);
    /// The shortest interval at which the slabs are measured.
    pub const MEASURING_PAUSE: Duration = Duration::from_millis(100);
    /// Slots that are visited under one lock of a shard, at most.
    pub const STEP_SLOTS: usize = 64;
    /// The lock is also released after this many bytes were moved. Each cell counts as at least a sixteenth of them,
    /// because it may be the last of a slab, whose memory is then returned to the system.
    pub const STEP_BYTES: usize = 128 << 10;
    /// The rest of a shard is skipped after so many steps in a row have found a lock taken.
    pub const TRIES_MAX: u32 = 4;
}

/// When memory is backed by huge pages.
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
#[derive(Serialize, Clone, Copy, PartialEq, Eq, Default, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum HugePages {
    /// Never.
    Never,
    /// In the background, when memory is filled and no longer grows.
    #[default]
    Later,
    /// On first access; a write may then wait for milliseconds.
    Always,
}

impl HugePages {
    /// The setting of this name, in upper or lower case. `true` and `false` are from when the option was a flag.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Some(match &*name.to_ascii_lowercase() {
            "never" | "false" => Self::Never,
            "later" => Self::Later,
            "always" | "true" => Self::Always,
            _ => return None,
        })
    }
}

/// Limits and times of collapsing memory into huge pages.
pub mod huge_pages {
    use std::time::Duration;

    /// Minimum resident memory for collapsing, in bytes.
    pub const RESIDENT_BYTES_MIN: u64 = 64 << 20;
    /// Interval between two measurements of resident memory.
    pub const LOOK_INTERVAL: Duration = Duration::from_secs(1);
    /// Maximum growth within an interval during which pages are collapsed.
    pub const GROWTH_BYTES_MAX: u64 = 4 << 20;
    /// A new pass starts when resident memory has changed by this fraction (1/16).
    pub const TOLD_SHARE: u64 = 16;
    /// Minimum number of resident small pages in a range, of 512.
    pub const SMALL_PAGES_MIN: usize = 504;
    /// Pause between two ranges. Requests that need a range wait while the kernel collapses it.
    pub const PAUSE: Duration = Duration::from_millis(10);
    /// If the call takes less time, the range was a huge page already.
    pub const MOVED_MIN: Duration = Duration::from_micros(50);
}

/// How long coordinators check the free memory of each replica after they have seen that some lack it.
pub const CRAMPED_FOR: Duration = Duration::from_secs(10);

/// Limits of the buffers of clients' connections. Their total is limited by a setting of the node, `buffered_bytes_max`
/// in [`Limits`](super::Limits).
pub mod buffers {
    /// An input buffer that has grown larger is not reused.
    pub const INPUT_KEPT_BYTES_MAX: usize = 64 << 10;

    /// Room is reserved for at most this many times the bytes that have arrived. Reserved room uses no memory until it
    /// is filled.
    pub const ROOM_FACTOR: usize = 16;

    /// So much more may always be reserved.
    pub const ROOM_BYTES_LEAST: usize = 256 << 10;

    /// If so many bytes of an argument are still to come, they are read into the connection's own buffer, …
    pub const LONG_ARGUMENT_BYTES_MIN: usize = 16 << 10;

    /// … with at most so many behind it: enough for the options of its command, and for the head of the next one.
    pub const TRAILING_BYTES: usize = 1 << 10;

    /// Maximum number of slices in one vectored write.
    pub const SLICES_MAX: usize = 32;

    /// An output buffer that has grown larger is not kept for the next turn.
    pub const OUTPUT_KEPT_BYTES_MAX: usize = 256 << 10;

    /// Minimum length of a value that a growing reply refers to instead of copying.
    pub const SET_ASIDE_BYTES_MIN: usize = 256 << 10;

    /// Capacity kept for references to long values.
    pub const KEPT_SHARED_MAX: usize = 64;

    /// Written bytes are removed from the front of a buffer only if there are at least this many.
    pub const COMPACTED_BYTES_MIN: usize = 64 << 10;

    /// Capacity kept between turns for arguments and bytes of inline commands.
    pub const KEPT_ARGUMENTS_MAX: usize = 64 << 10;

    /// Maximum length of any outcome without a value. The reply to a batch always has room for one.
    pub const OUTCOME_BYTES_MAX: usize = 128;
}
