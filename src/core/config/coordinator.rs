//! Settings and limits of coordinators.

/// Maximum number of ballots that a node has promised and that are unused: 7 MiB in a node of a ring.
pub const PROMISES_MAX: usize = 256 << 10;

/// How long a promise without an accepted value delays plain writes of its key, as the difference of the two versions
/// in milliseconds. Such writes are proposed instead, so that they do not overtake a running consensus round at some
/// replicas.
pub const PROMISE_HOLDS_OFF_MS: u64 = 1000;
