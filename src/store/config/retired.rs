//! Reads without locks: the memory that writers keep for such readers, and how often a reader tries.

use std::time::Duration;

/// Retired memory is freed in batches, each of which ends at so many items or bytes.
pub const BATCH_ITEMS: usize = 128;
/// See [`BATCH_ITEMS`].
pub const BATCH_BYTES: usize = 128 << 10;

/// A thread stops freeing when it has returned so many slabs for each batch to the system. The bytes of a batch fill
/// two slabs, so that keeps up.
pub const PURGES_PER_BATCH: u64 = 4;
/// It looks at that number after so many items.
pub const FREED_TOGETHER_ITEMS: usize = 16;

/// A step of the periodic work frees about so many batches, which takes less than a millisecond.
pub const FREED_BATCHES_MAX: usize = 64;

/// The bound of retired memory is the memory limit divided by this, within the two sizes below.
pub const SHARE: usize = 8;
/// See [`SHARE`].
pub const BYTES_MIN: usize = 4 << 20;
/// See [`SHARE`].
pub const BYTES_MAX: usize = 64 << 20;

/// How long a writer that may sleep does so at the bound of retired memory, before it looks again.
pub const WRITER_PAUSE: Duration = Duration::from_millis(1);

/// The size of a page of undo records, in words of 8 bytes. A commit of about 100 short values fits into one.
pub const UNDO_PAGE_WORDS: usize = 2 << 10;

/// A thread keeps room for so many retired items and changed names from one commit to the next.
pub const KEPT_ITEMS_MAX: usize = 1 << 10;

/// A thread that has fenced so many pins tries to go on without fences.
pub const FENCED_PINS: u32 = 1 << 10;

/// The least time between two barriers of the process, each of which interrupts its running threads.
pub const BARRIER_PAUSE: Duration = Duration::from_millis(10);

/// Writers make a barrier for a batch that has waited for so many later ones. Together they stay below [`BYTES_MIN`].
pub const PERIODS_BEFORE_BARRIER: u64 = 16;
