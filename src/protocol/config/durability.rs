//! Settings and constants of the commit log and of snapshots.

/// Size of a page of a backup, approximately.
pub const PAGE_BYTES: usize = 256 << 10;
