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

/// The modules, which ARCHITECTURE.md describes. They are in a private one so that one `cfg` can open all of them.
#[path = ""]
mod internals {
    #[cfg(feature = "cli")]
    pub mod backup;
    #[cfg(feature = "node")]
    pub mod cells;
    #[cfg(feature = "cli")]
    pub mod cli;
    #[cfg(feature = "node")]
    pub mod cluster;
    #[cfg(feature = "node")]
    pub mod command;
    #[cfg(feature = "node")]
    pub mod config;
    #[cfg(feature = "node")]
    pub mod durability;
    #[cfg(feature = "internals")]
    pub mod history;
    #[cfg(feature = "node")]
    pub mod hybrid_clock;
    #[cfg(feature = "cli")]
    pub mod local;
    pub mod message;
    pub mod protocol;
    #[cfg(feature = "node")]
    pub mod seeded_bug;
    #[cfg(feature = "node")]
    pub mod server;
    #[cfg(feature = "node")]
    pub mod store;
    #[cfg(feature = "tls")]
    pub mod tls;

    /// The part that clients use.
    #[cfg(not(feature = "node"))]
    pub mod cluster {
        pub mod placement;
        pub mod ring;
    }

    /// The part that clients use.
    #[cfg(not(feature = "node"))]
    pub mod config {
        pub mod client;
    }
}

// Tests, benches, fuzz targets and tools need the modules.
#[cfg(feature = "internals")]
pub use internals::*;
#[cfg(not(feature = "internals"))]
use internals::*;

#[cfg(feature = "node")]
mod cell_size;
#[cfg(feature = "node")]
mod metrics;

// `client`, `types`, `message` and `protocol` are the deprecated first paths of the names below.
#[cfg(feature = "client")]
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod client;
#[cfg_attr(not(feature = "internals"), doc(hidden))]
pub mod types;
#[cfg(not(feature = "internals"))]
#[doc(hidden)]
pub mod message {
    pub use crate::internals::message::{
        Batch, Condition, Counter, Envelope, ExpiryChange, Keys, OperationStats, Outcome, Outcomes, Refusal,
        Reply, Request, RequestBatch, RequestId, Stats, description,
    };

    pub(crate) use crate::internals::message::*;
}
#[cfg(not(feature = "internals"))]
#[doc(hidden)]
pub mod protocol {
    pub use crate::internals::protocol::{Fault, Field, FrameLimits, Limits, ProtocolError};

    pub(crate) use crate::internals::protocol::*;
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
pub use internals::message::description::{
    Cluster, ClusterNode, ClusterSettings, LossDescription, RebalanceDescription,
};
pub use internals::message::{
    Condition, Counter, ExpiryChange, Keys, OperationStats, Outcome, Outcomes, Refusal, Reply, Request,
    RequestBatch, RequestId, Stats,
};
pub use internals::protocol::{Fault, Field, FrameLimits, ProtocolError};
#[cfg(feature = "node")]
pub use server::EmbeddedNode;
#[cfg(feature = "node")]
pub use store::Allocator;
#[cfg(feature = "tls")]
pub use tls::{IdentityError, TlsOptions};
pub use types::{Level, NotAVersion, Stamp, Version, WallTime, WriterId};
