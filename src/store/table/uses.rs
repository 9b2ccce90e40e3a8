//! The policy of a cache: counts how often keys are used, and chooses the least used ones of a sample.
//!
//! Each cell has a count up to [`USES_MAX`], which a read or an overwrite raises. A new key has none, so it is *on
//! probation*, and a scan displaces only such keys. Counts are lowered (*aged*) just so much that the share of keys on
//! probation equals the share of new keys that are used there. Where new keys are rarely used, this keeps the most
//! frequent keys, as LFU does. Where they mostly are, up to half of the cache is for them, and it acts like LRU.
//!
//! Invariant: a count is only a hint. It is not saved, a mirror's followers learn it late, and a use may go uncounted.
//! The read of a key whose count is at its maximum writes nothing. This file takes no locks and removes nothing.

use std::sync::atomic::{AtomicU32, Ordering};

use crossbeam::queue::SegQueue;

use crate::cell::{Cell, USES_MAX};
use crate::lock_free::processor::prefetch;
use crate::table::shard::Found;
use annulus_core::types::{KeyHash, Version};

/// Number of cells that are compared to choose one that makes room. At least one of so many is kept on probation.
const SAMPLED_CELLS: u32 = 64;

/// A sample ends early when it has this many cells on probation, …
const SAMPLED_UNUSED_MIN: u32 = 16;

/// … or when it has any cell and has passed this many shards and other cells.
const SAMPLE_STEPS_MAX: u32 = 2048;

/// A sample yields one cell to evict for so many on probation, …
const UNUSED_PER_CHOSEN: u32 = 4;

/// … and at most so many.
const CHOSEN_MAX: usize = 6;

/// One of so many samples is aged in any case: each key once while the cache replaces its keys 4 to 24 times.
const AGED_SAMPLE_INTERVAL: u64 = 4 * SAMPLED_CELLS as u64;

/// How often new keys are used is observed for one of so many keys, …
const OBSERVED_KEY_INTERVAL: u64 = 8;

/// … as an average over about so many of their creations and first uses.
const OBSERVED_EVENTS: u32 = 64;

/// A share of 1.
const WHOLE: u32 = 1 << 16;

/// What a cache has learnt of its load. Threads may overwrite each other's updates.
#[derive(Default)]
pub(crate) struct Uses {
    /// A moving average: the share of first uses among first uses and new keys, in parts of [`WHOLE`].
    first_uses: AtomicU32,
    /// Keys that were read without a lock, and whose ages may not show that.
    pub(crate) unconfirmed: Box<SegQueue<KeyHash>>,
}

impl Uses {
    /// Whether a use would change the slot of this cell.
    pub(crate) fn would_count(cell: &Cell) -> bool {
        !cell.is_fully_used() && !cell.is_dead()
    }

    /// The count of a cell after a use, if that changes its slot.
    #[inline]
    fn raised(&self, hash: KeyHash, cell: &Cell) -> Option<u8> {
        if cell.uses() == 0 && !cell.is_dead() {
            self.observe(hash, WHOLE);
        }
        Self::would_count(cell).then(|| (cell.uses() + 1).min(USES_MAX))
    }

    /// Counts a use of a cell. It reads only the slot, and returns whether it has tried to change that.
    #[inline]
    pub(crate) fn count(&self, hash: KeyHash, found: Found<'_>) -> bool {
        self.raised(hash, &found.cell).map(|uses| found.set_uses(uses)).is_some()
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
    pub(crate) fn sample(&self) -> Sample {
        let share = self.first_uses.load(Ordering::Relaxed).min(WHOLE / 2);
        Sample { unused_wanted: (SAMPLED_CELLS * share / WHOLE).max(1), ..Sample::default() }
    }
}

/// Lowers the counts of those cells that `may_count`.
#[inline(always)]
pub(crate) fn age(slots: &[Found<'_>], may_count: impl Fn(&Cell) -> bool) {
    let used = slots.iter().filter(|found| found.cell.uses() > 0 && may_count(&found.cell));
    used.for_each(|found| found.overwrite_uses(found.cell.uses() * 3 / 4));
}

/// The cells that were looked at for a few evictions.
#[derive(Default)]
pub(crate) struct Sample {
    /// So many of [`SAMPLED_CELLS`] should be on probation.
    unused_wanted: u32,
    cells: u32,
    unused: u32,
    /// Number of shards and cells that were passed, in the sample or not.
    steps: u32,
    /// The best cells to evict, the very best first.
    best: [Option<Chosen>; CHOSEN_MAX],
}

/// A cell that may be evicted.
#[derive(Clone, Copy)]
pub(crate) struct Chosen {
    pub(crate) hash: KeyHash,
    address: usize,
    uses: u8,
    version: Version,
}

impl Chosen {
    pub(crate) fn is(&self, cell: &Cell) -> bool {
        cell.address() == self.address && cell.version() == self.version && !cell.is_dead()
    }
}

impl Sample {
    /// Adds those cells that `may_count` by their pointer. The best are the least used ones, and of those on probation
    /// the oldest, for which `choose` returns a hash. Of most cells, only the pointer is read.
    #[inline(always)]
    pub(crate) fn add(
        &mut self,
        slots: &[Found<'_>],
        may_count: impl Fn(&Cell) -> bool,
        choose: impl Fn(&Cell) -> Option<KeyHash>,
    ) {
        let mut counted = 0_u64;
        let mut unused = 0_u64;
        for (place, Found { cell, .. }) in slots.iter().enumerate() {
            counted |= u64::from(may_count(cell)) << place;
            unused |= u64::from(cell.uses() == 0) << place;
        }
        let (unused, used) = (counted & unused, counted & !unused);
        self.cells += counted.count_ones();
        self.unused += unused.count_ones();
        places_in(unused).for_each(|place| prefetch(slots[place].cell.address()));
        places_in(unused).for_each(|place| self.offer(&slots[place].cell, &choose));
        if self.best[0].is_none_or(|best| best.uses > 0) {
            for cell in places_in(used).map(|place| &slots[place].cell) {
                if self.best[0].is_none_or(|best| cell.uses() < best.uses) {
                    self.offer(cell, &choose);
                }
            }
        }
    }

    #[inline(always)]
    fn offer(&mut self, cell: &Cell, choose: impl Fn(&Cell) -> Option<KeyHash>) {
        let uses = cell.uses();
        let version = cell.version();
        let is_worse =
            |other: &Option<Chosen>| other.is_none_or(|it| (uses, version) < (it.uses, it.version));
        if is_worse(&self.best[CHOSEN_MAX - 1])
            && let Some(hash) = choose(cell)
        {
            let mut place = CHOSEN_MAX - 1;
            while place > 0 && is_worse(&self.best[place - 1]) {
                self.best[place] = self.best[place - 1];
                place -= 1;
            }
            self.best[place] = Some(Chosen { hash, address: cell.address(), uses, version });
        }
    }

    /// Counts shards or cells that are passed, and returns whether the sample needs more.
    #[inline]
    pub(crate) fn goes_on(&mut self, steps: u32) -> bool {
        self.steps = self.steps.saturating_add(steps);
        self.best[0].is_none_or(|best| {
            let has_choice = best.uses == 0 && self.unused >= self.unused_wanted.max(SAMPLED_UNUSED_MIN);
            !has_choice && self.cells < SAMPLED_CELLS && self.steps < SAMPLE_STEPS_MAX
        })
    }

    /// The number of steps of this complete sample whose cells should be aged: all, if too few were on probation.
    ///
    /// To age the next sample instead would not do. Samples follow each other in a fixed order, so some parts of the
    /// table would always be aged in place of others, in which keys that are no longer used would gather.
    pub(crate) fn steps_to_age(&self, random: u64) -> u32 {
        // A cache with few keys has small samples.
        let is_due = self.unused * SAMPLED_CELLS < self.unused_wanted * self.cells;
        // Without some aging in any case, keys that were once used could keep all new ones from a second use.
        if is_due || random.is_multiple_of(AGED_SAMPLE_INTERVAL) { self.steps } else { 0 }
    }

    /// The cells that should go, the best first: one, or a share of those on probation.
    pub(crate) fn chosen(&self) -> impl Iterator<Item = Chosen> {
        let [first, others @ ..] = self.best;
        let further = (self.unused / UNUSED_PER_CHOSEN).saturating_sub(1) as usize;
        first.into_iter().chain(others.into_iter().flatten().take(further).filter(|it| it.uses == 0))
    }
}

/// The places of the bits that are set.
#[inline(always)]
fn places_in(mut bits: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let place = (bits != 0).then(|| bits.trailing_zeros() as usize);
        bits &= bits.wrapping_sub(1);
        place
    })
}
