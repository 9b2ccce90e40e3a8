//! Limits of programs (transactions and scripts), and the timing of transactions in a cluster.

use std::time::Duration;

use annulus_command::config::program::TIME_MAX_IN_CLUSTER;

/// Maximum number of bytes that a program writes and publishes in a cluster, whatever the limit of requests is. The
/// record of a transaction is one value, and must fit into a message between nodes.
pub const WRITTEN_BYTES_BOUND: usize = 500 << 20;
const _: () = assert!(TIME_MAX_IN_CLUSTER.as_millis() < ALLOWANCE_MAX.as_millis());

/// A node has so many more helpers than workers, so that a few long scripts do not hold up all large commands.
pub const SPARE_HELPERS: usize = 4;

/// Each page that a program lists for a loop over SCAN has so many times the keys of the one before.
pub const PAGE_GROWTH: usize = 4;

/// If a large program has edited so many bytes of a value, and at least this share of it, the helper of a standalone
/// node assembles the new value. Smaller edits are stored, logged and mirrored as a patch.
pub const ASSEMBLED_BYTES_MIN: usize = 512 << 10;
/// See [`ASSEMBLED_BYTES_MIN`].
pub const ASSEMBLED_SHARE: usize = 2;

/// A program copies a string once it has overwritten one part for every so many bytes of it. The index of the parts
/// would otherwise outgrow the string.
pub const STRING_BYTES_PER_PART_MIN: usize = 64;

/// Maximum number and bytes of the scripts that a node keeps at hand.
pub const CACHED_SCRIPTS_MAX: usize = 2000;
/// See [`CACHED_SCRIPTS_MAX`].
pub const CACHED_SCRIPT_BYTES_MAX: usize = annulus_protocol::node::budget::SCRIPT_CACHE_BYTES;

/// A program reserves memory from its node in steps of this size. It has the first step without asking.
pub const RESERVED_STEP_BYTES: usize = 256 << 10;

/// The time in which an attempt must commit, in tenths of the operation timeout. Those who wait for its locks are then
/// still answered if its node dies.
pub const DEADLINE_TENTHS: u32 = 3;

/// How often the time in which an attempt must commit is doubled for a transaction whose attempts were too slow.
pub const DOUBLINGS_MAX: u32 = 3;

/// Additional time of an attempt for each key, and for each KiB that it writes.
pub const TIME_PER_KEY: Duration = Duration::from_micros(200);
/// See [`TIME_PER_KEY`].
pub const TIME_PER_KIB: Duration = Duration::from_micros(100);

/// The additional time of an attempt for its keys and bytes is quadrupled after each attempt that was too slow, up to
/// this.
pub const ALLOWANCE_MAX: Duration = Duration::from_secs(5);

/// A transaction that replicas have failed is not tried again after so many operation timeouts.
pub const TIMEOUTS_MAX: u32 = 2;
/// A transaction that has only met others is given up after so many operation timeouts. It gets further with time, and
/// one server would never refuse it.
pub const CONTENDED_TIMEOUTS_MAX: u32 = 5;

/// How often a transaction is tried again after replicas have failed it.
pub const FAILURES_MAX: u32 = 3;

/// Pause before it is.
pub const FAILURE_PAUSE: Duration = Duration::from_millis(10);

/// Maximum number of attempts of one worker at the same time, and of attempts that it resolves for others.
pub const ATTEMPTS_MAX: usize = 256;

/// Maximum number of programs that share an attempt, and of the keys that they declare.
pub const BATCH_PROGRAMS_MAX: usize = 256;
/// See [`BATCH_PROGRAMS_MAX`].
pub const BATCH_KEYS_MAX: usize = 1024;

/// After this time a helper evaluates the programs of an attempt, …
pub const BATCH_TIME_ON_WORKER_MAX: Duration = Duration::from_millis(2);
/// … and after this one they are divided among several attempts.
pub const BATCH_TIME_MAX: Duration = Duration::from_millis(100);

/// An attempt or a command batch that takes too long is divided into so many parts. One by one, each of its programs
/// would pay the round trips of a transaction.
pub const SLOW_GROUP_PARTS: usize = 4;

/// No further attempt of a worker begins while those in progress have declared so many keys.
pub const DECLARED_KEYS_MAX: usize = 4096;

/// Each of the first conflicts of a program adds so many hundredths of the operation timeout to its attempts, which
/// raises their rank.
pub const RANK_HUNDREDTHS: u32 = 3;
/// See [`RANK_HUNDREDTHS`].
pub const RANKS_MAX: u32 = 8;

/// For so many evaluations the time of an attempt follows the changes that it finds.
pub const TIMED_PASSES_MAX: usize = 6;

/// For so long after a conflict, or after a home has found them still contended, programs on these keys go there.
pub const CONTENDED_FOR: Duration = Duration::from_secs(1);
/// For so long after keys have ceased to count as contended, the answer of a home can still renew that.
pub const RENEWABLE_FOR: Duration = Duration::from_secs(5);

/// A program goes to another node if that saves so many bytes of its values, and later ones on its keys for so long.
pub const TRAVEL_BYTES_MIN: usize = 16 << 10;
/// See [`TRAVEL_BYTES_MIN`].
pub const LARGE_FOR: Duration = Duration::from_secs(10);

/// How often a program may be sent to a home.
pub const VISITS_MAX: u8 = 3;

/// Maximum number of keys whose homes a worker remembers, and of those that one conflict adds for a program.
pub const NOTED_KEYS_MAX: usize = 4096;
/// See [`NOTED_KEYS_MAX`].
pub const NOTES_OF_CONFLICT_MAX: usize = 16;

/// So many names are tried for a key that is to have a certain proposer.
pub const CANDIDATES_MAX: u64 = 256;

/// Commands of a command batch run one by one if their transaction would fetch more bytes than this.
pub const FETCHED_FOR_COMMAND_BATCH_BYTES_MAX: usize = 4 << 20;

/// Maximum number of steps of one attempt that are under way.
pub const STEPS_MAX: usize = 1024;

/// Pause before a lock or record that is still there is resolved again.
pub const RESOLVE_PAUSE: Duration = Duration::from_millis(200);

/// The answer to a lock or a read contains a value up to this length. A longer one is taken from the local replica.
pub const SENT_VALUE_BYTES_MAX: usize = 2 << 10;

/// Maximum number of a connection's scripts that share a program.
pub const BATCHED_SCRIPTS_MAX: usize = 64;
/// The time after which scripts that share a program are divided, so that other clients need not wait for all of them.
/// A single script leaves a shared attempt after the same time.
pub const COMMAND_BATCH_TIME_MAX: Duration = Duration::from_millis(20);
