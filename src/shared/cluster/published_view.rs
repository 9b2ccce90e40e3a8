//! A worker's view of the cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::membership::connectivity::Apart;
use annulus_cluster::replica::ReplicaRole;
use annulus_cluster::view::RoutingView;
use annulus_core::space::Space;
use annulus_core::types::{Epoch, Incarnation, Level, NodeNumber, WallTime};
use annulus_protocol::ring::Ring;

/// The state of the cluster that a worker uses until it gets a newer one.
pub struct PublishedView {
    /// The version number of the ownership.
    pub epoch: Epoch,
    /// The epoch of the last flush.
    pub flushed: Epoch,
    /// The same for each space that has had one; empty if every flush was of all keys.
    pub flushed_spaces: BTreeMap<Space, Epoch>,
    /// The owners of keys; empty before the cluster is open and the log has this process's incarnation.
    pub ring: Arc<Ring>,
    /// The future owners, during a rebalance.
    pub next_ring: Option<Arc<Ring>>,
    /// The rebalance for which this node lacks data.
    pub receiving: Option<Epoch>,
    /// Whether rebalances are paused.
    pub paused: bool,
    /// This process's incarnation, when the log has it.
    pub incarnation: Option<Incarnation>,
    /// The role of this node's replica.
    pub role: ReplicaRole,
    /// Peer addresses of the other nodes.
    pub addresses: BTreeMap<NodeNumber, SocketAddr>,
    /// Nodes that were declared dead.
    pub dead: Vec<NodeNumber>,
    /// Owners that have restarted without their data, and count toward no quorum.
    pub recovering: Vec<NodeNumber>,
    /// Owners whose data was given up, and that have not asked to recover.
    pub revoked: Vec<NodeNumber>,
    /// Nodes that hold streamed cells, and up to which time.
    pub streamed: Vec<(NodeNumber, WallTime)>,
    /// Pairs of live nodes that do not reach each other.
    pub apart: Apart,
    /// If this node has lost its promises, the time up to which it may have made some.
    pub fence: Option<WallTime>,
    /// Whether this node has lost its place, so that it closes all clients.
    pub closes_clients: bool,
    /// Total steps of the cluster's time since the process started: workers apply them together with the epoch.
    pub clock_stepped_ms: i64,
    /// How far ahead of this node's clock a new version may be.
    pub drift_max: Duration,
    /// The timeout of operations.
    pub operation_timeout: Duration,
    /// Maximum length of a value.
    pub value_bytes_max: usize,
    /// The level of connections that have not chosen one.
    pub default_level: Level,
}

impl PublishedView {
    /// What a worker of the node `own` routes by, if it reaches the nodes `up`.
    pub fn routing(&self, own: NodeNumber, up: impl Iterator<Item = NodeNumber>) -> RoutingView {
        let mut view = RoutingView::new(self.epoch, Arc::clone(&self.ring), own, up);
        view.set_apart(self.apart.iter().copied());
        view.set_recovering(self.recovering.iter().copied());
        view.set_revoked(self.revoked.iter().copied());
        view.set_streamed(self.streamed.iter().copied());
        view.flushed = self.flushed;
        view.flushed_spaces.clone_from(&self.flushed_spaces);
        view.next_ring = self.next_ring.clone();
        view.receiving = self.receiving;
        view
    }
}
