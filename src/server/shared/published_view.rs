//! A worker's view of the cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::membership::connectivity::Apart;
use annulus_cluster::replica::ReplicaRole;
use annulus_cluster::view::RoutingView;
use annulus_core::ring::Ring;
use annulus_core::space::Space;
use annulus_core::types::{Epoch, Incarnation, Level, NodeNumber, WallTime};

/// The state of the cluster that a worker uses until it gets a newer one.
pub(crate) struct PublishedView {
    /// The version number of the ownership.
    pub(crate) epoch: Epoch,
    /// The epoch of the last flush.
    pub(crate) flushed: Epoch,
    /// The same for each space that has had one; empty if every flush was of all keys.
    pub(crate) flushed_spaces: BTreeMap<Space, Epoch>,
    /// The version of the protocol that all nodes speak.
    pub(crate) protocol: u8,
    /// The owners of keys; empty before the cluster is open and the log has this process's incarnation.
    pub(crate) ring: Arc<Ring>,
    /// The future owners, during a rebalance.
    pub(crate) next_ring: Option<Arc<Ring>>,
    /// The rebalance for which this node lacks data.
    pub(crate) receiving: Option<Epoch>,
    /// Whether rebalances are paused.
    pub(crate) paused: bool,
    /// This process's incarnation, when the log has it.
    pub(crate) incarnation: Option<Incarnation>,
    /// The role of this node's replica.
    pub(crate) role: ReplicaRole,
    /// Peer addresses of the other nodes.
    pub(crate) addresses: BTreeMap<NodeNumber, SocketAddr>,
    /// Nodes that were declared dead.
    pub(crate) dead: Vec<NodeNumber>,
    /// Owners that have restarted without their data, and count toward no quorum.
    pub(crate) recovering: Vec<NodeNumber>,
    /// Owners whose data was given up, and that have not asked to recover.
    pub(crate) revoked: Vec<NodeNumber>,
    /// Nodes that hold streamed cells, and up to which time.
    pub(crate) streamed: Vec<(NodeNumber, WallTime)>,
    /// Pairs of live nodes that do not reach each other.
    pub(crate) apart: Apart,
    /// If this node has lost its promises, the time up to which it may have made some.
    pub(crate) fence: Option<WallTime>,
    /// Whether this node has lost its place, so that it closes all clients.
    pub(crate) closes_clients: bool,
    /// Total steps of the cluster's time since the process started: workers apply them together with the epoch.
    pub(crate) clock_stepped_ms: i64,
    /// How far ahead of this node's clock a new version may be.
    pub(crate) drift_max: Duration,
    /// The timeout of operations.
    pub(crate) operation_timeout: Duration,
    /// Maximum length of a value.
    pub(crate) value_bytes_max: usize,
    /// The level of connections that have not chosen one.
    pub(crate) default_level: Level,
}

impl PublishedView {
    /// What a worker of the node `own` routes by, if it reaches the nodes `up`.
    pub(crate) fn routing(&self, own: NodeNumber, up: impl Iterator<Item = NodeNumber>) -> RoutingView {
        let mut view = RoutingView::new(self.epoch, Arc::clone(&self.ring), own, up);
        view.set_apart(self.apart.iter().copied());
        view.set_recovering(self.recovering.iter().copied());
        view.set_revoked(self.revoked.iter().copied());
        view.set_streamed(self.streamed.iter().copied());
        (view.flushed, view.protocol) = (self.flushed, self.protocol);
        view.flushed_spaces.clone_from(&self.flushed_spaces);
        (view.next_ring, view.receiving) = (self.next_ring.clone(), self.receiving);
        view
    }
}
