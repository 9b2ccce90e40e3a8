//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

use annulus_cluster::config::{HEARTBEAT_INTERVAL, SILENCE_MAX};
use annulus_reactor::config::HOUSEKEEPING_INTERVAL;
use annulus_shared::config::LEASE;

// Limits and times of clients that block. Invariant: a lost wake-up, and a waiter whose node is gone, delay other
// waiters by at most a second.

/// How often a worker renews its waiters. It does so in the first round of housekeeping after this time.
pub const RENEWAL_INTERVAL: Duration = Duration::from_millis(450);

const _: () = assert!(LEASE.as_nanos() > RENEWAL_INTERVAL.as_nanos() + HOUSEKEEPING_INTERVAL.as_nanos());

/// … and how often it looks for such waiters.
pub const EXPIRY_INTERVAL: Duration = Duration::from_millis(150);

const _: () =
    assert!(LEASE.as_millis() + EXPIRY_INTERVAL.as_millis() + HOUSEKEEPING_INTERVAL.as_millis() < 1000);

/// Maximum number of keys for which the clients of a node wait. A key counts once for each client.
pub const WAITED_KEYS_MAX: usize = 200_000;

// Limits and times of captures, with which backups and exports read the keys of one moment.

/// Bytes that one request reads from the store, and the most that one reply carries.
pub const PAGE_BYTES: usize = 128 << 10;

/// See [`PAGE_BYTES`].
pub const REPLY_BYTES_MAX: usize = 1 << 20;

// Limits and times of publishing and subscribing. Invariant: all nodes have the same limits, so a node closes the link
// of another one that exceeds them.

/// How long a subscriber waits for other nodes to confirm, and a publisher for room. A link to a node that does not
/// answer is closed before that.
pub const WAIT_MAX: Duration = Duration::from_secs(3);

const _: () = assert!(WAIT_MAX.as_nanos() > SILENCE_MAX.as_nanos() + HEARTBEAT_INTERVAL.as_nanos());

// Constants of a mirror's clients that wait for the primary, or are proxied to it.

/// A request waits this long for a primary, or for the timeout of operations if that is longer. It outlasts a failover.
pub const PRIMARY_WAIT_MIN: Duration = Duration::from_secs(3);

/// How often a worker that gives up serving checks whether its last commands have ended.
pub const ADOPTION_INTERVAL: Duration = Duration::from_millis(1);

/// The forwarding of a former primary's replies ends in any case when the client has got nothing for this long.
pub const ENDING_MAX: Duration = Duration::from_secs(3);

/// How long the reply to CLIENT KILL waits for the other members, and how often it looks for their answers.
pub const KILL_WAIT_MAX: Duration = Duration::from_secs(2);

/// See [`KILL_WAIT_MAX`].
pub const KILL_CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// A session that takes more bytes than these to move is bulky, and so has only `CONNECTION_WAIT_MAX`.
pub const BULKY_SESSION_BYTES: usize = 64 << 10;

// Limits of an event loop's turn. Invariant: fixed, because they depend on CPU caches and not on the deployment.

/// Maximum number of commands of one connection in a turn, so that others are served too.
pub const CONNECTION_COMMANDS_MAX: usize = 512;

/// Maximum number of bytes in one read from a socket.
pub const READ_BYTES: usize = 64 << 10;

/// Input of all sockets that a worker reads before it executes requests.
pub const INPUT_BYTES: usize = 512 << 10;

/// Maximum number of requests of all connections that are collected before they are executed.
pub const REQUESTS_MAX: usize = 512;

const _: () = assert!(INPUT_BYTES >= 2 * READ_BYTES);

/// The cells of so many requests are prefetched at once and that far ahead, and their slots twice as far.
pub const PREFETCHED_REQUESTS: usize = 16;

const _: () = assert!(REQUESTS_MAX >= 2 * PREFETCHED_REQUESTS);

// Limits of work on many keys or long values: per turn and per command.

/// Cost of trying the lock of a shard in vain, in steps.
pub const STEPS_PER_LOCKED_SHARD: usize = 20_000;

/// A helper runs these commands if they concern more keys than this, and so it does a flush of a larger store.
pub const KEYS_ON_WORKER_MAX: usize = 4 << 10;
