//! Limits and times of captures, with which backups and exports read the keys of one moment.

/// Bytes that one request reads from the store, and the most that one reply carries.
pub const PAGE_BYTES: usize = 128 << 10;
/// See [`PAGE_BYTES`].
pub const REPLY_BYTES_MAX: usize = 1 << 20;
