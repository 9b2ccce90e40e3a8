//! Removes the keys that nobody has used for some time.
//!
//! The slot of each cell has an *age*, which a use sets to 0, and each pass over the store raises. A pass removes the
//! cells that have the greatest age already. So a read needs neither a clock nor a lock, and writes only if it is the
//! first one since the last pass.
//!
//! Invariant: a pass raises the ages of a shard once. The owner lets a period go by between two passes, so a key is
//! removed only after [`IDLE_PERIODS`] periods without a use. Ages are not saved.

use crate::cell::AGE_MAX;
use crate::expiry::reclaim::STEP_CELLS_MAX;
use crate::expiry::sweep::Expiry;
use crate::observe::flags::Observers;
use crate::table::sweeping::Swept;
use crate::table::{LockMode, ShardWouldBlock};

/// The least number of periods for which an unused key stays.
pub const IDLE_PERIODS: u32 = AGE_MAX as u32;

/// The state of one pass.
#[derive(Default, Debug)]
pub struct IdlePass {
    shard: usize,
}

impl Expiry<'_> {
    /// Has the store record the uses of its keys from now on, also if it evicts none.
    pub fn record_uses(self) {
        self.store.table.journal.observers.set(Observers::USES, true);
    }

    /// Takes the next step of a pass, or returns `None` after its end. Keys that are never evicted stay, and so do
    /// those that an import keeps from expiring.
    ///
    /// # Errors
    /// [`ShardWouldBlock`]. The next step then tries the same shard.
    pub fn sweep_idle(
        self,
        pass: &mut IdlePass,
        lock_mode: LockMode,
    ) -> Result<Option<Swept>, ShardWouldBlock> {
        if pass.shard == self.store.shard_count() {
            return Ok(None);
        }
        let table = &self.store.table;
        if let Some(hash) = table.uses.unconfirmed.pop() {
            table.repeat_use(hash, lock_mode).inspect_err(|_| table.uses.unconfirmed.push(hash))?;
            return Ok(Some(Swept::default()));
        }
        let evictable = self.store.evictor.evictable(false);
        let swept = table.sweep_idle(pass.shard, STEP_CELLS_MAX, lock_mode, |cell| {
            let goes = evictable.includes(cell) && cell.expires_at().is_none_or(|at| at.unheld() == at);
            if goes {
                self.record_expired(cell);
            }
            goes
        })?;
        self.store.memory.release(-swept.bytes);
        pass.shard += usize::from(!swept.has_stopped);
        Ok(Some(swept))
    }
}
