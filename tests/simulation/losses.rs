//! Permanent loss of data, because too many replicas lost theirs at the same time.
//!
//! Invariant: acknowledged writes may be lost only after the topology log has counted a loss. Results until then are
//! checked as usual; later ones only for properties that do not depend on the lost data.

use annulus::history::History;
use annulus::message::topology::{NodeState, TopologyChange};

use crate::agenda::Event;
use crate::faults::{Fault, Kind};
use crate::topology::ASK_PAUSE_NS;
use crate::world::{MS, WARM_UP_NS, World};

/// Interval at which an operator repeats the command until it succeeds.
const ORDER_PAUSE_NS: u64 = 50 * MS;

/// A loss counted by the topology log.
pub(crate) struct CountedLoss {
    /// When the first node learned of it.
    pub(crate) at_ns: u64,
    /// The history until then.
    pub(crate) history: History,
}

/// The last node whose data was given up, although its process is alive or to remove it.
#[derive(Clone, Copy)]
pub(crate) struct GivenUp {
    /// The fault that disconnected or ended it.
    pub(crate) fault: usize,
    /// Whether the log has it.
    pub(crate) done: bool,
}

impl World {
    /// Records the first loss in a node's log.
    pub(crate) fn note_loss(&mut self, number: usize) {
        if self.loss.is_some() || self.nodes[number].log.topology().losses == 0 {
            return;
        }
        self.trace.note(self.now_ns, &[12, number as u64], || {
            format!("node {number} counts a loss: {:?}", self.nodes[number].log.topology().greatest_loss)
        });
        let may_lose = |fault: &Fault| fault.kind.may_lose_data();
        let may_lose = self.faults.iter().any(may_lose);
        let has_lost = self.count.groups_lost > 0 || self.nodes.iter().any(|node| node.disk.is_none());
        if self.doubts_disks && !may_lose && (!has_lost || self.bias.durable_requests) {
            // The nodes doubt it, but have everything that was acknowledged.
            return;
        }
        // One machine may have lost its last writes before all lost power.
        if !may_lose && !self.doubts_disks {
            self.report_violation(
                "a loss is counted, though never more than one node lacked its data".into(),
            );
        }
        self.count.losses += 1;
        self.loss = Some(CountedLoss { at_ns: self.now_ns, history: self.clients.history.clone() });
    }

    /// End time of a fault.
    pub(crate) fn end_of(&self, fault: usize) -> u64 {
        WARM_UP_NS + self.faults[fault].ends_ns
    }

    /// One of two dead nodes is restarted, and the loss of the other's data is accepted while that one is dead.
    pub(crate) fn accept_loss(&mut self, fault: usize, asked: bool) {
        let Fault { kind, node, other, measure, .. } = self.faults[fault];
        if kind == Kind::Revocation {
            return self.give_up(fault);
        }
        self.restart(node, measure < 0);
        let nodes = [self.nodes[other].number].into();
        if self.nodes[other].up {
            return;
        }
        if self.retry(node, &TopologyChange::Revoke { nodes }) {
            // If the state was the same before the request, the request did not cause it.
            self.count.revoked += u64::from(asked);
            return;
        }
        let again_ns = self.now_ns + ORDER_PAUSE_NS;
        if again_ns < self.end_of(fault) {
            self.plan(again_ns, Event::AcceptLoss { fault, asked: true });
        }
    }

    /// A node is disconnected, and its data is given up while no other one lacks any: by an operator, or by a node
    /// whose dead cells are near their limit.
    pub(crate) fn begin_giving_up(&mut self, fault: usize) {
        let node = self.faults[fault].node;
        if self.can_lose(node) {
            self.given_up = Some(GivenUp { fault, done: false });
            if !self.stays_connected(fault) {
                self.cut_off(node, true);
                self.look_around();
            }
            self.give_up(fault);
        }
    }

    /// Whether the node is revoked as a sick one is, while it serves.
    fn stays_connected(&self, fault: usize) -> bool {
        self.bias.revokes_live && self.faults[fault].measure >= 0
    }

    fn give_up(&mut self, fault: usize) {
        let Fault { node, other, measure, .. } = self.faults[fault];
        if !self.is_giving_up(fault) || self.now_ns >= self.end_of(fault) {
            return;
        }
        let (number, epoch) = (self.nodes[node].number, self.nodes[other].log.topology().epoch);
        let command = match measure {
            ..0 => TopologyChange::Revoke { nodes: [number].into() },
            _ if self.stays_connected(fault) => TopologyChange::LeaveOut { node: number, epoch },
            _ => TopologyChange::RevokeReplica { node: number, epoch },
        };
        if self.retry(other, &command) {
            self.given_up = Some(GivenUp { fault, done: true });
            self.count.given_up += 1;
            self.count.revoked_replicas += u64::from(measure >= 0);
        } else {
            self.plan(self.now_ns + ORDER_PAUSE_NS, Event::AcceptLoss { fault, asked: true });
        }
    }

    pub(crate) fn is_giving_up(&self, fault: usize) -> bool {
        self.given_up.is_some_and(|given_up| given_up.fault == fault)
    }

    /// The node is reachable again.
    pub(crate) fn end_giving_up(&mut self, fault: usize) {
        let node = self.faults[fault].node;
        if self.is_giving_up(fault) && !self.stays_connected(fault) {
            self.cut_off(node, false);
            self.look_around();
        }
    }

    /// Whether a node's data is being given up, or has not been replaced yet. An order that no leader has confirmed may
    /// be carried out at any later time.
    pub(crate) fn gives_up_a_node(&self) -> bool {
        let Some(GivenUp { fault, done }) = self.given_up else { return false };
        let node = &self.nodes[self.faults[fault].node];
        let present = self.latest_topology().nodes.get(&node.number);
        present.is_some_and(|present| node.replaced || !done || present.state != NodeState::Active)
    }

    /// A process whose data was given up asks to recover.
    pub(crate) fn ask_to_recover(&mut self, number: usize) {
        let own = &self.nodes[number];
        let (restarts, node, topology) = (own.restarts, own.number, own.log.topology());
        let (epoch, adopted) = (topology.epoch, own.adopted());
        let Some(present) = topology.nodes.get(&node).filter(|node| node.state == NodeState::Revoked) else {
            return;
        };
        let command = TopologyChange::Recover { node, incarnation: present.incarnation, epoch };
        if adopted < epoch || !self.retry(number, &command) {
            self.plan(self.now_ns + ASK_PAUSE_NS, Event::AskToRecover { node: number, restarts });
        }
    }
}
