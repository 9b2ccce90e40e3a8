//! The configuration of a node, and the constants of each subject.
//!
//! Invariant: a value of these types is valid. Code that builds one from text (`cli`) uses the constructors here, so
//! nothing is validated later. Units are the last part of a name.

pub mod anti_entropy;
pub mod background;
pub mod balancing;
pub mod blocking;
pub mod cache;
pub mod capture;
pub mod channels;
pub mod client;
pub mod control;
pub mod coordinator;
pub mod durability;
pub mod engine;
pub mod gossip;
pub mod link;
pub mod local;
mod memory;
pub mod metrics;
pub mod mirror;
pub mod monitor;
pub mod passing;
pub mod process;
pub mod program;
pub mod retired;
pub mod script;
pub mod streaming;
pub mod topology;
pub mod trace;
pub mod tracking;
pub mod turn;
pub mod users;
pub mod work;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroUsize;
use std::time::Duration;

use crate::types::WORKERS_MAX;

pub use coordinator::{CoordinatorConfig, PROMISE_HOLDS_OFF_MS, PROMISES_MAX};
pub use durability::Durability;
pub use gossip::MembershipConfig;
pub use memory::{
    AMPLE_BYTES, CRAMPED_FOR, DEAD_BYTES_MAX_LEAST, DEAD_SHARE_DEFAULT, Eviction, HugePages,
    MEMORY_BYTES_MAX_LEAST, MEMORY_PERCENT_DEFAULT, RESERVE_BYTES_MAX, RESERVE_ON_FULL_DISK_BYTES_MAX,
    RESERVE_SHARE, RESIDENT_BYTES_FREE, RESIDENT_PERCENT_MAX, StoreConfig, buffers, defragmentation,
    huge_pages, purge,
};

/// Default address for clients.
pub const LISTEN_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7400);

/// Default number of shards of the store.
pub const SHARDS_DEFAULT: usize = 4096;

/// Maximum time of busy polling of an event loop, in microseconds.
pub const SPIN_US_MAX: i64 = 1_000_000;

/// Maximum number of requests in one native batch.
pub const BATCH_COUNT_MAX: u32 = 4096;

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

/// Maximum length of a request of an unauthenticated client, in bytes.
pub const UNAUTHENTICATED_REQUEST_BYTES_MAX: usize = 16 << 10;

/// Delay of the reply to a wrong password.
pub const WRONG_PASSWORD_DELAY: Duration = Duration::from_millis(500);

/// Maximum total delay of the replies to wrong passwords from one address. Above it, passwords from that address are
/// refused unchecked, unless it is a loopback address.
pub const WRONG_PASSWORDS_BACKLOG: Duration = Duration::from_secs(10);

/// Maximum number of addresses whose wrong passwords are counted.
pub const WRONG_PASSWORD_ADDRESSES_MAX: usize = 4096;

/// Connections reserved for clients on the node's own machine; at most an eighth of all connections.
pub const LOOPBACK_CONNECTIONS: usize = 16;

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

/// Limits and times of nodes that recover their data.
pub mod recovery {
    use std::time::Duration;

    /// Size of a page, approximately.
    pub const PAGE_BYTES: usize = 64 << 10;
    /// How long a page may take before it is requested again.
    pub const PAGE_TIMEOUT: Duration = Duration::from_millis(500);
    /// Pause before the state of an unreachable source is looked at again.
    pub const RETRY_PAUSE: Duration = Duration::from_millis(1);
    /// Shards of the store in which a worker looks for old cells of the keys that it receives, in one turn.
    pub const LEFTOVER_SHARDS: usize = 8;
}

/// Limits of received messages. They are fixed, because all nodes and clients must agree on them.
pub mod wire {
    use crate::config::topology;

    /// Maximum number of arguments of a request.
    pub const ARGUMENTS_MAX: usize = 1 << 20;

    /// Maximum length of an inline request, in bytes.
    pub const INLINE_BYTES_MAX: usize = 64 << 10;

    /// If no more than this many arguments are missing, a request is parsed further whenever bytes arrive, so that
    /// errors are reported at once. If more are missing, parsing waits until they can have arrived, which limits
    /// repeated work.
    pub const ARGUMENTS_LOOKED_AT: usize = 32;

    /// Maximum length of a control frame, in bytes.
    pub const CONTROL_BYTES_MAX: u32 = 4 << 20;
    const _: () = assert!(CONTROL_BYTES_MAX as u64 >= 2 * topology::MESSAGE_BYTES_MAX);

    /// Maximum number of operations in one acknowledgement.
    pub const ACKNOWLEDGED_MAX: usize = 4096;
}

/// Constants of the store.
pub mod store {
    /// A shard with more slots than this shrinks if fewer than 1/16 of them are used.
    pub const SHRINK_BUCKETS_MIN: usize = 64;

    /// A stored value that grows gets this fraction of its length as spare capacity.
    pub const SPARE_SHARE: usize = 8;

    /// Values of one shard that are freed under one lock; takes about 100 microseconds.
    pub const FREED_AT_ONCE_MAX: u32 = 1024;

    /// Maximum number of shards that are locked to fill one page of results, so that this is quick even if the store is
    /// empty.
    pub const SHARDS_PER_PAGE: usize = 256;

    /// Number of memory domains. Threads in different domains allocate and count cells without contention; further
    /// threads share domains.
    pub const DOMAINS: usize = 16;

    /// From this size on, the store notes where its largest keys are.
    pub const LARGE_BYTES_MIN: usize = 1 << 10;

    /// A search for them ends after so many cells.
    pub const LARGEST_WALKED_MAX: usize = 200_000;

    /// Number of parts in which the cells of the whole store are counted, so that workers rarely write the same one.
    pub const COUNTED_STRIPES: usize = 32;

    /// An event loop tries the lock of a shard so often, with so many pauses of the processor in between: for about 20
    /// microseconds, which is longer than most commands hold it.
    pub const LOCK_TRIES: u32 = 64;
    /// See [`LOCK_TRIES`].
    pub const PAUSES_PER_LOCK_TRY: u32 = 8;
    /// It repeats so many tries in one turn at most, which take about a millisecond.
    pub const LOCK_TRIES_PER_TURN: u64 = 3072;

    /// So many tries may pass the queue of a shard while its next sleeper wakes up. As many short commands take about
    /// as long as that.
    pub const QUEUE_PASSES_MAX: u32 = 1024;

    /// After background work has skipped a shard so often in a row, a thread that may sleep waits for that shard.
    pub const SKIPS_MAX: u8 = 3;
    /// A skipped shard counts as so many slots of a sweep's step.
    pub const SLOTS_PER_SKIP: usize = 32;

    /// A search for keys to evict ends when it has skipped so many taken shards …
    pub const SKIPPED_SHARDS_MAX: u32 = 32;
    /// … and an eviction is blocked after so many such searches in a row that have found nothing.
    pub const BLOCKED_SAMPLES_MAX: u32 = 8;

    /// How often DBSIZE tries to count the keys without a lock.
    pub const COUNT_TRIES: u32 = 16;

    /// To evict more bytes than this can take longer than a millisecond.
    pub const EVICTED_ON_WORKER_BYTES_MAX: usize = 256 << 10;

    /// Bytes of the empty slabs of each size that are kept for reuse.
    pub const IDLE_SLAB_BYTES_MAX: usize = 4 << 20;

    /// Amount by which a domain adjusts the shared memory account.
    pub const LUMP_BYTES: i64 = 64 << 10;
    /// Number of such amounts that a domain may hold unused.
    pub const SPARE_LUMPS_MAX: i64 = 2;
}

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
