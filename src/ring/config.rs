//! The limits and times that several files use. Units are the last part of a name.

use annulus_cluster::config::UNANSWERED_TENTHS;

/// How long a program may run on a worker in a cluster before it counts as large, in tenths of the operation timeout.
/// It is below the time after which a proposer counts as hanging.
pub const TIME_MAX_TENTHS: u32 = 2;

const _: () = assert!(TIME_MAX_TENTHS < UNANSWERED_TENTHS);

/// Maximum number of requests in the command batch of a connection, and the bytes from which no further one is added.
pub const BATCHED_REQUESTS_MAX: usize = 2 * BATCHED_COMMANDS_MAX;

/// See [`BATCHED_REQUESTS_MAX`].
pub const COMMAND_BATCH_BYTES_MAX: usize = 256 << 10;

/// Maximum number of the requests of a command batch that share a program.
pub const BATCHED_COMMANDS_MAX: usize = 512;

/// The requests of a command batch run as one transaction if they change their key as often as the worker has batches,
/// within these bounds.
pub const COMMAND_BATCH_ACROSS_KEYS_LEAST: usize = 6;

/// See [`COMMAND_BATCH_ACROSS_KEYS_LEAST`].
pub const COMMAND_BATCH_ACROSS_KEYS_MIN: usize = 32;
