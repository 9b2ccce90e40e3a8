//! Draws a random cell of a space, unless that has far fewer cells than the store has shards or other cells.
//!
//! Invariant: a try gives each cell the same chance, and reads only the cell that it draws. Cells of a shard that is
//! far larger than chance makes it are less likely. A try never sleeps on a shard.

use crate::config::store::DRAW_TRIES_MAX;
use crate::{LiveCell, Store, live};
use annulus_core::space::Space;
use annulus_core::types::WallTime;

impl Store {
    /// Offers random live cells of a space to `take`, until that returns `true`. Returns `false` if a few tries have
    /// not sufficed, so that the caller must scan.
    pub fn draw(&self, space: Space, now: WallTime, mut take: impl FnMut(LiveCell<'_>) -> bool) -> bool {
        let shards = self.shard_count();
        // The longest arc is less than one and a half times the mean.
        let expected = 3 * self.len() / (2 * shards);
        let cells_max = expected + 3 * expected.isqrt() + 4;
        // So many tries find a cell in 98 of 100 calls.
        let tries = (4 * shards * cells_max).div_ceil(self.counts(space).cells.max(1));
        let mut try_in = |index| {
            self.table.try_with_shard(index, |shard| {
                let cell = (fastrand::usize(..cells_max) < shard.len()).then(|| shard.random_cell());
                live(cell.filter(|cell| cell.space() == space), now).is_some_and(&mut take)
            })
        };
        let mut drawn = (0..tries).map(|_| fastrand::usize(..shards)).filter(|it| !self.table.is_vacant(*it));
        let is_taken = tries <= DRAW_TRIES_MAX && drawn.any(|index| try_in(index) == Some(true));
        self.journal().record_all_seen();
        is_taken
    }
}
