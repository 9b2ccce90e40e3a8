//! The table's part in sweeps: removes or replaces the expired, idle and dead cells of one shard.
//!
//! Invariant: the notes about the shard are true again when it is unlocked. The caller adjusts the memory account.
//! A shard without anything to do is not locked.

use super::{LockMode, ShardWouldBlock, Table, Writing};
use crate::cell::{AGE_MAX, Cell};
use crate::observe::flags::Fate;
use crate::table::shard::Found;
use crate::table::writer::{Exclusive, Writer, signed};
use annulus_core::types::{KeyHash, Token, WallTime};

/// The result of sweeping one shard.
#[derive(Clone, Copy, Default, Debug)]
pub struct Swept {
    pub(crate) slots: usize,
    /// The number of cells that the sweep has passed, and of those that it has had to read.
    pub passed: u32,
    pub(crate) read: u32,
    /// The number of removed cells.
    pub cells: u32,
    pub(crate) bytes: i64,
    /// Whether the sweep has stopped at its bound, so that the shard may have further such cells.
    pub(crate) has_stopped: bool,
}

/// The result of replacing cells of one shard.
#[derive(Default)]
pub(crate) struct Replaced {
    pub(crate) slots: usize,
    pub(crate) cells: u32,
    pub(crate) bytes_before: i64,
    pub(crate) bytes_after: i64,
}

impl Table {
    /// Removes the dead cells of a shard for which `gone` returns `true`. Also returns the change of the table in
    /// bytes.
    pub(crate) fn collect(
        &self,
        index: usize,
        lock_mode: LockMode,
        gone: impl Fn(Token, &Cell) -> bool,
    ) -> Result<(Swept, i64), ShardWouldBlock> {
        if self.notes.dead(index) == 0 {
            return Ok((Swept::default(), 0));
        }
        let mut lock = self.writing(index, lock_mode)?;
        let mut writer = lock.writer();
        let mut swept = Swept { slots: writer.shard().places(), ..Swept::default() };
        for found in writer.shard().slots().filter(|found| found.cell.is_dead()) {
            let hash = writer.hash_of(&found.cell);
            if gone(hash.token(), &found.cell) {
                swept.cells += 1;
                swept.bytes -= signed(found.cell.charged_bytes());
                self.notes.record_removed(index, found.cell.version().stamp);
                writer.remove(hash, found);
            }
        }
        Ok((swept, writer.shrink_if_sparse()))
    }

    /// Removes up to `cells_max` cells of a shard that have expired `by` this time, if `gone` agrees.
    pub(crate) fn sweep(
        &self,
        index: usize,
        by: WallTime,
        cells_max: u32,
        lock_mode: LockMode,
        gone: impl Fn(&Cell) -> bool,
    ) -> Result<Swept, ShardWouldBlock> {
        if !self.notes.may_have_expired(index, by) {
            return Ok(Swept::default());
        }
        let mut lock = self.lock_to_sweep(index, lock_mode)?;
        let mut writer = lock.writer();
        let mut soonest = WallTime(u64::MAX);
        let mut swept = Swept { slots: writer.shard().places(), ..Swept::default() };
        for found in writer.shard().prefetched_slots(Cell::expires) {
            swept.passed += 1;
            let (cell, Some(at)) = (&*found.cell, found.cell.expires_at()) else { continue };
            swept.read += 1;
            if at <= by && swept.cells == cells_max {
                swept.has_stopped = true;
                break;
            }
            if at > by || self.is_covered(cell.key()) || !gone(cell) {
                soonest = soonest.min(at);
                continue;
            }
            self.lose(&mut writer, found, &mut swept);
        }
        if !swept.has_stopped {
            self.notes.set_soonest(index, soonest);
        }
        swept.bytes += writer.shrink_if_sparse();
        Ok(swept)
    }

    /// Removes up to `cells_max` cells of a shard that have the greatest age, if `gone` agrees. Unless it stops at that
    /// number, all other cells then get older.
    pub(crate) fn sweep_idle(
        &self,
        index: usize,
        cells_max: u32,
        lock_mode: LockMode,
        gone: impl Fn(&Cell) -> bool,
    ) -> Result<Swept, ShardWouldBlock> {
        if self.is_vacant(index) {
            return Ok(Swept::default());
        }
        let mut lock = self.lock_to_sweep(index, lock_mode)?;
        let mut writer = lock.writer();
        let mut swept = Swept::default();
        let is_idle = |cell: &Cell| cell.age() == AGE_MAX;
        for found in writer.shard().prefetched_slots(is_idle) {
            swept.passed += 1;
            if is_idle(&found.cell) && swept.cells == cells_max {
                swept.has_stopped = true;
                break;
            }
            if is_idle(&found.cell) && gone(&found.cell) {
                self.lose(&mut writer, found, &mut swept);
            }
        }
        if !swept.has_stopped {
            writer.shard().slots().filter(|found| !is_idle(&found.cell)).for_each(Found::raise_age);
        }
        swept.bytes += writer.shrink_if_sparse();
        Ok(swept)
    }

    /// Counts a read of the key with this hash again, under the lock of its shard.
    pub(crate) fn repeat_use(&self, hash: KeyHash, lock_mode: LockMode) -> Result<(), ShardWouldBlock> {
        let shard = self.shared(self.shard_of(hash.token()), lock_mode)?;
        shard.find_by(hash, |_| true).into_iter().for_each(|found| found.set_uses(found.cell.uses()));
        Ok(())
    }

    fn lock_to_sweep(&self, index: usize, lock_mode: LockMode) -> Result<Writing<'_>, ShardWouldBlock> {
        self.simulate_contention(lock_mode)?;
        // A reader that stands still must not hold up the thread of an engine, which also syncs the log.
        self.admit_writer(LockMode::Skips)?;
        self.exclusive(index, lock_mode)
    }

    #[inline(always)]
    fn lose(&self, writer: &mut Writer<'_>, found: Found<'_>, swept: &mut Swept) {
        let cell = &*found.cell;
        self.notify_observers(writer.commit, cell, Fate::Lost);
        swept.cells += 1;
        swept.bytes -= signed(cell.charged_bytes());
        self.notes.record_removed(writer.index, cell.version().stamp);
        writer.remove(writer.hash_of(cell), found);
    }

    /// Replaces the cells of a shard that have expired `by` this time, at most `cells_max` of them. `replace` gets each
    /// with its expiry time. The result says whether it stopped at that number.
    pub(crate) fn replace_expired(
        &self,
        index: usize,
        by: WallTime,
        cells_max: u32,
        lock_mode: LockMode,
        replace: impl Fn(&Cell, WallTime) -> Cell,
    ) -> Result<(Replaced, bool), ShardWouldBlock> {
        let mut swept = Replaced::default();
        let mut soonest = WallTime(u64::MAX);
        if !self.notes.may_have_expired(index, by) {
            return Ok((swept, false));
        }
        let mut lock = self.writing(index, lock_mode)?;
        let mut writer = lock.writer();
        swept.slots = writer.shard().places();
        for found in writer.shard().slots() {
            let (cell, Some(at)) = (&*found.cell, found.cell.expires_at()) else { continue };
            if at > by {
                soonest = soonest.min(at);
                continue;
            }
            if swept.cells == cells_max {
                return Ok((swept, true));
            }
            let new = replace(cell, at);
            assert!(new.dead_kind().is_some(), "what takes the place of such a cell is not swept again");
            swept.cells += 1;
            swept.bytes_before += signed(cell.charged_bytes());
            swept.bytes_after += signed(new.charged_bytes());
            self.notify_observers(writer.commit, cell, Fate::Lost);
            writer.replace(writer.hash_of(cell), found, new);
        }
        self.notes.set_soonest(index, soonest);
        Ok((swept, false))
    }
}
