//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

use annulus_command::config::TIME_MAX_IN_CLUSTER;

// Limits of programs (transactions and scripts), and the timing of transactions in a cluster.

/// Maximum number of bytes that a program writes and publishes in a cluster, whatever the limit of requests is. The
/// record of a transaction is one value, and must fit into a message between nodes.
pub const WRITTEN_BYTES_BOUND: usize = 500 << 20;

const _: () = assert!(TIME_MAX_IN_CLUSTER.as_millis() < ALLOWANCE_MAX.as_millis());

/// The time in which an attempt must commit, in tenths of the operation timeout. Those who wait for its locks are then
/// still answered if its node dies.
pub const DEADLINE_TENTHS: u32 = 3;

/// Additional time of an attempt for each key, and for each KiB that it writes.
pub const TIME_PER_KEY: Duration = Duration::from_micros(200);

/// See [`TIME_PER_KEY`].
pub const TIME_PER_KIB: Duration = Duration::from_micros(100);

/// The additional time of an attempt for its keys and bytes is quadrupled after each attempt that was too slow, up to
/// this.
pub const ALLOWANCE_MAX: Duration = Duration::from_secs(5);

/// A transaction that replicas have failed is not tried again after so many operation timeouts.
pub const TIMEOUTS_MAX: u32 = 2;

/// Maximum number of attempts of one worker at the same time, and of attempts that it resolves for others.
pub const ATTEMPTS_MAX: usize = 256;

/// Maximum number of programs that share an attempt, and of the keys that they declare.
pub const BATCH_PROGRAMS_MAX: usize = 256;

/// See [`BATCH_PROGRAMS_MAX`].
pub const BATCH_KEYS_MAX: usize = 1024;

/// An attempt or a command batch that takes too long is divided into so many parts. One by one, each of its programs
/// would pay the round trips of a transaction.
pub const SLOW_GROUP_PARTS: usize = 4;

/// For so long after a conflict, or after a home has found them still contended, programs on these keys go there.
pub const CONTENDED_FOR: Duration = Duration::from_secs(1);

/// A program goes to another node if that saves so many bytes of its values, and later ones on its keys for so long.
pub const TRAVEL_BYTES_MIN: usize = 16 << 10;

/// See [`TRAVEL_BYTES_MIN`].
pub const LARGE_FOR: Duration = Duration::from_secs(10);

/// Maximum number of keys whose homes a worker remembers, and of those that one conflict adds for a program.
pub const NOTED_KEYS_MAX: usize = 4096;

/// See [`NOTED_KEYS_MAX`].
pub const NOTES_OF_CONFLICT_MAX: usize = 16;

/// So many names are tried for a key that is to have a certain proposer.
pub const CANDIDATES_MAX: u64 = 256;

/// Maximum number of steps of one attempt that are under way.
pub const STEPS_MAX: usize = 1024;

/// The answer to a lock or a read contains a value up to this length. A longer one is taken from the local replica.
pub const SENT_VALUE_BYTES_MAX: usize = 2 << 10;

/// The time after which scripts that share a program are divided, so that other clients need not wait for all of them.
/// A single script leaves a shared attempt after the same time.
pub const COMMAND_BATCH_TIME_MAX: Duration = Duration::from_millis(20);

// The fixed limits of scripts and functions. Those of their time, memory and replies are settings.

/// Maximum nesting of a reply, of JSON, of MessagePack, and of the choices within a pattern.
pub const DEPTH_MAX: usize = 1000;

/// Maximum memory for compiling one script.
pub const COMPILER_BYTES_MAX: usize = 128 << 20;

/// After a run that leaves more garbage than this, the interpreter collects all of it at once.
pub const GARBAGE_BYTES_MAX: usize = 8 << 20;

/// Units of work between two looks at the clock. A unit is a byte that is read or written, or a step of a search.
pub const WORK_PER_CHECK: usize = 32 << 10;

/// A thread forgets its libraries before it compiles another one, if they take this much memory.
pub const LOADED_BYTES_MAX: usize = 128 << 20;

// Limits of work on many keys or long values: per turn and per command.

/// Cost of a key lookup, in steps.
pub const STEPS_PER_KEY: usize = 100;

/// Cost of the instructions that a script runs between two looks at its limits, in steps.
pub const STEPS_PER_LOOK: usize = 3000;

/// Cost of each word of a command in a program, in steps.
pub const STEPS_PER_WORD: usize = 50;

/// Number of keys that a long walk handles between two looks at its limits.
pub const KEYS_PER_STEP: usize = 1024;

/// Cost of combining the workers' answers about the node, in steps, approximately.
pub const STEPS_PER_ANSWER: usize = 50_000;

/// Cost of a skipped cell in a scan, in steps.
pub const STEPS_PER_PASSED_OVER: usize = 20;

/// Number of keys from which RANDOMKEY draws.
pub const DRAWN_FROM: usize = 32;

/// Number of keys that KEYS and FLUSHALL request from the nodes of a cluster at once.
pub const PAGE_KEYS: usize = 512;
