//! The limits and times that several files use. Units are the last part of a name.

// Limits of programs (transactions and scripts), and the timing of transactions in a cluster.

/// The work that a program may do on its worker, in steps of about a nanosecond. A program that needs more
/// is *large*: it is evaluated again on a helper thread.
pub const STEPS_ON_WORKER_MAX: u32 = 1_000_000;

/// A program that names more keys than this is large, and only so many of its keys have a place in the queues of holds.
pub const HELD_KEYS_MAX: usize = 8 << 10;

// Reads without locks: the memory that writers keep for such readers, and how often a reader tries.

/// A program reads at most so many keys without locks.
pub const UNLOCKED_KEYS_MAX: usize = 64;

// Limits of the trace that `LATENCY TRACE` returns, and of the stalls that a node keeps.

/// The time from which a wait is traced, and attributed to a member or a stall. Shorter ones are only counted.
pub const LONG_WAIT_NS_MIN: u64 = 1_000_000;
