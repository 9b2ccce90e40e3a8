//! Limits of programs (transactions and scripts), and the timing of transactions in a cluster.

use std::time::Duration;

/// Maximum number of commands between MULTI and EXEC.
pub const COMMANDS_MAX: usize = 1 << 20;

/// Maximum number of keys that a program writes, that a connection watches, or that a program uses in a cluster.
pub const KEYS_MAX: usize = 128 << 10;

/// Maximum number of bytes that a program writes and publishes, whatever the limit of requests is. The record of a
/// transaction is one value, and must fit into a message between nodes.
pub const WRITTEN_BYTES_BOUND: usize = 500 << 20;

/// How long a program may run on a standalone node. Other clients of its worker and of its keys wait meanwhile.
pub const TIME_MAX_STANDALONE: Duration = Duration::from_secs(1);

/// The same in a cluster, in tenths of the operation timeout. It is below the time after which a proposer counts as
/// hanging.
pub const TIME_MAX_TENTHS: u32 = 2;
const _: () = assert!(TIME_MAX_TENTHS < super::link::UNANSWERED_TENTHS);

/// Additional time for each command of a transaction.
pub const TIME_PER_COMMAND: Duration = Duration::from_micros(20);

/// The work on collections that a program may do on its worker, in steps of about a nanosecond. A program that needs
/// more is *large*: it is evaluated again on a helper thread.
pub const STEPS_ON_WORKER_MAX: u32 = 1_000_000;

/// How often a standalone node evaluates a large program on a helper. If other commands have replaced its keys each
/// time, the worker evaluates it under the locks of their shards, so that it ends.
pub const EVALUATIONS_ASIDE_MAX: u32 = 3;

/// If a large program has edited so many bytes of a value, and at least this share of it, the helper of a standalone
/// node assembles the new value. The worker applies smaller edits itself.
pub const ASSEMBLED_BYTES_MIN: usize = 512 << 10;
/// See [`ASSEMBLED_BYTES_MIN`].
pub const ASSEMBLED_SHARE: usize = 32;

/// How often a program may ask for keys or listings that earlier passes of its evaluation did not know of.
pub const PASSES_MAX: usize = 256;

/// After so many passes a standalone node locks all shards.
pub const PASSES_BEFORE_ALL_SHARDS: usize = 3;

/// Maximum number of scripts that SCRIPT LOAD stores.
pub const LOADED_SCRIPTS_MAX: usize = 10_000;

/// Maximum number and bytes of the scripts that a node keeps at hand.
pub const CACHED_SCRIPTS_MAX: usize = 2000;
/// See [`CACHED_SCRIPTS_MAX`].
pub const CACHED_SCRIPT_BYTES_MAX: usize = 32 << 20;

/// How long the other nodes of a cluster can find a script that was sent with EVAL.
pub const EVALUATED_SCRIPT_LIFETIME: Duration = Duration::from_secs(3600);

/// A worker offers so many bytes of such scripts in that time, and at most this share of the memory limit.
pub const EVALUATED_SCRIPT_BYTES_MAX: u64 = 16 << 20;
/// See [`EVALUATED_SCRIPT_BYTES_MAX`].
pub const EVALUATED_SCRIPT_SHARE: u64 = 256;

/// Buffers up to this size are kept for the next program.
pub const KEPT_BYTES_MAX: usize = 4 << 10;

/// The time in which an attempt must commit, in tenths of the operation timeout. Those who wait for its locks are then
/// still answered if its node dies.
pub const DEADLINE_TENTHS: u32 = 3;

/// How often that time is doubled for a transaction whose attempts were too slow.
pub const DOUBLINGS_MAX: u32 = 3;

/// Additional time of an attempt for each key, and for each KiB that it writes.
pub const TIME_PER_KEY: Duration = Duration::from_micros(200);
/// See [`TIME_PER_KEY`].
pub const TIME_PER_KIB: Duration = Duration::from_micros(100);

/// That additional time is quadrupled after each attempt that was too slow, up to this.
pub const ALLOWANCE_MAX: Duration = Duration::from_secs(5);

/// No attempt of a transaction begins after so many operation timeouts.
pub const TIMEOUTS_MAX: u32 = 2;

/// How often a transaction is tried again after replicas have failed it.
pub const FAILURES_MAX: u32 = 3;

/// Pause before it is.
pub const FAILURE_PAUSE: Duration = Duration::from_millis(10);

/// Maximum number of attempts of one worker at the same time, and of attempts that it resolves for others.
pub const ATTEMPTS_MAX: usize = 256;

/// Maximum number of programs that share an attempt, and of the keys that they declare.
pub const BATCH_PROGRAMS_MAX: usize = 64;
/// See [`BATCH_PROGRAMS_MAX`].
pub const BATCH_KEYS_MAX: usize = 256;

/// After a conflict, so many keys of a program are added to those that are locked one after the other.
pub const ORDERED_KEYS: usize = 8;

/// Maximum number of steps of one attempt that are under way.
pub const STEPS_MAX: usize = 128;

/// Pause before a lock or record that is still there is resolved again.
pub const RESOLVE_PAUSE: Duration = Duration::from_millis(200);

/// The pause between two looks for overdue locks is at least this for each lock of the node.
pub const LOOK_PAUSE_PER_LOCK: Duration = Duration::from_micros(20);

/// The answer to a lock or a read contains a value up to this length. A longer one is taken from the local replica.
pub const SENT_VALUE_BYTES_MAX: usize = 2 << 10;

/// Maximum number of pipelined scripts and commands of collections that a connection has in progress in a cluster,
/// and the bytes from which no further one is added.
pub const SERIES_COMMANDS_MAX: usize = 256;
/// See [`SERIES_COMMANDS_MAX`].
pub const SERIES_BYTES_MAX: usize = 256 << 10;

/// Maximum number of a connection's scripts that share a program, …
pub const SERIES_SCRIPTS_MAX: usize = 64;
/// … and the time after which they run one by one instead, so that other clients need not wait for all of them.
pub const SERIES_TIME_MAX: Duration = Duration::from_millis(20);

/// Bytes of replies after which the further reads of a series wait for the next round trip.
pub const LOOK_REPLY_BYTES_MAX: usize = 1 << 20;

/// So many of them must wait before those on different keys run as one transaction.
pub const SERIES_ACROSS_KEYS_MIN: usize = 32;
