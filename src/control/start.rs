//! How a node starts: with existing metadata, by creating a cluster, or by joining one.
//!
//! Invariant: existing metadata takes precedence over the command line. A node with `--join` does not create a cluster
//! by itself. The initial state is on disk before any message is sent. A node that has lost its place does not start.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

use super::file::{MetadataFile, MetadataFileError};
use super::join::{advertised, join, listen_for_members};
use super::removal::{Removal, mark};
use super::seeds;
use super::waiting::Ports;
use annulus_core::types::{ClusterId, Durability, NodeNumber, ProcessId, WallTime};
use annulus_machine::files;
use annulus_machine::sockets::Poll;
use annulus_protocol::message::consensus::{Change, LogEntry, Metadata, PersistentState};
use annulus_protocol::message::endpoint::Endpoint;
use annulus_protocol::message::settings::ClusterRow;
use annulus_protocol::message::topology::{
    ClusterLayout, Denial, JoinRequest, ProtocolVersions, Setting, Settings, Topology, TopologyChange,
    UserTable,
};
use annulus_protocol::node::ClusterConfig;

/// The state with which a node starts.
pub struct Beginning {
    pub poll: Poll,
    pub(crate) file: MetadataFile,
    pub metadata: Metadata,
    /// The request to be added to the log.
    pub(crate) join_request: JoinRequest,
    /// Addresses to try if the other nodes are not where the metadata says.
    pub(crate) join: Vec<String>,
    /// Whether to lower a clock bound that is far ahead of the cluster's time.
    pub(crate) lower_clock_bound: bool,
    /// The seed of random choices.
    pub(crate) seed: u64,
    pub(super) removal: Removal,
}

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum BeginError {
    /// The metadata cannot be used.
    #[error(transparent)]
    File(#[from] MetadataFileError),
    /// The metadata belongs to another node.
    #[error("the metadata in {directory} are of the node {found}: give --id {found}, or another --data-dir")]
    OtherNode {
        /// The directory.
        directory: String,
        /// The name of that node.
        found: String,
    },
    /// The metadata belongs to a cluster of another layout than `--layout` names.
    #[error(
        "the metadata in {directory} are of a {found}, and the layout of a cluster never changes: give --layout \
         {found}, or another --data-dir"
    )]
    OtherLayout {
        /// The directory.
        directory: String,
        /// The layout of that cluster.
        found: ClusterLayout,
    },
    /// The node would create a mirror, and has an option for rings.
    #[error("{0}")]
    OnlyForRings(String),
    /// The metadata cannot be written.
    #[error("cannot write the metadata to {directory}: {source}")]
    Write {
        /// The directory.
        directory: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The name that other nodes should connect to has no address.
    #[error("cannot resolve --peer-advertise {name}: {source}")]
    Advertised {
        /// The name.
        name: Endpoint,
        /// The error of the resolver.
        source: io::Error,
    },
    /// The cluster does not admit the node.
    #[error("the cluster rejected this node: {0}")]
    Denied(#[from] Denial),
    /// An event loop cannot be created.
    #[error("cannot start the control thread: {0}")]
    Poll(#[from] io::Error),
    /// The node has left its cluster, was removed from it, or would be a second cluster beside it. The text says which,
    /// and what to do.
    #[error("{0}")]
    NoPlace(String),
}

impl BeginError {
    /// Whether every start with the same options and directory fails in the same way.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::OtherNode { .. }
            | Self::OtherLayout { .. }
            | Self::OnlyForRings(_)
            | Self::NoPlace(_)
            | Self::Denied(_) => true,
            // The standard library gives the errors of the resolver no kinds.
            Self::Advertised { source, .. } => !source.to_string().contains("Temporary failure"),
            Self::File(error) => error.is_permanent(),
            Self::Write { source, .. } => files::is_permanent(source),
            Self::Poll(_) => false,
        }
    }
}

impl Beginning {
    /// The topology as far as it is known.
    pub fn topology(&self) -> &Topology {
        &self.metadata.persistent_state.snapshot.topology
    }

    /// Whether each key has replicas on other nodes too, as far as that is known.
    pub fn has_replicas(&self) -> bool {
        let topology = self.metadata.persistent_state.latest_topology();
        topology.mirror.as_ref().map_or_else(|| topology.ring().replicas(), |mirror| mirror.members.len()) > 1
    }

    /// The strictest durability that the cluster may have, so that no values are left out that it has had saved.
    pub fn durability(&self) -> Durability {
        let set = |entry: &LogEntry| match entry.change {
            Change::Topology(
                TopologyChange::Set(Setting::Durability(set))
                | TopologyChange::SetForced(Setting::Durability(set)),
            ) => Some(set),
            _ => None,
        };
        self.metadata
            .persistent_state
            .entries
            .iter()
            .filter_map(set)
            .fold(self.topology().settings.durability, Ord::max)
    }

    /// The users as of the last committed entry that is known, so that no deleted one is let in by a node that starts.
    pub fn users(&self) -> UserTable {
        self.metadata.persistent_state.committed_topology().users
    }
}

/// Resolves the name that other nodes connect to; prefers an address of the same family as `listening`.
fn resolve(name: &Endpoint, listening: SocketAddr) -> Result<SocketAddr, BeginError> {
    let resolved = name.to_socket_addrs().and_then(|addresses| {
        let addresses: Vec<SocketAddr> = addresses.collect();
        let same_family = addresses.iter().find(|address| address.is_ipv4() == listening.is_ipv4());
        same_family.or(addresses.first()).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    });
    resolved.map_err(|source| BeginError::Advertised { name: name.clone(), source })
}

/// The address at which other nodes reach this one, which listens on `listening`.
fn peer_address(
    config: &ClusterConfig,
    listening: SocketAddr,
    metadata: Option<&Metadata>,
) -> Result<SocketAddr, BeginError> {
    let Some(name) = &config.peer_advertise else { return Ok(listening) };
    let known = metadata.into_iter().flat_map(|metadata| {
        let nodes = metadata.persistent_state.latest_topology().nodes.into_iter();
        nodes.filter(|(number, _)| *number != metadata.number).map(|(_, node)| node.peer_address)
    });
    let others = known.chain(config.join.iter().flat_map(|name| seeds::resolve(name)));
    Ok(advertised(name, resolve(name, listening)?, listening.ip(), others))
}

/// Finds the refusals of [`begin`] that need neither other nodes nor a write. `found` is the metadata on disk.
///
/// # Errors
/// [`BeginError`].
pub fn check(config: &ClusterConfig, found: Option<&Metadata>) -> Result<(), BeginError> {
    check_metadata(config, found)?;
    peer_address(config, config.peer_listen, found).map(drop)
}

/// Refuses the metadata of another node or layout, that of a node which has lost its place, and a ring's option for a
/// new mirror.
fn check_metadata(config: &ClusterConfig, found: Option<&Metadata>) -> Result<(), BeginError> {
    let Some(metadata) = found.filter(|found| !gives_up(config, found)) else {
        let refusal = config.refusal_to_found().filter(|_| config.join.is_empty());
        return refusal.map_or(Ok(()), |why| Err(BeginError::OnlyForRings(why)));
    };
    if metadata.name != config.name {
        let directory = config.data_dir.display().to_string();
        return Err(BeginError::OtherNode { directory, found: metadata.name.to_string() });
    }
    let found = metadata.persistent_state.snapshot.topology.layout();
    if config.layout.is_some_and(|given| given != found) {
        return Err(BeginError::OtherLayout { directory: config.data_dir.display().to_string(), found });
    }
    match mark::read(&config.data_dir, metadata) {
        Some(reason) => Err(BeginError::NoPlace(reason.explain(&config.name, &config.data_dir))),
        None => Ok(()),
    }
}

/// Whether the node drops its metadata to join another cluster.
fn gives_up(config: &ClusterConfig, found: &Metadata) -> bool {
    !config.join.is_empty() && never_opened(found)
}

/// Determines the initial state. `peers` and `clients` are this node's listening addresses. At `listeners` it answers
/// the leader, which checks whether this process is reachable.
///
/// Blocks until the cluster to join answers.
///
/// # Errors
/// [`BeginError`].
pub fn begin(
    config: &ClusterConfig,
    process_id: ProcessId,
    peers: SocketAddr,
    clients: SocketAddr,
    ports: &Ports<'_>,
) -> Result<Beginning, BeginError> {
    let directory = config.data_dir.display().to_string();
    let poll = Poll::new()?;
    let (mut file, found) = MetadataFile::open(&config.data_dir)?;
    check_metadata(config, found.as_ref())?;
    let found = found.filter(|found| {
        let gives_up = gives_up(config, found);
        if gives_up {
            tracing::warn!("the metadata in {directory} are of a cluster that never opened: joining another");
        }
        !gives_up
    });
    let mut join_request = JoinRequest {
        name: config.name.clone(),
        process_id,
        previous_number: found.as_ref().map(|metadata| metadata.number),
        keeps_data: false,
        replaces: config.replace,
        peer_address: peer_address(config, peers, found.as_ref())?,
        client_address: config.advertise.clone().unwrap_or_else(|| clients.into()),
        zone: config.zone.clone(),
        virtual_nodes: config.virtual_nodes,
        protocol: ProtocolVersions::OWN,
    };
    let metadata = match found {
        Some(metadata) => {
            tracing::info!("found the metadata of {} in {directory}", metadata.name);
            metadata
        }
        None => {
            let cannot_write = |source| BeginError::Write { directory: directory.clone(), source };
            // If a node joined and could not store its metadata, it would be lost to the cluster.
            file.try_room().map_err(cannot_write)?;
            let metadata = if config.join.is_empty() {
                found_alone(config, &join_request, ports)?
            } else {
                join_or_create(config, &join_request, peers, ports)?
            };
            file.write(&metadata).map_err(cannot_write)?;
            join_request.previous_number = Some(metadata.number);
            metadata
        }
    };
    warn_of_ignored(config, &metadata.persistent_state.latest_topology().settings);
    let join = config.join.clone();
    let lower_clock_bound = config.lower_clock_bound;
    let seed = fastrand::u64(..);
    let removal = Removal::new(config.data_dir.clone(), join_request.peer_address);
    Ok(Beginning { poll, file, metadata, join_request, join, lower_clock_bound, seed, removal })
}

/// Whether the metadata is of a cluster without other nodes that never opened: it was created because `--join` was
/// forgotten.
fn never_opened(metadata: &Metadata) -> bool {
    let PersistentState { snapshot, entries, .. } = &metadata.persistent_state;
    let lets_other_in = |entry: &LogEntry| match &entry.change {
        Change::Topology(TopologyChange::Join(join_request)) => join_request.name != metadata.name,
        _ => false,
    };
    // A converted snapshot is closed even if its cluster had opened with a single node.
    let is_closed = !snapshot.topology.open && snapshot.topology.settings.bootstrap_expect > 1;
    is_closed && snapshot.topology.nodes.len() <= 1 && !entries.iter().any(lets_other_in)
}

/// Logs options that differ from the cluster's settings.
fn warn_of_ignored(config: &ClusterConfig, cluster: &Settings) {
    for setting in &config.chosen {
        let (ClusterRow { row, get, .. }, chosen) = setting.parts();
        let name = row.name;
        let chosen = row.unit.text(chosen);
        let holds = row.unit.text(get(cluster));
        if chosen != holds {
            tracing::warn!(
                "ignored --{name}: the cluster's value holds (this node's={chosen}, the cluster's={holds}); change it \
                 for all nodes with `annulus cluster settings {name}`"
            );
        }
    }
}

/// Creates a cluster, unless the nodes of an existing one expect a member at the address of this process.
fn found_alone(
    config: &ClusterConfig,
    founder: &JoinRequest,
    ports: &Ports<'_>,
) -> Result<Metadata, BeginError> {
    let Some(member) = listen_for_members(config, founder, ports) else {
        return Ok(found_cluster(config, founder)?);
    };
    Err(BeginError::NoPlace(format!(
        "this node creates no cluster, because the cluster of the node at {member} has a member at {}, and {} has no \
         metadata. If the directory was lost, start with --join {member} --replace --confirm-stopped {}. To create a \
         new cluster, stop the nodes of the old one first",
        founder.peer_address,
        config.data_dir.display(),
        config.name
    )))
}

fn found_cluster(config: &ClusterConfig, founder: &JoinRequest) -> Result<Metadata, Denial> {
    let cluster = ClusterId(fastrand::u64(1..));
    let mut topology = Topology::new(cluster, fastrand::u64(..), config.settings.clone());
    topology.users = config.users.clone();
    topology.mirror = (config.layout.unwrap_or_default() == ClusterLayout::Mirror).then(Box::default);
    let number = topology.next_node;
    let persistent_state = PersistentState::founding(topology, founder.clone())?;
    tracing::info!(
        "created the cluster {:016x}: it opens with {} nodes, the others start with --join {}",
        cluster.0,
        config.settings.bootstrap_expect,
        founder.peer_address
    );
    Ok(Metadata { name: config.name.clone(), number, clock_bound: WallTime(0), persistent_state })
}

fn join_or_create(
    config: &ClusterConfig,
    join_request: &JoinRequest,
    listening: SocketAddr,
    ports: &Ports<'_>,
) -> Result<Metadata, BeginError> {
    let Some(topology) = join(config, join_request, listening, ports)? else {
        if let Some(why) = config.refusal_to_found() {
            return Err(BeginError::OnlyForRings(why));
        }
        return Ok(found_cluster(config, join_request)?);
    };
    let number = topology.node_named(&config.name).map_or(NodeNumber(0), |(number, _)| number);
    tracing::info!("joined the cluster {:016x} as node {}", topology.cluster.0, number.0);
    Ok(Metadata {
        name: config.name.clone(),
        number,
        clock_bound: WallTime(0),
        persistent_state: PersistentState::admitted(topology),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_resolved_to_an_address_of_the_family_that_the_node_listens_on() {
        let listening = "127.0.0.1:7500".parse().expect("an address");
        let resolved = |name: &str| resolve(&name.parse().expect("an endpoint"), listening);
        assert_eq!(resolved("localhost:7500").expect("it has an address"), listening);
        let refused = resolved("nowhere.invalid:7500").expect_err("there is no such name").to_string();
        assert!(refused.starts_with("cannot resolve --peer-advertise nowhere.invalid:7500: "), "{refused}");
    }
}
