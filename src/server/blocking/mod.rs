//! Commands that wait for a key, such as BLPOP. Their sessions are paused, and need no state of their own.
//!
//! `shared` has the waiters of each key, and `worker` the blocked clients. `execute` begins a command, `attend` makes
//! its later tries and replies, and `delivery` carries wake-ups between workers and nodes.

mod attend;
mod delivery;
pub(crate) mod execute;
mod moving;
pub(crate) mod shared;
pub(crate) mod worker;
