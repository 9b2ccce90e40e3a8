//! Operators change the ring: live nodes leave, dead ones are removed, and others get another weight.
//!
//! Invariant: at least two owners stay. A removed node never returns, so no other node loses its data before the
//! removal has ended; if the log does not accept it, the node is started again. A process ends after the log has
//! dropped it, but may have clients until it learns of that.

use annulus::cluster::topology::TopologyLog;
use annulus::message::topology::{RingMembers, Topology, TopologyChange};
use annulus::types::NodeNumber;

use crate::agenda::Event;
use crate::faults::{Fault, Kind};
use crate::losses::GivenUp;
use crate::world::{MS, World};

/// Interval at which an operator repeats the request until it succeeds.
const ORDER_PAUSE_NS: u64 = 50 * MS;

/// Maximum time until a process learns that the log has dropped it.
const LEARNS_NS_MAX: u64 = 500 * MS;

/// The members of the ring after the change that a fault stands for; `None` if it is impossible or under way.
fn changed(
    topology: &Topology,
    number: NodeNumber,
    Fault { kind, measure, .. }: Fault,
) -> Option<RingMembers> {
    let mut next = topology.members();
    if topology.rebalance.is_some() || !next.owners.contains_key(&number) || next.owners.len() < 3 {
        return None;
    }
    if kind == Kind::Weight {
        next.owners.insert(number, 5 + measure.unsigned_abs() as u16 % 8);
    } else {
        next.owners.remove(&number);
    }
    Some(next)
}

impl World {
    /// The latest topology that any node knows.
    pub(crate) fn latest_topology(&self) -> &Topology {
        self.latest_log().topology()
    }

    /// The log that has applied most.
    pub(crate) fn latest_log(&self) -> &TopologyLog {
        let logs = self.nodes.iter().map(|node| &node.log);
        logs.max_by_key(|log| log.applied()).expect("there are nodes")
    }

    /// Whether the log has dropped a node, or will do so when the present rebalance ends.
    fn is_dropped(&self, number: NodeNumber) -> bool {
        let topology = self.latest_topology();
        !topology.nodes.contains_key(&number) || topology.is_leaving(number)
    }

    pub(crate) fn begin_ring_change(&mut self, fault: usize) {
        let Fault { kind, node, .. } = self.faults[fault];
        if kind == Kind::Removal {
            let possible = changed(self.latest_topology(), self.nodes[node].number, self.faults[fault]);
            if possible.is_none() || !self.can_lose(node) {
                return;
            }
            self.given_up = Some(GivenUp { fault, done: false });
            self.nodes[node].replaced = true;
            self.crash(node);
        }
        self.change_ring(fault);
    }

    /// An operator requests the change, until the log has accepted it or the fault ends.
    pub(crate) fn change_ring(&mut self, fault: usize) {
        let Fault { kind, node, other, .. } = self.faults[fault];
        let (number, topology) = (self.nodes[node].number, self.nodes[other].log.topology());
        let dropped = self.is_dropped(number);
        let replaced = kind != Kind::Removal && self.nodes[node].replaced;
        if dropped || replaced || self.now_ns >= self.end_of(fault) {
            self.count.ring_changes += u64::from(dropped);
            return;
        }
        let next = changed(topology, number, self.faults[fault]);
        // A node that is alone in its zone has the greatest weight of all.
        let (epoch, by_zone) = (topology.epoch, kind == Kind::Weight && self.faults[fault].measure % 3 == 0);
        let command = next.map(|next| match by_zone {
            true => {
                TopologyChange::ChangeZone { epoch, node: number, zone: "other".parse().expect("a name") }
            }
            false => TopologyChange::Rebalance { epoch, next },
        });
        if command.is_some_and(|command| self.retry(other, &command)) {
            self.count.ring_changes += 1;
        } else {
            self.plan(self.now_ns + ORDER_PAUSE_NS, Event::ChangeRing { fault });
        }
    }

    /// Sometimes the operator cancels the change. A node whose removal was not accepted is started again.
    pub(crate) fn end_ring_change(&mut self, fault: usize) {
        let Fault { kind, node, other, measure, .. } = self.faults[fault];
        let dropped = self.is_dropped(self.nodes[node].number);
        if kind == Kind::Removal {
            if self.is_giving_up(fault) && !dropped {
                self.nodes[node].replaced = false;
                self.given_up = None;
                self.restart(node, false);
            }
        } else if measure < 0 {
            let rebalance = self.nodes[other].log.topology().rebalance.as_ref();
            let since = rebalance.map(|rebalance| rebalance.since);
            if let Some(since) = since {
                self.retry(other, &TopologyChange::CancelRebalance { since, keeps_out: false });
            }
        }
    }

    /// Processes that the log of `number` has dropped learn of it.
    pub(crate) fn dismiss_dropped(&mut self, number: usize) {
        let topology = self.nodes[number].log.topology();
        let gone = |index: &usize| {
            let node = &self.nodes[*index];
            !node.replaced && node.number < topology.next_node && !topology.nodes.contains_key(&node.number)
        };
        for node in (0..self.nodes.len()).filter(gone).collect::<Vec<_>>() {
            let at_ns = self.now_ns + self.random.u64(..LEARNS_NS_MAX);
            self.plan(at_ns, Event::Dismiss { node });
        }
    }

    /// Whether the log has dropped a node, so that a new process of it would be denied its return.
    pub(crate) fn is_gone(&self, node: usize) -> bool {
        !self.latest_topology().nodes.contains_key(&self.nodes[node].number)
    }

    /// A process that the log has dropped ends for good.
    pub(crate) fn dismiss(&mut self, node: usize) {
        self.count.departed += u64::from(!self.nodes[node].replaced);
        self.nodes[node].replaced = true;
        self.crash(node);
    }
}
