//! What nodes and clients say to each other: messages and their bytes, TLS, the settings of a node, the ring, and the
//! rules of a topology.
//!
//! Invariant: nothing here opens a socket or stores a value. Without the feature `node`, only what clients need is
//! built.

pub mod codec;
#[cfg(feature = "node")]
pub mod config;
pub mod message;
#[cfg(feature = "node")]
pub mod metrics;
#[cfg(feature = "node")]
pub mod node;
pub mod placement;
pub mod ring;
#[cfg(feature = "node")]
pub mod survey;
#[cfg(feature = "tls")]
pub mod tls;
#[cfg(feature = "node")]
pub mod topology;
