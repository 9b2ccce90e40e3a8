//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

use annulus_core::config::KEY_BYTES_MAX;
use annulus_protocol::config::TURN_STEPS;

// Limits and times of publishing and subscribing.

/// Maximum number of patterns of a node's subscribers. A pattern counts once for each worker that has it. Each message
/// is compared with all patterns of the cluster.
pub const PATTERNS_MAX: usize = 4096;

// Limits of MONITOR. Invariant: lines beyond a limit of memory are dropped and counted, so no client waits for a
// monitor.

/// Maximum number of connections of a node that monitor.
pub const MONITORS_MAX: usize = 64;

/// Bytes of the lines that wait for one monitor. A single line may be longer.
pub const BACKLOG_BYTES_MAX: usize = 4 << 20;

/// A line shows so many bytes of an argument, and the number of the others.
pub const ARGUMENT_BYTES_MAX: usize = 1 << 20;

// Limits of programs (transactions and scripts), and the timing of transactions in a cluster.

/// How long a program may run on a helper in a cluster, whatever the setting is. Its proposer and its locks wait no
/// longer for an evaluation.
pub const TIME_MAX_IN_CLUSTER: Duration = Duration::from_secs(4);

/// How often a program in a cluster may ask for keys or listings that earlier passes of its evaluation did not know of.
pub const PASSES_MAX: usize = 256;

/// Maximum number of scripts that SCRIPT LOAD stores.
pub const LOADED_SCRIPTS_MAX: usize = 10_000;

/// Buffers up to this size are kept for the next program.
pub const KEPT_BYTES_MAX: usize = 4 << 10;

// The fixed limits of scripts and functions. Those of their time, memory and replies are settings.

/// Maximum length of the source of a script, and of a chunk that a script loads.
pub const SOURCE_BYTES_MAX: usize = 1 << 20;

/// Maximum length of the name of a function or a library.
pub const FUNCTION_NAME_BYTES_MAX: usize = 1024;

/// Maximum number of functions in all libraries. One transaction must be able to remove them all.
pub const FUNCTIONS_MAX: usize = 4096;

const _: () = assert!(FUNCTIONS_MAX <= u16::MAX as usize);

/// Maximum length of the sources of all libraries.
pub const LIBRARIES_BYTES_MAX: usize = 8 << 20;

/// Maximum length of their catalog, which has their names and descriptions.
pub const CATALOG_BYTES_MAX: usize = 1 << 20;

// Limits of client-side caching. Invariant: whatever exceeds a limit of memory is replaced by an invalidation, so no
// change goes untold.

/// Maximum number of keys that one command or transaction adds to the table. After one with more, its client is told to
/// drop its whole cache.
pub const COMMAND_KEYS_MAX: usize = 10_000;

/// Maximum number of prefixes of a connection …
pub const CONNECTION_PREFIXES_MAX: usize = 256;

/// … and of different prefixes of a worker's connections.
pub const WORKER_PREFIXES_MAX: usize = 4096;

// Limits of an event loop's turn.

/// Maximum number of keys that a page of a scan visits, whatever `COUNT` says.
pub const PAGE_KEYS_MAX: usize = 100_000;

// Limits of users. Invariant: fixed, because all nodes of a cluster must accept the same rules.

/// Maximum number of passwords of a user.
pub const PASSWORDS_MAX: usize = 16;

/// Maximum length of a pattern, in bytes.
pub const RULE_BYTES_MAX: usize = 512;

/// Number of refusals that ACL LOG keeps.
pub const LOG_ENTRIES_MAX: usize = 128;

// Limits of work on many keys or long values: per turn and per command. Invariant: fixed, because they follow from the
// duration of a turn and not from the deployment. Units are the last part of a name.

/// Budget of a request for comparing its keys with the patterns of its user, in steps. It is refused if it needs more.
pub const STEPS_OF_PERMISSION: u64 = 10 * TURN_STEPS;

/// Cost of comparing a key with a pattern, in addition to its bytes, in steps.
pub const STEPS_PER_PATTERN: usize = 5;

/// Bytes that are counted, combined or copied per step.
pub const BYTES_PER_STEP: usize = 8;

/// Cost of a byte of a payload for DUMP and RESTORE, which convert it, in steps.
pub const STEPS_PER_PAYLOAD_BYTE: usize = 8;

/// Cost of a byte by which a string grows, in steps. The kernel clears its page first.
pub const STEPS_PER_ADDED_BYTE: usize = 1;

/// A command may look at or copy so many bytes of one value before it asks whether that is too much work.
pub const UNMETERED_BYTES_MAX: usize = 256 << 10;

/// Maximum number of fields that one BITFIELD reads or changes.
pub const BIT_FIELDS_MAX: usize = 16 << 10;

/// Maximum product of the lengths of the values that LCS compares. Its table takes a bit for each pair of bytes.
pub const LCS_PRODUCT_MAX: usize = 1 << 27;

/// Maximum length of a pattern: the longest key with each byte escaped.
pub const PATTERN_BYTES_MAX: usize = 2 * KEY_BYTES_MAX;

/// Maximum number of names, patterns or numbers in an administrative command.
pub const NAMES_MAX: usize = 1024;

/// Maximum number of options of a command without a list of keys.
pub const OPTIONS_MAX: usize = 4 * NAMES_MAX;

/// Cost of writing a found key, in addition to its bytes, in steps.
pub const STEPS_PER_FOUND: usize = 20;

/// Default COUNT of SCAN.
pub const SCAN_KEYS: usize = 10;

/// Maximum number of bytes that an error quotes of a command's name, and of all its arguments together.
pub const QUOTED_BYTES_MAX: usize = 128;

/// Maximum number of bytes that an error quotes of an unknown option.
pub const QUOTED_OPTION_BYTES_MAX: usize = 4096;
