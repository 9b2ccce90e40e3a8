//! FLUSHALL: an epoch that every node begins with an empty store.
//!
//! Invariant: from that epoch on, a replica serves nothing until the log has its report that it has emptied its store.
//! So no cell of an earlier epoch is read, repaired or streamed, whichever nodes were away, and no clock is involved.
//! A process that finds its node pending empties the store again: it has acknowledged nothing since.
//!
//! ```text
//! Flush ─► epoch E, all nodes pending ─► each: all workers in E ─► empty the store ─► sync ─► Flushed ─► serves
//! ```

use crate::message::topology::{NodeState, Topology};
use crate::seeded_bug::seeded_bug;
use crate::types::{Incarnation, NodeNumber, Timestamp};

impl Topology {
    pub(super) fn begin_flush(&mut self, node: NodeNumber, request: (Incarnation, Timestamp)) {
        self.epoch.0 += 1;
        self.flush.epoch = self.epoch;
        self.flush.pending = self.nodes.keys().copied().collect();
        self.flush.requests.retain(|node, _| self.nodes.contains_key(node));
        self.flush.requests.insert(node, request);
    }

    /// Whether the client of a flush may get its reply: only nodes that are `away` are pending, and too few to be a
    /// quorum of an earlier epoch, which would still read old values and acknowledge writes that are then removed.
    #[must_use]
    pub fn is_flushed(&self, is_away: impl Fn(&NodeNumber) -> bool) -> bool {
        seeded_bug!(FlushAnsweredEarly => return true);
        // A revoked node counts too: it may run, and not know it.
        let is_pending = |node: &&NodeNumber| self.flush.pending.contains(node);
        // So does one that was replaced, until its successor has recovered from a later epoch of the others.
        let recovers =
            |node: &&NodeNumber| self.nodes.get(node).is_some_and(|it| it.state == NodeState::Recovering);
        let are_few = |list: &[NodeNumber]| {
            let behind = list.iter().filter(|node| is_pending(node) || recovers(node));
            behind.count() <= list.len() / 2 || !list.iter().any(|node| is_pending(&node))
        };
        self.nodes.keys().filter(is_pending).all(is_away) && self.ring().arcs().all(|(_, list)| are_few(list))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::topology::rules::tests::{join_request, topology};
    use crate::message::topology::{Denial, JoinRequest, TopologyChange};

    fn three() -> Topology {
        let mut topology = topology(3);
        for node in 1..=3 {
            topology.apply(&TopologyChange::Join(join_request(&format!("n{node}"), node))).unwrap();
        }
        topology
    }

    fn flush(at: u64) -> TopologyChange {
        TopologyChange::Flush {
            node: NodeNumber(1),
            incarnation: Incarnation(1),
            requested_at: Timestamp(at),
        }
    }

    fn report(topology: &Topology, node: u16) -> TopologyChange {
        let (node, incarnation) = (NodeNumber(node), Incarnation(node.into()));
        TopologyChange::Flushed { node, incarnation, epoch: topology.flush.epoch }
    }

    #[test]
    fn a_flush_waits_for_all_live_nodes_and_for_a_majority() {
        let mut topology = three();
        topology.apply(&flush(5)).unwrap();
        topology.apply(&TopologyChange::Revoke { nodes: [NodeNumber(3)].into() }).unwrap();
        for (node, expected) in [(1, (false, false)), (2, (true, false)), (3, (true, true))] {
            topology.apply(&report(&topology, node)).unwrap();
            assert_eq!((topology.is_flushed(|_| true), topology.is_flushed(|_| false)), expected);
        }
    }

    #[test]
    fn a_replaced_node_may_still_make_a_quorum_with_one_that_is_pending() {
        let mut topology = three();
        topology.apply(&flush(5)).unwrap();
        topology.apply(&report(&topology, 1)).unwrap();
        topology
            .apply(&TopologyChange::Join(JoinRequest { replaces: true, ..join_request("n3", 9) }))
            .unwrap();
        assert!(!topology.is_flushed(|_| true));
        topology.apply(&report(&topology, 2)).unwrap();
        assert!(topology.is_flushed(|_| true));
    }

    #[test]
    fn repeated_requests_and_reports_of_earlier_flushes_change_nothing() {
        let mut topology = three();
        topology.apply(&flush(5)).unwrap();
        let late = report(&topology, 2);
        topology.apply(&flush(6)).unwrap();
        let before = topology.clone();
        for command in [flush(5), flush(6), late] {
            topology.apply(&command).unwrap();
        }
        assert_eq!(topology, before);
        topology.protocol = 12;
        assert_eq!(topology.apply(&flush(7)), Err(Denial::NeedsUpgrade(13)));
    }
}
