//! Detects that this node has no place in the cluster any more: it has left, it was removed or replaced while it was
//! stopped, paused or partitioned, or it has created a second cluster after the loss of its directory.
//!
//! Invariant: nodes that are not in the topology are sent the topology from time to time. A node has lost its place if
//! its own log says so, or if most of the other live nodes report a topology without it. Its process then ends, and
//! leaves a mark that keeps it from starting again. Only answers on its own links count, because any process can claim
//! to be a node on an inbound link. A reported topology is never adopted: only its epoch and its members are compared.

pub(super) mod mark;

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::config::CLOCK_WAIT_MAX;
use crate::core::Core;
use crate::join::Member;
use crate::lines::Source;
use crate::start::BeginError;
use annulus_cluster::membership::Liveness;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_link::Link;
use annulus_protocol::codec::addresses::NodeAddress;
use annulus_protocol::codec::handshake::Handshake;
use annulus_protocol::message::control::{ChangeResponse, ControlMessage};
use annulus_protocol::message::topology::Topology;

use mark::Reason;

/// Interval at which a removed node is notified of its removal.
const REMOVAL_PAUSE: Duration = Duration::from_secs(1);

/// Whether this node still has its place.
pub(super) struct Removal {
    /// The directory of the node.
    directory: PathBuf,
    /// The address that it advertises to other nodes.
    address: SocketAddr,
    /// Nodes that have reported a topology without this node, and when the first one did.
    reporters: BTreeSet<NodeNumber>,
    reported_at: Option<Timestamp>,
    /// Why this node has lost its place.
    lost: Option<Reason>,
    /// Whether it had a place in this process, so that clients may be connected.
    pub(super) served: bool,
    /// When other removed nodes are informed next.
    report_at: Timestamp,
}

impl Removal {
    pub(super) fn new(directory: PathBuf, address: SocketAddr) -> Self {
        let reporters = BTreeSet::new();
        let report_at = Timestamp::default();
        Self { directory, address, reporters, reported_at: None, lost: None, served: false, report_at }
    }

    /// Whether this node has lost its place because it was to leave, and its keys have other owners.
    pub(super) fn has_left(&self) -> bool {
        self.lost == Some(Reason::Left)
    }

    /// The result with which the node ends, if it has lost its place.
    pub(super) fn end(&self, core: &Core) -> Option<io::Result<()>> {
        let reason = self.lost?;
        if let Err(error) = mark::write(&self.directory, &core.metadata, reason) {
            tracing::warn!("cannot note in {} why this node ends: {error}", self.directory.display());
        }
        let explained = reason.explain(&core.metadata.name, &self.directory);
        Some(match reason {
            Reason::Left => {
                tracing::info!("{explained}");
                Ok(())
            }
            // No later start can succeed, so none must be tried.
            Reason::Removed | Reason::SecondCluster(_) => {
                Err(io::Error::other(BeginError::NoPlace(explained)))
            }
        })
    }

    /// Handles the handshake of an inbound control link, with the addresses of the sender's cluster.
    ///
    /// A founder that has lost its directory while the other nodes were down cannot know of them, and creates a
    /// cluster. It gives way when they return, unless its cluster has opened with other members meanwhile: a forgotten
    /// node of an old cluster must not end one that operators have built on purpose.
    pub(super) fn handle_caller(&mut self, core: &Core, theirs: &Handshake, addresses: &[NodeAddress]) {
        let topology = core.log.topology();
        let gives_way = !topology.open || topology.next_node <= NodeNumber(2);
        let member =
            Member::calling(theirs, addresses, self.address).filter(|member| member.expects_node_here);
        if let Some(member) = member.filter(|_| gives_way && theirs.cluster != topology.cluster) {
            self.lost.get_or_insert(Reason::SecondCluster(member.address));
        }
    }

    /// Informs the sender of a message that it is not in the topology any more.
    pub(super) fn send_removed(&mut self, core: &mut Core, now: Timestamp, source: Source) {
        let topology = core.log.topology();
        let speaker = core.lines.speaker(source);
        let removed = speaker.is_some_and(|from| has_dropped(topology, from));
        if removed && core.admitted && now >= self.report_at {
            self.report_at = now.after(REMOVAL_PAUSE);
            // The seed of key hashes is not for a process outside the cluster.
            let response = Box::new(ChangeResponse::Done(Topology { hash_seed: 0, ..topology.clone() }));
            core.lines.send_message(source, &ControlMessage::Response { id: 0, response });
        }
    }

    /// Handles a topology that another node has reported.
    pub(super) fn handle_topology(
        &mut self,
        core: &mut Core,
        now: Timestamp,
        source: Source,
        theirs: &Topology,
    ) {
        let own = core.metadata.number;
        let ours = core.log.topology();
        // The removal of a node that owns nothing starts no epoch.
        let is_current = theirs.cluster == ours.cluster && theirs.epoch >= ours.epoch;
        let Some(from) = core.lines.speaker(source).filter(|from| ours.nodes.contains_key(from)) else {
            return;
        };
        if !is_current || !has_dropped(theirs, own) || self.lost.is_some() {
            return;
        }
        self.reporters.insert(from);
        // A starting node does not gossip, so it never learns that the nodes which have left with it are dead.
        let reported_at = *self.reported_at.get_or_insert(now);
        let awaits_all = self.served || now < reported_at.after(CLOCK_WAIT_MAX);
        let alive = |node: &&NodeNumber| {
            let counts = awaits_all || core.lines.link(**node).is_some_and(Link::is_up);
            let is_dead = core.suspected_or_dead.get(node) == Some(&Liveness::Dead);
            // A node that was cut off has taken all others for dead, and they gossip with it no more.
            self.reporters.contains(node) || **node != own && counts && !is_dead
        };
        let others: Vec<&NodeNumber> = ours.nodes.keys().filter(alive).collect();
        let agree = others.iter().filter(|node| self.reporters.contains(**node)).count();
        if agree > others.len() / 2 {
            self.lose_place(core);
            core.changed = true;
        }
    }

    /// Checks a topology of this node's own log.
    pub(super) fn look_for_place(&mut self, core: &Core, topology: &Topology) {
        if self.lost.is_none() && has_dropped(topology, core.metadata.number) {
            self.lose_place(core);
        }
    }

    /// Makes the process end.
    fn lose_place(&mut self, core: &Core) {
        let own = core.metadata.number;
        let snapshot = core.cluster.snapshot();
        let owned_nothing = snapshot.topology.nodes.get(&own).is_some_and(|node| node.state.is_idle());
        let was_leaving = snapshot.topology.is_leaving(own) || !snapshot.topology.may_vote(own);
        let has_left = self.served && (owned_nothing || was_leaving);
        self.lost = Some(if has_left { Reason::Left } else { Reason::Removed });
    }
}

/// Whether the topology has had the node, and does not have it any more. Numbers are never reused, so that is for good.
fn has_dropped(topology: &Topology, node: NodeNumber) -> bool {
    node < topology.next_node && !topology.nodes.contains_key(&node)
}
