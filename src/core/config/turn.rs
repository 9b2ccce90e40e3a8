//! Limits of an event loop's turn.
//!
//! Invariant: fixed, because they depend on CPU caches and not on the deployment.

use std::time::Duration;

/// Number of requests by which a key's slot, and then its cell, is prefetched: about the number of outstanding cache
/// misses of a core. Values from 8 to 64 measured the same.
pub const SLOTS_AHEAD: usize = 16;
/// See [`SLOTS_AHEAD`].
pub const CELLS_AHEAD: usize = SLOTS_AHEAD / 2;
/// Maximum number of commands of one connection in a turn, so that others are served too.
pub const CONNECTION_COMMANDS_MAX: usize = 512;
/// Maximum number of bytes in one read from a socket.
pub const READ_BYTES: usize = 64 << 10;
/// The first connection of a turn that sends a long argument may have so many read.
pub const LONG_READ_BYTES: usize = 512 << 10;
/// Maximum number of reply bytes written to one socket in a turn, so that others are served too.
pub const WRITTEN_BYTES: usize = 1 << 20;
/// Total number of written bytes above which each further socket gets only [`WRITTEN_BYTES_LEAST`].
pub const ALL_WRITTEN_BYTES: usize = 8 << 20;
/// See [`ALL_WRITTEN_BYTES`].
pub const WRITTEN_BYTES_LEAST: usize = 16 << 10;
/// Input of all sockets that a worker reads before it executes requests.
pub const INPUT_BYTES: usize = 512 << 10;
/// Maximum number of kernel events per call.
pub const EVENTS: usize = 256;
/// Interval at which deadlines are checked and expired cells removed.
pub const HOUSEKEEPING_INTERVAL: Duration = Duration::from_millis(100);
/// A worker whose loop has made no turn for so long is stuck.
pub const STUCK_AFTER: Duration = Duration::from_secs(10);
/// The workers are looked at at least this often. Of a longer gap, only twice this time counts.
pub const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of requests of all connections that are collected before they are executed.
pub const REQUESTS_MAX: usize = 512;
/// Maximum size of the keys in a page of a scan, approximately.
pub const PAGE_KEY_BYTES: usize = 1 << 20;
/// Maximum number of keys that a page of a scan visits, whatever `COUNT` says.
pub const PAGE_KEYS_MAX: usize = 100_000;
/// Slots that one step of the expiry sweep examines, approximately: tens of microseconds.
pub const SWEEP_SLOTS: usize = 8 << 10;
/// The sweep continues if more than one in this many examined slots had expired.
pub const SWEEP_YIELD_MIN: u64 = 16;
/// Maximum duration of a sweep before it pauses …
pub const SWEEP_TIME_MAX: Duration = Duration::from_millis(1);
/// … for at least this long, and longer if the budget for background work says so.
pub const SWEEP_PAUSE: Duration = Duration::from_millis(1);
/// Interval at which the store is checked for a shard with far more cells than the others.
pub const SHARDS_INTERVAL: Duration = Duration::from_secs(10);
/// A shard is logged if it holds this many times the mean and at least [`SHARD_CELLS_MIN`] cells.
pub const SHARD_EXCESS: usize = 16;
/// See [`SHARD_EXCESS`].
pub const SHARD_CELLS_MIN: usize = 1024;
/// How long a stopping worker waits for clients to read their replies.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// In a ring, how long it then works on the programs for which it is a home. They take seconds if they contend on a
/// slow network.
pub const VISITORS_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long it then works on the proposals of other nodes, …
pub const PROPOSALS_WAIT_MAX: Duration = Duration::from_secs(1);
/// … and waits for those nodes to close their links.
pub const GOODBYE_WAIT_MAX: Duration = Duration::from_millis(250);
/// A connection with a final error is closed after the client has sent nothing for this long …
pub const HALF_CLOSED_SILENCE: Duration = Duration::from_millis(500);
/// … and at the latest after this time.
pub const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(2);
/// Capacity of a worker's mailbox.
pub const MAILBOX_MESSAGES: usize = 1024;
/// Time of a turn for TLS handshakes, if the turn has little other work …
pub const HANDSHAKES_TIME_MIN: Duration = Duration::from_millis(1);
/// … and if it has much.
pub const HANDSHAKES_TIME_MAX: Duration = Duration::from_millis(10);
/// Maximum number of connections accepted in a turn.
pub const ACCEPTED_MAX: usize = 64;
/// Maximum number of spare buffers of each kind.
pub const SPARES_MAX: usize = 64;
/// Number of housekeeping rounds in which the deadlines of all connections are checked once.
pub const DEADLINE_ROUNDS: usize = 8;

const _: () = assert!(INPUT_BYTES >= 2 * READ_BYTES);
const _: () = assert!(REQUESTS_MAX >= SLOTS_AHEAD && CELLS_AHEAD < SLOTS_AHEAD);

/// Number of keys of one command whose cells are prefetched.
pub const KEYS_AHEAD: usize = 16;

/// The same for a native batch.
pub const BATCH_KEYS_AHEAD: usize = 32;

/// If the slow log's threshold is below this, in microseconds, every command is timed; otherwise only those that can
/// take this long.
pub const TIMES_ALL_BELOW_US: i64 = 1_000;

/// Maximum number of pipelined commands on collections that run as one program.
pub const SERIES_COMMANDS_MAX: usize = 32;

/// Such a series has so few keys that at most one in so many meets that of another worker in a shard.
pub const SERIES_MEET_ONE_IN: usize = 16;

/// Maximum length of their requests. The buffers of such a program are kept for the next one.
pub const SERIES_BYTES_MAX: usize = 4000;
