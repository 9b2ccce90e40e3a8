//! Limits and times of links between nodes.

/// Minimum room for one read from a link.
pub const READ_BYTES: usize = 64 << 10;
