//! The state of the cluster that all threads of a node share.
//!
//! Invariant: only the control thread changes the [`ClusterSnapshot`], the clock bound and the cluster's time. Workers
//! read the snapshot only when a link is established or an operator asks. They report links, epochs and the clock bound
//! that they need through the other fields. What requests need is published to each worker as a
//! [`PublishedView`](crate::cluster::published_view::PublishedView).

pub mod callers;
pub mod events;
pub(crate) mod other_ports;
pub mod published_view;
pub mod slots;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};

use crate::background::BackgroundBudget;
use crate::cluster::events::{ClusterEvent, ClusterEvents};
use crate::cluster::other_ports::OtherPorts;
use crate::messages::ToControl;
use annulus_cluster::membership::Liveness;
use annulus_cluster::topology::Leadership;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, NodeNumber, Timestamp, WallTime};
use annulus_protocol::codec::handshake::{Handshake, LinkRefusal, Purpose};
use annulus_protocol::message::consensus::VoterSet;
use annulus_protocol::message::description::RoundsDescription;
use annulus_protocol::message::topology::ProtocolVersions;
use annulus_protocol::message::topology::{Name, NodeState, Topology};
use annulus_protocol::tls::{CurrentIdentity, Identity, Principal};
use annulus_reactor::net::account::LinkBuffers;
use annulus_reactor::net::mailbox::Mailbox;

/// Topology, leadership and liveness, as the control thread last published them.
#[derive(Clone, Debug)]
pub struct ClusterSnapshot {
    pub topology: Topology,
    pub leadership: Leadership,
    pub voter_set: VoterSet,
    /// Nodes that are suspected or dead.
    pub suspected_or_dead: BTreeMap<NodeNumber, Liveness>,
    /// Whether the topology log has this process's incarnation.
    pub admitted: bool,
}

/// The shared state.
pub struct ClusterHandle {
    /// The handshake of this node.
    pub own: Handshake,
    pub name: Name,
    /// The certificate that this node presents on links to other nodes.
    pub identity: CurrentIdentity,
    snapshot: RwLock<Arc<ClusterSnapshot>>,
    /// Number of links to each node, of all workers.
    links: Mutex<BTreeMap<NodeNumber, u64>>,
    /// The share of their data that nodes have received in their last recovery or rebalance, in thousandths.
    received: Mutex<BTreeMap<NodeNumber, u16>>,
    /// Workers, each with a node that does not answer on a link of it.
    silent: Mutex<BTreeSet<(NodeNumber, usize)>>,
    /// The nodes that have said goodbye to a worker since the last link to them was established.
    stopping: Mutex<BTreeSet<NodeNumber>>,
    /// What the anti-entropy rounds that this node drives have found.
    pub(crate) rounds: Mutex<RoundsDescription>,
    /// The replicas that keep those rounds from finishing, and the epoch in which they do.
    pub hindering: Mutex<(Epoch, BTreeSet<NodeNumber>)>,
    /// Whether another replica has so many dead cells that the rounds should follow each other closely.
    pub others_are_crowded: AtomicBool,
    /// Whether the node stops as soon as no recovery needs it.
    pub is_told_to_stop: AtomicBool,
    /// When a node of a ring stops, the number of workers that have not completed each stage of its departure.
    pub staying: [AtomicUsize; 3],
    /// The addresses for clients of Sentinel.
    pub sentinels: OtherPorts,
    /// The ports with TLS of the nodes that advertise their ports without.
    pub tls_ports: OtherPorts,
    /// Counters of cluster events.
    pub events: ClusterEvents,
    /// The mailbox of the control thread.
    pub control: Mailbox<ToControl>,
    /// Number of turns of the control thread.
    turns: AtomicU64,
    /// The memory account of link buffers.
    pub link_buffers: LinkBuffers,
    /// The budget of the node for background work.
    pub background: Arc<BackgroundBudget>,
    /// The persisted clock bound in milliseconds: no version beyond it may be issued or stored.
    clock_bound_ms: AtomicU64,
    /// The epoch in which each worker has finished a turn.
    adopted: Box<[AtomicU64]>,
    /// Whether each worker knows the owners of keys.
    serving: Box<[AtomicBool]>,
    /// The latest time of any worker's clock or requested version, in milliseconds.
    wanted_clock_bound_ms: AtomicU64,
    /// Whether a worker has requested a higher clock bound since the last one was set.
    clock_bound_requested: AtomicBool,
    /// The cluster's time.
    pub time: ClusterTime,
    /// Whether this node recovers, but keeps the values that it has.
    pub keeps_values: AtomicBool,
    /// Whether it has yet to drop the cells that it must not keep.
    pub has_leftovers: AtomicBool,
    /// The last rebalance for which it has dropped them.
    cleaned: AtomicU64,
}

/// The cluster's time, as the control thread publishes it.
#[derive(Default)]
pub struct ClusterTime {
    /// How far it is ahead of monotonic time, without steps.
    slewed_ns: AtomicU64,
    /// How far the machine's clock is ahead of it.
    machine_ahead_ms: AtomicI64,
}

impl ClusterTime {
    pub fn set(&self, slewed_ns: u64, machine_ahead_ms: i64) {
        self.slewed_ns.store(slewed_ns, Ordering::Relaxed);
        self.machine_ahead_ms.store(machine_ahead_ms, Ordering::Relaxed);
    }

    /// The time at `now`, for a thread that has applied steps of `stepped_ms` milliseconds.
    pub fn at(&self, now: Timestamp, stepped_ms: i64) -> WallTime {
        let slewed_ms = self.slewed_ns.load(Ordering::Relaxed).saturating_add(now.0) / 1_000_000;
        WallTime(slewed_ms.saturating_add_signed(stepped_ms))
    }

    /// How far the machine's clock is ahead of the cluster's time, in milliseconds.
    pub fn machine_ahead_ms(&self) -> i64 {
        self.machine_ahead_ms.load(Ordering::Relaxed)
    }
}

impl ClusterHandle {
    pub fn new(
        own: Handshake,
        name: Name,
        identity: Option<Identity>,
        snapshot: ClusterSnapshot,
        control: Mailbox<ToControl>,
        workers: usize,
        link_buffers: LinkBuffers,
    ) -> Self {
        Self {
            own,
            name,
            identity: CurrentIdentity::new(identity),
            snapshot: RwLock::new(Arc::new(snapshot)),
            links: Mutex::default(),
            received: Mutex::default(),
            rounds: Mutex::default(),
            hindering: Mutex::default(),
            others_are_crowded: AtomicBool::new(false),
            is_told_to_stop: AtomicBool::new(false),
            silent: Mutex::default(),
            stopping: Mutex::default(),
            staying: [workers; 3].map(AtomicUsize::new),
            sentinels: OtherPorts::default(),
            tls_ports: OtherPorts::default(),
            events: ClusterEvents::default(),
            control,
            turns: AtomicU64::new(0),
            link_buffers,
            background: Arc::new(BackgroundBudget::new(workers)),
            clock_bound_ms: AtomicU64::new(0),
            adopted: (0..workers).map(|_| AtomicU64::new(0)).collect(),
            serving: (0..workers).map(|_| AtomicBool::new(false)).collect(),
            wanted_clock_bound_ms: AtomicU64::new(0),
            time: ClusterTime::default(),
            keeps_values: AtomicBool::new(false),
            has_leftovers: AtomicBool::new(false),
            cleaned: AtomicU64::new(0),
            clock_bound_requested: AtomicBool::new(false),
        }
    }

    /// Records that this node has dropped its leftovers, for a rebalance or a recovery.
    pub fn record_cleaned(&self, receiving: Option<Epoch>) {
        self.has_leftovers.store(false, Ordering::SeqCst);
        self.cleaned.fetch_max(receiving.unwrap_or_default().0, Ordering::SeqCst);
    }

    /// The last rebalance for which this node has dropped its leftovers.
    pub fn cleaned(&self) -> Epoch {
        Epoch(self.cleaned.load(Ordering::SeqCst))
    }

    /// The present state.
    pub fn snapshot(&self) -> Arc<ClusterSnapshot> {
        Arc::clone(&self.snapshot.read())
    }

    pub fn set_snapshot(&self, snapshot: ClusterSnapshot) {
        *self.snapshot.write() = Arc::new(snapshot);
    }

    /// Checks the handshake of a link for requests.
    pub fn accept(&self, theirs: &Handshake, principal: &Principal) -> Result<(), LinkRefusal> {
        self.accept_control(theirs, principal)?;
        let snapshot = self.snapshot();
        // A node of an earlier release speaks the version of the topology. Control links are exempt, because this
        // node's topology may be outdated.
        if theirs.oldest_protocol.max(snapshot.topology.protocol) < ProtocolVersions::OLDEST_ON_LINKS {
            return Err(LinkRefusal::Version);
        }
        match snapshot.topology.nodes.get(&theirs.node) {
            None => Err(LinkRefusal::Node),
            Some(node) if node.process_id != theirs.process_id => Err(LinkRefusal::OtherProcess),
            Some(_) => Ok(()),
        }
    }

    /// Checks the handshake of a control link: any process of this cluster's nodes is accepted, and so are joining
    /// ones. The certificate of a known node must have its name.
    pub fn accept_control(&self, theirs: &Handshake, principal: &Principal) -> Result<(), LinkRefusal> {
        let snapshot = self.snapshot();
        // A client's certificate must not make its holder a node: neither by joining, nor under an unknown number.
        let names_member = || snapshot.topology.nodes.values().any(|node| principal.may_be(node.name.text()));
        if principal.is_for_members_only() && !names_member() {
            return Err(LinkRefusal::Certificate);
        }
        if theirs.purpose == Purpose::Join {
            return Ok(());
        }
        if theirs.cluster != self.own.cluster {
            return Err(LinkRefusal::Cluster);
        }
        if theirs.node == self.own.node || theirs.node.0 == 0 {
            return Err(LinkRefusal::Node);
        }
        let node = snapshot.topology.nodes.get(&theirs.node);
        let certificate_matches = node.is_none_or(|node| principal.may_be(node.name.text()));
        if certificate_matches { Ok(()) } else { Err(LinkRefusal::Certificate) }
    }

    pub fn record_link(&self, node: NodeNumber, up: bool) {
        let mut links = self.links.lock();
        let count = links.entry(node).or_default();
        *count = if up { *count + 1 } else { count.saturating_sub(1) };
        if up {
            self.stopping.lock().remove(&node);
        } else {
            self.events.record(ClusterEvent::LinkLost);
        }
    }

    pub fn record_goodbye(&self, node: NodeNumber) {
        self.stopping.lock().insert(node);
    }

    /// Whether a node is out of reach although it has not said goodbye.
    pub fn misses(&self, node: NodeNumber) -> bool {
        seeded_bug!(StoppingNodeMissed => return !self.reaches(node));
        !self.reaches(node) && !self.stopping.lock().contains(&node)
    }

    /// Number of links to a node, of all workers.
    pub fn links(&self, node: NodeNumber) -> u64 {
        let links = self.links.lock();
        links.get(&node).copied().unwrap_or(0)
    }

    /// Records how much of its data a node has received, in thousandths.
    pub fn record_received(&self, node: NodeNumber, permille: u16) {
        self.received.lock().insert(node, permille);
    }

    /// The same of all nodes that have told it.
    pub fn received(&self) -> BTreeMap<NodeNumber, u16> {
        self.received.lock().clone()
    }

    /// Records whether a node does not answer on its link to a worker.
    pub fn record_silence(&self, node: NodeNumber, worker: usize, silent: bool) {
        let mut all = self.silent.lock();
        _ = if silent { all.insert((node, worker)) } else { all.remove(&(node, worker)) };
    }

    /// Whether all workers reach a node, and it answers them.
    pub fn reaches(&self, node: NodeNumber) -> bool {
        let silent = self.silent.lock();
        let is_silent = silent.range((node, 0)..=(node, usize::MAX)).next().is_some();
        !is_silent && self.links(node) >= self.workers().into()
    }

    /// The persisted clock bound.
    pub fn clock_bound(&self) -> WallTime {
        WallTime(self.clock_bound_ms.load(Ordering::Acquire))
    }

    pub fn set_clock_bound(&self, clock_bound: WallTime) {
        self.clock_bound_ms.store(clock_bound.0, Ordering::Release);
        self.clock_bound_requested.store(false, Ordering::Release);
    }

    /// The same, and wakes the control thread: an operation waits, because its version is ahead of the clock.
    #[cold]
    pub fn request_clock_bound_now(&self, time: WallTime) {
        self.want_clock_bound(time);
        if !self.clock_bound_requested.swap(true, Ordering::AcqRel) {
            // If the mailbox is full, the control thread is awake and sees the requested time.
            let _ = self.control.send(ToControl::RaiseClockBound);
        }
    }

    /// Records that a worker has finished a turn in an epoch.
    pub fn record_adopted(&self, worker: usize, epoch: Epoch) {
        if self.adopted[worker].load(Ordering::Relaxed) != epoch.0 {
            self.adopted[worker].store(epoch.0, Ordering::Release);
        }
    }

    /// Records whether a worker knows the owners of keys, without which it refuses requests.
    pub fn record_serving(&self, worker: usize, serves: bool) {
        self.serving[worker].store(serves, Ordering::Release);
    }

    /// Whether some worker refuses requests with -LOADING, or is about to.
    pub(crate) fn is_loading(&self) -> bool {
        let ClusterSnapshot { topology, admitted, .. } = &*self.snapshot();
        !(*admitted && topology.open && self.serving.iter().all(|serves| serves.load(Ordering::Acquire)))
    }

    /// Counts a turn of the control thread.
    pub fn on_turn(&self) {
        self.turns.fetch_add(1, Ordering::Relaxed);
    }

    /// Number of turns of the control thread since it started.
    pub fn turns(&self) -> u64 {
        self.turns.load(Ordering::Relaxed)
    }

    /// Number of workers.
    pub fn workers(&self) -> u32 {
        u32::try_from(self.adopted.len()).unwrap_or(u32::MAX)
    }

    /// The last epoch that any worker may serve.
    pub fn latest_epoch(&self) -> Epoch {
        self.snapshot().topology.epoch
    }

    /// The latest epoch in which all workers have finished a turn.
    pub fn adopted(&self) -> Epoch {
        Epoch(self.adopted.iter().map(|epoch| epoch.load(Ordering::Acquire)).min().unwrap_or(0))
    }

    /// Records that a clock bound above this time is wanted; the control thread raises it in time.
    pub fn want_clock_bound(&self, time: WallTime) {
        if time.0 > self.wanted_clock_bound_ms.load(Ordering::Relaxed) {
            self.wanted_clock_bound_ms.fetch_max(time.0, Ordering::Relaxed);
        }
    }

    pub fn wanted_clock_bound(&self) -> WallTime {
        WallTime(self.wanted_clock_bound_ms.load(Ordering::Relaxed))
    }

    /// Whether this node has all the data that it is to serve, and its workers know that; or its cluster still waits
    /// for its first nodes.
    pub(crate) fn is_ready(&self) -> bool {
        let ClusterSnapshot { topology, admitted, .. } = &*self.snapshot();
        let lacks_data = |state| matches!(state, NodeState::Recovering | NodeState::Revoked);
        let serves = || {
            topology.nodes.get(&self.own.node).is_some_and(|node| !lacks_data(node.state))
                && !topology.flush.pending.contains(&self.own.node)
                && self.adopted() >= topology.epoch
                && self.serving.iter().all(|serves| serves.load(Ordering::Acquire))
        };
        *admitted && (!topology.open || serves())
    }

    /// The name of this node's state. It is `active` only once every worker serves requests.
    pub(crate) fn state(&self) -> &'static str {
        let snapshot = self.snapshot();
        match snapshot.topology.nodes.get(&self.own.node) {
            Some(_) if !snapshot.admitted => "starting",
            Some(node) => match node.state {
                NodeState::Unassigned => "unassigned",
                NodeState::Joining => "joining",
                NodeState::Active if !self.serving.iter().all(|serves| serves.load(Ordering::Acquire)) => {
                    "starting"
                }
                NodeState::Active => "active",
                NodeState::Recovering => "recovering",
                NodeState::Revoked => "revoked",
                NodeState::Cancelled => "cancelled",
            },
            None => "removed",
        }
    }
}
