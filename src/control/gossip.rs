//! Connects the membership state machine to the links of the control thread.
//!
//! Invariant: membership starts when the topology log has this process's incarnation, because other nodes identify it
//! by that. It gets every change of the topology and of links, and its results go to the topology log, the workers and
//! the metrics.

use std::io;
use std::time::Duration;

use crate::config::GOSSIP_SLACK;
use crate::core::Core;
use annulus_cluster::config::MembershipConfig;
use annulus_cluster::membership::connectivity::Connectivity;
use annulus_cluster::membership::{GossipEffect, Input, Liveness, Membership};
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_link::LinkEvent;
use annulus_protocol::codec::gossip::GossipCodec;
use annulus_protocol::message::control::ControlMessage;
use annulus_protocol::message::gossip::Peer;
use annulus_shared::cluster::events::ClusterEvent;

/// Interval at which a node checks which others it reaches.
const REACH_INTERVAL: Duration = Duration::from_millis(100);

/// The membership; `None` until the log has this process's incarnation.
#[derive(Default)]
pub(super) struct Gossip(Option<Membership<GossipCodec>>);

impl Gossip {
    /// When it needs to run next.
    pub(super) fn next_timeout(&self) -> Option<Timestamp> {
        self.0.as_ref().and_then(Membership::next_timeout)
    }

    /// Passes the nodes of the topology to the membership.
    pub(super) fn update_members(&mut self, core: &mut Core, now: Timestamp) -> io::Result<()> {
        let own = core.metadata.number;
        let nodes = &core.log.topology().nodes;
        let peers: Vec<Peer> =
            nodes.iter().map(|(&number, node)| Peer::new(number, node.incarnation)).collect();
        let known_as = self.0.as_ref().map(|membership| membership.identity().incarnation);
        if let Some(node) = nodes.get(&own).filter(|node| node.process_id == core.cluster.own.process_id)
            && known_as != Some(node.incarnation)
        {
            // This node has another identity if it had to join again, for example because it was replaced while it was
            // paused.
            let peer = Peer::new(own, node.incarnation);
            let mut settings = MembershipConfig::default();
            if core.shared.mirror.is_some() {
                settings.late_max += GOSSIP_SLACK;
            }
            let seed = fastrand::u64(..);
            self.0 = Some(Membership::new(peer, settings, GossipCodec, seed, now));
        }
        self.handle(core, now, Input::Members(&peers))
    }

    /// Handles due timers.
    pub(super) fn poll(&mut self, core: &mut Core, now: Timestamp) -> io::Result<()> {
        for (node, change) in std::mem::take(&mut core.lines.changes) {
            match change {
                LinkEvent::Up => self.handle(core, now, Input::LinkUp(node))?,
                LinkEvent::Lost => {
                    core.cluster.events.record(ClusterEvent::LinkLost);
                    self.handle(core, now, Input::LinkLost(node))?;
                }
                LinkEvent::None => {}
            }
        }
        let due = self.0.as_ref().and_then(Membership::next_timeout).is_some_and(|due| now >= due);
        if due && let Some(membership) = &mut self.0 {
            let mut effects = Vec::new();
            membership.handle_timeout(now, &mut effects);
            carry_out(core, now, effects)?;
        }
        Ok(())
    }

    /// Passes an event to the membership.
    pub(super) fn handle(&mut self, core: &mut Core, now: Timestamp, input: Input<'_>) -> io::Result<()> {
        let Some(membership) = &mut self.0 else { return Ok(()) };
        let mut effects = Vec::new();
        membership.handle(now, input, &mut effects);
        carry_out(core, now, effects)
    }
}

/// Which live nodes do not reach each other: each reports those that it misses.
pub(super) struct Reach {
    connectivity: Connectivity,
    next_at: Timestamp,
}

impl Reach {
    pub(super) fn new(own: NodeNumber) -> Self {
        Self { connectivity: Connectivity::new(own), next_at: Timestamp::default() }
    }

    /// Checks from time to time which live nodes the workers reach, and reports those that they miss. The workers of a
    /// mirror have no links.
    pub(super) fn poll(&mut self, core: &mut Core, now: Timestamp) {
        if now < self.next_at || !core.admitted || core.shared.mirror.is_some() {
            return;
        }
        self.next_at = now.after(REACH_INTERVAL);
        let own = core.metadata.number;
        let nodes = core.log.topology().nodes.keys().copied();
        let others: Vec<NodeNumber> = nodes.filter(|node| *node != own).collect();
        let is_missed =
            |node: &NodeNumber| !core.suspected_or_dead.contains_key(node) && core.cluster.misses(*node);
        let missed: Vec<NodeNumber> = others.iter().copied().filter(is_missed).collect();
        if let Some(report) = self.connectivity.record(now, &missed) {
            let message = ControlMessage::Unreached(report.to_vec());
            for node in others {
                core.lines.send_to(node, &message);
            }
        }
        self.publish(core);
    }

    /// Handles the report of another node.
    pub(super) fn handle(
        &mut self,
        core: &mut Core,
        now: Timestamp,
        from: NodeNumber,
        missed: Vec<NodeNumber>,
    ) {
        self.connectivity.handle(now, from, missed);
        self.publish(core);
    }

    fn publish(&self, core: &mut Core) {
        let apart = self.connectivity.apart(|node| core.log.topology().nodes.contains_key(&node));
        if apart != core.apart {
            let nodes = &core.log.topology().nodes;
            let name = |node: &NodeNumber| nodes.get(node).map_or("", |node| node.name.text());
            let pairs = apart.iter().map(|(first, second)| format!("{} and {}", name(first), name(second)));
            if apart.is_empty() {
                tracing::info!("all live nodes reach each other again");
            } else {
                let pairs = pairs.collect::<Vec<_>>().join(", ");
                tracing::info!(%pairs, "live nodes that do not reach each other");
            }
            core.apart = apart;
            core.changed = true;
        }
    }
}

fn carry_out(core: &mut Core, now: Timestamp, effects: Vec<GossipEffect>) -> io::Result<()> {
    for effect in effects {
        match effect {
            GossipEffect::Send { to, bytes } => _ = core.lines.send_to(to, &ControlMessage::Gossip(bytes)),
            GossipEffect::Changed { node, liveness } => record_liveness(core, now, node, liveness)?,
            GossipEffect::Renewed(peer) => {
                core.cluster.events.record(ClusterEvent::Renewed);
                tracing::warn!("this node was declared dead although it is alive (times={})", peer.renewal);
            }
            GossipEffect::CloseLink(node) => {
                core.limited_log
                    .warn(now, &format_args!("rejected gossip of node {}: it cannot be read", node.0));
            }
        }
    }
    Ok(())
}

fn record_liveness(core: &mut Core, now: Timestamp, node: NodeNumber, liveness: Liveness) -> io::Result<()> {
    let before = match liveness {
        Liveness::Alive => core.suspected_or_dead.remove(&node),
        Liveness::Suspected | Liveness::Dead => core.suspected_or_dead.insert(node, liveness),
    };
    match liveness {
        Liveness::Alive => {}
        Liveness::Suspected => core.cluster.events.record(ClusterEvent::Suspected),
        Liveness::Dead => core.cluster.events.record(ClusterEvent::Dead),
    }
    let was_dead = before == Some(Liveness::Dead);
    let dead = liveness == Liveness::Dead;
    core.changed |= before != core.suspected_or_dead.get(&node).copied();
    if dead != was_dead {
        let name = core.log.topology().nodes.get(&node).map_or("?", |node| node.name.text());
        if dead {
            tracing::warn!(node_number = node.0, name, "a node was declared dead");
        } else {
            tracing::info!(node_number = node.0, name, "a node is alive again");
        }
        core.act(|log, out| log.set_alive(now, node, !dead, out))?;
    }
    Ok(())
}
