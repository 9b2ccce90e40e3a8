//! Recovery: a node that has restarted without its data, or that gets new keys, receives them from other replicas.
//!
//! Invariants: a node is complete when, for each of its ranges, enough other replicas have delivered all their cells,
//! so that every acknowledged write is included. Each of them did so in an epoch that has this node's incarnation, so
//! nothing counts that this node acknowledged before. Cells are merged, so neither the order of sources and pages nor a
//! repeated page matters. If the link to a source breaks, the source starts again; if the ring changes, all do. Each
//! source sends one page at a time. After the node has reported that it is complete, it accepts no more pages, because
//! the report does not cover them.
//!
//! With N replicas and a majority of W, N-W+1 other replicas suffice. If fewer are left, because others lost their data
//! too, a recovering node takes what all of those have. A node with a disk then also takes what the other recovering
//! replicas have: after a loss of power, one of them may be the only one that has saved a write. Anything else is lost,
//! and the topology log counts it. A node that gets new keys waits instead until the others have recovered, except for
//! those that leave and whose data an operator has given up.
//!
//! A request has digests of what the node holds, and the source leaves that out. Sources take turns, the one that is
//! furthest behind first: so it finds what the others have sent, and a cell on which they agree is sent once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::view::RoutingView;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, NodeNumber, Timestamp, Token, WallTime};
use annulus_protocol::message::peer::{Fetch, OperationId};
use annulus_protocol::ring::Ring;

/// Other sources wait for a page for this fraction of its timeout.
const TURNS_PER_TIMEOUT: u32 = 4;

/// The progress of a source.
#[derive(Clone, Copy, Debug)]
struct Source {
    /// The token to continue from; `None` if the source has delivered everything.
    next: Option<Token>,
    /// Number of the requested page, and when it was requested; `None` if none is outstanding.
    asked: Option<(u32, Timestamp)>,
    /// The epoch of the last request.
    asked_in: Epoch,
    /// No page is requested before this time, to spare clients.
    rests_until: Timestamp,
    /// Whether it counted toward quorums when it began. What it delivers while it recovers itself may be incomplete.
    is_intact: bool,
}

impl Source {
    /// When it may be asked next.
    fn due_at(&self, page_timeout: Duration) -> Timestamp {
        self.asked.map_or(self.rests_until, |(_, at)| at.after(page_timeout))
    }
}

/// The result of a page after its cells were merged.
#[derive(Clone, Copy, Debug)]
pub struct MergedPage {
    /// The id of the request.
    pub operation: OperationId,
    /// The token to continue from; `None` after the last page.
    pub next: Option<Token>,
    /// The latest time of any version that the source has stored or promised.
    pub latest: WallTime,
}

/// The recovery of one incarnation of a node.
#[derive(Debug)]
pub struct Recovery {
    /// The epoch, and the other nodes that store anything that this node lacks.
    others: (Epoch, Vec<NodeNumber>),
    /// The ring, and the next one during a rebalance: they determine what the sources deliver.
    rings: Option<(Arc<Ring>, Option<Arc<Ring>>)>,
    sources: BTreeMap<NodeNumber, Source>,
    rounds: u32,
    /// When the next source has its turn.
    turn_at: Timestamp,
    /// The latest time of any version that a source has stored or promised.
    latest: WallTime,
    /// The node has reported for these rings that it is complete.
    closed: bool,
    /// How long a page may take before it is requested again.
    page_timeout: Duration,
    /// Whether recovering replicas are sources where too few others are left, and those that are so in this epoch.
    salvages: bool,
    salvaged: Vec<NodeNumber>,
}

impl Recovery {
    /// Returns a recovery that has received nothing.
    #[must_use]
    pub fn new(page_timeout: Duration) -> Self {
        Self {
            others: (Epoch::default(), Vec::new()),
            rings: None,
            sources: BTreeMap::new(),
            rounds: 0,
            turn_at: Timestamp::default(),
            latest: WallTime(0),
            closed: false,
            page_timeout,
            salvages: false,
            salvaged: Vec::new(),
        }
    }

    /// Sets whether recovering replicas are sources where too few others are left. Without disks they have nothing.
    #[must_use]
    pub fn salvaging(self, salvages: bool) -> Self {
        Self { salvages, ..self }
    }

    /// Requests the next page of the sources that are reachable, have none outstanding and have their turn.
    pub fn resume(&mut self, now: Timestamp, view: &RoutingView, mut ask: impl FnMut(NodeNumber, Fetch)) {
        if self.others.0 != view.epoch {
            self.others = (view.epoch, others(view));
            // A late page for an earlier recovery of this process must not be taken for a requested one.
            self.rounds = (view.epoch.0 as u32).reverse_bits();
            let rings = Some((Arc::clone(&view.ring), view.next_ring.clone()));
            if self.rings != rings {
                // A source that had delivered everything may have more for the new rings.
                self.sources.clear();
                self.closed = false;
                self.rings = rings;
            }
            self.salvaged = if self.salvages { salvaged(view) } else { Vec::new() };
            // A source that has recovered meanwhile has more than before, and one that has lost its data has less.
            let has_delivered = |source: &Source| source.is_intact && source.next.is_none();
            self.sources
                .retain(|&node, source| has_delivered(source) || source.is_intact == view.in_quorum(node));
        }
        if self.closed && !self.have_enough_delivered(view) {
            // Other nodes have completed their recovery, and this one lacks data of theirs: its report is void.
            self.closed = false;
        }
        if self.closed {
            return;
        }
        let mut due = Vec::new();
        let is_source = |node: NodeNumber| view.in_quorum(node) || self.salvaged.contains(&node);
        for &node in self.others.1.iter().filter(|&&node| view.is_reachable(node) && is_source(node)) {
            let source = self.sources.entry(node).or_insert(Source {
                next: Some(Token(0)),
                asked: None,
                asked_in: view.epoch,
                rests_until: now,
                is_intact: view.in_quorum(node),
            });
            due.extend(
                source.next.filter(|_| now >= source.due_at(self.page_timeout)).map(|from| (from, node)),
            );
        }
        due.sort_unstable();
        for (from, node) in due {
            let Some(source) = self.sources.get_mut(&node).filter(|_| now >= self.turn_at) else { break };
            // The others do not wait for a source that has left a request unanswered.
            if source.asked.is_none() {
                self.turn_at = now.after(self.page_timeout / TURNS_PER_TIMEOUT);
            }
            // A repeated request keeps its number, or a page with a value that takes longer than the timeout would
            // never count.
            let repeated = source.asked.filter(|_| source.asked_in == view.epoch).map(|(round, _)| round);
            self.rounds = self.rounds.wrapping_add(repeated.is_none().into());
            let round = repeated.unwrap_or(self.rounds);
            source.asked = Some((round, now));
            source.asked_in = view.epoch;
            ask(node, Fetch { operation: page_of(node, round), epoch: view.epoch, from });
        }
        assert_invariants(self.first_violation(view));
    }

    /// Returns the first invariant that is violated.
    fn first_violation(&self, view: &RoutingView) -> Option<&'static str> {
        let finished = |source: &Source| source.next.is_none();
        first_violation!([
            (!self.sources.contains_key(&view.own), "a node is no source for itself"),
            (self.others.0 == view.epoch, "the sources belong to the present epoch"),
            (!self.closed, "a complete node requests no page"),
            (self.others.1.is_sorted_by(|one, next| one < next), "each source is listed once"),
            (
                self.sources.values().all(|source| !finished(source) || source.asked.is_none()),
                "no page is requested from a source that has delivered everything",
            ),
        ])
    }

    /// Records a page whose cells were merged. The next one of this source is requested at `next_at`, as the budget for
    /// [background work](crate::background) says.
    pub fn page(&mut self, next_at: Timestamp, from: NodeNumber, page: &MergedPage) {
        let Some(source) = self.sources.get_mut(&from) else { return };
        let MergedPage { operation, next, latest } = *page;
        if source.asked.is_some_and(|(round, _)| operation == page_of(from, round)) {
            self.latest = self.latest.max(latest);
            *source = Source { next, asked: None, rests_until: next_at, ..*source };
            if operation == page_of(from, self.rounds) {
                self.turn_at = self.turn_at.min(next_at);
            }
        }
    }

    /// The latest time of any version that a source has stored or promised: all earlier promises are below it.
    #[must_use]
    pub fn latest(&self) -> WallTime {
        self.latest
    }

    /// Whether a page was requested. Others may come from an earlier process of the source.
    #[must_use]
    pub fn awaits(&self, from: NodeNumber, operation: OperationId) -> bool {
        let source = self.sources.get(&from).filter(|_| !self.closed);
        source.is_some_and(|source| source.asked.is_some_and(|(round, _)| operation == page_of(from, round)))
    }

    /// Reports that the node is complete if `whole` is `true`; `tell` returns whether the report was delivered. After
    /// that no page is accepted until the rings change, because the report states up to which time cells were streamed.
    pub fn report(&mut self, whole: bool, notify: impl FnOnce(&Self) -> bool) {
        self.closed |= whole && notify(self);
    }

    /// Whether pages are accepted.
    #[must_use]
    pub fn is_open(&self) -> bool {
        !self.closed
    }

    /// Restarts a source whose link broke, unless it has delivered everything.
    pub fn link_lost(&mut self, node: NodeNumber) {
        self.sources.retain(|&source, state| source != node || state.next.is_none());
    }

    /// When [`resume`](Self::resume) must be called next, because of a timeout or the end of a pause.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Timestamp> {
        let open = self.sources.values().filter(|source| source.next.is_some() && !self.closed);
        open.map(|source| source.due_at(self.page_timeout).max(self.turn_at)).min()
    }

    /// The progress from 0 to 1. Each source delivers its ranges in the order of the ring.
    #[must_use]
    pub fn share(&self) -> f64 {
        let of = |source: &Source| source.next.map_or(1.0, |next| next.0 as f64 / u64::MAX as f64);
        let sources = self.others.1.len().max(1);
        self.sources.values().map(of).sum::<f64>() / sources as f64
    }

    /// Number of sources that have delivered everything.
    #[must_use]
    pub fn finished(&self) -> usize {
        self.sources.values().filter(|source| source.next.is_none()).count()
    }

    /// Whether every acknowledged write is included. If not, and [`is_recovered`](Self::is_recovered) holds, the other
    /// replicas have lost their data too.
    #[must_use]
    pub fn is_complete(&self, view: &RoutingView) -> bool {
        let done = |node: &&NodeNumber| {
            self.sources.get(node).is_some_and(|source| source.is_intact && source.next.is_none())
        };
        view.holders_of_what_is_lacking().into_iter().all(|list| {
            let own = usize::from(view.in_quorum(view.own) && list.contains(&view.own));
            let handed = list.iter().filter(|&&node| node != view.own).filter(done).count();
            handed + own >= view.ring.sources()
        })
    }

    /// Whether the node has received everything that it needs to count toward quorums again, in the epoch of the last
    /// call of [`resume`](Self::resume).
    #[must_use]
    pub fn is_recovered(&self, view: &RoutingView) -> bool {
        seeded_bug!(RecoveredFromOne => if view.receiving.is_none() && self.finished() > 0 { return true });
        seeded_bug!(ReceivedFromOne => if view.receiving.is_some() && self.finished() > 0 { return true });
        seeded_bug!(BarrierSkipped => if view.receiving.is_some() { return true });
        self.others.0 == view.epoch && self.have_enough_delivered(view)
    }

    /// Whether enough sources have delivered all their cells. The sources must be those of the epoch of `view`.
    fn have_enough_delivered(&self, view: &RoutingView) -> bool {
        let done = |node: &&NodeNumber| self.sources.get(node).is_some_and(|source| source.next.is_none());
        if !self.salvaged.iter().all(|node| done(&node)) {
            return false;
        }
        view.holders_of_what_is_lacking().into_iter().all(|list| {
            let others = || list.iter().filter(|&&node| node != view.own);
            let counting = || others().filter(|&&node| view.in_quorum(node));
            // The node's own copy counts as one source.
            let own = usize::from(view.in_quorum(view.own) && list.contains(&view.own));
            let awaited = match view.in_quorum(view.own) {
                true => others().filter(|&&node| !view.is_abandoned(node)).count(),
                false => counting().count(),
            };
            counting().filter(done).count() >= awaited.min(view.ring.sources() - own)
        })
    }
}

/// The id of a request for a page.
fn page_of(source: NodeNumber, round: u32) -> OperationId {
    OperationId::Page { slot: u32::from(source.0), round }
}

fn others(view: &RoutingView) -> Vec<NodeNumber> {
    let holders = view.holders_of_what_is_lacking().into_iter().flatten();
    let mut nodes: Vec<NodeNumber> = holders.copied().filter(|&node| node != view.own).collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

/// The other recovering replicas of those ranges of a recovering node that have too few intact ones.
fn salvaged(view: &RoutingView) -> Vec<NodeNumber> {
    seeded_bug!(SavedElsewhereIgnored => return Vec::new());
    if view.in_quorum(view.own) {
        return Vec::new();
    }
    let intact = |list: &[NodeNumber]| list.iter().filter(|&&node| view.in_quorum(node)).count();
    let short =
        view.holders_of_what_is_lacking().into_iter().filter(|list| intact(list) < view.ring.sources());
    let recovers = |&node: &NodeNumber| node != view.own && !view.in_quorum(node) && !view.is_revoked(node);
    let nodes: BTreeSet<NodeNumber> = short.flatten().copied().filter(recovers).collect();
    nodes.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::Zone;
    use annulus_protocol::ring::{Member, Ring};
    use std::num::NonZeroUsize;
    use std::sync::Arc;

    fn view(nodes: u16, recovering: &[u16]) -> RoutingView {
        let numbers = || (1..=nodes).map(NodeNumber);
        let member = |node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 8 };
        let members: Vec<Member> = numbers().map(member).collect();
        let ring = Ring::new(&members, NonZeroUsize::new(3).unwrap(), 7);
        let mut view = RoutingView::new(Epoch(4), Arc::new(ring), NodeNumber(1), numbers());
        view.set_recovering(recovering.iter().copied().map(NodeNumber));
        view
    }

    fn ask(recovery: &mut Recovery, now: u64, view: &RoutingView) -> Vec<(u16, Fetch)> {
        let mut asked = Vec::new();
        recovery.resume(Timestamp(now), view, |node, fetch| asked.push((node.0, fetch)));
        asked
    }

    /// The requests to all sources, which take turns from `now` on.
    fn ask_all(recovery: &mut Recovery, now: u64, view: &RoutingView) -> Vec<(u16, Fetch)> {
        (0..3).flat_map(|turn| ask(recovery, now + 25 * turn, view)).collect()
    }

    fn page(recovery: &mut Recovery, now: u64, from: u16, operation: OperationId, next: Option<Token>) {
        let received = MergedPage { operation, next, latest: WallTime(now) };
        recovery.page(Timestamp(now + 5), NodeNumber(from), &received);
    }

    #[test]
    fn both_others_of_three_hand_over_everything() {
        let view = view(3, &[1]);
        let mut recovery = Recovery::new(Duration::from_nanos(100));
        let asked = ask_all(&mut recovery, 0, &view);
        assert_eq!(asked.iter().map(|(node, _)| *node).collect::<Vec<_>>(), [2, 3]);
        assert!(asked.iter().all(|(_, fetch)| fetch.from == Token(0) && fetch.epoch == Epoch(4)));
        assert!(ask(&mut recovery, 50, &view).is_empty(), "one page at a time");
        page(&mut recovery, 50, 2, asked[0].1.operation, Some(Token(9)));
        assert!(ask(&mut recovery, 54, &view).is_empty(), "it rests");
        let more = ask(&mut recovery, 60, &view);
        assert_eq!((more.len(), more[0].0, more[0].1.from), (1, 2, Token(9)));
        page(&mut recovery, 60, 2, asked[0].1.operation, None);
        assert!(!recovery.is_recovered(&view), "a page that comes late says nothing");
        page(&mut recovery, 60, 2, more[0].1.operation, None);
        assert!(!recovery.is_recovered(&view));
        page(&mut recovery, 60, 3, asked[1].1.operation, Some(Token(5)));
        recovery.link_lost(NodeNumber(3));
        recovery.link_lost(NodeNumber(2));
        let again = ask(&mut recovery, 70, &view);
        assert_eq!((again.len(), again[0].0, again[0].1.from), (1, 3, Token(0)), "it begins again");
        assert_eq!(ask(&mut recovery, 170, &view).len(), 1, "what takes long is asked for again");
        page(&mut recovery, 180, 3, again[0].1.operation, None);
        assert!(recovery.is_recovered(&view), "the answer to the first request counts too");
    }

    #[test]
    fn sources_take_turns_and_a_silent_one_delays_the_others_once() {
        let view = view(3, &[1]);
        let mut recovery = Recovery::new(Duration::from_nanos(100));
        let mut asked_at = |now, next: Option<u64>| {
            let asked = ask(&mut recovery, now, &view);
            if let (Some((node, fetch)), Some(next)) = (asked.last(), next) {
                page(&mut recovery, now, *node, fetch.operation, Some(Token(next)));
            }
            asked.iter().map(|(node, _)| *node).collect::<Vec<_>>()
        };
        assert_eq!([asked_at(0, Some(9)), asked_at(10, Some(5)), asked_at(20, None)], [[2], [3], [3]]);
        assert!(asked_at(30, None).is_empty());
        assert_eq!([asked_at(45, Some(20)), asked_at(55, Some(30))], [[2], [2]]);
        assert_eq!(asked_at(120, None), [3, 2]);
    }

    #[test]
    fn a_page_for_an_earlier_recovery_is_not_awaited() {
        let mut view = view(3, &[1]);
        let [mut earlier, mut later] = [(); 2].map(|()| Recovery::new(Duration::from_nanos(100)));
        let (node, late) = ask(&mut earlier, 0, &view)[0];
        view.epoch.0 += 1;
        ask(&mut later, 0, &view);
        assert!(!later.awaits(NodeNumber(node), late.operation));
    }

    #[test]
    fn each_recovery_invariant_is_checked() {
        let view = view(3, &[1]);
        let reported = |change: fn(&mut Recovery)| {
            let mut recovery = Recovery::new(Duration::from_nanos(100));
            ask(&mut recovery, 0, &view);
            assert_eq!(recovery.first_violation(&view), None);
            change(&mut recovery);
            recovery.first_violation(&view)
        };
        let reported = [
            reported(|recovery| {
                let source = recovery.sources[&NodeNumber(2)];
                recovery.sources.insert(NodeNumber(1), source);
            }),
            reported(|recovery| recovery.others.0 = Epoch(3)),
            reported(|recovery| recovery.closed = true),
            reported(|recovery| recovery.others.1.push(NodeNumber(2))),
            reported(|recovery| recovery.sources.values_mut().for_each(|source| source.next = None)),
        ];
        assert_eq!(
            reported.map(|violation| violation.unwrap_or("nothing")),
            [
                "a node is no source for itself",
                "the sources belong to the present epoch",
                "a complete node requests no page",
                "each source is listed once",
                "no page is requested from a source that has delivered everything",
            ]
        );
    }

    #[test]
    fn other_rings_have_every_source_begin_again_after_the_report() {
        let before = view(3, &[1]);
        let mut recovery = Recovery::new(Duration::from_nanos(100));
        for (node, fetch) in ask_all(&mut recovery, 0, &before) {
            page(&mut recovery, 60, node, fetch.operation, None);
        }
        recovery.report(recovery.is_recovered(&before), |_| false);
        assert!(recovery.is_open(), "the report was not taken");
        recovery.report(recovery.is_recovered(&before), |_| true);
        assert!(!recovery.is_open() && ask(&mut recovery, 200, &before).is_empty());
        let mut same = before.clone();
        same.epoch = Epoch(5);
        assert!(ask(&mut recovery, 300, &same).is_empty(), "others hold what they held");
        let mut after = view(4, &[1]);
        after.epoch = Epoch(6);
        let asked = ask_all(&mut recovery, 400, &after);
        assert_eq!(asked.iter().map(|(node, _)| *node).collect::<Vec<_>>(), [2, 3, 4]);
        assert!(asked.iter().all(|(_, fetch)| fetch.from == Token(0)) && recovery.is_open());
    }

    #[test]
    fn after_a_loss_of_power_a_node_waits_for_what_each_replica_has_saved() {
        let mut recovery = Recovery::new(Duration::from_nanos(100)).salvaging(true);
        let all = view(3, &[1, 2, 3]);
        for (node, fetch) in ask_all(&mut recovery, 0, &all) {
            assert!(!recovery.is_recovered(&all));
            page(&mut recovery, 60, node, fetch.operation, None);
        }
        assert!(recovery.is_recovered(&all) && !recovery.is_complete(&all));
        let mut later = view(3, &[1]);
        later.epoch = Epoch(5);
        assert_eq!(ask_all(&mut recovery, 100, &later).len(), 2, "both have more now");
        assert!(!recovery.is_recovered(&later));
    }

    #[test]
    fn who_has_lost_everything_too_is_not_waited_for() {
        let mut recovery = Recovery::new(Duration::from_nanos(100));
        let unowned = view(3, &[1, 2, 3]);
        assert!(!recovery.is_recovered(&unowned), "it has not looked yet");
        assert!(
            ask(&mut recovery, 0, &unowned).is_empty() && recovery.is_recovered(&unowned),
            "no other node has anything"
        );
        let view = view(3, &[1, 3]);
        assert!(!recovery.is_recovered(&view));
        let asked = ask(&mut recovery, 0, &view);
        assert_eq!((asked.len(), asked[0].0), (1, 2));
        page(&mut recovery, 60, 2, asked[0].1.operation, None);
        assert!(recovery.is_recovered(&view));
    }
}
