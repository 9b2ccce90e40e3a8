//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

// Limits of cache mode: how keys are chosen, and how a cluster evicts them. Invariant: keys are evicted before writes
// must wait, and writes wait before a replica must refuse them.

/// Keys that expire are evicted while their future tombstones take more than this percentage of the limit of dead
/// cells.
pub const RESERVED_PERCENT_MAX: i64 = 50;

/// Writes wait while the future and the present tombstones take more than this percentage of the limit of dead cells.
pub const DEAD_PERCENT_MAX: i64 = 85;

/// The pace of tombstones falls to nothing at this percentage. So writes become slower, and do not stop until the next
/// collection.
pub const PACED_UP_TO_PERCENT: i64 = 82;

const _: () = assert!(RESERVED_PERCENT_MAX < DEAD_PERCENT_MAX);

const _: () = assert!(RESERVED_PERCENT_MAX < PACED_UP_TO_PERCENT && PACED_UP_TO_PERCENT < DEAD_PERCENT_MAX);

// Limits and times of captures, with which backups and exports read the keys of one moment.

/// The captures, snapshots and copies of a node may together hold this fraction (1/2) of the memory limit, and at
/// least so many bytes.
pub const HELD_SHARE: usize = 2;

/// See [`HELD_SHARE`].
pub const ALLOCATED_BYTES_LEAST: usize = 16 << 20;

/// The unit in which captures, snapshots and copies read a long value, and in which a writer saves old bytes for them.
pub const VALUE_SEGMENT_BYTES: usize = 64 << 10;

/// What writers save for a capture is kept in pages of this size.
pub const SAVED_PAGE_BYTES: usize = 512 << 10;

const _: () = assert!(SAVED_PAGE_BYTES.is_power_of_two());

// Emptying sparse slabs by moving their cells.

/// A pass of defragmentation is worthwhile only if the holes of all slabs exceed this many bytes.
pub const HOLE_BYTES_MIN: u64 = 2 << 20;

/// The rest of a shard is skipped after so many steps in a row have found a lock taken.
pub const DEFRAGMENTING_TRIES_MAX: u32 = 4;

/// The pause between two tries of a defragmenting thread that finds a lock taken.
pub const BLOCKED_PAUSE: Duration = Duration::from_micros(200);

// Constants of the journal.

/// While a thread has recorded more than this since the disk has taken a group, no value of a client is stored.
/// On a node with all keys the writes wait, and in a ring they are refused. The calls of an engine always wait.
pub const UNSAVED_BYTES_MAX: usize = 64 << 20;

/// Beyond so many of these bytes, a connection whose replies wait for the disk runs no further request, and no
/// long write begins. Clients then slow down to the pace of the disk, long before that bound.
pub const CROWDED_BYTES: usize = UNSAVED_BYTES_MAX / 16;

// Returning memory to the system.

/// Interval at which the process's memory is measured while it, or its unused part, changes by at least
/// [`CHANGE_BYTES_MIN`]. Writes between two measurements may exceed the limit.
pub const MEASURING_PAUSE_MIN: Duration = Duration::from_millis(20);

/// See [`MEASURING_PAUSE_MIN`].
pub const CHANGE_BYTES_MIN: u64 = 1 << 20;

// Limits and times of nodes that recover their data.

/// Size of a page, approximately.
pub const RECOVERY_PAGE_BYTES: usize = 64 << 10;

// Reads without locks: the memory that writers keep for such readers, and how often a reader tries.

/// Retired memory is freed in batches, each of which ends at so many items or bytes.
pub const RETIRED_BATCH_ITEMS: usize = 128;

/// See [`RETIRED_BATCH_ITEMS`].
pub const RETIRED_BATCH_BYTES: usize = 128 << 10;

/// The bound of retired memory is the memory limit divided by this, within the two sizes below.
pub const RETIRED_SHARE: usize = 8;

/// See [`RETIRED_SHARE`].
pub const RETIRED_BYTES_MIN: usize = 4 << 20;

/// See [`RETIRED_SHARE`].
pub const RETIRED_BYTES_MAX: usize = 64 << 20;

/// A thread keeps room for so many retired items and changed names from one commit to the next.
pub const KEPT_ITEMS_MAX: usize = 1 << 10;

/// A thread that has fenced so many pins tries to go on without fences.
pub const FENCED_PINS: u32 = 1 << 10;

/// The least time between two barriers of the process, each of which interrupts its running threads.
pub const BARRIER_PAUSE: Duration = Duration::from_millis(10);

// Constants of the store.

/// A stored value that grows gets this fraction of its length as spare capacity.
pub const SPARE_SHARE: usize = 8;

/// Values of one shard that are freed under one lock; takes about 100 microseconds.
pub const FREED_AT_ONCE_MAX: u32 = 1024;

/// Maximum number of shards whose cells are read to fill one page of results, so that this is quick even if none of
/// them is wanted.
pub const SHARDS_PER_PAGE: usize = 256;

/// Number of memory domains. Threads in different domains allocate and count cells without contention; further
/// threads share domains.
pub const DOMAINS: usize = 16;

/// From this size on, the store notes where its largest keys are.
pub const LARGE_BYTES_MIN: usize = 1 << 10;

/// Number of parts in which the cells of the whole store are counted, so that workers rarely write the same one.
pub const COUNTED_STRIPES: usize = 32;

/// After background work has skipped a shard so often in a row, a thread that may sleep waits for that shard.
pub const SKIPS_MAX: u8 = 3;

/// A skipped shard counts as so many slots of a sweep's step.
pub const SLOTS_PER_SKIP: usize = 32;

/// A search for keys to evict ends when it has skipped so many locked shards.
pub const SKIPPED_SHARDS_MAX: u32 = 32;

/// Amount by which a domain adjusts the shared memory account.
pub const LUMP_BYTES: i64 = 64 << 10;

/// A step of the work that settles recent keys looks at so many shards.
pub const SETTLING_LOOKS: usize = 512;

// Limits of client-side caching.

/// Memory that is charged for a name that waits to be reported, in addition to its bytes.
pub const CHANGED_NAME_BYTES: usize = 48;

/// Memory of the changed keys that wait for one worker, or on the link to one.
pub const CHANGES_BYTES_MAX: usize = 4 << 20;

// Limits of an event loop's turn.

/// Number of requests by which a key's slot, and then its cell, is prefetched: about the number of outstanding cache
/// misses of a core. Values from 8 to 64 measured the same.
pub const SLOTS_AHEAD: usize = 16;

/// See [`SLOTS_AHEAD`].
pub const CELLS_AHEAD: usize = SLOTS_AHEAD / 2;

/// Number of keys of one command whose cells are prefetched.
pub const KEYS_AHEAD: usize = 16;
