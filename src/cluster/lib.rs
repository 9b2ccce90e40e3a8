//! The state machines of a cluster: they decide where keys are stored and how replicas agree.
//!
//! Invariant: nothing here does I/O, reads a clock or uses randomness that it was not given, so a simulator can run the
//! production code. No order depends on a hash seed. Nothing here stores values: state machines request effects from
//! the caller, and get the results as events.

pub mod anti_entropy;
pub mod background;
pub mod clock;
pub mod config;
pub mod coordinator;
pub mod expiry;
pub mod forwarding;
pub mod kept_values;
pub mod link;
pub mod membership;
pub mod mirror;
pub mod rate_limit;
pub mod recovery;
pub mod replica;
pub mod scan;
pub mod tombstone_pace;
pub mod topology;
pub mod view;
pub mod worker_watch;
