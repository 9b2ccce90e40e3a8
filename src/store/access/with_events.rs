//! Writes that add their events to the store's [`Announcements`].
//!
//! Invariant: an expired cell is announced by whoever removes it, which is the sweep or the next write of its key.

use crate::access::accessor::{Accessor, Rules, follow};
use crate::cell::Cell;
use crate::key_locks::WouldBlock;
use crate::table::entry::Freed;
use crate::table::{Access, Locked};
use crate::{LiveCell, LockedShards, OutOfMemory, Store, Updated, is_live};
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::notification::KeyEvent;
use annulus_core::types::{KeyHash, WallTime};
use annulus_value::mutation::Mutation;

impl Store {
    fn remove_expired(&self, locked: &mut Locked<'_>, hash: KeyHash, key: &[u8], now: WallTime) {
        let entry = locked.entry(hash, key);
        if let Some(stamp) = entry.cell().filter(|cell| !is_live(cell, now)).map(|cell| cell.version().stamp)
        {
            let announce = |cell: &Cell| self.table.announcements.add_loss(cell, KeyEvent::Expired, || ());
            let Freed { values, dead } = entry.remove_and(stamp, announce);
            self.memory.release(values);
            self.memory.release_dead(dead);
        }
    }
}

impl<R: Rules> Accessor<'_, R> {
    /// Does what [`update`](Self::update) does. If it `ANNOUNCES`, it then adds the `events` that `decide` has found.
    #[inline(always)]
    pub fn update_with_events<'v, const ANNOUNCES: bool, T, const N: usize>(
        mut self,
        (hash, key): (KeyHash, &[u8]),
        clock: &mut HybridClock,
        events: &std::cell::Cell<[Option<KeyEvent>; N]>,
        decide: impl FnOnce(Option<LiveCell<'_>>) -> (Mutation<'v>, T),
    ) -> Result<Result<Updated<T>, OutOfMemory>, WouldBlock> {
        if !ANNOUNCES {
            return self.update((hash, key), clock, decide);
        }
        let store = self.store;
        let mut locked = store.table.lock_all(std::iter::once(hash), Access::Exclusive, self.lock_mode)?;
        self.check_write((hash, key))?;
        store.remove_expired(&mut locked, hash, key, clock.catch_up(store.time()));
        let decide = |cell: Option<LiveCell<'_>>| follow(&mut self.rules, (hash, key), cell, decide(cell));
        match store.update_entry(locked.entry(hash, key), key, clock, decide) {
            Ok(updated) => {
                store
                    .listeners()
                    .announcements()
                    .add_showing(key, events.get(), || locked.show_before_messages());
                Ok(Ok(updated))
            }
            Err(unstored) => {
                drop(locked);
                Ok(Err(store.cache().end_unstored(hash, unstored, self.lock_mode)?))
            }
        }
    }
}

impl LockedShards<'_> {
    /// Removes and announces those of these keys that have expired, before any write under these locks.
    #[cold]
    pub fn remove_expired<'k>(&mut self, keys: impl Iterator<Item = (KeyHash, &'k [u8])>, now: WallTime) {
        // The journal must have each removal before its event is added.
        self.store.journal().end_together();
        keys.for_each(|(hash, key)| self.store.remove_expired(&mut self.locked, hash, key, now));
        self.store.journal().begin_together();
    }
}
