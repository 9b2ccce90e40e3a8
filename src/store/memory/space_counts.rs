//! Counts the cells of each space in the whole store, and those outside database 0 also shard by shard.
//!
//! Invariant: counts are changed under the lock of their shard. A key is always counted in the same stripe of the
//! totals, so a sum never has its removal without its creation. A space that never had a cell has no counts of shards.
//! Each change raises the word of its total, and a change of the number of values is a part of a counted commit. So a
//! reader that finds the same words twice, and no commit, has that number of one moment without a lock.

use std::iter::Sum;
use std::ops::{Range, Sub};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering, fence};

use crossbeam::utils::CachePadded;

use crate::allocation::domain::own_domain;
use crate::cell::Cell;
use crate::config::{COUNTED_STRIPES, DOMAINS};
use annulus_core::space::{Space, Spaces};

/// How often DBSIZE tries to count the keys without a lock.
const COUNT_TRIES: u32 = 16;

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

/// The numbers of values, of those that expire, and of dead cells. An overwrite of a value changes none of them.
type Totals = [AtomicU64; 3];

/// The low half of a total is the number, and each change adds this.
const CHANGE: u64 = 1 << 32;

/// The counts of a store.
pub(crate) struct SpaceCounts {
    shards: usize,
    /// The bits of the spaces that have counters.
    used: AtomicU32,
    counters: [OnceLock<Box<[Counters]>>; Spaces::PLACES],
    totals: Box<[CachePadded<[Totals; Spaces::PLACES]>; COUNTED_STRIPES]>,
    /// The number of commits that the threads of each domain are making, in the form of a total.
    commits: Box<[CachePadded<AtomicU64>; DOMAINS]>,
}

impl SpaceCounts {
    pub(crate) fn new(shards: usize) -> Self {
        let totals = Box::new(std::array::from_fn(|_| CachePadded::default()));
        Self {
            shards,
            used: AtomicU32::new(0),
            counters: [const { OnceLock::new() }; Spaces::PLACES],
            totals,
            commits: Box::default(),
        }
    }

    /// Begins changes that readers or the journal have yet to get; returns the domain in which they are counted.
    #[inline]
    pub(crate) fn begin_commit(&self) -> usize {
        let domain = own_domain();
        self.commits[domain].fetch_add(CHANGE + 1, Ordering::SeqCst);
        domain
    }

    #[inline]
    pub(crate) fn end_commit(&self, domain: usize) {
        self.commits[domain].fetch_add(CHANGE - 1, Ordering::SeqCst);
    }

    /// The number of values that a space has had at one moment, and of their additions and removals so far; `None` if
    /// writers leave no such moment.
    pub(crate) fn steady_values(&self, space: Space) -> Option<(usize, u64)> {
        let read = || (self.commits(), sum(self.totals.iter().map(|stripe| &stripe[space.place()][0])));
        let mut before = read();
        (0..COUNT_TRIES).find_map(|_| {
            let now @ (commits, values) = read();
            let is_steady = std::mem::replace(&mut before, now) == now && commits % CHANGE == 0;
            is_steady.then_some(((values % CHANGE) as usize, values / CHANGE))
        })
    }

    fn commits(&self) -> u64 {
        sum(self.commits.iter().map(|word| &**word))
    }

    /// For each stripe, whether it may have cells of these spaces. Readers still find the cells that a commit under way
    /// has removed, which does not matter to one that `holds_all` shards.
    pub(crate) fn used_stripes(&self, spaces: Spaces, holds_all: bool) -> [bool; COUNTED_STRIPES] {
        let before = self.commits();
        let used = std::array::from_fn(|stripe| self.in_stripes(stripe..stripe + 1, spaces).cells > 0);
        fence(Ordering::Acquire);
        let is_steady = holds_all || before.is_multiple_of(CHANGE) && self.commits() == before;
        if is_steady { used } else { [true; COUNTED_STRIPES] }
    }

    /// The spaces other than database 0 that have ever had a cell.
    pub(crate) fn used(&self) -> Spaces {
        Spaces::from_bits(self.used.load(Ordering::Acquire))
    }

    /// Counts a cell that enters a shard, in the place of the `present` one of its key.
    #[inline]
    pub(crate) fn exchange(&self, shard: usize, present: Option<&Cell>, cell: &Cell) {
        if cell.is_prefixed() {
            // In this order, a scan that reads the counts without the lock never misses the key.
            self.change(shard, cell, 1);
            if let Some(present) = present {
                self.change(shard, present, -1);
            }
        }
        let before = present.map_or([0; 3], totals_of);
        let after = totals_of(cell);
        if before != after {
            self.change_totals(shard, cell.space(), before, after);
        }
    }

    /// Counts a cell that leaves a shard.
    #[inline]
    pub(crate) fn subtract(&self, shard: usize, cell: &Cell) {
        if cell.is_prefixed() {
            self.change(shard, cell, -1);
        }
        self.change_totals(shard, cell.space(), totals_of(cell), [0; 3]);
    }

    #[inline]
    fn change_totals(&self, shard: usize, space: Space, before: [u32; 3], after: [u32; 3]) {
        let totals = &self.totals[shard % COUNTED_STRIPES][space.place()];
        for place in (0..3).filter(|place| before[*place] != after[*place]) {
            totals[place]
                .fetch_add(CHANGE + u64::from(after[place]) - u64::from(before[place]), Ordering::SeqCst);
        }
    }

    /// The cells of these spaces in all shards.
    pub(crate) fn total(&self, spaces: Spaces) -> CellCounts {
        self.in_stripes(0..COUNTED_STRIPES, spaces)
    }

    /// The same in the shards of these stripes.
    #[inline]
    pub(crate) fn in_stripes(&self, stripes: Range<usize>, spaces: Spaces) -> CellCounts {
        let read = |totals: &Totals| {
            let [values, expiring, dead] =
                totals.each_ref().map(|it| (it.load(Ordering::Relaxed) % CHANGE) as usize);
            CellCounts { cells: values + dead, expiring, dead }
        };
        let of = |space: Space| {
            self.totals[stripes.clone()].iter().map(|stripe| read(&stripe[space.place()])).sum()
        };
        let default = spaces.contains(Space::DEFAULT).then_some(Space::DEFAULT);
        spaces.intersection(self.used()).iter().chain(default).map(of).sum()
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
    pub(crate) fn of(&self, shard: usize, spaces: Spaces) -> CellCounts {
        let read = |counters: &Counters| {
            let [cells, expiring, dead] = counters.each_ref().map(|it| it.load(Ordering::Relaxed) as usize);
            CellCounts { cells, expiring, dead }
        };
        self.counters(shard, spaces).map(read).sum()
    }

    /// Records that a shard has lost all its cells of these spaces: `gone` together.
    pub(crate) fn forget(&self, shard: usize, spaces: Spaces, mut gone: CellCounts) {
        let subtract = |space, counts: CellCounts| {
            let before = [counts.keys(), counts.expiring, counts.dead].map(|count| count as u32);
            self.change_totals(shard, space, before, [0; 3]);
        };
        for space in spaces.intersection(self.used()).iter() {
            let counts = self.of(shard, space.into());
            subtract(space, counts);
            gone = gone - counts;
        }
        subtract(Space::DEFAULT, gone);
        self.counters(shard, spaces).flatten().for_each(|counter| counter.store(0, Ordering::Relaxed));
    }
}

fn sum<'w>(words: impl Iterator<Item = &'w AtomicU64>) -> u64 {
    words.fold(0, |sum, word| sum.wrapping_add(word.load(Ordering::SeqCst)))
}

/// What a cell adds to the [`Totals`] of its space.
#[inline]
fn totals_of(cell: &Cell) -> [u32; 3] {
    [!cell.is_dead(), cell.expires(), cell.is_dead()].map(u32::from)
}
