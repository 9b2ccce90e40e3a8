//! Scans of the whole cluster: merges what nodes report into a page of keys.
//!
//! Invariant: for every part of the ring that a page covers, enough owners have answered that every write acknowledged
//! at `quorum` or above is among their cells; of each key the newest cell counts. So a key that exists during the whole
//! scan is returned, even if nodes join and fail meanwhile. A page ends at the lowest token at which a node's answer
//! ends.
//!
//! During a rebalance, owners list only the keys that they own at present: together they have all acknowledged writes.
//! A future owner may still have cells of keys that it owned before, and whose removal the others have forgotten. It is
//! asked nevertheless, because it refuses if any of its workers serves in a later epoch already.

use std::collections::BTreeMap;

use crate::view::RoutingView;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{CURSOR_SHIFT, Epoch, NodeNumber, Token, Version, WallTime};
use annulus_protocol::message::peer::{Kind, Rank};
use annulus_protocol::ring::Ring;

/// A key as one node reports it.
#[derive(Clone, Debug)]
pub struct ScanEntry {
    /// The key's token.
    pub token: Token,
    /// The key.
    pub key: Box<[u8]>,
    /// Rank of the cell.
    pub rank: Rank,
    /// Kind of the cell.
    pub kind: Kind,
}

/// A key, ordered by its position on the ring.
type Place = (Token, Box<[u8]>);

/// The answer of a node.
#[derive(Clone, Debug)]
pub struct ScanPart {
    /// The cursor to continue with; 0 if the node has no more keys.
    pub next: u64,
    /// Total number of live keys on the node.
    pub live_keys: u64,
    /// The node's cells from the requested cursor on.
    pub entries: Vec<ScanEntry>,
}

/// A page.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterPage {
    /// The cursor to continue with; 0 after the last page.
    pub next: u64,
    /// The live keys, in the order of the ring.
    pub keys: Vec<Box<[u8]>>,
    /// The type of each key.
    pub types: Vec<annulus_core::types::ValueType>,
    /// Total number of keys in the cluster: exact if replicas agree and all owners have answered.
    pub total: u64,
    /// The keys that a transaction holds, each with the version of its lock. They are among the live keys if they had a
    /// value before.
    pub locked: Vec<(Box<[u8]>, Version)>,
}

/// A page while nodes answer.
#[derive(Debug)]
pub struct PageInProgress {
    epoch: Epoch,
    cursor: u64,
    expected: Vec<NodeNumber>,
    parts: BTreeMap<NodeNumber, ScanPart>,
}

/// Too few owners of some part of the ring can answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TooFew;

impl PageInProgress {
    /// Begins a page at `cursor`; [`expected`](Self::expected) returns the nodes to ask.
    #[must_use]
    pub fn begin(view: &RoutingView, cursor: u64) -> Self {
        let mut expected: Vec<NodeNumber> =
            rings(view).flat_map(Ring::arcs).flat_map(|(_, list)| list).copied().collect();
        expected.sort_unstable();
        expected.dedup();
        expected.retain(|&node| view.in_quorum(node) && view.is_reachable(node));
        Self { epoch: view.epoch, cursor, expected, parts: BTreeMap::new() }
    }

    /// The cursor at which the page begins.
    #[must_use]
    pub fn cursor(&self) -> u64 {
        self.cursor
    }

    /// The nodes to ask, without those that will not answer.
    #[must_use]
    pub fn expected(&self) -> &[NodeNumber] {
        &self.expected
    }

    /// Records the answer of a node.
    pub fn add(&mut self, node: NodeNumber, part: ScanPart) {
        if part.next != 0 && part.next <= self.cursor {
            // The scan would never end.
            return self.exclude(node);
        }
        if self.expected.contains(&node) {
            self.parts.insert(node, part);
        }
    }

    /// Records that a node will not answer.
    pub fn exclude(&mut self, node: NodeNumber) {
        self.expected.retain(|&other| other != node);
    }

    /// Whether the epoch has changed since the page was begun, so that it must start again.
    #[must_use]
    pub fn is_outdated(&self, view: &RoutingView) -> bool {
        self.epoch != view.epoch
    }

    /// Returns the page when every expected node has answered; with `accept_majority`, as soon as a majority of the
    /// owners of each arc has. `None`: wait.
    pub fn conclude(
        &mut self,
        view: &RoutingView,
        accept_majority: bool,
        now: WallTime,
    ) -> Option<Result<ClusterPage, TooFew>> {
        seeded_bug!(ScanOfOneNode => let accept_majority = accept_majority || !self.parts.is_empty());
        let all = self.expected.iter().all(|node| self.parts.contains_key(node));
        if !all && !accept_majority {
            return None;
        }
        let end_of = |part: &ScanPart| if part.next == 0 { u64::MAX } else { part.next };
        let end = self.parts.values().map(end_of).min().unwrap_or(u64::MAX);
        seeded_bug!(ScanToTheLast => let end = self.parts.values().map(end_of).max().unwrap_or(u64::MAX));
        let is_covered = self.is_covered(view, end);
        seeded_bug!(ScanOfOneNode => let is_covered = true);
        if !is_covered {
            return all.then_some(Err(TooFew));
        }
        assert_invariants(self.first_violation(view, end));
        let total = self.total(view);
        let mut newest: BTreeMap<Place, (Rank, Kind)> = BTreeMap::new();
        for entry in std::mem::take(&mut self.parts).into_values().flat_map(|part| part.entries) {
            if !(self.cursor..end).contains(&(entry.token.0 >> CURSOR_SHIFT)) {
                continue;
            }
            let known = newest.entry((entry.token, entry.key)).or_insert((entry.rank, entry.kind));
            // Of two cells with the same rank, the hollow one counts: its replica knows that the value has expired.
            let hollow = matches!(entry.kind, Kind::Hollow { .. });
            if entry.rank > known.0 || (entry.rank == known.0 && hollow) {
                *known = (entry.rank, entry.kind);
            }
        }
        let is_lock =
            |kind: &Kind| matches!(kind, Kind::Value { expires_at: Some(at), .. } if at.marks_lock());
        let locked = newest.iter().filter(|(_, (_, kind))| is_lock(kind));
        let locked = locked.map(|((_, key), (rank, _))| (key.clone(), rank.version)).collect();
        let absence = Kind::string(Some(WallTime::LOCKED_ABSENCE));
        let alive = newest.into_iter().filter(|(_, (_, kind))| kind.is_live(now) && *kind != absence);
        let typed = alive.filter_map(|((_, key), (_, kind))| match kind {
            Kind::Value { value_type, .. } => Some((key, value_type)),
            _ => None,
        });
        let (keys, types) = typed.unzip();
        Some(Ok(ClusterPage { next: if end == u64::MAX { 0 } else { end }, keys, types, total, locked }))
    }

    /// Returns the first invariant that a page up to `end` violates.
    fn first_violation(&self, view: &RoutingView, end: u64) -> Option<&'static str> {
        first_violation!([
            (!self.is_outdated(view), "a page belongs to one epoch"),
            (self.expected.is_sorted_by(|one, next| one < next), "each node is expected once"),
            (end > self.cursor, "a page ends after its cursor"),
            (
                self.parts.values().all(|part| part.next == 0 || part.next >= end),
                "a page ends where the first answer ends"
            ),
            (
                self.parts.keys().all(|&node| view.in_quorum(node)),
                "only nodes that count toward quorums contribute"
            ),
        ])
    }

    /// Whether a majority of the owners of each arc from the cursor to `end` has answered.
    fn is_covered(&self, view: &RoutingView, end: u64) -> bool {
        let answered = |list: &[NodeNumber]| list.iter().filter(|node| self.parts.contains_key(node)).count();
        let mut arcs = rings(view)
            .flat_map(Ring::arcs)
            .filter(|(arc, _)| arc.end() >> CURSOR_SHIFT >= self.cursor && arc.start() >> CURSOR_SHIFT < end);
        !self.parts.is_empty() && arcs.all(|(_, list)| answered(list) > list.len() / 2)
    }

    /// Estimates the number of keys from the counts of the nodes that answered and their share of the ring.
    fn total(&self, view: &RoutingView) -> u64 {
        let held =
            |list: &[NodeNumber]| list.iter().filter(|node| self.parts.contains_key(node)).count() as f64;
        let share = |(arc, list): (std::ops::RangeInclusive<u64>, &[NodeNumber])| {
            held(list) * ((arc.end() - arc.start()) as f64 + 1.0) / 2f64.powi(64)
        };
        let shares: f64 = view.ring.arcs().map(share).sum();
        let keys = self.parts.values().fold(0_u64, |sum, part| sum.saturating_add(part.live_keys));
        (keys as f64 / shares.max(f64::MIN_POSITIVE)).round() as u64
    }
}

/// The present ring, and the next one during a rebalance.
fn rings(view: &RoutingView) -> impl Iterator<Item = &Ring> {
    [Some(&*view.ring), view.next_ring.as_deref()].into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;
    use std::sync::Arc;

    use super::*;
    use annulus_core::types::{Stamp, Version, WriterId, Zone};
    use annulus_protocol::ring::Member;

    const NOW: WallTime = WallTime(1_000);

    fn view(nodes: u16) -> RoutingView {
        let members: Vec<Member> = (1..=nodes)
            .map(|node| Member {
                node: NodeNumber(node),
                token_owner: NodeNumber(node),
                zone: Zone(0),
                virtual_nodes: 16,
            })
            .collect();
        let ring = Arc::new(Ring::new(&members, NonZeroUsize::new(3).unwrap(), 7));
        RoutingView::new(Epoch(1), ring, NodeNumber(1), (1..=nodes).map(NodeNumber))
    }

    #[test]
    fn future_owners_must_be_in_the_same_epoch() {
        let present = view(3).ring;
        let mut view = view(6);
        view.next_ring = Some(std::mem::replace(&mut view.ring, present));
        let mut scan = PageInProgress::begin(&view, 0);
        assert_eq!(scan.expected().len(), 6);
        (1..=3).for_each(|node| scan.add(NodeNumber(node), part(0, &[])));
        assert!(scan.conclude(&view, true, NOW).is_none(), "others may serve without them already");
        (4..=6).for_each(|node| scan.add(NodeNumber(node), part(0, &[])));
        assert!(scan.conclude(&view, true, NOW).unwrap().is_ok());
    }

    fn entry(place: u64, stamp: u64, kind: Kind) -> ScanEntry {
        let version = Version { stamp: Stamp(stamp), writer: WriterId(1) };
        let key = format!("key {place}").into_bytes().into();
        let rank = Rank { version, expired: kind == Kind::Expired };
        ScanEntry { token: Token(place << CURSOR_SHIFT), key, rank, kind }
    }

    const VALUE: Kind = Kind::string(None);

    fn part(next: u64, entries: &[(u64, u64, Kind)]) -> ScanPart {
        let entries: Vec<ScanEntry> =
            entries.iter().map(|&(place, stamp, kind)| entry(place, stamp, kind)).collect();
        ScanPart { next, live_keys: entries.len() as u64, entries }
    }

    fn names(page: &ClusterPage) -> Vec<String> {
        page.keys.iter().map(|key| String::from_utf8_lossy(key).into_owned()).collect()
    }

    #[test]
    fn the_newest_of_each_key_counts() {
        let view = view(3);
        let mut scan = PageInProgress::begin(&view, 0);
        assert_eq!(scan.expected().len(), 3);
        scan.add(NodeNumber(1), part(0, &[(5, 1, VALUE), (7, 3, VALUE), (9, 1, VALUE)]));
        scan.add(NodeNumber(2), part(0, &[(5, 2, Kind::Tombstone), (7, 2, Kind::Tombstone)]));
        let late = Kind::string(Some(WallTime(999)));
        scan.add(NodeNumber(3), part(0, &[(9, 2, late), (11, 1, VALUE), (13, 1, Kind::Tombstone)]));
        let page = scan.conclude(&view, false, NOW).unwrap().unwrap();
        assert_eq!((page.next, names(&page)), (0, vec!["key 7".to_owned(), "key 11".to_owned()]));
        assert_eq!(page.total, 3, "8 cells on 3 nodes, each with the whole ring: 3 keys");
    }

    #[test]
    fn a_page_ends_where_the_first_node_stopped() {
        let view = view(3);
        let mut scan = PageInProgress::begin(&view, 0);
        scan.add(NodeNumber(1), part(8, &[(5, 1, VALUE), (7, 1, VALUE)]));
        scan.add(NodeNumber(2), part(6, &[(5, 1, VALUE)]));
        assert!(scan.conclude(&view, false, NOW).is_none(), "the third has not answered");
        let page = scan.conclude(&view, true, NOW).unwrap().unwrap();
        assert_eq!((page.next, names(&page)), (6, vec!["key 5".to_owned()]));
    }

    #[test]
    fn an_answer_that_does_not_advance_is_ignored() {
        let view = view(3);
        let mut scan = PageInProgress::begin(&view, 5);
        for (node, next) in [(1, 5), (2, 8), (3, 9)] {
            scan.add(NodeNumber(node), part(next, &[(6, 1, VALUE)]));
        }
        let page = scan.conclude(&view, false, NOW).unwrap().unwrap();
        assert_eq!((page.next, names(&page)), (8, vec!["key 6".to_owned()]), "two of three suffice");
    }

    #[test]
    fn each_scan_invariant_is_checked() {
        let view = view(3);
        let reported = |end: u64, change: fn(&mut PageInProgress)| {
            let mut scan = PageInProgress::begin(&view, 5);
            (1..=3).for_each(|node| scan.add(NodeNumber(node), part(9, &[(6, 1, VALUE)])));
            assert_eq!(scan.first_violation(&view, 9), None);
            change(&mut scan);
            scan.first_violation(&view, end).unwrap_or("nothing").split(' ').next_back()
        };
        let reported = [
            reported(9, |scan| scan.epoch = Epoch(2)),
            reported(9, |scan| scan.expected.push(NodeNumber(1))),
            reported(5, |_| {}),
            reported(10, |_| {}),
        ];
        assert_eq!(reported, [Some("epoch"), Some("once"), Some("cursor"), Some("ends")]);
        let mut scan = PageInProgress::begin(&view, 5);
        scan.add(NodeNumber(2), part(0, &[]));
        let mut view = view;
        view.set_recovering([NodeNumber(2)]);
        assert_eq!(scan.first_violation(&view, 9), Some("only nodes that count toward quorums contribute"));
    }

    #[test]
    fn a_minority_is_not_enough() {
        let mut view = view(3);
        let mut scan = PageInProgress::begin(&view, 0);
        scan.add(NodeNumber(2), part(0, &[(5, 1, VALUE)]));
        assert!(scan.conclude(&view, true, NOW).is_none(), "the others may still answer");
        scan.exclude(NodeNumber(1));
        scan.exclude(NodeNumber(3));
        assert_eq!(scan.conclude(&view, true, NOW), Some(Err(TooFew)));
        let mut scan = PageInProgress::begin(&view, 0);
        scan.add(NodeNumber(2), part(0, &[]));
        scan.exclude(NodeNumber(2));
        scan.add(NodeNumber(1), part(0, &[]));
        assert!(
            scan.conclude(&view, false, NOW).is_none(),
            "the third has not answered, though two of two have"
        );
        view.set_recovering([NodeNumber(2)]);
        assert_eq!(PageInProgress::begin(&view, 0).expected(), [NodeNumber(1), NodeNumber(3)]);
    }

    #[test]
    fn with_more_nodes_than_replicas_each_arc_needs_its_own_majority() {
        let view = view(5);
        let mut scan = PageInProgress::begin(&view, 0);
        for node in [1, 2, 3, 4] {
            scan.add(NodeNumber(node), part(0, &[]));
        }
        assert!(
            scan.conclude(&view, true, NOW).unwrap().is_ok(),
            "one of five missing is one of three at most"
        );
        let mut scan = PageInProgress::begin(&view, 0);
        for node in [1, 2, 3] {
            scan.add(NodeNumber(node), part(0, &[]));
        }
        assert!(scan.conclude(&view, true, NOW).is_none(), "two of five missing are two of three somewhere");
    }
}
