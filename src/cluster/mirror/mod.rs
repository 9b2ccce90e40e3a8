//! What the members of a mirror decide: where two histories part, what a majority holds, and when to send.
//!
//! Invariant: nothing here does I/O. The terms are rules of the topology, and `server::mirror` acts.

mod backlog;
mod pacing;
mod tally;

pub use backlog::GroupBacklog;
pub use pacing::Pacing;
pub use tally::Tally;
