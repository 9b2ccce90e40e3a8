//! Lets the owner of a store whose writers may sleep share its housekeeping with them.
//!
//! Invariant: a writer assists before it locks a shard, and only while a [`Chore`] is asked for. The chores share the
//! word that every lock reads anyway, so they cost nothing otherwise. A node has no keeper, because its workers keep
//! house between their requests.

use crate::Store;
use crate::shard_lock::congestion::Chore;
use annulus_core::types::WallTime;

/// The owner of a store, which has a thread for its housekeeping.
pub trait Keeper: Send + Sync {
    /// The time of the clock, which the store's own time may lag behind.
    fn now(&self) -> WallTime;

    /// Has the calling thread, which holds no shard, do a bounded share of the chores that are asked for.
    fn assist(&self);

    /// Sleeps for a moment, while the keeper's thread removes expired keys however few they are. Returns `false` at
    /// once if that thread cannot.
    fn await_sweep(&self) -> bool;
}

impl Store {
    /// Gives the store its keeper.
    ///
    /// # Panics
    /// If it has one already.
    pub fn set_keeper(&self, keeper: impl Keeper + 'static) {
        assert!(self.table.keeper.set(Box::new(keeper)).is_ok(), "a store has one keeper");
    }

    /// Asks the writers for a chore, or takes that back. Returns whether it was asked for.
    pub fn ask(&self, chore: Chore, is_asked: bool) -> bool {
        self.table.outlets.retired.congestion.ask(chore, is_asked)
    }

    /// Whether the writers are asked for this chore.
    #[must_use]
    pub fn is_asked(&self, chore: Chore) -> bool {
        self.table.outlets.retired.congestion.is_asked(chore)
    }

    /// Whether they are asked for any.
    #[must_use]
    pub fn has_chores(&self) -> bool {
        self.table.outlets.retired.congestion.has_chores()
    }
}
