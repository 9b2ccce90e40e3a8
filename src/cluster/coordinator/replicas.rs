//! The replicas of one key, and sets of them.
//!
//! Invariant: a set has one bit for each place in the preference list, so it is copied like a number.

use crate::config::PLACES_MAX;
use crate::view::RoutingView;
use annulus_core::config::REPLICAS_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Level, NodeNumber, Token, Version};

/// The nodes that hold a key, the preferred one first. During a rebalance, its future owners follow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replicas {
    nodes: [NodeNumber; PLACES_MAX],
    count: u8,
    /// Number of present owners, which come first in `nodes`.
    holding: u8,
    /// The future owners; empty if they are the present ones.
    next: Set,
}

/// The replicas that must answer for a consistency level.
#[derive(Clone, Copy, Debug)]
pub(super) struct Quorum {
    /// Present owners, and how many of them must answer.
    holding: (Set, u8),
    /// The same for the future owners, if they differ.
    next: (Set, u8),
}

impl Quorum {
    /// Whether the replicas in `by` are enough.
    #[inline]
    pub(super) const fn is_met(self, by: Set) -> bool {
        let (holding, enough) = self.holding;
        let (next, enough_next) = self.next;
        // This is on the hot path, and keys that do not move have no second set.
        by.common(holding).has_at_least(enough)
            && (enough_next == 0 || by.common(next).has_at_least(enough_next))
    }

    /// Whether more than one replica has to answer.
    pub(super) const fn takes_several(self) -> bool {
        self.holding.1 > 1 || self.next.1 > 0
    }

    /// Whether any two replicas are enough, and one is not.
    pub(super) const fn is_met_by_pairs(self) -> bool {
        self.holding.1 == 2 && self.next.1 == 0
    }

    /// Returns replicas of `from`, in that order, that are needed to complete `have` to a quorum.
    pub(super) fn complete(
        self,
        mut have: Set,
        from: impl Iterator<Item = usize>,
    ) -> impl Iterator<Item = usize> {
        from.filter(move |&place| {
            let lacks = |(set, enough): (Set, u8)| {
                !have.common(set).has_at_least(enough) && set.contains(place) && !have.contains(place)
            };
            let helps = lacks(self.holding) || lacks(self.next);
            if helps {
                have.insert(place);
            }
            helps
        })
    }

    /// What [`complete`](Self::complete) returns, as a set.
    #[inline]
    pub(super) fn needed(self, mut have: Set, from: impl Iterator<Item = usize>) -> Set {
        let before = have;
        for place in self.complete(have, from) {
            have.insert(place);
            if self.is_met(have) {
                break;
            }
        }
        have.without(before)
    }
}

impl Replicas {
    /// The replicas of keys at `token`.
    #[inline]
    pub(super) fn of(view: &RoutingView, token: Token) -> Self {
        let list = view.ring.preference_list(token);
        // A copy of the slice would be a call.
        let nodes = std::array::from_fn(|place| match place {
            0..REPLICAS_MAX => list.get(place).copied().unwrap_or_default(),
            _ => NodeNumber::default(),
        });
        let holding = list.len() as u8;
        let mut replicas = Self { nodes, count: holding, holding, next: Set::default() };
        if view.next_ring.is_some() {
            replicas.add_next(view.next_list(token));
        }
        replicas
    }

    /// The favourite among the nodes whose replica of keys at `token` makes a majority with the local one. There is
    /// none during a rebalance.
    #[inline]
    pub(super) fn partner(view: &RoutingView, token: Token, favourite: u32) -> Option<NodeNumber> {
        let serves = |node| view.is_reachable(node) && view.in_quorum(node);
        let (one, other) = match *view.ring.preference_list(token) {
            [own, one, other] | [one, own, other] | [one, other, own] if own == view.own => (one, other),
            [own, other] | [other, own] if own == view.own => (other, other),
            _ => return None,
        };
        let both = if order(one, favourite) < order(other, favourite) { [one, other] } else { [other, one] };
        both.into_iter().find(|node| serves(*node)).filter(|_| view.next_ring.is_none() && serves(view.own))
    }

    #[cold]
    fn add_next(&mut self, list: &[NodeNumber]) {
        for &node in list {
            let place = self.place_of(node).unwrap_or_else(|| {
                self.nodes[usize::from(self.count)] = node;
                self.count += 1;
                usize::from(self.count) - 1
            });
            self.next.insert(place);
        }
        if self.next == Set::first(usize::from(self.holding)) {
            self.next = Set::default();
        }
    }

    /// Removes the present owners that are revoked. During a rebalance, in which no range is compared, all stay.
    pub(super) fn leave_out_revoked(&mut self, view: &RoutingView) {
        if !self.next.is_empty() {
            return;
        }
        let list = self.nodes;
        self.count = 0;
        for node in list.into_iter().take(usize::from(self.holding)).filter(|node| !view.is_revoked(*node)) {
            self.nodes[usize::from(self.count)] = node;
            self.count += 1;
        }
        self.holding = self.count;
    }

    /// The places of all.
    #[inline]
    pub(super) const fn all(&self) -> Set {
        Set::first(self.count as usize)
    }

    /// Whether the replica at `place` only gets the key with the present rebalance.
    pub(super) const fn is_future_owner(&self, place: usize) -> bool {
        place >= self.holding as usize
    }

    pub(super) fn node(&self, place: usize) -> NodeNumber {
        self.nodes[place]
    }

    /// All nodes, by their places.
    #[inline]
    pub(super) fn nodes(&self) -> &[NodeNumber] {
        &self.nodes[..usize::from(self.count)]
    }

    #[inline]
    pub(super) fn place_of(&self, node: NodeNumber) -> Option<usize> {
        self.nodes().iter().position(|&present| present == node)
    }

    /// The places here of the nodes that have the places `some` among `others`.
    pub(super) fn places_of(&self, some: Set, others: &Self) -> Set {
        self.those(|node| others.place_of(node).is_some_and(|place| some.contains(place)))
    }

    /// The quorum of `level`. During a rebalance it needs enough of both sets. If there are no replicas, it cannot be
    /// met.
    #[inline]
    pub(super) fn quorum(&self, level: Level) -> Quorum {
        let enough = |count: u8| match level {
            Level::One => 1,
            Level::Quorum | Level::Linearizable => count / 2 + 1,
            Level::All => count.max(1),
        };
        let next = self.next.len() as u8;
        let enough_next = if next == 0 { 0 } else { enough(next) };
        seeded_bug!(OldOwnersSuffice => let enough_next = 0);
        let enough_now = enough(self.holding);
        seeded_bug!(NewOwnersSuffice => let enough_now = if next > 0 { 0 } else { enough_now });
        Quorum {
            holding: (Set::first(usize::from(self.holding)), enough_now),
            next: (self.next, enough_next),
        }
    }

    /// Orders replicas for requests. Nodes that own the key both before and after the rebalance come first: their
    /// answers count for both quorums, so fewer nodes have to be asked. Among equals, `favourite` decides, for all keys
    /// alike, so that messages to one node can be combined.
    pub(super) fn by_use(&self, some: Set, favourite: u32) -> impl Iterator<Item = usize> {
        let staying = some.common(self.next);
        let mut left = [staying, some.without(staying)];
        let nodes = self.nodes;
        let order = move |&place: &usize| order(nodes[place], favourite);
        std::iter::from_fn(move || {
            let set = left.iter_mut().find(|set| !set.is_empty())?;
            let next = set.iter().min_by_key(order)?;
            set.remove(next);
            Some(next)
        })
    }

    /// The node that proposes changes of the key: of those that are reachable and not recovering, the one that reaches
    /// most others, then one that keeps the key, and the first among equals. Nodes that know the same choose the same.
    pub(super) fn proposer(&self, view: &RoutingView) -> Option<NodeNumber> {
        let owners = &self.nodes[..usize::from(self.holding)];
        let mut able = owners.iter().copied().filter(|&node| view.is_reachable(node) && view.in_quorum(node));
        seeded_bug!(PartitionIgnored => return able.next());
        if view.is_connected() && self.next.is_empty() {
            return able.next();
        }
        able.min_by_key(|&node| (view.obstacles(node, owners), self.hands_over(node)))
    }

    /// Whether an owner gives up the key with the present rebalance. It should propose nothing by then: if it leaves
    /// the cluster, the others close their links to it, and never learn the outcome of its last changes.
    fn hands_over(&self, owner: NodeNumber) -> bool {
        seeded_bug!(LeavingNodeProposes => return false);
        !self.next.is_empty() && self.place_of(owner).is_some_and(|place| !self.next.contains(place))
    }

    /// The replicas among `holders` whose cell of this version counts toward a quorum: they accepted it themselves, it
    /// was not streamed to them.
    #[inline]
    pub(super) fn counting(&self, holders: Set, version: Version, view: &RoutingView) -> Set {
        seeded_bug!(StreamedCounted => return holders);
        if !view.has_streamed() {
            return holders;
        }
        self.those(|node| view.counts_toward_quorum(node, version)).common(holders)
    }

    /// The local replica and the one on the node `with`, if they are reachable and a majority.
    #[inline]
    pub(super) fn pair(&self, with: NodeNumber, view: &RoutingView) -> Option<Set> {
        let pair = Set::default().with(self.place_of(view.own)?).with(self.place_of(with)?);
        let serve = [view.own, with].into_iter().all(|node| view.is_reachable(node) && view.in_quorum(node));
        (serve && self.quorum(Level::Linearizable).is_met(pair)).then_some(pair)
    }

    /// The replicas that are reachable and not recovering.
    pub(super) fn reachable(&self, view: &RoutingView) -> Set {
        self.those(|node| view.is_reachable(node) && view.in_quorum(node))
    }

    /// The replicas that are reachable and recovering: they get writes but do not count.
    pub(super) fn recovering(&self, view: &RoutingView) -> Set {
        self.those(|node| view.is_reachable(node) && !view.in_quorum(node) && !view.is_revoked(node))
    }

    fn those(&self, fits: impl Fn(NodeNumber) -> bool) -> Set {
        let fits = |&place: &usize| fits(self.nodes[place]);
        (0..usize::from(self.count)).filter(fits).fold(Set::default(), |mut set, place| {
            set.insert(place);
            set
        })
    }
}

/// Orders nodes. Of any two, a random `favourite` puts each first about equally often.
#[inline]
const fn order(NodeNumber(node): NodeNumber, favourite: u32) -> u32 {
    (node as u32 ^ favourite).wrapping_mul(0x9E37_79B1)
}

/// A set of a key's replicas, by their places in the preference list.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Set(u32);

const _: () = assert!(PLACES_MAX < u32::BITS as usize);

impl Set {
    /// The first `count` places.
    #[inline]
    pub(super) const fn first(count: usize) -> Self {
        Self((1 << count) - 1)
    }

    #[inline]
    pub(super) const fn common(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    #[inline]
    pub(super) fn insert(&mut self, place: usize) {
        self.0 |= 1 << place;
    }

    #[inline]
    pub(super) const fn with(self, place: usize) -> Self {
        Self(self.0 | 1 << place)
    }

    /// Removes a place; returns whether it was in the set.
    #[inline]
    pub(super) fn remove(&mut self, place: usize) -> bool {
        let before = self.0;
        self.0 &= !(1 << place);
        self.0 != before
    }

    #[inline]
    pub(super) const fn contains(self, place: usize) -> bool {
        self.0 & 1 << place != 0
    }

    #[inline]
    pub(super) const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Counting bits takes a dozen instructions, which the usual majority of two does without.
    #[inline]
    const fn has_at_least(self, count: u8) -> bool {
        if count == 2 { self.0 & self.0.wrapping_sub(1) != 0 } else { self.len() >= count as usize }
    }

    #[inline]
    pub(super) const fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[inline]
    pub(super) const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    #[inline]
    pub(super) const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Whether it is a subset of `other`.
    #[inline]
    pub(super) const fn is_within(self, other: Self) -> bool {
        self.0 & !other.0 == 0
    }

    /// Whether the sets have no place in common.
    #[inline]
    pub(super) fn are_disjoint<const N: usize>(sets: [Self; N]) -> bool {
        let (_, twice) =
            sets.iter().fold((0, 0), |(once, twice), set| (once | set.0, twice | (once & set.0)));
        twice == 0
    }

    /// The places, the preferred first.
    #[inline]
    pub(super) fn iter(self) -> impl Iterator<Item = usize> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let place = rest.trailing_zeros() as usize;
            (rest != 0).then(|| {
                rest &= rest - 1;
                place
            })
        })
    }
}
