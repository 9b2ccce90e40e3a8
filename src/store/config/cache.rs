//! Limits of cache mode: how keys are chosen, and how a cluster evicts them.
//!
//! Invariant: keys are evicted before writes must wait, and writes wait before a replica must refuse them.

/// Number of cells that are compared to choose one that makes room. At least one of so many is kept on probation.
pub const SAMPLED_CELLS: u32 = 64;
/// A sample ends early when it has this many cells on probation, …
pub const SAMPLED_UNUSED_MIN: u32 = 16;
/// … or when it has any cell and has passed this many shards and other cells.
pub const SAMPLE_STEPS_MAX: u32 = 2048;
/// A sample yields one cell to evict for so many on probation, …
pub const UNUSED_PER_CHOSEN: u32 = 4;
/// … and at most so many.
pub const CHOSEN_MAX: usize = 6;
/// A write at the limit makes room for the next ones of its thread too: the limit divided by this, …
pub const EVICTED_AHEAD_SHARE: u64 = 4096;
/// … and at most so many bytes. Until that is used up, the thread writes no cache line that others use for evictions.
pub const EVICTED_AHEAD_BYTES_MAX: u64 = 4 << 10;
/// One of so many samples is aged in any case: each key once while the cache replaces its keys 4 to 24 times.
pub const AGED_SAMPLE_INTERVAL: u64 = 4 * SAMPLED_CELLS as u64;
/// How often new keys are used is observed for one of so many keys, …
pub const OBSERVED_KEY_INTERVAL: u64 = 8;
/// … as an average over about so many of their creations and first uses.
pub const OBSERVED_EVENTS: u32 = 64;
/// In a cluster, one of so many reads of a much used key at level `one` is shown to the other replicas, …
pub const SHOWN_READ_INTERVAL: u32 = 32;
/// … and one of so many of a key that this node does not hold.
pub const SHOWN_FOREIGN_READ_INTERVAL: u32 = 4;
/// A read at quorum is shown to all replicas while its key has fewer uses than this.
pub const SHOWN_USES: u8 = 3;

/// In a cluster, keys are evicted while less than this share of the limit of values is free, as its divisor.
pub const HEADROOM_SHARE: i64 = 10;
/// If each node has all keys, writes wait wherever they arrive, so less is enough: this share, and so many bytes.
pub const CLOSE_HEADROOM_SHARE: i64 = 256;
/// See [`CLOSE_HEADROOM_SHARE`].
pub const CLOSE_HEADROOM_BYTES: i64 = 512 << 10;
/// Writes wait that would leave less than this percentage of that room.
pub const WAITS_BELOW_PERCENT: i64 = 40;
/// Keys that expire are evicted while their future tombstones take more than this percentage of the limit of dead
/// cells.
pub const RESERVED_PERCENT_MAX: i64 = 50;
/// Writes wait while the future and the present tombstones take more than this percentage of the limit of dead cells.
pub const DEAD_PERCENT_MAX: i64 = 85;
/// Above this percentage of the limit of dead cells, tombstones are made at a pace.
pub const PACED_ABOVE_PERCENT: i64 = 30;
/// The pace of tombstones falls to nothing at this percentage. So writes become slower, and do not stop until the next
/// collection.
pub const PACED_UP_TO_PERCENT: i64 = 82;

const _: () = assert!(RESERVED_PERCENT_MAX < DEAD_PERCENT_MAX);
const _: () = assert!(RESERVED_PERCENT_MAX < PACED_UP_TO_PERCENT && PACED_UP_TO_PERCENT < DEAD_PERCENT_MAX);
