//! Why changes of the topology are refused.
//!
//! Invariant: a denial changes nothing, and its text says what to do.

use serde::{Deserialize, Serialize};

use crate::message::endpoint::Endpoint;
use crate::message::topology::{ClusterLayout, Name, ProtocolVersions};
use annulus_core::types::{Epoch, NodeNumber};

/// Why a change of the topology was refused. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum Denial {
    /// Another node has the name.
    #[error(
        "another node has the name {0}: choose another with --id, or, if that node is dead and its metadata is lost, \
         start it with --replace --confirm-stopped {0}"
    )]
    NameTaken(Name),
    /// The node to be replaced is alive.
    #[error("the node {0} is alive: stop it before it is replaced")]
    HolderAlive(Name),
    /// There is no node to replace.
    #[error("there is no node {0} to replace: start without --replace")]
    NoNodeToReplace(Name),
    /// The node's metadata contradicts the log.
    #[error(
        "this cluster has no node {0} of that number (was it removed or replaced?): remove its metadata and let it \
         join anew"
    )]
    NotThatNode(Name),
    /// The cluster has the maximum number of nodes.
    #[error("the cluster has {0} nodes already, which is the maximum")]
    TooManyNodes(u16),
    /// All node numbers have been used.
    #[error("all node numbers of the cluster were used: create a new cluster")]
    NumbersSpent,
    /// A setting is out of bounds, or the text gives another reason. Nodes of every release can read this variant.
    #[error("{0}")]
    OutOfBounds(String),
    /// The report is from an earlier incarnation.
    #[error("stale incarnation: node {0} has restarted since")]
    StaleIncarnation(NodeNumber),
    /// The node owns keys.
    #[error("node {0} owns part of the ring: it cannot be removed while it owns keys")]
    OwnsRanges(NodeNumber),
    /// The rebalance is impossible or would change nothing.
    #[error("no rebalance started: it is impossible, or would change nothing")]
    CannotRebalance,
    /// The rebalance has ended.
    #[error("the rebalance that began with epoch {0} has ended")]
    RebalanceOver(Epoch),
    /// The node owns no keys.
    #[error("node {0} owns no part of the ring: it has nothing to recover")]
    NothingToRecover(NodeNumber),
    /// The node whose data is to be given up is alive.
    #[error("the node {0} is alive: its data cannot be given up")]
    Alive(Name),
    /// The node must recover its own data before it reports about a rebalance.
    #[error("node {0} is recovering, and reports about the rebalance afterwards")]
    StillRecovering(NodeNumber),
    /// Keys cannot move while nodes that are needed for it are dead or recovering.
    #[error(
        "nothing was changed, because these nodes are dead or recovering: {nodes}. The rebalance could not end before \
         they are back, and a further {}.{}% of the keys would be unavailable meanwhile. Start or replace them first. \
         If they are gone for good, `annulus cluster remove {nodes}` removes them together. A replication factor can \
         also be set with --force (FORCE in CONFIG SET)",
        .permille / 10, .permille % 10
    )]
    NodesMissing {
        /// Their names, separated by spaces.
        nodes: String,
        /// The share of the ring, in thousandths, that would become unavailable.
        permille: u16,
    },
    /// The report is about an earlier epoch, and may be outdated.
    #[error("the report of epoch {0} is outdated: the node reports again")]
    ReportOutdated(Epoch),
    /// Another node has the address.
    #[error(
        "the address {address} is that of the node {node}, which is not dead: give this node another one, with \
         --listen and --peer-listen, or --advertise and --peer-advertise"
    )]
    AddressTaken {
        /// The address.
        address: Endpoint,
        /// The node that has it.
        node: Name,
    },
    /// The process has shown a certificate that names no such node.
    #[error("this node's certificate is not valid for {0}: use one with the node's --id as a DNS name")]
    CertificateOfAnother(Name),
    /// Another change of the same user came first.
    #[error("the user '{0}' was changed at the same time: see ACL GETUSER, and try again")]
    UserChanged(String),
    /// A rebalance is in progress.
    #[error(
        "nothing was changed: keys are moving since epoch {0}, and one change runs at a time. `annulus cluster status` \
         shows it, `annulus cluster cancel` cancels it"
    )]
    KeysMove(Epoch),
    /// The cluster has no node of this name.
    #[error("nothing was changed: the cluster has no node '{0}', only {1}")]
    UnknownNode(String, String),
    /// A dead node cannot leave.
    #[error("nothing was changed: {0} is dead, `annulus cluster remove {0}` removes it")]
    IsDead(Name),
    /// A live node is not removed.
    #[error(
        "nothing was changed: {0} is not dead, `annulus cluster leave {0}` moves its keys away and ends it"
    )]
    IsAlive(Name),
    /// No node would own keys.
    #[error("nothing was changed: no node would be left that owns keys")]
    NobodyStays,
    /// Rebalances are paused.
    #[error("nothing was changed: rebalances are paused, `annulus cluster resume` continues them")]
    Paused,
    /// The ring has changed since the rebalance was requested.
    #[error("nothing was changed: the ring has changed since epoch {0}, try again")]
    RingChanged(Epoch),
    /// The program does not speak the version of the protocol that the cluster uses.
    #[error(
        "the nodes of this cluster speak version {cluster} of the protocol between nodes, and this program versions {} \
         to {}: use the release of annulus that the other nodes run, or a neighbouring one",
        .program.oldest, .program.newest
    )]
    OtherProtocol {
        /// The version that the cluster uses.
        cluster: u8,
        /// Those that the program speaks.
        program: ProtocolVersions,
    },
    /// Not all nodes speak the version.
    #[error(
        "the cluster goes on with version {0} of the protocol between nodes: not all nodes speak the newer one"
    )]
    ProtocolUnknown(u8),
    /// The node owns no keys, so it needs no rebalance to leave.
    #[error("nothing was changed: {0} owns no keys: let it leave, or remove it, in a command of its own")]
    OwnsNothing(Name),
    /// The other replicas of a dead node's keys cannot do without it.
    #[error(
        "the data of {0} cannot be given up: another replica of its keys is missing, or too few would be left"
    )]
    IsNeeded(Name),
    /// The command belongs to a version of the protocol that the cluster does not use yet.
    #[error(
        "nothing was changed: this needs version {0} of the protocol between nodes: upgrade all nodes first"
    )]
    NeedsUpgrade(u8),
    /// The command belongs to the version of the protocol that the cluster has just left.
    #[error("nothing was changed: the cluster has just completed its upgrade, try again")]
    JustUpgraded,
    /// The change, given in words, has no meaning in a cluster of this layout.
    #[error("nothing was changed: this cluster is a {0}, in which {1} has no meaning")]
    OtherLayout(ClusterLayout, String),
}

impl Denial {
    /// Whether a joining process should ask again, because the other node may be about to leave.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::HolderAlive(_) | Self::AddressTaken { .. })
    }
}
