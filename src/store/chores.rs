//! The interface by which a [`Keeper`] asks the writers of its store for chores.

use crate::{Chore, Keeper, Store};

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
