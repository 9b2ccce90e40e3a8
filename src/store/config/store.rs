//! Constants of the store.

/// A shard with more slots than this shrinks if fewer than 1/16 of them are used.
pub const SHRINK_BUCKETS_MIN: usize = 64;

/// A stored value that grows gets this fraction of its length as spare capacity.
pub const SPARE_SHARE: usize = 8;

/// Values of one shard that are freed under one lock; takes about 100 microseconds.
pub const FREED_AT_ONCE_MAX: u32 = 1024;

/// Maximum number of shards whose cells are read to fill one page of results, so that this is quick even if none of
/// them is wanted.
pub const SHARDS_PER_PAGE: usize = 256;

/// If a random key may have to be looked for in more shards, or in more than this and the cells of a shard, …
pub const DRAW_TRIES_MAX: usize = 512;
/// … it is drawn by its rank. That takes about as long as so many tries, …
pub const DRAW_TRIES_PER_RANK: usize = 32;
/// … and is repeated so often for cells that have expired or have just gone.
pub const DRAWN_RANKS_MAX: usize = 4;

/// Number of memory domains. Threads in different domains allocate and count cells without contention; further
/// threads share domains.
pub const DOMAINS: usize = 16;

/// Longer blocks than this come from only [`LONG_BLOCK_DOMAINS`]. Each domain has a partly used slab for each of their
/// many size classes, and to fill such a block takes much longer than to allocate it.
pub const SHORT_BLOCK_BYTES_MAX: usize = 512;
/// See [`SHORT_BLOCK_BYTES_MAX`].
pub const LONG_BLOCK_DOMAINS: usize = 4;

/// From this size on, the store notes where its largest keys are.
pub const LARGE_BYTES_MIN: usize = 1 << 10;

/// A search for the largest keys ends after so many cells.
pub const LARGEST_WALKED_MAX: usize = 200_000;

/// Number of parts in which the cells of the whole store are counted, so that workers rarely write the same one.
pub const COUNTED_STRIPES: usize = 32;

/// An event loop tries the lock of a shard so often, with so many pauses of the processor in between: for about 20
/// microseconds, which is longer than most commands hold it.
pub const LOCK_TRIES: u32 = 64;
/// See [`LOCK_TRIES`].
pub const PAUSES_PER_LOCK_TRY: u32 = 8;
/// It repeats so many tries in one turn at most, which take about a millisecond.
pub const LOCK_TRIES_PER_TURN: u64 = 3072;

/// So many tries may pass the queue of a shard while its next sleeper wakes up. As many short commands take about
/// as long as that.
pub const QUEUE_PASSES_MAX: u32 = 1024;

/// After background work has skipped a shard so often in a row, a thread that may sleep waits for that shard.
pub const SKIPS_MAX: u8 = 3;
/// A skipped shard counts as so many slots of a sweep's step.
pub const SLOTS_PER_SKIP: usize = 32;

/// A search for keys to evict ends when it has skipped so many locked shards.
pub const SKIPPED_SHARDS_MAX: u32 = 32;
/// An eviction is blocked after so many searches in a row that have met locked shards and found nothing.
pub const BLOCKED_SAMPLES_MAX: u32 = 8;

/// How often DBSIZE tries to count the keys without a lock.
pub const COUNT_TRIES: u32 = 16;

/// To evict more bytes than this can take longer than a millisecond.
pub const EVICTED_ON_WORKER_BYTES_MAX: usize = 256 << 10;

/// Bytes of the empty slabs of each size that are kept for reuse.
pub const IDLE_SLAB_BYTES_MAX: usize = 4 << 20;

/// Amount by which a domain adjusts the shared memory account.
pub const LUMP_BYTES: i64 = 64 << 10;
/// Number of lumps of the memory account that a domain may hold unused.
pub const SPARE_LUMPS_MAX: i64 = 2;

/// A step of the work that settles recent keys looks at so many shards.
pub const SETTLING_LOOKS: usize = 512;
/// A step looks at so many shards without a break.
pub const SETTLING_LOOKS_AT_ONCE: usize = 32;
/// A step ends after tables with so many buckets, which takes less than a millisecond.
pub const SETTLED_BUCKETS_MAX: usize = 16 << 10;
/// After tables of so many bytes were settled without a pause, idle slabs are returned to the system, …
pub const SETTLED_WAVE_BYTES_MIN: usize = 1 << 20;
/// … so many in each step.
pub const PURGED_SLABS_MAX: usize = 32;
