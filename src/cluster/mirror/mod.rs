//! What the members of a mirror decide: where two histories part, and what a majority holds.
//!
//! Invariant: nothing here does I/O. The terms are rules of the topology, and `server::mirror` acts.

mod backlog;
mod tally;

pub use backlog::Backlog;
pub use tally::Tally;
