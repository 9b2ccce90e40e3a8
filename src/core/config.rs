//! The settings of a store, and the constants that several crates use. Units are the last part of a name.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroUsize;
use std::time::Duration;

use serde::Serialize;

use crate::types::WORKERS_MAX;

pub use crate::types::Durability;

/// Default address for clients.
pub const LISTEN_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7400);

/// Default durability of a node with a directory, and of a new cluster.
pub const DURABILITY_DEFAULT: Durability = Durability::Interval;

/// Default number of shards of the store.
pub const SHARDS_DEFAULT: usize = 4096;

/// Maximum time of busy polling of an event loop, in microseconds.
pub const SPIN_US_MAX: i64 = 1_000_000;

/// Number of shards: a power of two from 2 to 2^16.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShardCount(usize);

impl ShardCount {
    /// Returns `None` unless `shards` is a power of two from 2 to 65,536.
    #[must_use]
    pub const fn new(shards: usize) -> Option<Self> {
        if shards.is_power_of_two() && shards >= 2 && shards <= 1 << 16 { Some(Self(shards)) } else { None }
    }

    /// The number of shards.
    #[must_use]
    pub const fn get(self) -> usize {
        self.0
    }
}

impl Default for ShardCount {
    fn default() -> Self {
        Self(SHARDS_DEFAULT)
    }
}

/// Number of workers: 1 to [`WORKERS_MAX`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WorkerCount(NonZeroUsize);

impl WorkerCount {
    /// Returns `None` unless `workers` is from 1 to [`WORKERS_MAX`].
    #[must_use]
    pub fn new(workers: usize) -> Option<Self> {
        NonZeroUsize::new(workers).filter(|workers| workers.get() <= WORKERS_MAX as usize).map(Self)
    }

    /// The possible number that is nearest to `workers`.
    #[must_use]
    pub fn nearest(workers: usize) -> Self {
        Self(NonZeroUsize::new(workers.min(WORKERS_MAX as usize)).unwrap_or(NonZeroUsize::MIN))
    }

    /// The number of workers.
    #[must_use]
    pub const fn get(self) -> usize {
        self.0.get()
    }
}

impl Default for WorkerCount {
    /// One worker for each core that the process may run on, up to [`WORKERS_MAX`].
    fn default() -> Self {
        Self::nearest(std::thread::available_parallelism().map_or(1, NonZeroUsize::get))
    }
}

/// Maximum length of a password, in bytes.
pub const PASSWORD_BYTES_MAX: usize = 512;

/// Delay of the reply to a wrong password.
pub const WRONG_PASSWORD_DELAY: Duration = Duration::from_millis(500);

/// The password of clients: 1 to [`PASSWORD_BYTES_MAX`] bytes. Its `Debug` output does not contain it.
#[derive(Clone, Eq)]
pub struct Password {
    bytes: Box<[u8]>,
    line_break: &'static [u8],
}

impl Password {
    /// Returns `None` if it is empty or too long.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Option<Self> {
        (1..=PASSWORD_BYTES_MAX).contains(&bytes.len()).then(|| Self { bytes: bytes.into(), line_break: b"" })
    }

    /// Records the line break with which the file of the password ends. A client may send it behind the password.
    #[must_use]
    pub fn of_file(self, text: &[u8]) -> Self {
        let line_break = [&b"\r\n"[..], b"\n"].into_iter().find(|end| text.ends_with(end));
        Self { line_break: line_break.unwrap_or_default(), ..self }
    }

    /// That line break; empty if there is none.
    #[must_use]
    pub const fn line_break(&self) -> &[u8] {
        self.line_break
    }

    /// The password itself.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl PartialEq for Password {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl std::fmt::Debug for Password {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Password(hidden)")
    }
}

/// Default address for other nodes.
pub const PEER_LISTEN_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7500);

/// Default number of virtual nodes per node.
pub const VIRTUAL_NODES_DEFAULT: u16 = 256;

/// Versions and times from other nodes that are ahead of this node's clock by more than this are rejected as wrong. It
/// exceeds the highest drift that can be configured.
pub const CLOCK_AHEAD_MAX: Duration = Duration::from_secs(300);

/// After `drift-max-ms` or `operation-timeout-ms` is lowered, the values of expired cells are kept by the old settings
/// for this long. By then, all operations that began with those have ended, also on nodes that learned of the change
/// late.
pub const EXPIRY_SETTINGS_HELD: Duration = Duration::from_secs(120);

const _: () = assert!(EXPIRY_SETTINGS_HELD.as_millis() >= 2 * OPERATION_TIMEOUT_MS_MAX as u128);

/// The zone of nodes for which none is configured.
pub const ZONE_DEFAULT: &str = "default";

/// Default maximum difference by which a new version may be ahead of a replica's clock.
pub const DRIFT_MAX_DEFAULT: Duration = Duration::from_millis(500);

/// Maximum replication factor.
pub const REPLICAS_MAX: usize = 9;

/// Highest maximum length of a value that can be configured, in bytes.
pub const VALUE_BYTES_MAX_BOUND: usize = 512 << 20;

/// Default maximum length of a value, in bytes.
pub const VALUE_BYTES_MAX_DEFAULT: usize = 16 << 20;

/// Longest timeout of an operation that can be configured, in milliseconds.
pub const OPERATION_TIMEOUT_MS_MAX: i64 = 60_000;

/// Maximum length of a key, in bytes.
pub const KEY_BYTES_MAX: usize = 64 << 10;

/// Minimum of `--memory-max`, in bytes.
pub const MEMORY_BYTES_MAX_LEAST: u64 = 16 << 20;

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

// Limits and times of captures, with which backups and exports read the keys of one moment.

/// Maximum number of captures of a node. Each makes every write dearer.
pub const CAPTURES_MAX: usize = 16;

// Limits and times of the control thread.

/// The time in use is slewed by one part in this many.
pub const SLEW_SHARE: u64 = 10;

// Settings and limits of coordinators.

/// Maximum number of ballots that a node has promised and that are unused: 7 MiB in a node of a ring.
pub const PROMISES_MAX: usize = 256 << 10;

/// How long a promise without an accepted value delays plain writes of its key, as the difference of the two versions
/// in milliseconds. Such writes are proposed instead, so that they do not overtake a running consensus round at some
/// replicas.
pub const PROMISE_HOLDS_OFF_MS: u64 = 1000;

// Settings and constants of the commit log and of snapshots.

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

/// Space that a snapshot leaves free for the commit log.
pub const SNAPSHOT_LEAVES_BYTES: u64 = 4 << 20;

/// Pause before a snapshot is tried again that has lacked descriptors or space; removals may have made it shorter.
pub const FULL_SNAPSHOT_RETRY_PAUSE: Duration = Duration::from_secs(5);

// Limits and times of collapsing memory into huge pages.

/// A new pass starts when resident memory has changed by this fraction (1/16).
pub const REPORTED_SHARE: u64 = 16;

/// Pause between two ranges. Requests that need a range wait while the kernel collapses it.
pub const HUGE_PAGE_PAUSE: Duration = Duration::from_millis(10);

/// The advice of Linux that collapses pages into a huge one. The bindings have it only for the GNU C library.
pub const MADV_COLLAPSE: std::ffi::c_int = 25;

// Limits and times of links between nodes.

/// Messages with values of at least this length are sent in chunks, and their values are shared instead of copied.
pub const LONG_VALUE_BYTES_MIN: usize = 64 << 10;

// Reads without locks: the memory that writers keep for such readers, and how often a reader tries.

/// How often a read of several keys begins without locks, before it takes them.
pub const UNLOCKED_TRIES: u32 = 3;

// Limits of the comparison by which a page leaves out cells that its receiver holds.

/// Maximum number of digests in a request.
pub const SPAN_DIGESTS_MAX: usize = 512;

// Limits of an event loop's turn.

/// Slots that one step of the expiry sweep examines, approximately: tens of microseconds.
pub const SWEEP_SLOTS: usize = 8 << 10;

/// The sweep continues if more than one in this many examined slots had expired.
pub const SWEEP_YIELD_MIN: u64 = 16;
