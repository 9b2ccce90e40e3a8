//! Limits and times of nodes that recover their data.

/// Size of a page, approximately.
pub const PAGE_BYTES: usize = 64 << 10;
