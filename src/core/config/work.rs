//! Limits of work on many keys or long values: per turn and per command.
//!
//! Invariant: fixed, because they follow from the duration of a turn and not from the deployment. Units are the last
//! part of a name.

use std::time::Duration;

use crate::config::KEY_BYTES_MAX;

/// Budget of a turn for such commands of all connections, in steps of about a nanosecond: one millisecond.
pub const STEPS: u64 = 1_000_000;

/// Budget of a request for comparing its keys with the patterns of its user, in steps. It is refused if it needs more.
pub const STEPS_OF_PERMISSION: u64 = 10 * STEPS;

/// Steps up to which the permission for a single key is checked without charging the turn.
pub const STEPS_OF_ONE_KEY: u64 = 1000;

/// Cost of comparing a key with a pattern, in addition to its bytes, in steps.
pub const STEPS_PER_PATTERN: usize = 5;

/// Bytes that are counted, combined or copied per step.
pub const BYTES_PER_STEP: usize = 8;

/// Cost of a key lookup, in steps.
pub const STEPS_PER_KEY: usize = 100;

/// Cost of trying the lock of a shard in vain, in steps.
pub const STEPS_PER_TAKEN_SHARD: usize = 20_000;

/// Cost of sending a reply to a connection that has waited, in steps.
pub const STEPS_PER_REPLY: usize = 10_000;

/// The steps of one poll of a task, apart from its work.
pub const STEPS_PER_POLL: usize = 1_000;

/// Cost of a call of a command from a script, beside that command, in steps.
pub const STEPS_PER_CALL: usize = 100;

/// Cost of the instructions that a script runs between two looks at its limits, in steps.
pub const STEPS_PER_LOOK: usize = 3000;

/// Cost of each word of a command in a program, in steps.
pub const STEPS_PER_WORD: usize = 50;

/// Cost of a byte of a payload for DUMP and RESTORE, which convert it, in steps.
pub const STEPS_PER_PAYLOAD_BYTE: usize = 8;

/// Cost of a byte of a library that is checked and compiled, in steps.
pub const STEPS_PER_COMPILED_BYTE: usize = 30;

/// How long an unfinished command continues after its client has closed its sending side. The client may be gone, or
/// may only have finished sending, as `nc -N` does.
pub const AFTER_CLOSE: Duration = Duration::from_secs(1);

/// On a standalone node, MSET, MGET, DEL, EXISTS and KEYS are atomic up to this number of keys, whose shards are then
/// locked for some tens of milliseconds. A command with more works …
pub const KEYS_AT_ONCE_MAX: usize = 128 << 10;

/// … in steps of this many keys.
pub const KEYS_PER_STEP: usize = 1024;

/// A helper runs these commands if they concern more keys than this, and so it does a flush of a larger store.
pub const KEYS_ON_WORKER_MAX: usize = 4 << 10;

/// A helper also runs an MSET of more bytes than this.
pub const STORED_ON_WORKER_BYTES_MAX: usize = 2 << 20;

/// Cost of a byte by which a string grows, in steps. The kernel clears its page first.
pub const STEPS_PER_ADDED_BYTE: usize = 1;

/// A command may look at or copy so many bytes of one value before it asks whether that is too much work.
pub const UNMETERED_BYTES_MAX: usize = 256 << 10;

/// Maximum size of the keys that KEYS copies at one moment.
pub const LISTED_AT_ONCE_BYTES_MAX: usize = 16 << 20;

/// Maximum number of keys of an atomic command. Their shards are locked together, and other workers wait.
pub const KEYS_LOCKED_MAX: usize = 16 << 10;

/// Maximum number of fields that one BITFIELD reads or changes.
pub const BIT_FIELDS_MAX: usize = 16 << 10;

/// Maximum product of the lengths of the values that LCS compares. Its table takes a bit for each pair of bytes.
pub const LCS_PRODUCT_MAX: usize = 1 << 27;

/// Maximum length of a pattern: the longest key with each byte escaped.
pub const PATTERN_BYTES_MAX: usize = 2 * KEY_BYTES_MAX;

/// Size of the keys that are copied from the store at once for matching, approximately.
pub const PAGE_BYTES: usize = 256 << 10;

/// Maximum number of cells that a page skips, approximately.
pub const PASSED_OVER_MAX: usize = 16 << 10;

/// Maximum number of names, patterns or numbers in an administrative command.
pub const NAMES_MAX: usize = 1024;

/// Maximum number of options of a command without a list of keys.
pub const OPTIONS_MAX: usize = 4 * NAMES_MAX;

/// Maximum length of a pattern for names of settings or commands.
pub const NAME_PATTERN_BYTES_MAX: usize = 256;

/// Maximum size of one worker's slow log.
pub const SLOW_LOG_BYTES_MAX: usize = 1 << 20;

/// Maximum size of one of its entries.
pub const SLOW_ENTRY_BYTES_MAX: usize = 8 << 10;

/// One of this many requests is sampled to find the keys that are used most. It is prime, so that requests that repeat
/// in a pattern are sampled evenly.
pub const REQUESTS_PER_SAMPLE: usize = 61;

/// Number of sampled requests that each worker keeps.
pub const KEY_SAMPLES_MAX: usize = 1024;

/// Maximum number of connections of a worker that are compared to find those with the largest buffers.
pub const CONNECTIONS_COMPARED_MAX: usize = 4 << 10;

/// Maximum number of changes of one key in one consensus round.
pub const CHANGES_PER_ROUND_MAX: usize = 64;

/// Maximum number of concurrent CLIENT LIST or CLIENT KILL requests with different filters.
pub const FILTERS_AT_ONCE_MAX: usize = 4;

/// Cost of combining the workers' answers about the node, in steps, approximately.
pub const STEPS_PER_ANSWER: usize = 50_000;

const _: () = assert!(SLOW_ENTRY_BYTES_MAX * 16 <= SLOW_LOG_BYTES_MAX);

/// Maximum number of arguments in a slow log entry. The entry contains the number of omitted ones.
pub const SLOW_ENTRY_ARGUMENTS_MAX: usize = 32;

/// Maximum length of such an argument. The entry contains the number of omitted bytes.
pub const SLOW_ARGUMENT_BYTES_MAX: usize = 128;

const _: () = assert!(SLOW_ENTRY_ARGUMENTS_MAX * SLOW_ARGUMENT_BYTES_MAX <= SLOW_ENTRY_BYTES_MAX);

/// Default number of entries that SLOWLOG GET returns.
pub const SLOW_ENTRIES_TOLD: usize = 10;

/// Maximum length of a client's name.
pub const CLIENT_NAME_BYTES_MAX: usize = 128;

/// Steps of pattern matching that are charged together.
pub const CHARGED_AT_ONCE: usize = 4096;

/// Cells that FLUSHALL frees in the event loop; takes about 100 microseconds.
pub const FREED_AT_ONCE_MAX: usize = 4096;

/// Of a larger flush, as many cells are freed at once, or about so many bytes.
pub const FLUSHED_BYTES_FREED_AT_ONCE: usize = 8 << 20;

/// Cost of a skipped cell in a scan, in steps.
pub const STEPS_PER_PASSED_OVER: usize = 20;

/// Minimum number of keys of a command that are skipped in a turn if they are changed again later in it.
pub const PASSED_OVER_MIN: u32 = 64;

/// Number of keys from which RANDOMKEY draws.
pub const DRAWN_FROM: usize = 32;

/// Number of keys that KEYS and FLUSHALL request from the nodes of a cluster at once.
pub const PAGE_KEYS: usize = 512;

/// Cost of compiling a byte of a pattern, in steps, approximately.
pub const STEPS_PER_PATTERN_BYTE: usize = 16;

/// Cost of writing a found key, in addition to its bytes, in steps.
pub const STEPS_PER_FOUND: usize = 20;

/// Default COUNT of SCAN.
pub const SCAN_KEYS: usize = 10;

/// Maximum number of bytes that an error quotes of a command's name, and of all its arguments together.
pub const QUOTED_BYTES_MAX: usize = 128;

/// Maximum number of bytes that an error quotes of an unknown option.
pub const QUOTED_OPTION_BYTES_MAX: usize = 4096;

/// Maximum number of bytes that are compared of an option, subcommand, section or setting. All known ones are shorter.
pub const WORD_BYTES_MAX: usize = 64;
