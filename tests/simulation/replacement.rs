//! Replacement of a dead node by a new process with the same name and another number: `--replace`.
//!
//! Invariant: the replaced node has ended, or is disconnected and still running. In the second case it reaches the
//! others again after the new node has joined, and ends before the recovery phase. None of its responses may count. At
//! most one node of a run is replaced, and only while no other lacks data.

use annulus::cluster::topology::TopologyLog;
use annulus::message::consensus::PersistentState;
use annulus::message::topology::{JoinRequest, TopologyChange};
use annulus::types::Timestamp;

use crate::agenda::Event;
use crate::faults::Fault;
use crate::node::Node;
use crate::topology::{ASK_PAUSE_NS, join_request};
use crate::world::World;

/// A replacement.
pub(crate) struct Replacement {
    fault: usize,
    /// The replaced node.
    former: usize,
    /// Whether it is disconnected instead of ended.
    cut_off: bool,
    /// The new process.
    process_id: u64,
    /// Whether that has joined.
    joined: bool,
}

impl World {
    /// Whether a node is missing that was not replaced yet.
    pub(crate) fn lacks_a_node(&self) -> bool {
        self.replacement.as_ref().is_some_and(|replacement| !replacement.joined)
    }

    /// A node ends or is disconnected, and its operator starts a replacement.
    pub(crate) fn begin_replacement(&mut self, fault: usize) {
        let Fault { node, measure, .. } = self.faults[fault];
        // Of two nodes only one votes, and a cluster that has lost it for good elects no leader.
        let topology = self.latest_topology();
        let staying = topology.nodes.keys().filter(|node| !topology.is_leaving(**node)).count();
        if self.replacement.is_some() || staying < 3 || !self.can_lose(node) {
            return;
        }
        let (cut_off, process_id) = (measure > 0, self.random.u64(1 << 32..));
        self.replacement = Some(Replacement { fault, former: node, cut_off, process_id, joined: false });
        self.nodes[node].replaced = true;
        if cut_off {
            self.cut_off(node, true);
            self.look_around();
        } else {
            self.crash(node);
        }
        self.plan(self.now_ns, Event::Replace);
    }

    /// A disconnected node is reachable again. If its replacement has not joined, the operator stops the node first.
    pub(crate) fn end_replacement(&mut self, fault: usize) {
        let Some(replacement) = &self.replacement else { return };
        let Replacement { former, joined, .. } = *replacement;
        if replacement.fault != fault || !replacement.cut_off {
            return;
        }
        if !joined {
            self.crash(former);
        }
        self.cut_off(former, false);
        self.look_around();
    }

    /// Disconnects a node from all others, or ends that.
    pub(crate) fn cut_off(&mut self, node: usize, begins: bool) {
        for other in (0..self.network.nodes).filter(|other| *other != node) {
            self.network.block(node, other, begins);
            self.network.block(other, node, begins);
        }
    }

    /// The new process requests to join until it has joined.
    pub(crate) fn replace(&mut self) {
        let Some(Replacement { former, process_id, .. }) = self.replacement else { return };
        let join_request =
            JoinRequest { replaces: true, ..join_request(self.nodes[former].name, process_id, None) };
        let reached = |node: &usize| self.nodes[*node].up && *node != former;
        let reached: Vec<usize> = (0..self.nodes.len()).filter(reached).collect();
        let asked = self.random.choice(reached);
        let command = TopologyChange::Join(join_request);
        // It has left instead, so there is nothing to replace.
        if self.is_gone(former) && !self.latest_topology().has(&command) {
            return self.replacement.iter_mut().for_each(|replacement| replacement.joined = true);
        }
        match asked.filter(|asked| self.retry(*asked, &command)) {
            Some(asked) => self.join(asked, former, process_id),
            None => self.plan(self.now_ns + ASK_PAUSE_NS, Event::Replace),
        }
    }

    /// The process has joined, as the node `asked` knows.
    fn join(&mut self, asked: usize, former: usize, process_id: u64) {
        let topology = self.nodes[asked].log.topology().clone();
        let joined = topology.nodes.iter().find(|(_, node)| node.process_id.0.get() == process_id);
        let (&number, _) = joined.expect("its log has the process");
        let (name, seed, index) = (self.nodes[former].name, self.random.u64(..), self.nodes.len());
        let (workers, persistent_state) =
            (self.nodes[former].workers.len(), PersistentState::admitted(topology));
        let mut node = Node::new(name, number, &persistent_state, workers, seed, Timestamp(self.now_ns));
        node.process_id = process_id;
        if self.bias.durable {
            node.get_disk(self.doubts_disks, self.now_ns);
        }
        let others: Vec<_> = self.nodes.iter().map(|node| node.number).collect();
        for worker in &mut node.workers {
            others.iter().for_each(|other| worker.view.set_reachable(*other, false));
        }
        self.nodes.push(node);
        self.replacement.iter_mut().for_each(|replacement| replacement.joined = true);
        self.count.replaced += 1;
        self.trace.note(self.now_ns, &[13, former as u64, index as u64], || {
            format!("node {index} takes the place of node {former}, as {number:?}")
        });
        self.consult(index, TopologyLog::handle_timeout);
        (0..workers).for_each(|worker| self.adopt(index, worker));
        self.look_around();
    }

    /// Ends the processes that were replaced.
    pub(crate) fn end_replaced(&mut self) {
        for node in 0..self.nodes.len() {
            if self.nodes[node].replaced {
                self.crash(node);
            }
        }
    }
}
