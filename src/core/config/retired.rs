//! Reads without locks: the memory that writers keep for such readers, and how often a reader tries.

/// How often a read of several keys begins without locks, before it takes them.
pub const UNLOCKED_TRIES: u32 = 3;
