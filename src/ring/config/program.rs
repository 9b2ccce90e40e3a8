//! Limits of programs (transactions and scripts), and the timing of transactions in a cluster.

use std::time::Duration;

/// How long a program may run on a worker in a cluster before it counts as large, in tenths of the operation timeout.
/// It is below the time after which a proposer counts as hanging.
pub const TIME_MAX_TENTHS: u32 = 2;
const _: () = assert!(TIME_MAX_TENTHS < annulus_cluster::config::link::UNANSWERED_TENTHS);

/// How long the other nodes of a cluster can find a script that was sent with EVAL.
pub const EVALUATED_SCRIPT_LIFETIME: Duration = Duration::from_secs(3600);

/// A worker offers so many bytes of such scripts in that time, and at most this share of the memory limit.
pub const EVALUATED_SCRIPT_BYTES_MAX: u64 = 16 << 20;
/// See [`EVALUATED_SCRIPT_BYTES_MAX`].
pub const EVALUATED_SCRIPT_SHARE: u64 = 256;

/// A home takes no further program while it has so many of other workers, or so many bytes of them.
pub const VISITORS_MAX: usize = 16 << 10;
/// See [`VISITORS_MAX`].
pub const VISITOR_BYTES_MAX: usize = 16 << 20;

/// The pause between two looks for overdue locks is at least this for each lock of the node.
pub const LOOK_PAUSE_PER_LOCK: Duration = Duration::from_micros(20);

/// Maximum number of requests in the command batch of a connection, and the bytes from which no further one is added.
pub const BATCHED_REQUESTS_MAX: usize = 2 * BATCHED_COMMANDS_MAX;
/// See [`BATCHED_REQUESTS_MAX`].
pub const COMMAND_BATCH_BYTES_MAX: usize = 256 << 10;

/// Maximum number of the requests of a command batch that share a program.
pub const BATCHED_COMMANDS_MAX: usize = 512;

/// A longer command of a string, or a longer message, runs by itself.
pub const JOINING_REQUEST_BYTES_MAX: usize = 16 << 10;

/// So many of the following requests decide whether the commands of strings and messages join a command batch.
pub const OUTLOOK_REQUESTS_MAX: usize = 256;
/// Requests join a command batch only if at least so many of those that follow would have to wait for an earlier one.
pub const STALLS_MIN: u32 = 8;
/// Requests join a command batch only if at least one in so many would have to wait.
pub const STALL_EVERY_MAX: u32 = 3;

/// Bytes of replies after which the further reads of a command batch wait for the next round trip.
pub const COMMAND_BATCH_REPLY_BYTES_MAX: usize = 1 << 20;

/// The requests of a command batch run as one transaction if they change their key as often as the worker has batches,
/// within these bounds.
pub const COMMAND_BATCH_ACROSS_KEYS_LEAST: usize = 6;
/// See [`COMMAND_BATCH_ACROSS_KEYS_LEAST`].
pub const COMMAND_BATCH_ACROSS_KEYS_MIN: usize = 32;
