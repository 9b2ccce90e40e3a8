//! Failure detection: in half of the runs by gossip, as in production; in the others, an unreachable node is considered
//! dead immediately.
//!
//! Invariant: a process gossips after the log contains it, as far as it knows. Its log is notified only of changes
//! between dead and alive.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use annulus::cluster::membership::{GossipEffect, Input, Liveness, Membership};
use annulus::config::MembershipConfig;
use annulus::config::gossip::REACH_INTERVAL;
use annulus::message::gossip::Peer;
use annulus::protocol::gossip::GossipCodec;
use annulus::types::{NodeNumber, Timestamp};

use crate::agenda::Event;
use crate::network::REPEATED_WITHIN_NS;
use crate::reconnects::PACE;
use crate::world::{MS, World};

/// About a fifth of production's times, because faults are shorter.
const CONFIG: MembershipConfig = MembershipConfig {
    probe_period: Duration::from_millis(60),
    probe_round_trip: Duration::from_millis(25),
    suspicion: Duration::from_millis(200),
    late_max: Duration::from_millis(30),
};

/// Interval at which a node checks which others it reaches.
const REACH_NS: u64 = REACH_INTERVAL.as_nanos() as u64 / PACE;

/// A node's membership state.
#[derive(Default)]
pub(crate) struct Gossip {
    machine: Option<Membership<GossipCodec>>,
    dead: BTreeSet<NodeNumber>,
    /// Its next timeout.
    look_ns: Option<u64>,
}

impl World {
    /// Passes changes of the topology to a node's membership.
    pub(crate) fn update_members(&mut self, number: usize) {
        if !self.gossips {
            return;
        }
        let (seed, now) = (self.random.u64(..), Timestamp(self.now_ns));
        let node = &mut self.nodes[number];
        let nodes = &node.log.topology().nodes;
        let peers: Vec<Peer> = nodes.iter().map(|(&node, it)| Peer::new(node, it.incarnation)).collect();
        let known_as = node.gossip.machine.as_ref().map(|machine| machine.identity().incarnation);
        if let Some(own) = nodes.get(&node.number).filter(|own| own.process_id.0.get() == node.process_id)
            && known_as != Some(own.incarnation)
        {
            let peer = Peer::new(node.number, own.incarnation);
            node.gossip.machine = Some(Membership::new(peer, CONFIG, GossipCodec, seed, now));
        }
        self.gossip(number, |machine, now, out| machine.handle(now, Input::Members(&peers), out));
    }

    /// Tells a node's membership that a link was lost or restored.
    pub(crate) fn doubt_node(&mut self, number: usize, other: NodeNumber, reachable: bool) {
        if self.gossips {
            let input = if reachable { Input::LinkUp(other) } else { Input::LinkLost(other) };
            self.gossip(number, |machine, now, out| machine.handle(now, input, out));
        } else {
            self.consult(number, |log, now, out| log.set_alive(now, other, reachable, out));
        }
    }

    /// A node receives a gossip message.
    pub(crate) fn handle_gossip(&mut self, number: usize, from: NodeNumber, bytes: &[u8]) {
        self.trace.note_bytes(bytes);
        self.gossip(number, |machine, now, out| machine.handle(now, Input::Message { from, bytes }, out));
    }

    /// Handles the timeout of a node's membership.
    pub(crate) fn probe(&mut self, number: usize, at_ns: u64) {
        if self.nodes[number].gossip.look_ns == Some(at_ns) {
            self.nodes[number].gossip.look_ns = None;
            self.gossip(number, Membership::handle_timeout);
        }
    }

    fn gossip(
        &mut self,
        number: usize,
        act: impl FnOnce(&mut Membership<GossipCodec>, Timestamp, &mut Vec<GossipEffect>),
    ) {
        let Some(machine) = &mut self.nodes[number].gossip.machine else { return };
        let mut orders = Vec::new();
        act(machine, Timestamp(self.now_ns), &mut orders);
        let (next, restarts) = (machine.next_timeout(), self.nodes[number].restarts);
        for order in orders {
            match order {
                GossipEffect::Send { to, bytes } => self.send_gossip(number, to, &bytes),
                GossipEffect::Changed { node, liveness } => self.note_liveness(number, node, liveness),
                GossipEffect::Renewed(_) => self.count.renewed += 1,
                GossipEffect::CloseLink(_) => panic!("nodes speak gossip"),
            }
        }
        let gossip = &mut self.nodes[number].gossip;
        if let Some(Timestamp(at_ns)) = next
            && gossip.look_ns.is_none_or(|planned_ns| at_ns < planned_ns)
        {
            let at_ns = at_ns.max(self.now_ns);
            gossip.look_ns = Some(at_ns);
            self.plan(at_ns, Event::Probe { node: number, restarts, at_ns });
        }
    }

    fn send_gossip(&mut self, from: usize, to: NodeNumber, bytes: &[u8]) {
        let Some(to) = self.index_of(to) else { return };
        let (random, traffic) = (&mut self.random, &mut self.count.traffic);
        let fate = self.network.send(random, self.now_ns, from, to, Some(REPEATED_WITHIN_NS), traffic);
        let (to_restarts, from) = (self.nodes[to].restarts, self.nodes[from].number);
        for at_ns in fate.arrives_ns.into_iter().flatten() {
            self.plan(at_ns, Event::Gossip { to, to_restarts, from, bytes: bytes.into() });
        }
    }

    /// A node checks from now on which others it reaches.
    pub(crate) fn begin_to_reach(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if node.up && !std::mem::replace(&mut node.looks, true) {
            let restarts = node.restarts;
            self.plan(self.now_ns + REACH_NS, Event::Reach { node: number, restarts });
        }
    }

    /// A node reports which live nodes its workers miss.
    pub(crate) fn reach(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        node.looks = false;
        let is_alive = |other: &NodeNumber| match &node.gossip.machine {
            Some(machine) => machine.livenesses().any(|found| found == (*other, Liveness::Alive)),
            None => true,
        };
        let misses = |other: &NodeNumber| {
            let views = node.workers.iter().map(|worker| &worker.view);
            views.into_iter().any(|view| !view.is_reachable(*other) || view.is_silent(*other))
        };
        let others = node.log.topology().nodes.keys().copied().filter(|other| *other != node.number);
        let missed: Vec<NodeNumber> = others.filter(|other| is_alive(other) && misses(other)).collect();
        let report = node.connectivity.note(Timestamp(self.now_ns * PACE), &missed).map(<[_]>::to_vec);
        let from = node.number;
        for to in (0..self.nodes.len()).filter(|to| *to != number) {
            if let Some(missed) = report.clone().filter(|_| self.network.passes(to, number)) {
                let to_restarts = self.nodes[to].restarts;
                self.plan(self.now_ns + MS / 10, Event::Unreached { to, to_restarts, from, missed });
            }
        }
        self.adopt_apart(number);
        if !missed.is_empty() || self.nodes[number].workers.iter().any(|it| !it.view.is_connected()) {
            self.begin_to_reach(number);
        }
    }

    /// A node receives such a report.
    pub(crate) fn handle_unreached(&mut self, number: usize, from: NodeNumber, missed: Vec<NodeNumber>) {
        self.nodes[number].connectivity.handle(Timestamp(self.now_ns * PACE), from, missed);
        self.adopt_apart(number);
        self.begin_to_reach(number);
    }

    /// Passes the nodes that do not reach each other to the workers.
    fn adopt_apart(&mut self, number: usize) {
        let node = &self.nodes[number];
        let apart = node.connectivity.apart(|other| node.log.topology().nodes.contains_key(&other));
        if apart == node.apart {
            return;
        }
        self.trace.note(self.now_ns, &[16, number as u64, apart.len() as u64], || {
            format!("node {number} learns that these do not reach each other: {apart:?}")
        });
        self.count.apart += apart.len() as u64;
        for worker in 0..self.nodes[number].workers.len() {
            let own = &mut self.nodes[number].workers[worker];
            own.view.set_apart(apart.iter().copied());
            own.coordinator.adopt(Arc::new(own.view.clone()), &mut self.sink);
            self.carry_out(number, worker);
        }
        self.nodes[number].apart = apart;
    }

    fn note_liveness(&mut self, number: usize, other: NodeNumber, liveness: Liveness) {
        let dead = liveness == Liveness::Dead;
        let known = &mut self.nodes[number].gossip.dead;
        let changed = if dead { known.insert(other) } else { known.remove(&other) };
        self.trace.note(self.now_ns, &[14, number as u64, u64::from(other.0)], || {
            format!("node {number} takes {other:?} for {liveness:?}")
        });
        if changed {
            self.count.declared_dead += u64::from(dead);
            self.consult(number, |log, now, out| log.set_alive(now, other, !dead, out));
        }
    }
}
