//! Limits of an event loop's turn.

/// Number of requests by which a key's slot, and then its cell, is prefetched: about the number of outstanding cache
/// misses of a core. Values from 8 to 64 measured the same.
pub const SLOTS_AHEAD: usize = 16;
/// See [`SLOTS_AHEAD`].
pub const CELLS_AHEAD: usize = SLOTS_AHEAD / 2;

/// Number of keys of one command whose cells are prefetched.
pub const KEYS_AHEAD: usize = 16;

/// Number of keys of a native batch whose cells are prefetched.
pub const BATCH_KEYS_AHEAD: usize = 32;
