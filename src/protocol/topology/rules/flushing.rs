//! FLUSHALL and FLUSHDB: an epoch that every node begins without the keys of some spaces.
//!
//! Invariant: from that epoch on, a replica serves nothing until the log has its report that it has emptied them.
//! So no flushed cell is read, repaired or streamed, whichever nodes were away, and no clock is involved.
//! A process that finds its node pending empties them again: it has acknowledged nothing since. A node that has
//! missed several flushes empties the spaces of all of them, and no others.
//!
//! ```text
//! Flush ─► epoch E, all nodes pending ─► each: all workers in E ─► empty the store ─► sync ─► Flushed ─► serves
//! ```

use std::collections::BTreeMap;

use crate::config::NODES_MAX;
use crate::message::topology::{Flush, FlushedSpaces, NodeState, Topology};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{Epoch, Incarnation, NodeNumber, Timestamp};

impl Flush {
    /// The epoch of the last flush of a space; 0 if there was none.
    #[must_use]
    pub fn epoch_of(&self, space: Space) -> Epoch {
        let is_of_all_databases = self.spaces.epochs.is_empty() && space.is_database();
        if is_of_all_databases {
            self.epoch
        } else {
            self.spaces.epochs.get(&space).copied().unwrap_or_default()
        }
    }

    /// The epoch up to which a node has carried out all flushes.
    fn done_by(&self, node: NodeNumber) -> Epoch {
        if self.pending.contains(&node) {
            self.spaces.done.get(&node).copied().unwrap_or_default()
        } else {
            self.epoch
        }
    }

    /// The spaces that a node has yet to empty.
    #[must_use]
    pub fn owed_by(&self, node: NodeNumber) -> Spaces {
        let done = self.done_by(node);
        seeded_bug!(MissedFlushForgotten => let done = done.max(Epoch(self.epoch.0.saturating_sub(1))));
        seeded_bug!(DoneFlushRepeated => let done = if done < self.epoch { Epoch(0) } else { done });
        Spaces::ALL.iter().filter(|space| self.epoch_of(*space) > done).collect()
    }

    pub(super) fn end_on(&mut self, node: NodeNumber) {
        self.pending.remove(&node);
        self.spaces.done.remove(&node);
    }

    /// Whether the rules could have led to these epochs of spaces and nodes.
    pub(crate) fn has_possible_spaces(&self) -> bool {
        let FlushedSpaces { epochs, done } = &self.spaces;
        epochs.len() <= Spaces::PLACES
            && done.len() <= usize::from(NODES_MAX)
            && epochs.values().chain(done.values()).all(|epoch| *epoch <= self.epoch)
    }
}

impl Topology {
    pub(super) fn begin_flush_of(
        &mut self,
        spaces: Spaces,
        node: NodeNumber,
        request: (Incarnation, Timestamp),
    ) {
        let done = self.nodes.keys().map(|&node| (node, self.flush.done_by(node))).collect();
        let earlier = Spaces::ALL.iter().map(|space| (space, self.flush.epoch_of(space)));
        let mut epochs: BTreeMap<Space, Epoch> = earlier.filter(|(_, epoch)| epoch.0 > 0).collect();
        self.begin_flush(node, request);
        epochs.extend(spaces.iter().map(|space| (space, self.epoch)));
        self.flush.spaces = FlushedSpaces { epochs, done };
    }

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
    use crate::message::topology::{Denial, JoinRequest, TopologyChange};
    use crate::topology::examples::{join_request, topology};

    fn three() -> Topology {
        let mut topology = topology(3);
        for node in 1..=3 {
            topology.apply(&TopologyChange::Join(join_request(&format!("n{node}"), node))).unwrap();
        }
        topology
    }

    fn flush(at: u64) -> TopologyChange {
        flush_of(Spaces::DATABASES, at)
    }

    fn former_flush(at: u64) -> TopologyChange {
        TopologyChange::Flush {
            node: NodeNumber(1),
            incarnation: Incarnation(1),
            requested_at: Timestamp(at),
        }
    }

    fn flush_of(spaces: Spaces, at: u64) -> TopologyChange {
        TopologyChange::FlushSpaces {
            spaces,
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
        assert_eq!(topology.apply(&former_flush(7)), Err(Denial::NeedsUpgrade(13)));
    }

    #[test]
    fn a_node_owes_the_spaces_of_the_flushes_that_it_has_missed_also_across_an_upgrade() {
        let mut topology = three();
        let [one, two] = [1, 2].map(|number| Space::database(number).unwrap());
        topology.protocol = 14;
        assert_eq!(topology.apply(&flush_of(one.into(), 1)), Err(Denial::NeedsUpgrade(15)));
        topology.apply(&former_flush(1)).unwrap();
        topology.apply(&TopologyChange::UseProtocol(15)).unwrap();
        topology.apply(&former_flush(1)).expect("it is a repetition");
        assert_eq!(topology.apply(&former_flush(2)), Err(Denial::JustUpgraded));
        for (at, space, reporting) in [(2, Space::SCRIPTS, &[1, 2][..]), (3, one, &[1, 2]), (4, two, &[1])] {
            reporting.iter().for_each(|node| topology.apply(&report(&topology, *node)).unwrap());
            topology.apply(&flush_of(space.into(), at)).unwrap();
        }
        let all = Spaces::DATABASES.iter().chain([Space::SCRIPTS]).collect();
        let owed = [1, 2, 3].map(|node| topology.flush.owed_by(NodeNumber(node)));
        assert_eq!(owed, [two.into(), Spaces::from_iter([one, two]), all]);
        assert_eq!(topology.fault(), None);
        assert_eq!(postcard::from_bytes(&postcard::to_vec(&topology).unwrap()), Ok(topology));
    }
}
