//! Limits of an event loop's turn.
//!
//! Invariant: fixed, because they depend on CPU caches and not on the deployment.

use std::time::Duration;

/// Maximum number of commands of one connection in a turn, so that others are served too.
pub const CONNECTION_COMMANDS_MAX: usize = 512;
/// Maximum number of bytes in one read from a socket.
pub const READ_BYTES: usize = 64 << 10;
/// The first connection of a turn that sends a long argument may have so many read.
pub const LONG_READ_BYTES: usize = 512 << 10;
/// Input of all sockets that a worker reads before it executes requests.
pub const INPUT_BYTES: usize = 512 << 10;
/// Maximum number of requests of all connections that are collected before they are executed.
pub const REQUESTS_MAX: usize = 512;
/// Number of the declared keys of a script that are prefetched while earlier requests run.
pub const DECLARED_KEYS_AHEAD: usize = 4;
/// The length from which one request of a pipeline is blamed for a lap, if it has most of the bytes.
pub const BLAMED_REQUEST_BYTES_MIN: usize = 16 << 10;
/// Interval of housekeeping on a worker without connections, while its node has no clients and its store …
pub const RESTING_INTERVAL: Duration = Duration::from_millis(250);
/// … has stood still for so long. The settler has then looked at its shards again.
pub const RESTING_AFTER: Duration = Duration::from_secs(2);
/// Interval at which the store is checked for a shard with far more cells than the others.
pub const SHARDS_INTERVAL: Duration = Duration::from_secs(10);
/// A shard is logged if it holds this many times the mean and at least [`SHARD_CELLS_MIN`] cells.
pub const SHARD_EXCESS: usize = 16;
/// See [`SHARD_EXCESS`].
pub const SHARD_CELLS_MIN: usize = 1024;
/// A polling worker looks for requests after so much housekeeping, unless its clients have just had more time.
pub const SLICE_MIN: Duration = Duration::from_micros(5);
/// Slots that a step of its sweeps examines. A step still takes a whole shard.
pub const SLICED_SWEEP_SLOTS: usize = 256;
/// How long a worker leaves a group open for the work that follows from its writes.
pub const GROUP_OPEN_MAX: Duration = Duration::from_millis(1);
/// Number of housekeeping rounds in which the deadlines of all connections are checked once.
pub const DEADLINE_ROUNDS: usize = 8;

const _: () = assert!(INPUT_BYTES >= 2 * READ_BYTES);
/// The cells of so many requests are prefetched at once and that far ahead, and their slots twice as far.
pub const PREFETCHED_REQUESTS: usize = 16;

const _: () = assert!(REQUESTS_MAX >= 2 * PREFETCHED_REQUESTS);

/// Maximum number of pipelined commands on one collection that run as one program.
pub const BATCHED_COMMANDS_MAX: usize = 32;

/// Maximum length of their requests. The buffers of such a program are kept for the next one.
pub const COMMAND_BATCH_BYTES_MAX: usize = 4000;
