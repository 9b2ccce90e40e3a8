//! Limits of work on many keys or long values: per turn and per command.
//!
//! Invariant: fixed, because they follow from the duration of a turn and not from the deployment. Units are the last
//! part of a name.

use annulus_core::config::KEY_BYTES_MAX;
use annulus_protocol::config::work::STEPS;

/// Budget of a request for comparing its keys with the patterns of its user, in steps. It is refused if it needs more.
pub const STEPS_OF_PERMISSION: u64 = 10 * STEPS;

/// Steps up to which the permission for a single key is checked without charging the turn.
pub const STEPS_OF_ONE_KEY: u64 = 1000;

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

/// Maximum number of names, patterns or numbers in an administrative command.
pub const NAMES_MAX: usize = 1024;

/// Maximum number of options of a command without a list of keys.
pub const OPTIONS_MAX: usize = 4 * NAMES_MAX;

/// Maximum length of a pattern for names of settings or commands.
pub const NAME_PATTERN_BYTES_MAX: usize = 256;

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

/// A command of collections with more words may take long, however fast it is for each.
pub const BRIEF_WORDS_MAX: usize = 16;
