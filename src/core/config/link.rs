//! Limits and times of links between nodes.

/// Messages with values of at least this length are sent in chunks, and their values are shared instead of copied.
pub const LONG_VALUE_BYTES_MIN: usize = 64 << 10;
