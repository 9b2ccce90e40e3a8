//! Draws a random cell of a store that has about as many cells as shards, or more.
//!
//! Invariant: a try gives each cell the same chance, and reads only the cell that it draws. Cells of a shard that is
//! far larger than chance makes it are less likely. A try never sleeps on a shard.

use crate::config::store::DRAW_TRIES;
use crate::{LiveCell, Store, live};
use annulus_core::space::Space;
use annulus_core::types::WallTime;

impl Store {
    /// Offers random live cells of a space to `take`, until that returns `true`. Returns `false` if a few tries have
    /// not sufficed, so that the caller must scan.
    pub fn draw(&self, space: Space, now: WallTime, mut take: impl FnMut(LiveCell<'_>) -> bool) -> bool {
        let shards = self.shard_count();
        let cells = self.len();
        // The longest arc is less than one and a half times the mean.
        let expected = 3 * cells / (2 * shards);
        let cells_max = expected + 3 * expected.isqrt() + 4;
        let mut try_once = || {
            self.table.try_with_shard(fastrand::usize(..shards), |shard| {
                let cell = (fastrand::usize(..cells_max) < shard.len()).then(|| shard.random_cell());
                live(cell.filter(|cell| cell.space() == space), now).is_some_and(&mut take)
            })
        };
        let is_taken = 2 * cells >= shards && (0..DRAW_TRIES).any(|_| try_once() == Some(true));
        self.journal().record_all_seen();
        is_taken
    }
}
