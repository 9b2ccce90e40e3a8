//! Empties sparse slabs: a pass visits every slot, and moves the cells and hash tables that lie in such slabs.
//!
//! Invariant: a step holds the lock of one shard for a bounded number of slots and bytes, and never waits for it. Only
//! addresses change, so no observer is told, and no account changes. A pass may miss cells whose table is rebuilt
//! between two steps, which costs only memory. The caller decides when a pass is worthwhile.

use super::{LockMode, Table};
use crate::allocation::domain::in_domain;
use crate::allocation::slabs::{self, IDLE_SLABS_MAX, InUse};
use crate::allocation::table_blocks::table_destination;
use crate::cell::relocating::Relocation;
use crate::config::DEFRAGMENTING_TRIES_MAX;
use crate::lock_free::processor::prefetch;
use crate::lock_free::slots::OwnedView;
use crate::table::writer::{Exclusive, Writer};

/// Slots that are visited under one lock of a shard, at most.
const STEP_SLOTS: usize = 64;

/// The lock is also released after this many bytes were moved. Each cell counts as at least a sixteenth of them,
/// because it may be the last of a slab, whose memory is then returned to the system.
const STEP_BYTES: usize = 128 << 10;

/// The state of one pass.
#[derive(Default, Debug)]
pub struct Defragmenter {
    shard: usize,
    slot: usize,
    /// Steps in a row that have found a lock taken.
    tries: u32,
    /// After so many it skips the rest of the shard, but not before [`DEFRAGMENTING_TRIES_MAX`].
    tries_max: u32,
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
    pub(crate) fn with_tries(tries_max: u32) -> Self {
        Self { tries_max, ..Self::default() }
    }

    /// The number of shards that it has left behind.
    pub(crate) const fn passed_shards(&self) -> usize {
        self.shard
    }

    fn leave_shard(&mut self) {
        self.shard += 1;
        self.slot = 0;
        self.tries = 0;
    }
}

impl Table {
    /// Takes the next step of a pass.
    pub(crate) fn defragment(&self, pass: &mut Defragmenter) -> Defragmented {
        if pass.shard >= self.shards() {
            self.outlets.retired.free_some();
            // The data has shrunk, so the slabs that are kept for reuse will hardly be needed.
            let goes_on = pass.purged < IDLE_SLABS_MAX && slabs::purge_idle();
            pass.purged += usize::from(goes_on);
            return if goes_on { Defragmented::Partly } else { Defragmented::Wholly };
        }
        if self.is_vacant(pass.shard) {
            pass.leave_shard();
            return Defragmented::Partly;
        }
        let shard = self.exclusive(pass.shard, LockMode::Skips).map_err(|_| InUse);
        if shard.and_then(|mut shard| relocate_some(shard.writer(), pass)).is_ok() {
            return Defragmented::Partly;
        }
        pass.tries += 1;
        if pass.tries >= pass.tries_max.max(DEFRAGMENTING_TRIES_MAX) {
            pass.has_skipped = true;
            pass.leave_shard();
        }
        Defragmented::Blocked
    }
}

/// Visits the next slots of a shard, or after the last one its table.
fn relocate_some(mut writer: Writer<'_>, pass: &mut Defragmenter) -> Result<(), InUse> {
    let shard = writer.shard();
    if pass.slot >= shard.places() {
        if let Some(view) = shard.view()
            && let Some(domain) = table_destination(view.settled())?
        {
            writer.renew(Some(in_domain(domain, || OwnedView::copy_of(view))));
            pass.moved += 1;
        }
        pass.leave_shard();
        return Ok(());
    }
    let first = pass.slot;
    let places = STEP_SLOTS.min(shard.places() - pass.slot);
    let mut moved_bytes = 0;
    shard.slots_from(first, places).for_each(|(_, found)| prefetch(found.cell.address()));
    for (number, found) in shard.slots_from(first, places) {
        if moved_bytes >= STEP_BYTES {
            pass.slot = number / 2;
            return Ok(());
        }
        match found.cell.relocate()? {
            Relocation::Stays => {}
            Relocation::Shared => pass.has_skipped = true,
            Relocation::Moved(cell, bytes) => {
                writer.replace(writer.hash_of(&cell), found, cell);
                pass.moved += 1;
                moved_bytes += bytes.max(STEP_BYTES / 16);
            }
        }
        if number / 2 > pass.slot {
            pass.slot = number / 2;
            pass.tries = 0;
        }
    }
    pass.slot = first + places;
    pass.tries = 0;
    Ok(())
}
