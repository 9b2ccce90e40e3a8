//! What all crates of Annulus share: types, messages and their bytes, settings, the ring, and the rules of a topology.
//!
//! Invariant: nothing here opens a socket or stores a value. Without the feature `node`, only what clients need is
//! built.

#[cfg(feature = "store")]
pub mod cell_size;
#[cfg(feature = "store")]
pub mod cells;
#[cfg(feature = "store")]
pub mod config;
#[cfg(feature = "store")]
pub mod hybrid_clock;
#[cfg(feature = "store")]
pub mod invariant;
pub mod message;
#[cfg(feature = "node")]
pub mod metrics;
#[cfg(feature = "store")]
pub mod patch;
pub mod placement;
pub mod protocol;
pub mod ring;
#[cfg(feature = "store")]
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
#[cfg(not(feature = "store"))]
pub mod config {
    pub mod client;
}
