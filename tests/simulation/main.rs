//! Deterministic simulation: the node's own code under seeded schedulers, in virtual time.
//!
//!     cargo test --test simulation                                             what the gate runs
//!     MACHINES_SEED=7 cargo test --test simulation promises -- --nocapture     one seed, and everything that happens
//!
//! A run depends only on its seed. `machines` runs whole nodes. `scripted` delivers the messages of single state
//! machines by hand, for interleavings that chance would rarely produce. The topology log and gossip also have
//! simulations of their own, `agreement` and `membership`, which reach larger clusters and harsher networks.

// Other builds have neither seeded bugs nor simulated sockets.
#![cfg(debug_assertions)]

mod agreement;
mod machines;
mod membership;
mod network;
mod panics;
mod scale;
mod scripted;
mod seeded_bugs;
mod seeds;

#[global_allocator]
static ALLOCATOR: annulus::Allocator = annulus::Allocator;

/// Nanoseconds in a millisecond.
const MS: u64 = 1_000_000;
