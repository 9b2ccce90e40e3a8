//! A node in the process of another program.
//!
//! Invariant: it changes no state of the process, such as signal handlers, logging or the allocator.

mod builder;

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

pub use builder::NodeBuilder;

use super::{RunningNode, StartError};
use annulus_core::config::StoreConfig;
use annulus_protocol::node::Config;

/// A standalone node in this process, for tests and for programs with a built-in store.
///
/// It accepts the native protocol and Redis clients, and stops when it is dropped. Without a
/// [directory](NodeBuilder::directory) it is temporary, and its keys end with it.
pub struct EmbeddedNode(RunningNode);

impl EmbeddedNode {
    /// Begins to describe a node that listens on `address`. With port 0, the system chooses a port.
    pub fn builder(address: impl ToSocketAddrs) -> NodeBuilder {
        NodeBuilder::new(first_of(address))
    }

    /// Starts a temporary node on `address`: its keys and users end with it. It has no password and no memory limit.
    ///
    /// # Errors
    ///
    /// The address is invalid or in use, other machines could reach it, or a thread cannot be started.
    pub fn start(address: impl ToSocketAddrs) -> io::Result<Self> {
        Self::start_with(Config { listen: first_of(address)?, ..Config::default() }, false)
    }

    fn start_with(config: Config, is_insecure: bool) -> io::Result<Self> {
        if !config.listen.ip().is_loopback() && config.password.is_none() && !is_insecure {
            let why = format!(
                "{} can be reached from other machines and there is no password: listen on 127.0.0.1, or use \
                 `EmbeddedNode::builder` with `password`, or with `insecure` if only trusted machines can reach it",
                config.listen
            );
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        // With a random seed, clients cannot choose keys that are all in one shard.
        let store = StoreConfig { hash_seed: fastrand::u64(..), ..config.store };
        let node = RunningNode::start(&Config { store, ..config });
        node.map(Self).map_err(|error| match error {
            StartError::Listen { source, .. } | StartError::Worker(source) => source,
            other => io::Error::other(other),
        })
    }

    /// The address for clients.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.0.address()
    }

    /// Answers the requests that were received, then stops.
    ///
    /// # Errors
    ///
    /// A thread of the node failed.
    pub fn stop(self) -> io::Result<()> {
        self.0.stop()
    }
}

fn first_of(address: impl ToSocketAddrs) -> io::Result<SocketAddr> {
    address.to_socket_addrs()?.next().ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "no address"))
}

impl std::fmt::Debug for EmbeddedNode {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("EmbeddedNode").field(&self.address()).finish()
    }
}
