//! Commands that wait for a key, such as BLPOP. Each is a task, so sessions need no state for them.
//!
//! `shared` has the waiters of each key, and `worker` the blocked clients. `execute` begins a command, `task` makes
//! its later tries and replies, and `delivery` carries wake-ups between workers and nodes.

pub(crate) mod delivery;
pub(crate) mod execute;
pub(crate) mod moving;
pub(crate) mod shared;
pub(crate) mod task;
pub(crate) mod worker;
