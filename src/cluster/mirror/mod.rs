//! What the members of a mirror decide: where two histories part, what a majority holds, when to send, how long a lease
//! lasts, who is healthy, and when the sessions of the last primary are back.
//!
//! Invariant: nothing here does I/O. The terms are rules of the topology, and `annulus_mirror` acts.

mod backlog;
mod contact;
mod disk_watch;
mod gathering;
mod health;
mod heartbeats;
mod idleness;
mod lease;
mod pacing;
mod pieces;
mod run;
mod tally;

pub use backlog::{BacklogSizes, GroupBacklog};
pub use contact::{Contact, Signs, Timeouts};
pub use disk_watch::DiskWatch;
pub use gathering::Gathering;
pub use health::{FollowerNews, PrimaryHealth};
pub use heartbeats::Heartbeats;
pub use idleness::{Idle, Idleness};
pub use lease::{Grants, Lease};
pub use pacing::Pacing;
pub use pieces::ArrivingPage;
pub use run::GroupRun;
pub use tally::Tally;

/// The time so many milliseconds after the start.
#[cfg(test)]
const fn at(ms: u64) -> annulus_core::types::Timestamp {
    annulus_core::types::Timestamp(ms * 1_000_000)
}
