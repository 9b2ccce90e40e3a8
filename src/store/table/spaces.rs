//! Counts, visits and detaches the cells of some spaces.
//!
//! Invariant: the pointer to a cell tells whether it belongs to database 0, so a walk reads no cell to tell that
//! database from the other spaces.

use std::mem;
use std::sync::atomic::Ordering;

use dashmap::SharedValue;

use super::{Access, HeldShards, Patience, Shard, ShardTaken, Table, cells_of, extract, signed, table_bytes};
use crate::cell::Cell;
use crate::memory::hollow_bytes;
use crate::space_counts::CellCounts;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{KeyHash, Stamp, Token};

/// If a flush keeps less than this share of a shard's cells, they move to a new table.
const MOVED_SHARE: usize = 16;

impl Table {
    /// The cells of these spaces in a locked shard.
    pub(crate) fn counts_in(&self, index: usize, shard: &Shard, spaces: Spaces) -> CellCounts {
        if !spaces.contains(Space::DEFAULT) {
            return self.notes.spaces.of(index, spaces);
        }
        let (expiring, dead) = (self.notes.expiring(index) as usize, self.notes.dead(index) as usize);
        CellCounts { cells: shard.len(), expiring, dead } - self.notes.spaces.of(index, spaces.others())
    }

    /// Passes a shard to `read`: under its shared lock, unless it is `held` already.
    pub(crate) fn with_shard<R>(
        &self,
        index: usize,
        held: Option<&dyn HeldShards>,
        read: impl FnOnce(&Shard) -> R,
    ) -> R {
        match held {
            Some(held) => read(held.shard(index)),
            None => {
                self.let_others_run();
                read(&self.lock(index).read())
            }
        }
    }

    /// Passes a shard to `read` under its shared lock, unless it is taken.
    pub(crate) fn try_with_shard<R>(&self, index: usize, read: impl FnOnce(&Shard) -> R) -> Option<R> {
        self.let_others_run();
        self.reading(index, Patience::Spins).ok().map(|shard| read(&shard))
    }

    /// Whether a shard surely has no cell of these spaces. Cells that were stored before this call are taken into
    /// account, and a shard that is being written may have any.
    pub(crate) fn lacks(&self, index: usize, held: Option<&dyn HeldShards>, spaces: Spaces) -> bool {
        if !spaces.contains(Space::DEFAULT) {
            return self.notes.spaces.of(index, spaces).cells == 0;
        }
        let has_none = |shard: &Shard| self.counts_in(index, shard, spaces).cells == 0;
        self.is_vacant(index)
            || self.notes.spaces.of(index, spaces.others()).cells > 0
                && match held {
                    Some(held) => has_none(held.shard(index)),
                    None => self.lock(index).try_read().is_some_and(|shard| has_none(&shard)),
                }
    }

    /// Returns the test whether a cell of a locked shard belongs to these spaces.
    fn selector(&self, index: usize, spaces: Spaces) -> impl Fn(&Cell) -> bool + use<> {
        let has = |spaces| self.notes.spaces.of(index, spaces).cells > 0;
        let (has_inside, has_outside) = (has(spaces), has(spaces.others()));
        move |cell| match cell.is_prefixed() {
            true if !(has_inside && has_outside) => has_inside,
            _ => spaces.contains(cell.space()),
        }
    }

    /// Passes each cell of these spaces in a shard, with its token, to `visit` under the shared lock. Returns the
    /// number of all cells of the shard.
    pub(crate) fn for_each_in(
        &self,
        index: usize,
        held: Option<&dyn HeldShards>,
        spaces: Spaces,
        visit: impl FnOnce(&mut dyn Iterator<Item = (Token, &Cell)>),
    ) -> usize {
        self.with_shard(index, held, |shard| {
            let is_wanted = self.selector(index, spaces);
            let cells = cells_of(shard).filter(|cell| is_wanted(cell));
            visit(&mut cells.map(|cell| (KeyHash::of(cell.key(), self.seed).token(), cell)));
            shard.len()
        })
    }

    /// Detaches all cells of these spaces atomically; the caller drops them after the locks are released. Only shards
    /// that have cells of other spaces too are walked, and each is unlocked as soon as it is done.
    pub(crate) fn take(&self, spaces: Spaces, patience: Patience) -> Result<Vec<Taken>, ShardTaken> {
        let shards = self.lock_all(self.every_shard(), Access::Exclusive, patience)?.into_guards();
        let _commit = self.notes.spaces.begin_commit();
        let until = Stamp(self.issued.load(Ordering::Relaxed));
        let has =
            |spaces| shards.iter().any(|(index, shard)| self.counts_in(*index, shard, spaces).cells > 0);
        if self.journal.is_on() {
            // A store that has only ever had database 0 writes only records that earlier releases know.
            match (has(spaces), has(spaces.others())) {
                (_, false) => self.journal.record_cleared(until, Spaces::ALL),
                (true, true) => self.journal.record_cleared(until, spaces),
                (false, true) => self.journal.note_all_seen(),
            }
        }
        spaces.iter().for_each(|space| _ = self.flushes[space.place()].fetch_add(1, Ordering::Release));
        self.tell_of_flush(&shards.iter().map(|(_, shard)| &**shard), spaces);
        let is_all = !has(spaces.others());
        let mut taken = Vec::new();
        for (index, mut guard) in shards {
            let shard = guard.shard_mut();
            let gone = self.counts_in(index, shard, spaces);
            if gone.cells > 0 || is_all {
                self.notes.note_removed(index, until);
                taken.push(self.detach(index, shard, spaces, gone.cells));
                self.notes.count(index, -(gone.expiring as i32), -(gone.dead as i32));
                self.notes.spaces.forget(index, spaces, gone);
            } else {
                self.notes.note_issued(index, until);
                // Scans skip a shard only if it has no table.
                if shard.is_empty() {
                    taken.push(self.detach(index, shard, spaces, 0));
                }
            }
        }
        Ok(taken)
    }

    /// Detaches the `count` cells of these spaces from a locked shard.
    fn detach(&self, index: usize, shard: &mut Shard, spaces: Spaces, count: usize) -> Taken {
        let (is_gone, kept, bytes) = (self.selector(index, spaces), shard.len() - count, table_bytes(shard));
        let mut taken = Taken { table: Shard::new(), loose: Vec::new(), table_bytes: 0 };
        if kept * MOVED_SHARE <= count {
            taken.table = mem::replace(shard, Shard::with_capacity(kept));
            let hash = |cell: &Cell| KeyHash::of(cell.key(), self.seed).0;
            for cell in extract(&mut taken.table, kept, |cell| !is_gone(cell)) {
                shard.insert(hash(&cell), (cell, SharedValue::new(())), |(cell, _)| hash(cell));
            }
            self.publish(index, shard);
        } else {
            taken.loose = extract(shard, count, is_gone);
            self.shrink_if_sparse(index, shard);
        }
        taken.table_bytes = signed(bytes) - signed(table_bytes(shard));
        taken
    }
}

/// Cells that were detached from a shard.
pub(crate) struct Taken {
    table: Shard,
    loose: Vec<Cell>,
    /// Bytes by which the shard's table has shrunk.
    table_bytes: i64,
}

/// Bytes that detached cells are charged for.
pub(crate) struct TakenBytes {
    /// Of values and the table.
    pub(crate) values: i64,
    pub(crate) dead: i64,
    /// What a replica has reserved for the dead cells that the values would leave when they expire.
    pub(crate) reserved: i64,
}

impl Taken {
    pub(crate) fn cells(&self) -> usize {
        self.table.len() + self.loose.len()
    }

    /// Bytes that are freed when it is dropped.
    pub(crate) fn bytes(&self) -> TakenBytes {
        let mut bytes = TakenBytes { values: self.table_bytes, dead: 0, reserved: 0 };
        for cell in cells_of(&self.table).chain(&self.loose) {
            *(if cell.is_dead() { &mut bytes.dead } else { &mut bytes.values }) +=
                signed(cell.charged_bytes());
            if cell.expires() {
                bytes.reserved += hollow_bytes(cell.key().len());
            }
        }
        bytes
    }
}
