//! Limits of programs (transactions and scripts), and the timing of transactions in a cluster.

/// Number of parts of a claim's set of keys.
pub const CLAIM_PARTS: usize = 64;

/// Maximum number of patterns in a claim. A further scan claims its whole database.
pub const CLAIMED_PATTERNS_MAX: usize = 16;

/// Maximum work to compare a key with such a pattern, in steps.
pub const CLAIMED_PATTERN_STEPS_MAX: u64 = 10_000;
