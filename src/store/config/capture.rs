//! Limits and times of captures, with which backups and exports read the keys of one moment.

/// The captures, snapshots and copies of a node may together hold this fraction (1/2) of the memory limit, and at
/// least so many bytes.
pub const HELD_SHARE: usize = 2;
/// See [`HELD_SHARE`].
pub const ALLOCATED_BYTES_LEAST: usize = 16 << 20;

/// Memory that captures, snapshots and copies have freed is not taken for a waste of the allocator at once: each
/// measurement of the resident memory forgets this fraction of it.
pub const FREED_DECAY_SHARE: usize = 128;

/// The unit in which captures, snapshots and copies read a long value, and in which a writer saves old bytes for them.
pub const VALUE_SEGMENT_BYTES: usize = 64 << 10;

/// What writers save for a capture is kept in pages of this size.
pub const SAVED_PAGE_BYTES: usize = 512 << 10;
const _: () = assert!(SAVED_PAGE_BYTES.is_power_of_two());

/// Memory that is charged for a name, in addition to its bytes.
pub const NAME_BYTES: usize = 40;
