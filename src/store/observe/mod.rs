//! Whoever must learn of the changes of a store, and what each of them keeps.
//!
//! Invariant: nothing here knows the table. The table tells the observers, under the lock of the changed shard.

pub(crate) mod absences;
pub(crate) mod announcements;
pub(crate) mod capture;
pub(crate) mod cell_page;
pub(crate) mod changes;
pub(crate) mod flags;
pub(crate) mod journal;
pub(crate) mod read_sets;
pub(crate) mod unsaved_keys;
