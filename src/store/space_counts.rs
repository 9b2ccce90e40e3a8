//! Counts the cells of each space other than database 0, shard by shard. Those of database 0 are the rest.
//!
//! Invariant: counts are changed under the lock of their shard. A space that never had a cell takes no memory and no
//! time.

use std::iter::Sum;
use std::ops::Sub;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::space::{Space, Spaces};
use crate::store::cell::Cell;

/// Numbers of cells.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct CellCounts {
    /// All of them.
    pub cells: usize,
    /// Those with a value that has an expiry time.
    pub expiring: usize,
    /// Those without a value.
    pub dead: usize,
}

impl CellCounts {
    /// Number of cells with a value, including expired ones that were not swept yet.
    #[must_use]
    pub const fn keys(self) -> usize {
        self.cells.saturating_sub(self.dead)
    }
}

impl Sum for CellCounts {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), |sum, Self { cells, expiring, dead }| Self {
            cells: sum.cells + cells,
            expiring: sum.expiring + expiring,
            dead: sum.dead + dead,
        })
    }
}

impl Sub for CellCounts {
    type Output = Self;

    fn sub(self, Self { cells, expiring, dead }: Self) -> Self {
        Self { cells: self.cells - cells, expiring: self.expiring - expiring, dead: self.dead - dead }
    }
}

/// The fields of [`CellCounts`] for one space in one shard.
type Counters = [AtomicU32; 3];

/// The counts of a store.
pub(super) struct SpaceCounts {
    shards: usize,
    /// The bits of the spaces that have counters.
    used: AtomicU32,
    counters: [OnceLock<Box<[Counters]>>; Spaces::PLACES],
}

impl SpaceCounts {
    pub(super) fn new(shards: usize) -> Self {
        Self { shards, used: AtomicU32::new(0), counters: [const { OnceLock::new() }; Spaces::PLACES] }
    }

    /// The spaces other than database 0 that have ever had a cell.
    pub(super) fn used(&self) -> Spaces {
        Spaces::from_bits(self.used.load(Ordering::Acquire))
    }

    /// Counts a cell that enters a shard.
    #[inline]
    pub(super) fn add(&self, shard: usize, cell: &Cell) {
        if cell.is_prefixed() {
            self.change(shard, cell, 1);
        }
    }

    /// Counts a cell that leaves a shard.
    #[inline]
    pub(super) fn subtract(&self, shard: usize, cell: &Cell) {
        if cell.is_prefixed() {
            self.change(shard, cell, -1);
        }
    }

    #[inline(never)]
    fn change(&self, shard: usize, cell: &Cell, by: i32) {
        let space = cell.space();
        let counters = self.counters[space.place()].get_or_init(|| {
            self.used.fetch_or(Spaces::from(space).bits(), Ordering::Release);
            (0..self.shards).map(|_| Counters::default()).collect()
        });
        for (counter, applies) in counters[shard].iter().zip([true, cell.expires(), cell.is_dead()]) {
            if applies {
                counter.fetch_add(by.cast_unsigned(), Ordering::Relaxed);
            }
        }
    }

    fn counters(&self, shard: usize, spaces: Spaces) -> impl Iterator<Item = &Counters> {
        let of = move |space: Space| Some(&self.counters[space.place()].get()?[shard]);
        spaces.intersection(self.used()).iter().filter_map(of)
    }

    /// The cells of these spaces in a shard, without those of database 0.
    pub(super) fn of(&self, shard: usize, spaces: Spaces) -> CellCounts {
        let read = |counters: &Counters| {
            let [cells, expiring, dead] = counters.each_ref().map(|it| it.load(Ordering::Relaxed) as usize);
            CellCounts { cells, expiring, dead }
        };
        self.counters(shard, spaces).map(read).sum()
    }

    /// Records that a shard has no cells of these spaces any more.
    pub(super) fn forget(&self, shard: usize, spaces: Spaces) {
        self.counters(shard, spaces).flatten().for_each(|counter| counter.store(0, Ordering::Relaxed));
    }
}
