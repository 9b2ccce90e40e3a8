//! Scans of the store in token order, page by page, while it changes.
//!
//! Invariant: a key that exists from the first page to the last is returned at least once. The cursor is a position on
//! the ring, so it stays valid when tables change, and on other nodes. A page reads one shard after another, and locks
//! each only while its keys are copied. A caller that holds all shards sees one moment instead.

use crate::cell::Cell;
use crate::cell::peer_cell::describe;
use crate::config::{COUNTED_STRIPES, SHARDS_PER_PAGE};
use crate::table::{Access, LockMode, ShardGuards};
use crate::{LiveCell, Store, is_live};
use annulus_core::cells::cell::Cell as PeerCell;
use annulus_core::space::{IMPORT_KEY, Spaces};
use annulus_core::types::{CURSOR_SHIFT, Token, WallTime};
use annulus_value::hash::times;

/// Maximum number of cells that a page skips, approximately.
const PASSED_OVER_MAX: usize = 16 << 10;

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
    /// Whether it has ended before a shard that is locked. Then `next` is 0 only if that is the first shard.
    pub is_hindered: bool,
}

/// A scan once around the ring, from any position.
#[derive(Clone, Copy, Debug)]
pub struct Around {
    start: u64,
    cursor: u64,
    /// Whether it has passed the end of the token range.
    turned: bool,
    spaces: Spaces,
}

impl Around {
    /// Begins a scan of all databases at `place`.
    #[must_use]
    pub const fn from(place: u64) -> Self {
        let start = place >> CURSOR_SHIFT;
        Self { start, cursor: start, turned: false, spaces: Spaces::DATABASES }
    }

    /// Returns the same scan of these spaces.
    #[must_use]
    pub const fn of(self, spaces: Spaces) -> Self {
        Self { spaces, ..self }
    }
}

/// A way to scan a store: shard by shard, or under the locks of all shards.
#[derive(Clone, Copy)]
pub struct Scanner<'s> {
    store: &'s Store,
    held: Option<&'s dyn ShardGuards>,
    lock_mode: LockMode,
}

impl Store {
    /// A scanner that locks one shard after another.
    #[must_use]
    pub fn scanner(&self) -> Scanner<'_> {
        Scanner { store: self, held: None, lock_mode: LockMode::Sleeps }
    }

    /// Scans all databases; see [`scan_in`](Self::scan_in).
    pub fn scan(
        &self,
        cursor: u64,
        count: usize,
        now: WallTime,
        visit: impl FnMut(LiveCell<'_>) -> bool,
    ) -> ScannedPage {
        self.scan_in(Spaces::DATABASES, cursor, count, now, visit)
    }

    /// See [`Scanner::scan_in`].
    pub fn scan_in(
        &self,
        spaces: Spaces,
        cursor: u64,
        count: usize,
        now: WallTime,
        visit: impl FnMut(LiveCell<'_>) -> bool,
    ) -> ScannedPage {
        self.scanner().scan_in(spaces, cursor, count, now, visit)
    }

    /// Whether it has the first position of an import that was not finished.
    pub fn has_unfinished_import(&self) -> bool {
        let is_lasting = |cell: LiveCell<'_>| cell.expires_at().is_none_or(WallTime::marks_lock);
        self.peek(self.hash(IMPORT_KEY), IMPORT_KEY, WallTime(0), |cell| cell.is_some_and(is_lasting))
    }

    /// Visits about `count` cells of these spaces from `cursor` on whose tokens are wanted, including dead ones.
    pub fn list(
        &self,
        spaces: Spaces,
        cursor: u64,
        count: usize,
        wants: impl Fn(Token) -> bool,
        mut visit: impl FnMut(&[u8], PeerCell<'_>) -> bool,
    ) -> ScannedPage {
        let visit = |cell: &Cell| visit(cell.key(), describe(cell));
        self.scanner().walk(spaces, cursor, count, |token, _| wants(token), visit)
    }
}

impl<'s> Scanner<'s> {
    /// A scanner for a thread that has locked all shards.
    pub(crate) fn holding(store: &'s Store, held: &'s dyn ShardGuards) -> Self {
        Self { store, held: Some(held), lock_mode: LockMode::Sleeps }
    }

    /// The same scanner with this lock mode. A page ends before a shard that it does not get, and may then be empty.
    #[must_use]
    pub const fn with_lock_mode(self, lock_mode: LockMode) -> Self {
        Self { lock_mode, ..self }
    }

    /// Scans only the cells that may have a held time, for the key or for a field.
    pub fn scan_held(
        &self,
        spaces: Spaces,
        cursor: u64,
        count: usize,
        now: WallTime,
        mut visit: impl FnMut(LiveCell<'_>) -> bool,
    ) -> ScannedPage {
        let wants = |_, cell: &Cell| {
            let is_held = || cell.expires_at().is_some_and(|at| at.unheld() != at);
            is_live(cell, now) && (is_held() || times::are_in(cell.value_type(), cell.value()))
        };
        self.walk(spaces, cursor, count, wants, |cell| visit(LiveCell(cell.lend())))
    }

    /// Visits about `count` live cells of these spaces from `cursor` on; 0 begins. `visit` returns whether to continue.
    /// Shards without such cells are skipped, however many others they have.
    pub fn scan_in(
        &self,
        spaces: Spaces,
        cursor: u64,
        count: usize,
        now: WallTime,
        mut visit: impl FnMut(LiveCell<'_>) -> bool,
    ) -> ScannedPage {
        self.walk(spaces, cursor, count, |_, cell| is_live(cell, now), |cell| visit(LiveCell(cell.lend())))
    }

    /// Visits about `count` of the cells from `cursor` on for which `wants` returns `true`.
    fn walk(
        &self,
        spaces: Spaces,
        cursor: u64,
        count: usize,
        wants: impl Fn(Token, &Cell) -> bool,
        mut visit: impl FnMut(&Cell) -> bool,
    ) -> ScannedPage {
        let mut page =
            ScannedPage { next: cursor.min(CURSOR_END), visited: 0, passed_over: 0, is_hindered: false };
        let mut enough = false;
        let mut visit = |cell: &Cell| {
            enough |= !visit(cell);
            !enough
        };
        let used_stripes = self.store.table.notes.spaces.used_stripes(spaces, self.held.is_some());
        for _ in 0..SHARDS_PER_PAGE {
            page.next = self.skip_vacant(spaces, &used_stripes, page.next);
            if page.next == CURSOR_END || page.visited >= count.max(1) || page.passed_over >= PASSED_OVER_MAX
            {
                break;
            }
            let wanted = count.max(1) - page.visited;
            let (in_shard, more) = self.walk_shard(spaces, page.next, wanted, &wants, &mut visit);
            let ScannedPage { next, visited, passed_over, is_hindered } = in_shard;
            page = ScannedPage {
                next,
                visited: page.visited + visited,
                passed_over: page.passed_over + passed_over,
                is_hindered,
            };
            if !more {
                break;
            }
        }
        // What was skipped counts too: its removal may not be saved yet.
        self.store.journal().record_all_seen();
        if page.next == CURSOR_END { ScannedPage { next: 0, ..page } } else { page }
    }

    /// Visits about `wanted` of the next cells of a scan around the ring. In the returned page, `next` is 0 when each
    /// cell was visited once, unless the page is hindered.
    pub fn scan_around(
        &self,
        around: &mut Around,
        wanted: usize,
        now: WallTime,
        mut visit: impl FnMut(LiveCell<'_>),
    ) -> ScannedPage {
        let end = if around.turned { around.start } else { CURSOR_END };
        let page = self.scan_in(around.spaces, around.cursor, wanted, now, |view| {
            if self.store.hash(view.key()).token().0 >> CURSOR_SHIFT < end {
                visit(view);
            }
            true
        });
        around.cursor = if page.next == 0 && !page.is_hindered { CURSOR_END } else { page.next };
        if around.cursor >= end && !around.turned {
            around.turned = true;
            around.cursor = 0;
            return ScannedPage { next: around.start, ..page };
        }
        ScannedPage { next: if around.cursor >= end { 0 } else { around.cursor }, ..page }
    }

    /// Skips shards without cells of these spaces: returns `cursor`, or the start of the next shard that may have some.
    fn skip_vacant(&self, spaces: Spaces, used_stripes: &[bool; COUNTED_STRIPES], cursor: u64) -> u64 {
        let table = &self.store.table;
        let first = if cursor < CURSOR_END { self.shard_at(cursor) } else { table.shards() };
        (first..table.shards())
            .find(|shard| used_stripes[shard % COUNTED_STRIPES] && !table.lacks(*shard, self.held, spaces))
            .map_or(CURSOR_END, |shard| cursor.max(table.first_token(shard).0 >> CURSOR_SHIFT))
    }

    fn shard_at(&self, cursor: u64) -> usize {
        self.store.table.shard_of(Token(cursor << CURSOR_SHIFT))
    }

    /// The cursor after a shard's arc.
    fn shard_end(&self, shard: usize) -> u64 {
        if shard + 1 == self.store.table.shards() {
            return CURSOR_END;
        }
        self.store.table.first_token(shard + 1).0 >> CURSOR_SHIFT
    }

    /// Visits the next `wanted` cells of the cursor's shard, including all that share the last position. Also returns
    /// whether to continue.
    fn walk_shard(
        &self,
        spaces: Spaces,
        cursor: u64,
        wanted: usize,
        wants: &impl Fn(Token, &Cell) -> bool,
        visit: &mut impl FnMut(&Cell) -> bool,
    ) -> (ScannedPage, bool) {
        let shard = self.shard_at(cursor);
        let mut visited = 0;
        let mut more = true;
        let mut next = self.shard_end(shard);
        let table = &self.store.table;
        let own = [Token(cursor << CURSOR_SHIFT).hash()].into_iter();
        let Ok(own) =
            self.held.is_none().then(|| table.lock_all(own, Access::Shared, self.lock_mode)).transpose()
        else {
            return (ScannedPage { next: cursor, visited: 0, passed_over: 0, is_hindered: true }, false);
        };
        let held = own.as_ref().map(|own| own as &dyn ShardGuards).or(self.held);
        let cells_seen = table.for_each_in(shard, held, spaces, |cells| {
            let mut places: Vec<_> = cells
                .filter(|&(token, cell)| token.0 >> CURSOR_SHIFT >= cursor && wants(token, &cell))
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
                if !visit(&cell) {
                    last = place;
                    more = false;
                }
            }
        });
        (ScannedPage { next, visited, passed_over: 1 + cells_seen - visited, is_hindered: false }, more)
    }
}
