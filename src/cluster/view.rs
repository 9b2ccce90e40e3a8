//! A snapshot of the cluster as one node sees it: the owners of keys, and the reachable nodes.
//!
//! Invariant: ownership is fixed in an epoch, so two views of one epoch have the same ring. Reachability changes at any
//! time. Which nodes are silent, or do not reach each other, matters only for the choice of proposers.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::anti_entropy::answer::ComparedCells;
use crate::replica::Cells;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::{Epoch, NodeNumber, Token, Version, WallTime};
use annulus_protocol::message::peer::ReplicaRequest;
use annulus_protocol::ring::{Ring, lacks, pairs};

/// The cluster as one node sees it.
#[derive(Clone, Debug)]
pub struct RoutingView {
    /// The version of the ownership.
    pub epoch: Epoch,
    /// The epoch of the last flush.
    pub flushed: Epoch,
    /// The same for each space that has had one; empty if every flush was of all keys.
    pub flushed_spaces: BTreeMap<Space, Epoch>,
    /// The owners of keys in this epoch.
    pub ring: Arc<Ring>,
    /// The future owners, during a rebalance.
    pub next_ring: Option<Arc<Ring>>,
    /// The rebalance in which the local node has yet to receive keys.
    pub receiving: Option<Epoch>,
    /// The local node.
    pub own: NodeNumber,
    /// One bit per node number: whether the node is reachable.
    reachable: Vec<u64>,
    /// Owners that have restarted without their data, and count toward no quorum.
    recovering: Vec<NodeNumber>,
    /// Owners whose data was given up: they count toward no quorum, and get nothing.
    revoked: Vec<NodeNumber>,
    /// Nodes that hold streamed cells, and up to which time.
    streamed: Vec<(NodeNumber, WallTime)>,
    /// Reachable nodes that have not answered for a while.
    silent: Vec<NodeNumber>,
    /// Pairs of live nodes that do not reach each other, as nodes have reported.
    apart: Vec<(NodeNumber, NodeNumber)>,
}

/// Reasons against a node as the proposer of a key, the most important one first. The node with the least proposes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Obstacles {
    /// The node does not answer.
    silent: bool,
    /// Number of the key's owners that it does not reach: without a majority of them no change succeeds.
    owners_missed: usize,
    /// Number of all nodes that it does not reach: those choose another proposer, and ballots of two compete.
    missed: usize,
}

impl RoutingView {
    /// The epoch of the last flush that has removed this key.
    #[must_use]
    pub fn flush_of(&self, key: &[u8]) -> Epoch {
        seeded_bug!(FlushEndsAllWrites => return self.flushed);
        let of_space = self.flushed_spaces.get(&Space::of(key).0).copied().unwrap_or_default();
        if self.flushed_spaces.is_empty() { self.flushed } else { of_space }
    }

    /// Returns a view in which `reachable` and the local node are reachable.
    #[must_use]
    pub fn new(
        epoch: Epoch,
        ring: Arc<Ring>,
        own: NodeNumber,
        reachable: impl IntoIterator<Item = NodeNumber>,
    ) -> Self {
        let mut view = Self {
            epoch,
            ring,
            flushed: Epoch(0),
            flushed_spaces: BTreeMap::new(),
            next_ring: None,
            receiving: None,
            own,
            reachable: Vec::new(),
            recovering: Vec::new(),
            revoked: Vec::new(),
            streamed: Vec::new(),
            silent: Vec::new(),
            apart: Vec::new(),
        };
        view.set_reachable(own, true);
        for node in reachable {
            view.set_reachable(node, true);
        }
        view
    }

    /// Whether there is any use in sending to `node`.
    #[inline]
    #[must_use]
    pub fn is_reachable(&self, node: NodeNumber) -> bool {
        let (word, bit) = place(node);
        self.reachable.get(word).is_some_and(|word| word & bit != 0)
    }

    /// Whether `node` counts toward quorums, according to the topology.
    #[must_use]
    pub fn in_quorum(&self, node: NodeNumber) -> bool {
        seeded_bug!(RevokedCounted => return !self.recovering.contains(&node));
        !self.recovering.contains(&node) && !self.is_revoked(node)
    }

    /// Whether the data of `node` was given up, and it has not asked to recover.
    #[must_use]
    pub fn is_revoked(&self, node: NodeNumber) -> bool {
        self.revoked.contains(&node)
    }

    /// Whether the data of `node` was given up and it leaves with the present rebalance, so that no node waits for it.
    #[must_use]
    pub fn is_abandoned(&self, node: NodeNumber) -> bool {
        self.is_revoked(node) && self.next_ring.as_ref().is_some_and(|next| !next.has(node))
    }

    /// Returns whether `node` may count toward a quorum for `version`.
    ///
    /// A streamed cell does not: its source may since have promised a higher ballot that `node` has not seen, and what
    /// is accepted under that ballot outranks the cell.
    #[must_use]
    pub fn counts_toward_quorum(&self, node: NodeNumber, version: Version) -> bool {
        self.streamed.iter().all(|(other, until)| *other != node || version.stamp.wall() > *until)
    }

    /// Whether any node holds streamed cells.
    #[inline]
    #[must_use]
    pub fn has_streamed(&self) -> bool {
        !self.streamed.is_empty()
    }

    /// Sets the nodes that hold streamed cells, and up to which time.
    pub fn set_streamed(&mut self, nodes: impl IntoIterator<Item = (NodeNumber, WallTime)>) {
        self.streamed = nodes.into_iter().collect();
    }

    /// The future owners of keys at `token`, during a rebalance.
    #[inline]
    #[must_use]
    pub fn next_list(&self, token: Token) -> &[NodeNumber] {
        self.next_ring.as_ref().map_or(&[], |ring| ring.preference_list(token))
    }

    /// Whether `node` owns keys at `token`.
    #[must_use]
    pub fn owns(&self, node: NodeNumber, token: Token) -> bool {
        self.ring.preference_list(token).contains(&node)
    }

    /// Whether the local node must refuse `request` for now, because the answer could show a leftover: a cell from an
    /// earlier time in which it owned the key. The owners may have collected the key's removal since. `cleaned` is the
    /// last rebalance for which it has dropped its leftovers.
    #[must_use]
    pub fn may_show_leftover(
        &self,
        request: &ReplicaRequest<'_>,
        cleaned: Epoch,
        cells: &(impl Cells + ComparedCells),
    ) -> bool {
        seeded_bug!(LeftoversShown => return false);
        self.receiving.is_some_and(|since| since > cleaned)
            && request.task.returns_cell()
            && !self.owns(self.own, cells.token(request.key))
            && cells.inspect(request.key, |cell| cell.is_some())
    }

    /// Whether `source` sends its cells at `token` to `receiver`, which recovers or receives keys. Only owners do:
    /// others may still have cells of keys whose removal the owners have forgotten.
    #[must_use]
    pub fn sends(&self, source: NodeNumber, receiver: NodeNumber, token: Token) -> bool {
        let old = self.ring.preference_list(token);
        let new = self.next_list(token);
        old.contains(&source) && self.lacks(receiver, old, new)
    }

    /// Whether `node` has lost the keys with these present and future owners, or they move to it.
    fn lacks(&self, node: NodeNumber, old: &[NodeNumber], new: &[NodeNumber]) -> bool {
        if self.in_quorum(node) { lacks(node, old, new) } else { old.contains(&node) || new.contains(&node) }
    }

    /// The owners of what this node lacks, one list per arc.
    pub fn holders_of_what_is_lacking(&self) -> Vec<&[NodeNumber]> {
        let next = self.next_ring.as_ref().unwrap_or(&self.ring);
        pairs(&self.ring, next)
            .filter(|(old, new)| self.lacks(self.own, old, new))
            .map(|(old, _)| old)
            .collect()
    }

    /// Whether all nodes answer and reach each other, as far as this node knows, except for unreachable ones.
    #[inline]
    #[must_use]
    pub const fn is_connected(&self) -> bool {
        self.silent.is_empty() && self.apart.is_empty()
    }

    /// The reasons against `node` as the proposer of a key with these owners.
    #[must_use]
    pub fn obstacles(&self, node: NodeNumber, owners: &[NodeNumber]) -> Obstacles {
        let missed = self.apart.iter().filter_map(|&(one, other)| match node {
            _ if node == one => Some(other),
            _ if node == other => Some(one),
            _ => None,
        });
        let owners_missed = missed.clone().filter(|other| owners.contains(other)).count();
        Obstacles { silent: self.is_silent(node), owners_missed, missed: missed.count() }
    }

    /// Sets the pairs of live nodes that do not reach each other.
    pub fn set_apart(&mut self, pairs: impl IntoIterator<Item = (NodeNumber, NodeNumber)>) {
        self.apart = pairs.into_iter().collect();
    }

    /// Whether `node` has not answered for a while.
    #[inline]
    #[must_use]
    pub fn is_silent(&self, node: NodeNumber) -> bool {
        self.silent.contains(&node)
    }

    /// Replaces the view, except for the nodes that have not answered for a while.
    pub fn renew(&mut self, next: Self) {
        let silent = std::mem::take(&mut self.silent);
        *self = Self { silent, ..next };
    }

    /// Sets whether `node` has not answered for a while.
    pub fn set_silent(&mut self, node: NodeNumber, silent: bool) {
        self.silent.retain(|other| *other != node);
        self.silent.extend(silent.then_some(node));
    }

    /// Sets the recovering nodes.
    pub fn set_recovering(&mut self, nodes: impl IntoIterator<Item = NodeNumber>) {
        self.recovering = nodes.into_iter().collect();
    }

    /// Sets the revoked nodes.
    pub fn set_revoked(&mut self, nodes: impl IntoIterator<Item = NodeNumber>) {
        self.revoked = nodes.into_iter().collect();
    }

    /// Sets whether `node` is reachable.
    pub fn set_reachable(&mut self, node: NodeNumber, reachable: bool) {
        let (word, bit) = place(node);
        if self.reachable.len() <= word {
            self.reachable.resize(word + 1, 0);
        }
        if reachable {
            self.reachable[word] |= bit;
        } else {
            self.reachable[word] &= !bit;
        }
    }
}

const fn place(node: NodeNumber) -> (usize, u64) {
    (node.0 as usize / 64, 1 << (node.0 % 64))
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;

    use super::*;
    use annulus_core::types::Zone;
    use annulus_protocol::ring::Member;

    #[test]
    fn a_former_owner_sends_nothing_though_it_is_to_own_the_key_again() {
        let member = |node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 8 };
        let members: Vec<Member> = (1..=3).map(NodeNumber).map(member).collect();
        let ring = |replicas| Arc::new(Ring::new(&members, NonZeroUsize::new(replicas).unwrap(), 7));
        let token = Token(1 << 60);
        let owner = ring(1).preference_list(token)[0];
        for own in (1..=3).map(NodeNumber) {
            let mut view = RoutingView::new(Epoch(2), ring(1), own, []);
            view.next_ring = Some(ring(3));
            for requester in (1..=3).map(NodeNumber) {
                let sends = own == owner && requester != owner;
                assert_eq!(view.sends(own, requester, token), sends, "{own:?} to {requester:?}");
            }
        }
    }
}
