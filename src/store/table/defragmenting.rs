//! Empties sparse slabs: a pass visits every slot, and moves the cells and hash tables that lie in such slabs.
//!
//! Invariant: a step holds the lock of one shard for a bounded number of slots and bytes, and never waits for it. Only
//! addresses change, so no observer is told, and no account changes. A pass may miss cells whose table is rebuilt
//! between two steps, which costs only memory. The caller decides when a pass is worthwhile.

use super::{Shard, Table, cell_at, cells_from, prefetch};
use crate::allocator::table_destination;
use crate::cell::relocating::Relocation;
use crate::memory::in_domain;
use crate::slabs::{self, IDLE_SLABS_MAX, InUse};
use annulus_core::config::defragmentation::{STEP_BYTES, STEP_SLOTS, TRIES_MAX};
use annulus_core::types::KeyHash;

/// The state of one pass.
#[derive(Default, Debug)]
pub struct Defragmenter {
    shard: usize,
    slot: usize,
    /// Steps in a row that have found a lock taken.
    tries: u32,
    /// Number of idle slabs that were purged after the last shard.
    purged: usize,
    /// Number of cells and tables that were moved.
    pub moved: u64,
    /// Whether the pass has left something that a later one may be able to move.
    pub has_skipped: bool,
}

/// The result of a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Defragmented {
    /// The next step may follow at once.
    Partly,
    /// A lock was taken, so the next step should follow a little later.
    Blocked,
    /// The pass has ended.
    Wholly,
}

impl Defragmenter {
    fn leave_shard(&mut self) {
        (self.shard, self.slot, self.tries) = (self.shard + 1, 0, 0);
    }
}

impl Table {
    /// Takes the next step of a pass.
    pub(crate) fn defragment(&self, pass: &mut Defragmenter) -> Defragmented {
        if pass.shard >= self.shards() {
            // The data has shrunk, so the slabs that are kept for reuse will hardly be needed.
            let goes_on = pass.purged < IDLE_SLABS_MAX && slabs::purge_idle();
            pass.purged += usize::from(goes_on);
            return if goes_on { Defragmented::Partly } else { Defragmented::Wholly };
        }
        if self.is_vacant(pass.shard) {
            pass.leave_shard();
            return Defragmented::Partly;
        }
        let shard = self.try_write(pass.shard).ok_or(InUse);
        if shard.and_then(|mut shard| self.relocate_some(&mut shard, pass)).is_ok() {
            return Defragmented::Partly;
        }
        pass.tries += 1;
        if pass.tries == TRIES_MAX {
            pass.has_skipped = true;
            pass.leave_shard();
        }
        Defragmented::Blocked
    }

    /// Visits the next slots of a shard, or after the last one its table.
    fn relocate_some(&self, shard: &mut Shard, pass: &mut Defragmenter) -> Result<(), InUse> {
        if pass.slot >= shard.buckets() {
            pass.moved += u64::from(self.relocate_slots(pass.shard, shard)?);
            pass.leave_shard();
            return Ok(());
        }
        let (slots, mut moved_bytes) = (pass.slot..shard.buckets().min(pass.slot + STEP_SLOTS), 0);
        slots.clone().filter_map(|slot| cell_at(shard, slot)).for_each(|cell| prefetch(cell.address()));
        for (slot, cell) in cells_from(shard, slots.start).take_while(|(slot, _)| slots.contains(slot)) {
            match cell.relocate()? {
                Relocation::Stays => {}
                Relocation::Shared => pass.has_skipped = true,
                Relocation::Moved(bytes) => {
                    pass.moved += 1;
                    moved_bytes += bytes.max(STEP_BYTES / 16);
                }
            }
            (pass.slot, pass.tries) = (slot + 1, 0);
            if moved_bytes >= STEP_BYTES {
                return Ok(());
            }
        }
        (pass.slot, pass.tries) = (slots.end, 0);
        Ok(())
    }

    /// Rebuilds a table that lies in a sparse slab, with as many slots; returns whether it did. Such a table has at
    /// most 512 of them.
    fn relocate_slots(&self, index: usize, shard: &mut Shard) -> Result<bool, InUse> {
        let Some(domain) = table_destination(shard)? else { return Ok(false) };
        let mut new = in_domain(domain, || Shard::with_capacity(shard.buckets() / 8 * 7));
        assert_eq!(new.buckets(), shard.buckets(), "the table is charged by its slots");
        let hash = |(cell, _): &super::Element| KeyHash::of(cell.key(), self.seed).0;
        for element in shard.drain() {
            new.insert(hash(&element), element, hash);
        }
        *shard = new;
        self.publish(index, shard);
        Ok(true)
    }
}
