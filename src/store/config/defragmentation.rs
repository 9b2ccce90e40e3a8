//! Emptying sparse slabs by moving their cells.

use std::time::Duration;

/// A slab is sparse if its holes are at least its touched bytes divided by this.
pub const SPARSE_SHARE: u32 = 10;
/// A pass is worthwhile if the holes of all slabs exceed their used bytes divided by this.
pub const HOLE_SHARE: u64 = 6;
/// A pass of defragmentation is worthwhile only if the holes of all slabs exceed this many bytes.
pub const HOLE_BYTES_MIN: u64 = 2 << 20;
/// A pass begins at once if the holes have grown since the last one by the used bytes divided by this, and by
/// `HOLE_BYTES_MIN`.
pub const GROWTH_SHARE: u64 = 16;
/// Otherwise it begins only if the last pass has moved or skipped something, and after this pause, …
pub const PAUSE_MIN: Duration = Duration::from_millis(250);
/// … which doubles up to this after each pass that has gained less than [`HOLE_BYTES_MIN`].
pub const PAUSE_MAX: Duration = Duration::from_secs(16);
/// The shortest interval at which the slabs are measured.
pub const MEASURING_PAUSE: Duration = Duration::from_millis(100);
/// Slots that are visited under one lock of a shard, at most.
pub const STEP_SLOTS: usize = 64;
/// The lock is also released after this many bytes were moved. Each cell counts as at least a sixteenth of them,
/// because it may be the last of a slab, whose memory is then returned to the system.
pub const STEP_BYTES: usize = 128 << 10;
/// The rest of a shard is skipped after so many steps in a row have found a lock taken.
pub const TRIES_MAX: u32 = 4;
/// A thread that may sleep skips the rest of a shard only after so many tries, because one cell that stays can keep a
/// whole slab.
pub const PATIENT_TRIES_MAX: u32 = 256;
/// The pause between two tries of a defragmenting thread that finds a lock taken.
pub const BLOCKED_PAUSE: Duration = Duration::from_micros(200);
/// Where writers help with the passes, the memory limit divided by this takes the place of [`HOLE_SHARE`], …
pub const LIMITED_HOLE_SHARE: u64 = 12;
/// … and the limit divided by this that of [`GROWTH_SHARE`].
pub const LIMITED_GROWTH_SHARE: u64 = 32;
/// The holes beyond the limit then grow during a pass by at most the limit divided by this, …
pub const PASS_GROWTH_SHARE: u64 = 32;
/// … and writers measure the slabs whenever the limit divided by this was freed, …
pub const MEASURING_SHARE: u64 = 64;
/// … or by this during a pass, so that each of them helps only for a moment, …
pub const MEASURING_SHARE_IN_PASS: u64 = 512;
/// … but at least so many bytes.
pub const MEASURING_BYTES_MIN: u64 = 256 << 10;
/// Whenever the limit divided by this was freed, a writer returns the pages that open slabs have from an earlier use.
pub const TRIMMING_SHARE: u64 = 16;
