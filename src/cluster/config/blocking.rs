//! Limits and times of clients that block.

/// Bytes of notices that may wait for a link. Further ones are dropped.
pub const NOTICE_BYTES_MAX: usize = 64 << 20;
