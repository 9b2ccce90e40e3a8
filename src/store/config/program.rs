//! Limits of programs (transactions and scripts), and the timing of transactions in a cluster.

/// Number of parts of a read set's set of keys.
pub const READ_SET_PARTS: usize = 64;

/// Maximum number of patterns in a read set. A further scan covers its whole database.
pub const READ_SET_PATTERNS_MAX: usize = 16;

/// Maximum work to compare a key with such a pattern, in steps.
pub const READ_SET_PATTERN_STEPS_MAX: u64 = 10_000;
