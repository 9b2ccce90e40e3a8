//! What all crates of Annulus share: types, messages and their bytes, settings, the ring, and the rules of a topology.
//!
//! Invariant: nothing here opens a socket or stores a value. Without the feature `node`, only what clients need is
//! built.

#[cfg(feature = "node")]
pub mod cell_size;
#[cfg(feature = "node")]
pub mod cells;
#[cfg(feature = "node")]
pub mod config;
#[cfg(feature = "node")]
pub mod hybrid_clock;
#[cfg(feature = "node")]
pub mod invariant;
pub mod message;
#[cfg(feature = "node")]
pub mod metrics;
#[cfg(feature = "node")]
pub mod patch;
pub mod placement;
pub mod protocol;
pub mod ring;
#[cfg(feature = "node")]
pub mod seeded_bug;
pub mod space;
#[cfg(feature = "node")]
pub mod survey;
#[cfg(feature = "tls")]
pub mod tls;
#[cfg(feature = "node")]
pub mod topology;
pub mod types;

/// The constants that clients use.
#[cfg(not(feature = "node"))]
pub mod config {
    pub mod client;
}
