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

// ARCHITECTURE.md describes the modules. Tests, benches, fuzz targets and tools need them to be public.
cfg_if::public! { if #[cfg(feature = "internals")] {
    #[cfg(feature = "cli")] mod backup;
    #[cfg(feature = "node")] mod cells;
    #[cfg(feature = "cli")] mod cli;
    #[cfg(feature = "node")] mod cluster;
    #[cfg(feature = "node")] mod collection;
    #[cfg(feature = "node")] mod command;
    #[cfg(feature = "node")] mod config;
    #[cfg(feature = "node")] mod durability;
    #[cfg(feature = "internals")] mod history;
    #[cfg(feature = "node")] mod hybrid_clock;
    #[cfg(feature = "cli")] mod local;
    #[cfg(feature = "node")] mod patch;
    #[cfg(feature = "node")] mod seeded_bug;
    #[cfg(feature = "node")] mod server;
    #[cfg(feature = "node")] mod store;
    #[cfg(feature = "tls")] mod tls;
}}

#[cfg(feature = "node")]
mod cell_size;
mod cfg_if;
#[cfg(feature = "node")]
mod invariant;
#[cfg(feature = "node")]
mod metrics;
#[cfg(feature = "node")]
mod program;
#[cfg(feature = "node")]
mod script;
#[cfg(feature = "node")]
mod transaction;

// These are the deprecated first paths of the names below, so they are public and hidden.
#[cfg(feature = "client")]
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod client;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod message;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod protocol;
#[doc(hidden)]
pub mod space;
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
