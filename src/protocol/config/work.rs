//! Limits of work on many keys or long values: per turn and per command.

/// Budget of a turn for such commands of all connections, in steps of about a nanosecond: one millisecond.
pub const STEPS: u64 = 1_000_000;

/// Maximum number of changes of one key in one consensus round.
pub const CHANGES_PER_ROUND_MAX: usize = 64;

/// Maximum length of a client's name.
pub const CLIENT_NAME_BYTES_MAX: usize = 128;
