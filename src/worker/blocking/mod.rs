//! Commands that wait for a key, such as BLPOP. Each is a task, so sessions need no state for them.
//!
//! `execute` begins a command, `task` makes its later tries and replies, and `delivery` carries wake-ups between
//! workers and nodes. The node's [waiters](annulus_shared::waiters) say who is woken, and on a node with all keys
//! `serving` has them try at once.

pub(crate) mod delivery;
pub(crate) mod execute;
pub(crate) mod moving;
pub(crate) mod serving;
pub(crate) mod task;
