//! Limits of programs (transactions and scripts), and the timing of transactions in a cluster.

use std::time::Duration;

/// Additional time for each command of a transaction.
pub const TIME_PER_COMMAND: Duration = Duration::from_micros(20);

/// How long a program that waits for memory sleeps before it asks again.
pub const MEMORY_PAUSE: Duration = Duration::from_millis(2);

/// The work that a program may do on its worker, in steps of about a nanosecond. A program that needs more
/// is *large*: it is evaluated again on a helper thread.
pub const STEPS_ON_WORKER_MAX: u32 = 1_000_000;

/// The work that a brief command may do without a reading of the clock. It is far below what the slow log records then.
pub const STEPS_UNTIMED_MAX: u32 = 100_000;

/// A program that names more keys than this is large, and only so many of its keys have a place in the queues of holds.
pub const HELD_KEYS_MAX: usize = 8 << 10;

/// The commit of a large program that has used more keys than this locks all shards.
pub const KEYS_BEFORE_ALL_SHARDS: usize = 64;

/// Memory that each key of a read set takes, in bytes.
pub const READ_SET_KEY_BYTES: usize = 16;

/// After so many passes a standalone node locks all shards.
pub const PASSES_BEFORE_ALL_SHARDS: usize = 3;
