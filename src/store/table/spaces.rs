//! Counts, visits and detaches the cells of some spaces.
//!
//! Invariant: the pointer to a cell tells whether it belongs to database 0, so a walk reads no cell to tell that
//! database from the other spaces.
#![allow(unsafe_code)]

use std::mem::ManuallyDrop;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};

use super::{LockMode, Locked, ShardGuards, Table};
use crate::cell::{Cell, CellRef};
use crate::config::FREED_AT_ONCE_MAX;
use crate::lock_free::grace::Grace;
use crate::lock_free::processor::prefetch;
use crate::memory::hollow_bytes;
use crate::memory::retired::{Retired, Retiree};
use crate::memory::space_counts::CellCounts;
use crate::table::shard::{Detached, Shard};
use crate::table::writer::signed;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{KeyHash, Stamp, Token};

impl Table {
    /// The cells of these spaces in a locked shard.
    pub(crate) fn counts_in(&self, index: usize, shard: &Shard, spaces: Spaces) -> CellCounts {
        if !spaces.contains(Space::DEFAULT) {
            return self.notes.spaces.of(index, spaces);
        }
        let expiring = self.notes.expiring(index) as usize;
        let dead = self.notes.dead(index) as usize;
        CellCounts { cells: shard.len(), expiring, dead } - self.notes.spaces.of(index, spaces.others())
    }

    /// Passes a shard to `read`: under its shared lock, unless it is `held` already.
    pub(crate) fn with_shard<R>(
        &self,
        index: usize,
        held: Option<&dyn ShardGuards>,
        read: impl FnOnce(&Shard) -> R,
    ) -> R {
        match held {
            Some(held) => read(held.shard(index)),
            None => {
                self.let_others_run();
                read(&self.reading(index))
            }
        }
    }

    /// Passes a shard to `read` under its shared lock, unless it is taken.
    pub(crate) fn try_with_shard<R>(&self, index: usize, read: impl FnOnce(&Shard) -> R) -> Option<R> {
        self.let_others_run();
        self.simulate_contention(LockMode::Spins)
            .and_then(|()| self.shared(index, LockMode::Spins))
            .ok()
            .map(|shard| read(&shard))
    }

    /// Whether a shard surely has no cell of these spaces. Cells that were stored before this call are taken into
    /// account, and a shard that is being written may have any.
    pub(crate) fn lacks(&self, index: usize, held: Option<&dyn ShardGuards>, spaces: Spaces) -> bool {
        let has_none = |shard: &Shard| self.counts_in(index, shard, spaces).cells == 0;
        let seems_to_lack = match spaces.contains(Space::DEFAULT) {
            false => self.notes.spaces.of(index, spaces).cells == 0,
            true if self.is_vacant(index) => true,
            true => match held {
                Some(held) => has_none(held.shard(index)),
                None => self.try_reading(index).is_some_and(|shard| has_none(&shard)),
            },
        };
        // Readers still find the cells that a commit under way has removed.
        fence(Ordering::Acquire);
        seems_to_lack && (held.is_some() || !self.outlets.seq_locks[index].is_open())
    }

    /// Returns the test whether a cell of a locked shard belongs to these spaces.
    pub(crate) fn selector(&self, index: usize, spaces: Spaces) -> impl Fn(&Cell) -> bool + use<> {
        let has = |spaces| self.notes.spaces.of(index, spaces).cells > 0;
        let has_inside = has(spaces);
        let has_outside = has(spaces.others());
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
        held: Option<&dyn ShardGuards>,
        spaces: Spaces,
        visit: impl FnOnce(&mut dyn Iterator<Item = (Token, CellRef<'_>)>),
    ) -> usize {
        self.with_shard(index, held, |shard| {
            let is_wanted = self.selector(index, spaces);
            let cells = || shard.cells().filter(|cell| is_wanted(cell));
            cells().for_each(|cell| prefetch(cell.address()));
            visit(&mut cells().map(|cell| (KeyHash::of(cell.key(), self.seed).token(), cell)));
            shard.len()
        })
    }

    /// Detaches all cells of these spaces under the locks of all shards. Only shards that have cells of other spaces
    /// too are walked. If few cells stay, `notify_left` gets the bytes of their values and tables before any write can
    /// follow.
    pub(crate) fn take(
        &self,
        mut locked: Locked<'_>,
        spaces: Spaces,
        notify_left: impl FnOnce(i64),
    ) -> Vec<FlushedCells> {
        locked.begin_counting();
        let until = Stamp(self.issued.load(Ordering::Relaxed));
        let has =
            |spaces| (0..self.shards()).any(|it| self.counts_in(it, locked.shard(it), spaces).cells > 0);
        let is_all = !has(spaces.others());
        if self.journal.is_on() {
            match (has(spaces), !is_all) {
                (_, false) => self.journal.record_cleared(until, Spaces::ALL),
                (true, true) => self.journal.record_cleared(until, spaces),
                (false, true) => self.journal.record_all_seen(),
            }
        }
        spaces.iter().for_each(|space| _ = self.flushes[space.place()].fetch_add(1, Ordering::Release));
        locked.notify_of_flush(spaces);
        let mut taken = Vec::new();
        for index in 0..self.shards() {
            let mut writer = locked.writer(index);
            let shard = writer.shard();
            let bytes = signed(writer.shard().bytes());
            let gone = self.counts_in(index, shard, spaces);
            match gone.cells > 0 || is_all {
                true => self.notes.record_removed(index, until),
                false => self.notes.record_issued(index, until),
            }
            // Scans skip a shard only if it has no table.
            if gone.cells > 0 || shard.len() == 0 {
                // SAFETY: they are given the period below, and a panic before that only leaks them.
                let cells = unsafe { writer.detach(gone.cells, self.selector(index, spaces)) };
                taken.extend(cells.map(|cells| (ManuallyDrop::new(cells), bytes - signed(shard.bytes()))));
                self.notes.count(index, -(gone.expiring as i32), -(gone.dead as i32));
                self.notes.spaces.forget(index, spaces, gone);
            }
        }
        let shards = || (0..self.shards()).map(|index| locked.shard(index));
        if shards().map(Shard::len).sum::<usize>() <= FREED_AT_ONCE_MAX as usize {
            let values = shards().flat_map(Shard::cells).filter(|cell| !cell.is_dead());
            notify_left(signed(
                values.map(|cell| cell.charged_bytes()).chain(shards().map(Shard::bytes)).sum(),
            ));
        }
        drop(locked);
        let grace = Grace::begin();
        let retired = &self.outlets.retired;
        let with_grace = |(cells, table_bytes)| {
            let cells = Some(ManuallyDrop::into_inner(cells));
            FlushedCells { cells, table_bytes, grace, retired: Arc::clone(retired) }
        };
        taken.into_iter().map(with_grace).collect()
    }
}

/// Cells that were detached from a shard.
pub(crate) struct FlushedCells {
    /// `None` only while it is dropped.
    cells: Option<Detached>,
    /// Bytes by which the shard's table has shrunk.
    table_bytes: i64,
    /// Until this has passed, readers may still have the cells, and to drop them only retires them.
    grace: Grace,
    retired: Arc<Retired>,
}

impl Drop for FlushedCells {
    fn drop(&mut self) {
        if !self.grace.try_to_pass() {
            let FlushedBytes { values, dead, .. } = self.bytes();
            let bytes = usize::try_from(values + dead).unwrap_or(0);
            self.retired.add(&mut vec![Retiree::other(bytes, self.cells.take())]);
        }
    }
}

/// Bytes that detached cells are charged for.
pub(crate) struct FlushedBytes {
    /// Of values and the table.
    pub(crate) values: i64,
    pub(crate) dead: i64,
    /// What a replica has reserved for the dead cells that the values would leave when they expire.
    pub(crate) reserved: i64,
}

impl FlushedCells {
    pub(crate) fn cells(&self) -> usize {
        self.cells.as_ref().map_or(0, Detached::len)
    }

    /// Bytes that are freed when it is dropped.
    pub(crate) fn bytes(&self) -> FlushedBytes {
        let mut bytes = FlushedBytes { values: self.table_bytes, dead: 0, reserved: 0 };
        for cell in self.cells.iter().flat_map(Detached::cells) {
            *(if cell.is_dead() { &mut bytes.dead } else { &mut bytes.values }) +=
                signed(cell.charged_bytes());
            if cell.expires() {
                bytes.reserved += hollow_bytes(cell.key().len());
            }
        }
        bytes
    }
}
