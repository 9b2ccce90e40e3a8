//! Limits of work on many keys or long values: per turn and per command.

/// Maximum number of cells that a page skips, approximately.
pub const PASSED_OVER_MAX: usize = 16 << 10;
