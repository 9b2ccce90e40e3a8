//! Scans of the store in token order, page by page, while it changes.
//!
//! Invariant: a key that exists from the first page to the last is returned at least once. The cursor is a position on
//! the ring, so it stays valid when tables change, and on other nodes. A page reads one shard after another, and locks
//! each only while its keys are copied.

use crate::config::store::SHARDS_PER_PAGE;
use crate::config::work::PASSED_OVER_MAX;
use crate::message::peer::Cell as PeerCell;
use crate::store::cell::Cell;
use crate::store::peer_cell::describe;
use crate::store::{LiveCell, Store, is_live};
use crate::types::{CURSOR_SHIFT, Token, WallTime};

const CURSOR_END: u64 = 1 << (u64::BITS - CURSOR_SHIFT);

/// The result of a page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScannedPage {
    /// The cursor of the next page; 0 after the last one.
    pub next: u64,
    /// Cells visited.
    pub visited: usize,
    /// Number of cells and shards that were skipped.
    pub passed_over: usize,
}

/// A scan once around the ring, from any position.
#[derive(Clone, Copy, Debug)]
pub struct Around {
    start: u64,
    cursor: u64,
    /// Whether it has passed the end of the token range.
    turned: bool,
}

impl Around {
    /// Begins at `place`.
    #[must_use]
    pub const fn from(place: u64) -> Self {
        let start = place >> CURSOR_SHIFT;
        Self { start, cursor: start, turned: false }
    }
}

impl Store {
    /// Visits about `count` live cells from `cursor` on, and at least one if there is any; 0 begins. `visit` returns
    /// whether to continue.
    pub fn scan(
        &self,
        cursor: u64,
        count: usize,
        now: WallTime,
        mut visit: impl FnMut(LiveCell<'_>) -> bool,
    ) -> ScannedPage {
        self.walk(cursor, count, |_, cell| is_live(cell, now), |cell| visit(LiveCell(cell)))
    }

    /// Visits about `count` cells from `cursor` on whose tokens are wanted, including dead ones.
    pub fn list(
        &self,
        cursor: u64,
        count: usize,
        wants: impl Fn(Token) -> bool,
        mut visit: impl FnMut(&[u8], PeerCell<'_>) -> bool,
    ) -> ScannedPage {
        self.walk(cursor, count, |token, _| wants(token), |cell| visit(cell.key(), describe(cell)))
    }

    /// Visits about `count` of the cells from `cursor` on for which `wants` returns `true`.
    fn walk(
        &self,
        cursor: u64,
        count: usize,
        wants: impl Fn(Token, &Cell) -> bool,
        mut visit: impl FnMut(&Cell) -> bool,
    ) -> ScannedPage {
        let mut page = ScannedPage { next: cursor.min(CURSOR_END), visited: 0, passed_over: 0 };
        let mut enough = false;
        let mut visit = |cell: &Cell| {
            enough |= !visit(cell);
            !enough
        };
        for _ in 0..SHARDS_PER_PAGE {
            page.next = self.skip_vacant(page.next);
            if page.next == CURSOR_END || page.visited >= count.max(1) || page.passed_over >= PASSED_OVER_MAX
            {
                break;
            }
            let wanted = count.max(1) - page.visited;
            let (in_shard, more) = self.walk_shard(page.next, wanted, &wants, &mut visit);
            let ScannedPage { next, visited, passed_over } = in_shard;
            page = ScannedPage {
                next,
                visited: page.visited + visited,
                passed_over: page.passed_over + passed_over,
            };
            if !more {
                break;
            }
        }
        if page.next == CURSOR_END { ScannedPage { next: 0, ..page } } else { page }
    }

    /// Visits about `wanted` of the next cells of a scan around the ring. In the returned page, `next` is 0 when each
    /// cell was visited once.
    pub fn scan_around(
        &self,
        around: &mut Around,
        wanted: usize,
        now: WallTime,
        mut visit: impl FnMut(LiveCell<'_>),
    ) -> ScannedPage {
        let end = if around.turned { around.start } else { CURSOR_END };
        let page = self.scan(around.cursor, wanted, now, |view| {
            if self.hash(view.key()).token().0 >> CURSOR_SHIFT < end {
                visit(view);
            }
            true
        });
        around.cursor = if page.next == 0 { CURSOR_END } else { page.next };
        if around.cursor >= end && !around.turned {
            (around.turned, around.cursor) = (true, 0);
            return ScannedPage { next: around.start, ..page };
        }
        ScannedPage { next: if around.cursor >= end { 0 } else { around.cursor }, ..page }
    }

    /// Skips shards without slots: returns `cursor`, or the start of the next shard that has some.
    fn skip_vacant(&self, cursor: u64) -> u64 {
        let mut cursor = cursor;
        while cursor < CURSOR_END && self.table.is_vacant(self.shard_at(cursor)) {
            cursor = self.shard_end(self.shard_at(cursor));
        }
        cursor
    }

    fn shard_at(&self, cursor: u64) -> usize {
        self.table.shard_of(Token(cursor << CURSOR_SHIFT))
    }

    /// The cursor after a shard's arc.
    fn shard_end(&self, shard: usize) -> u64 {
        if shard + 1 == self.table.shards() {
            return CURSOR_END;
        }
        self.table.first_token(shard + 1).0 >> CURSOR_SHIFT
    }

    /// Visits the next `wanted` cells of the cursor's shard, including all that share the last position. Also returns
    /// whether to continue.
    fn walk_shard(
        &self,
        cursor: u64,
        wanted: usize,
        wants: &impl Fn(Token, &Cell) -> bool,
        visit: &mut impl FnMut(&Cell) -> bool,
    ) -> (ScannedPage, bool) {
        let shard = self.shard_at(cursor);
        let (mut visited, mut cells_seen, mut more) = (0, 0, true);
        let mut next = self.shard_end(shard);
        self.table.for_each(shard, |cells| {
            let mut places: Vec<_> = cells
                .inspect(|_| cells_seen += 1)
                .filter(|&(token, cell)| token.0 >> CURSOR_SHIFT >= cursor && wants(token, cell))
                .map(|(token, cell)| (token.0 >> CURSOR_SHIFT, cell))
                .collect();
            if places.len() > wanted {
                let (_, &mut (last, _), _) =
                    places.select_nth_unstable_by_key(wanted - 1, |&(place, _)| place);
                places.retain(|&(place, _)| place <= last);
                next = last + 1;
            }
            places.sort_unstable_by_key(|&(place, _)| place);
            let mut last = u64::MAX;
            for (place, cell) in places {
                if place > last {
                    next = last + 1;
                    break;
                }
                visited += 1;
                if !visit(cell) {
                    (last, more) = (place, false);
                }
            }
        });
        (ScannedPage { next, visited, passed_over: 1 + cells_seen - visited }, more)
    }
}
