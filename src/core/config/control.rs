//! Limits and times of the control thread.

/// The time in use is slewed by one part in this many.
pub const SLEW_SHARE: u64 = 10;
