//! Limits of an event loop's turn.

/// Slots that one step of the expiry sweep examines, approximately: tens of microseconds.
pub const SWEEP_SLOTS: usize = 8 << 10;
/// The sweep continues if more than one in this many examined slots had expired.
pub const SWEEP_YIELD_MIN: u64 = 16;
