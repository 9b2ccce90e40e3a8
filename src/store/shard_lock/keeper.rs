//! Lets the owner of a store whose writers may sleep share its housekeeping with them.
//!
//! Invariant: a writer assists before it locks a shard, and only while a [chore](crate::Chore) is asked for. The chores
//! share the word that every lock reads anyway, so they cost nothing otherwise. A node has no keeper, because its
//! workers keep house between their requests.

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
