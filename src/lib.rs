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
//! - `engine`: `Engine`, the store in your process, without sockets. It needs no other feature.
//! - `node`: `EmbeddedNode`, a node in your process.
//! - `cli` (default): the `annulus` program.

#[cfg(feature = "internals")]
mod internals;

#[cfg(feature = "internals")]
pub use internals::*;

#[cfg(feature = "cli")]
#[doc(hidden)]
pub use annulus_cli::main;
#[cfg(feature = "client")]
pub use annulus_client::{
    Answers, Batch, Client, ClientOptions, ClusterClient, ConditionalWrite, Entry, Error, HostAndPort,
    Operations, Pipeline, Scan,
};
#[cfg(feature = "engine")]
pub use annulus_core::config::Eviction;
pub use annulus_core::notification::EventClasses;
pub use annulus_core::space;
pub use annulus_core::types::{Durability, Level, NotAVersion, Stamp, Version, WallTime, WriterId};
#[cfg(feature = "engine")]
pub use annulus_engine::{
    Change, Computed, Engine, EngineBuilder, EngineError, EngineEvent, Entries, Latencies, Statistics,
    WriteBatch,
};
pub use annulus_protocol::codec::{Fault, Field, FrameLimits, ProtocolError};
pub use annulus_protocol::message::description::{
    Cluster, ClusterNode, ClusterSettings, FollowerDescription, LossDescription, MemberDescription,
    MirrorDescription, RebalanceDescription, ReplicaSetDescription, RoundsDescription,
};
pub use annulus_protocol::message::endpoint::Endpoint;
pub use annulus_protocol::message::settings::RedisMode;
pub use annulus_protocol::message::{
    Condition, Counter, ExpiryChange, Keys, OperationStats, Outcome, Outcomes, Refusal, Reply, Request,
    RequestBatch, RequestId, Stats,
};
#[cfg(feature = "tls")]
pub use annulus_protocol::tls::{IdentityError, TlsOptions};
#[cfg(feature = "node")]
pub use annulus_server::{EmbeddedNode, NodeBuilder};
#[cfg(feature = "node")]
pub use annulus_store::Allocator;
