//! The configuration of a whole node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::config::{CoordinatorConfig, MEMBERS_MAX};
use crate::message::address::SocketPath;
use crate::message::endpoint::Endpoint;
use crate::message::topology::{ClusterLayout, Name, Setting, Settings, UserTable};
use crate::node::{LatencyConfig, Limits, sentinel};
use crate::tls::Identity;
use annulus_core::config::{
    Durability, HugePages, LISTEN_DEFAULT, PROMISES_MAX, Password, StoreConfig, WorkerCount,
};
use annulus_core::notification::EventClasses;

/// The HTTP endpoint for the console, metrics and health checks.
#[derive(Clone)]
pub struct HttpConfig {
    /// The address.
    pub listen: SocketAddr,
    /// The tokens that are required, if any.
    pub tokens: Option<HttpTokens>,
}

/// The tokens of the HTTP endpoint.
#[derive(Clone)]
pub struct HttpTokens {
    /// The token for metrics, which gives neither keys nor values.
    pub metrics: Box<str>,
    /// The token that also gives the names of keys, and the arguments of slow commands.
    pub console: Option<Box<str>>,
}

impl std::fmt::Debug for HttpTokens {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("HttpTokens(hidden)")
    }
}

impl std::fmt::Debug for HttpConfig {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("HttpConfig").field("listen", &self.listen).finish_non_exhaustive()
    }
}

/// A port with TLS for clients.
#[derive(Clone, Debug)]
pub struct ClientTls {
    /// The address.
    pub listen: SocketAddr,
    /// The certificate that is presented, and the authorities of clients' certificates.
    pub identity: Identity,
}

/// The default permissions of the Unix socket: only the node's user may connect.
pub const UNIX_PERMISSIONS_DEFAULT: u32 = 0o600;

/// A Unix socket for clients.
#[derive(Clone, Copy, Debug)]
pub struct UnixConfig {
    /// Where its file is made.
    pub path: SocketPath,
    /// The mode of that file. A client needs the permission to write.
    pub permissions: u32,
}

/// The configuration of a cluster node.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The node's name.
    pub name: Name,
    /// Directory of the metadata, locked against a second process.
    pub data_dir: PathBuf,
    /// Listening address for other nodes.
    pub peer_listen: SocketAddr,
    /// Address that other nodes connect to, if it differs from the listening address.
    pub peer_advertise: Option<Endpoint>,
    /// Address that clients connect to, if it differs from the listening address.
    pub advertise: Option<Endpoint>,
    /// Nodes to join through, as host and port. If empty and there is no metadata, the node creates a new cluster.
    pub join: Vec<String>,
    /// Whether the nodes in `join`, including this one, create a new cluster if none of them belongs to one.
    pub forms_cluster: bool,
    /// Whether it replaces the dead node of the same name.
    pub replace: bool,
    /// Whether the persisted clock bound (a time on disk; the node issues and stores no version beyond it) is lowered
    /// if it is far ahead of the cluster's time.
    pub lower_clock_bound: bool,
    /// Certificate and trusted authorities; without them, links are neither authenticated nor encrypted.
    pub identity: Option<Identity>,
    /// The node's failure domain.
    pub zone: Name,
    /// The node's weight: its number of positions on the ring.
    pub virtual_nodes: u16,
    /// The layout, if it was chosen explicitly. A new cluster is a mirror by default.
    pub layout: Option<ClusterLayout>,
    /// An option of the node that only a ring can obey, so that the node neither creates nor joins a mirror.
    pub ring_option: Option<String>,
    /// The settings of a new cluster.
    pub settings: Settings,
    /// The users of a new cluster: those that the node had when it was standalone.
    pub users: UserTable,
    /// Those settings that were configured explicitly.
    pub chosen: Vec<Setting>,
    /// How operations are coordinated.
    pub coordinator: CoordinatorConfig,
}

impl ClusterConfig {
    /// Why the node cannot create a cluster, if that would be a mirror and the node has an option for rings.
    #[must_use]
    pub fn refusal_to_found(&self) -> Option<String> {
        let option = self.ring_option.as_ref().filter(|_| self.layout != Some(ClusterLayout::Ring))?;
        Some(format!(
            "{option} needs --layout ring: a new cluster is a mirror, in which each of up to {MEMBERS_MAX} members has \
             every key"
        ))
    }
}

/// The settings of a new cluster with this replication factor. It opens with `bootstrap_expect` nodes, by default as
/// many as there are replicas.
#[must_use]
pub fn settings(replication_factor: u8, bootstrap_expect: Option<u16>) -> Settings {
    Settings { replication_factor, ..Settings::new(bootstrap_expect.unwrap_or(replication_factor.into())) }
}

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// Listening address for clients.
    pub listen: SocketAddr,
    /// Number of event loops.
    pub workers: WorkerCount,
    /// How long an event loop polls before it sleeps.
    pub spin: Duration,
    /// The cores of its threads, and the treatment of its memory. These concern the whole process.
    pub latency: LatencyConfig,
    /// Configuration of the store.
    pub store: StoreConfig,
    /// Limits.
    pub limits: Limits,
    /// The password of clients; `None` if they need none.
    pub password: Option<Password>,
    /// Directory in which a standalone node stores its users and values; `None` if they are kept in memory.
    pub data_dir: Option<PathBuf>,
    /// What acknowledged writes survive.
    pub durability: Durability,
    /// Whether the node starts although saved values are damaged or missing.
    pub accepts_loss: bool,
    /// Configuration of a cluster node; `None` for a standalone node.
    pub cluster: Option<ClusterConfig>,
    /// The port with TLS for clients.
    pub tls: Option<ClientTls>,
    /// The Unix socket for clients.
    pub unix: Option<UnixConfig>,
    /// The HTTP endpoint.
    pub http: Option<HttpConfig>,
    /// The port for clients of Redis Sentinel.
    pub sentinel: Option<sentinel::SentinelConfig>,
    /// When memory is backed by huge pages.
    pub huge_pages: HugePages,
    /// The keyspace notifications of a standalone node. A cluster has them among its settings.
    pub notify_keyspace_events: EventClasses,
    /// Whether the process runs only this node, so that its resident memory can be attributed to it.
    pub owns_process: bool,
}

impl Config {
    /// The number of promises that the store keeps, which is a multiple of those that one worker remembers.
    pub fn promises_max(&self) -> usize {
        self.cluster.as_ref().map_or(PROMISES_MAX, |cluster| 4 * cluster.coordinator.promised_ballots_max)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: LISTEN_DEFAULT,
            workers: WorkerCount::default(),
            spin: Duration::ZERO,
            latency: LatencyConfig::default(),
            store: StoreConfig::default(),
            limits: Limits::default(),
            password: None,
            tls: None,
            unix: None,
            http: None,
            sentinel: None,
            data_dir: None,
            durability: Durability::default(),
            accepts_loss: false,
            cluster: None,
            huge_pages: HugePages::default(),
            notify_keyspace_events: EventClasses::default(),
            owns_process: false,
        }
    }
}
