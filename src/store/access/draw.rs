//! Draws a random cell of a space: from random slots if it fills many of them, and otherwise by a random rank.
//!
//! Invariant: a try gives each cell the same chance, except that random slots find the cells of a shard that is far
//! larger than chance makes it less often. A try never sleeps on a shard.

use crate::config::COUNTED_STRIPES;
use crate::{LiveCell, Store, live};
use annulus_core::space::Space;
use annulus_core::types::WallTime;

/// If a random key may have to be looked for in more shards, or in more than this and the cells of a shard, …
const DRAW_TRIES_MAX: usize = 512;

/// … it is drawn by its rank. That takes about as long as so many tries, …
const DRAW_TRIES_PER_RANK: usize = 32;

/// … and is repeated so often for cells that have expired or have just gone.
const DRAWN_RANKS_MAX: usize = 4;

impl Store {
    /// Offers random live cells of a space to `take`, until that returns `true`. Returns about how many cells and
    /// shards it has passed over, or `None` if a few tries have not sufficed, so that the caller must scan.
    pub fn draw(
        &self,
        space: Space,
        now: WallTime,
        mut take: impl FnMut(LiveCell<'_>) -> bool,
    ) -> Option<usize> {
        let shards = self.shard_count();
        let cells = Some(self.counts(space).cells).filter(|cells| *cells > 0)?;
        // The longest arc is less than one and a half times the mean.
        let expected = 3 * self.len() / (2 * shards);
        let cells_max = expected + 3 * expected.isqrt() + 4;
        // So many tries find a cell in 98 of 100 calls.
        let tries = (4 * shards * cells_max).div_ceil(cells);
        let mut try_in = |index| {
            self.table.try_with_shard(index, |shard| {
                let cell = (fastrand::usize(..cells_max) < shard.len()).then(|| shard.random_cell());
                live(cell.filter(|cell| cell.space() == space), now).is_some_and(&mut take)
            })
        };
        let mut drawn = (0..tries).map(|_| fastrand::usize(..shards)).filter(|it| !self.table.is_vacant(*it));
        let is_dense = tries <= DRAW_TRIES_MAX.min(DRAW_TRIES_PER_RANK + cells_max);
        let passed_over =
            (is_dense && drawn.any(|index| try_in(index) == Some(true))).then_some(0).or_else(|| {
                let is_taken =
                    |_: &usize| self.offer(space, fastrand::usize(..cells), now, &mut take) == Some(true);
                (1..=DRAWN_RANKS_MAX)
                    .find(is_taken)
                    .map(|ranks| ranks * (shards / COUNTED_STRIPES + expected) / 2)
            });
        self.journal().record_all_seen();
        passed_over
    }

    /// Offers the cell that has so many before it, by stripes, shards and slots. Returns `None` if it finds none.
    fn offer(
        &self,
        space: Space,
        mut rank: usize,
        now: WallTime,
        take: impl FnOnce(LiveCell<'_>) -> bool,
    ) -> Option<bool> {
        let table = &self.table;
        let spaces = space.into();
        let mut is_among = |cells| rank.checked_sub(cells).map(|rest| rank = rest).is_none();
        let stripe = (0..COUNTED_STRIPES)
            .find(|&it| is_among(table.notes.spaces.in_stripes(it..it + 1, spaces).cells))?;
        for index in
            (stripe..table.shards()).step_by(COUNTED_STRIPES).filter(|it| !table.lacks(*it, None, spaces))
        {
            if is_among(table.try_with_shard(index, |shard| table.counts_in(index, shard, spaces).cells)?) {
                return table.try_with_shard(index, |shard| {
                    let is_wanted = table.selector(index, spaces);
                    live(shard.cells().filter(|cell| is_wanted(cell)).nth(rank), now).is_some_and(take)
                });
            }
        }
        None
    }
}
