//! Reads without locks: the memory that writers keep for such readers, and how often a reader tries.

/// A program reads at most so many keys without locks.
pub const UNLOCKED_KEYS_MAX: usize = 64;
