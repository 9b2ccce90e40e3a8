//! The settings of a store, and the constants that the store shares with other crates.
//!
//! Invariant: a constant is in the `config` of the highest crate that all its users depend on, so that a change of it
//! rebuilds little. Units are the last part of a name.

pub mod capture;
pub mod control;
pub mod coordinator;
pub mod durability;
pub mod huge_pages;
pub mod link;
mod memory;
pub mod retired;
pub mod streaming;
pub mod turn;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroUsize;
use std::time::Duration;

use crate::types::WORKERS_MAX;

pub use crate::types::Durability;
pub use memory::{
    AMPLE_BYTES, CRAMPED_FOR, DEAD_BYTES_MAX_LEAST, DEAD_SHARE_DEFAULT, Eviction, HugePages,
    MEMORY_BYTES_MAX_LEAST, MEMORY_PERCENT_DEFAULT, RESERVE_BYTES_MAX, RESERVE_ON_FULL_DISK_BYTES_MAX,
    RESERVE_SHARE, RESIDENT_BYTES_FREE, RESIDENT_PERCENT_MAX, StoreConfig,
};

/// Default address for clients.
pub const LISTEN_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7400);

/// Default durability of a node with a directory, and of a new cluster.
pub const DURABILITY_DEFAULT: Durability = Durability::Interval;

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
