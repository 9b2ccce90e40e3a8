//! Annulus: a distributed in-memory key-value store.
//!
//! This crate has the clients. [`Client`] connects to one node. [`ClusterClient`] sends each request to a node that
//! holds the key, and retries it on other nodes if it certainly had no effect. Both implement [`Operations`].
//!
//! ```no_run
//! use annulus::{ClusterClient, ConditionalWrite, Level, Operations};
//!
//! # fn main() -> Result<(), annulus::Error> {
//! let mut client = ClusterClient::connect("127.0.0.1:7400")?.with_level(Level::Quorum);
//! client.put(b"greeting", b"hello")?;
//! let entry = client.get(b"greeting")?.expect("the key exists");
//! match client.compare_and_set(b"greeting", entry.version, b"good morning")? {
//!     ConditionalWrite::Written(version) => println!("replaced, new version: {version}"),
//!     ConditionalWrite::NotWritten { current } => println!("changed by another client: {current:?}"),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A failed write either had no effect, or its outcome is unknown: see [`Error::may_have_applied`].
//!
//! # Features
//!
//! - `client`: the clients. If you need nothing else, use `default-features = false, features = ["client"]`.
//! - `tls`: the clients connect with TLS.
//! - `node`: `EmbeddedNode`, a node in your process.
//! - `cli` (default): the `annulus` program.

// Tests and tools use more than the node and the clients do.
#![cfg_attr(not(feature = "internals"), allow(dead_code, unreachable_pub, unused_imports))]

// Modules are private. The feature `internals` makes those public that tests, benches, fuzz targets and tools need.
// ARCHITECTURE.md describes them. `client`, `message`, `protocol` and `types` are the deprecated first paths of the
// names below, so they are public and hidden, and keep their submodules private in the same way.
#[cfg(feature = "internals")]
pub mod backup;
#[cfg(all(feature = "cli", not(feature = "internals")))]
mod backup;
#[cfg(feature = "node")]
mod cell_size;
#[cfg(feature = "internals")]
pub mod cells;
#[cfg(all(feature = "node", not(feature = "internals")))]
mod cells;
#[cfg(feature = "internals")]
pub mod cli;
#[cfg(all(feature = "cli", not(feature = "internals")))]
mod cli;
#[cfg(feature = "client")]
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod client;
#[cfg(feature = "internals")]
pub mod cluster;
#[cfg(all(feature = "node", not(feature = "internals")))]
mod cluster;
#[cfg(feature = "internals")]
pub mod command;
#[cfg(all(feature = "node", not(feature = "internals")))]
mod command;
#[cfg(feature = "internals")]
pub mod config;
#[cfg(all(feature = "node", not(feature = "internals")))]
mod config;
#[cfg(feature = "internals")]
pub mod durability;
#[cfg(all(feature = "node", not(feature = "internals")))]
mod durability;
#[cfg(feature = "internals")]
pub mod history;
#[cfg(feature = "internals")]
pub mod hybrid_clock;
#[cfg(all(feature = "node", not(feature = "internals")))]
mod hybrid_clock;
#[cfg(feature = "internals")]
pub mod local;
#[cfg(all(feature = "cli", not(feature = "internals")))]
mod local;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod message;
#[cfg(feature = "node")]
mod metrics;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod protocol;
#[cfg(feature = "simulation")]
pub mod seeded_bug;
#[cfg(all(feature = "node", not(feature = "simulation")))]
mod seeded_bug;
#[cfg(feature = "internals")]
pub mod server;
#[cfg(all(feature = "node", not(feature = "internals")))]
mod server;
#[cfg(feature = "internals")]
pub mod store;
#[cfg(all(feature = "node", not(feature = "internals")))]
mod store;
#[cfg(feature = "internals")]
pub mod tls;
#[cfg(all(feature = "tls", not(feature = "internals")))]
mod tls;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod types;

/// The part that clients use.
#[cfg(not(feature = "node"))]
mod cluster {
    pub mod placement;
    pub mod ring;
}

/// The part that clients use.
#[cfg(not(feature = "node"))]
mod config {
    pub mod client;
}

#[cfg(feature = "cli")]
#[doc(hidden)]
pub use cli::main;
#[cfg(feature = "client")]
pub use client::{
    Answers, Batch, Client, ClientOptions, ClusterClient, ConditionalWrite, Entry, Error, Operations,
    Pipeline, Scan,
};
#[cfg(feature = "internals")]
pub use command::decide::{decide, encode_update, resp_reply};
pub use message::description::{
    Cluster, ClusterNode, ClusterSettings, LossDescription, RebalanceDescription,
};
pub use message::{
    Condition, Counter, ExpiryChange, Keys, OperationStats, Outcome, Outcomes, Refusal, Reply, Request,
    RequestBatch, RequestId, Stats,
};
pub use protocol::{Fault, Field, FrameLimits, ProtocolError};
#[cfg(feature = "node")]
pub use server::EmbeddedNode;
#[cfg(feature = "node")]
pub use store::Allocator;
#[cfg(feature = "tls")]
pub use tls::{IdentityError, TlsOptions};
pub use types::{Level, NotAVersion, Stamp, Version, WallTime, WriterId};
