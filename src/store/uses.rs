//! The policy of a cache: counts how often keys are used, and chooses the least used one of a sample.
//!
//! Each cell has a count up to [`USES_MAX`], which a read or an overwrite raises. A new key has none, so it is *on
//! probation*, and a scan displaces only such keys. Counts are lowered (*aged*) just so much that the share of keys on
//! probation equals the share of new keys that are used there. Where new keys are rarely used, this keeps the most
//! frequent keys, as LFU does. Where they mostly are, up to half of the cache is for them, and it acts like LRU.
//!
//! Invariant: a count is only a hint. It is not saved or sent, and a use may go uncounted. The read of a key whose
//! count is at its maximum writes nothing. This file takes no locks and removes nothing.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use crate::cell::{Cell, USES_MAX};
use crate::shard::Found;
use annulus_core::config::cache::{
    AGED_SAMPLE_INTERVAL, OBSERVED_EVENTS, OBSERVED_KEY_INTERVAL, SAMPLE_STEPS_MAX, SAMPLED_CELLS,
    SAMPLED_UNUSED_MIN,
};
use annulus_core::types::{KeyHash, Version};

/// A share of 1.
const WHOLE: u32 = 1 << 16;

/// What a cache has learnt of its load. Threads may overwrite each other's updates.
#[derive(Default)]
pub(crate) struct Uses {
    /// A moving average: the share of first uses among first uses and new keys, in parts of [`WHOLE`].
    first_uses: AtomicU32,
    /// Whether the last sample had too few keys on probation, so that the next one is aged.
    is_aging_due: AtomicBool,
}

impl Uses {
    /// Whether a use would raise the count of this cell.
    pub(crate) fn would_count(cell: &Cell) -> bool {
        cell.uses() < USES_MAX && !cell.is_dead()
    }

    /// The count of a cell after a use, if that raises it.
    #[inline]
    fn raised(&self, hash: KeyHash, cell: &Cell) -> Option<u8> {
        if cell.uses() == 0 && !cell.is_dead() {
            self.observe(hash, WHOLE);
        }
        Self::would_count(cell).then(|| cell.uses() + 1)
    }

    /// Counts a use of a cell. It reads only the slot.
    #[inline]
    pub(crate) fn count(&self, hash: KeyHash, found: Found<'_>) {
        self.raised(hash, &found.cell).into_iter().for_each(|uses| found.set_uses(uses));
    }

    /// Counts that `new` takes the place of `present`.
    pub(crate) fn count_stored(&self, hash: KeyHash, present: Option<&Cell>, new: &mut Cell) {
        match present.filter(|present| !present.is_dead()) {
            _ if new.is_dead() => {}
            Some(present) => new.set_uses(self.raised(hash, present).unwrap_or(USES_MAX)),
            None => self.observe(hash, 0),
        }
    }

    /// Moves the average toward `value`, for a part of all keys, so that its cache line is rarely written.
    fn observe(&self, hash: KeyHash, value: u32) {
        if hash.0.is_multiple_of(OBSERVED_KEY_INTERVAL) {
            let before = self.first_uses.load(Ordering::Relaxed);
            self.first_uses
                .store((before * (OBSERVED_EVENTS - 1) + value) / OBSERVED_EVENTS, Ordering::Relaxed);
        }
    }

    /// Begins a sample.
    pub(crate) fn sample(&self, random: u64) -> Sample {
        let share = self.first_uses.load(Ordering::Relaxed).min(WHOLE / 2);
        Sample {
            // Without some aging in any case, keys that were once used could keep all new ones from a second use.
            ages: self.is_aging_due.load(Ordering::Relaxed) || random.is_multiple_of(AGED_SAMPLE_INTERVAL),
            unused_wanted: (SAMPLED_CELLS * share / WHOLE).max(1),
            ..Sample::default()
        }
    }

    /// Learns from a sample that is complete.
    pub(crate) fn conclude(&self, sample: &Sample) {
        // A cache with few keys has small samples.
        let is_due = sample.unused * SAMPLED_CELLS < sample.unused_wanted * sample.cells;
        if self.is_aging_due.load(Ordering::Relaxed) != is_due {
            self.is_aging_due.store(is_due, Ordering::Relaxed);
        }
    }
}

/// The cells that were looked at for one eviction.
#[derive(Default)]
pub(crate) struct Sample {
    ages: bool,
    /// So many of [`SAMPLED_CELLS`] should be on probation.
    unused_wanted: u32,
    cells: u32,
    unused: u32,
    /// Number of shards and cells that were passed, in the sample or not.
    steps: u32,
    /// The count and the version of the best cell to evict.
    best: Option<(u8, Version)>,
}

impl Sample {
    /// Adds a cell, and returns whether it is the best one so far: the least used that `may_go`, and of those on
    /// probation the oldest. For most cells, only the pointer is read.
    pub(crate) fn add(&mut self, found: Found<'_>, may_go: impl Fn(&Cell) -> bool) -> bool {
        let (cell, uses) = (&*found.cell, found.cell.uses());
        self.cells += 1;
        self.unused += u32::from(uses == 0);
        if self.ages && uses > 0 {
            found.overwrite_uses(uses * 3 / 4);
        }
        let is_better = |(least, version)| uses < least || uses == 0 && cell.version() < version;
        let is_best = self.best.is_none_or(is_better) && may_go(cell);
        if is_best {
            self.best = Some((uses, cell.version()));
        }
        is_best
    }

    /// Counts a shard or a cell that is passed; returns `false` instead if the sample is complete.
    pub(crate) fn step(&mut self) -> bool {
        self.steps = self.steps.saturating_add(1);
        self.best.is_none_or(|(least, _)| {
            let has_choice = least == 0 && self.unused >= self.unused_wanted.max(SAMPLED_UNUSED_MIN);
            !has_choice && self.cells < SAMPLED_CELLS && self.steps < SAMPLE_STEPS_MAX
        })
    }
}
