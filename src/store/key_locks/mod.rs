//! The table of key locks, and the requests that wait for them.
//!
//! A [`WakeLock`] keeps a key for a blocked client that was woken. It stops readers and writers, and is granted at
//! once, even beside other locks. A [`Ticket`] is the place of a waiting request. With it, a large command locks all
//! its keys at once against writers, and a command about all keys stops the writes that would wake further clients.
//!
//! Invariant: nobody waits in a circle. The owner of a wake lock waits for no key lock, tickets get their keys in one
//! order, and a ticket that has a lock waits only for wake locks. The [accessor](crate::access::accessor) checks the
//! table. While the table is empty, that costs the test of one bit, and the check of an unlocked key takes no mutex
//! unless thousands of keys are locked.

mod index;
pub(crate) mod table;
mod ticket;
mod wake_lock;
mod would_block;

use std::sync::Arc;

use crate::Store;
use crate::observe::flags::Observers;

pub use table::{KeyLocks, Label};
pub use ticket::Ticket;
pub use wake_lock::WakeLock;
pub use would_block::WouldBlock;

impl Store {
    /// The table of key locks. A store that never uses it does not allocate it.
    #[inline]
    pub fn key_locks(&self) -> &Arc<KeyLocks> {
        self.table.key_locks()
    }

    /// Counts a new ticket or wake lock, and has accessors check the table from now on.
    fn use_key_locks(&self) -> Arc<KeyLocks> {
        let mut state = self.key_locks().state();
        state.users += 1;
        self.journal().observers.keep_on(Observers::KEY_LOCKS);
        Arc::clone(self.key_locks())
    }

    /// Spares accessors the table if it is empty. Every request reads the bit that says so, and therefore only a
    /// periodic call clears it.
    pub fn settle_key_locks(&self) {
        if !self.table.has(Observers::KEY_LOCKS) {
            return;
        }
        let mut state = self.key_locks().state();
        if state.users == 0 {
            assert!(state.keys.is_empty() && state.wakers.is_empty(), "every entry belongs to a user");
            state.keys.shrink_to_fit();
            self.journal().observers.set(Observers::KEY_LOCKS, false);
        }
        self.key_locks().unlock_and_wake(state);
    }
}
