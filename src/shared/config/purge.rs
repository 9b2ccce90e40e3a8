//! Returning memory to the system.

use std::time::Duration;

/// Cells that the background thread frees in one step, approximately. Small steps let workers keep up: each of
/// these cells costs the worker that allocated it a cache miss.
pub const STEP_CELLS: usize = 16 << 10;
/// Bytes that it frees in one step.
pub const STEP_BYTES: usize = 4 << 20;
/// Maximum number of steps. Steps become larger for more cells.
pub const STEPS_MAX: usize = 128;
/// Pause between steps, repeated while workers have not caught up, …
pub const STEP_PAUSE: Duration = Duration::from_millis(10);
/// … at most this often.
pub const STEP_PAUSES_MAX: u32 = 50;

/// Values that are too long for slabs waste at most so many times their size: one of them can keep a page of the
/// allocator that has room for eight.
pub const LONG_VALUES_WASTE_FACTOR: u64 = 7;

/// Memory that was freed outside the store stays resident for a moment. Each measurement forgets this fraction of it.
pub const OUTSIDE_DECAY_SHARE: u64 = 32;
