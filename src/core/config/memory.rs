//! Settings and limits of the store's memory.
//!
//! Invariant: a value of these types is valid.

use std::time::Duration;

use serde::Serialize;

use crate::config::ShardCount;

/// Minimum of `--memory-max`, in bytes.
pub const MEMORY_BYTES_MAX_LEAST: u64 = 16 << 20;

/// The default of `--memory-max` is at most this percentage of the memory that the process may use. The rest is for the
/// other limits and for fragmentation.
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

/// How long coordinators check the free memory of each replica after they have seen that some lack it.
pub const CRAMPED_FOR: Duration = Duration::from_secs(10);
