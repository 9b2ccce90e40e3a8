//! Reads many cells at once, a shard at a time: in pages for snapshots and transfers, and as digests for comparisons.

mod digests;
pub(crate) mod pages;
