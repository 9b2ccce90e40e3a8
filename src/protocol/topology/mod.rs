//! The rules by which a topology changes, and the checks of one that was stored or received.
//!
//! Invariant: the same changes give the same topology on every node. `annulus_cluster` has the log that orders them.

#[cfg(any(test, feature = "examples"))]
pub mod examples;
mod persistent;
pub mod rules;
pub mod validate;
