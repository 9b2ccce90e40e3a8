//! Anti-entropy rounds in the simulation: each node's first worker drives them, every worker answers.
//!
//! Invariant: floors are as old as in production, by the clock of each node. So that enough operations are older, runs
//! with rounds have a longer phase with faults and shorter timeouts.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use annulus::cluster::anti_entropy::{AntiEntropy, ComparedCells, RoundOrder, answer, answer_copy};
use annulus::cluster::coordinator::{Action, Ask, ClientTag};
use annulus::cluster::replica::{Cells, Merged, Replica, ReplicaRole, Source};
use annulus::cluster::ring::{Member, Ring};
use annulus::cluster::view::RoutingView;
use annulus::message::peer::{Cell, CollectionFloor, Content, RangeRequest, RangeStep, SliceDigest};
use annulus::protocol::page::encode_range_request;
use annulus::protocol::peer::PeerMessage;
use annulus::protocol::range_copy::{CopyStep, RangeCopy};
use annulus::seeded_bug::{SeededBug, seeded_bug, with_bug};
use annulus::store::{Store, Sweeper};
use annulus::types::{
    Epoch, Level, NodeNumber, Stamp, Timestamp, Token, TokenSpan, Version, WallTime, WriterId, Zone,
};

use crate::agenda::Event;
use crate::links::{Origin, next_message};
use crate::network::REPEATED_WITHIN_NS;
use crate::node::{Node, OperationResult};
use crate::topology::revoked;
use crate::world::{MS, World};

/// Clients with numbers from here are rounds: the number of the node follows.
pub(crate) const FIRST_COMPARER: usize = 1 << 20;

/// The tokens of a part have this many bits in common: few, because there are few keys.
pub(crate) const PART_BITS: u32 = 1;

/// Timeout of operations in runs with rounds.
pub(crate) const TIMEOUT_MS: u32 = 300;

/// Maximum pause between two comparisons.
const PAUSE_NS: u64 = 100 * MS;

/// The latest floor that a node accepts at `wall`.
fn floor_at(node: &Node, wall: WallTime) -> CollectionFloor {
    let drift_ms = node.workers[0].replica.drift_max.as_millis() as u64;
    let grace_ms = drift_ms + u64::from(TIMEOUT_MS);
    let ended = WallTime(wall.0.saturating_sub(grace_ms));
    CollectionFloor { stamp: Stamp::last_of(ended), expired: WallTime(ended.0.saturating_sub(grace_ms)) }
}

impl World {
    /// Schedules the next step of a node's rounds.
    pub(crate) fn plan_comparison(&mut self, number: usize, at_ns: u64) {
        let node = &mut self.nodes[number];
        if self.bias.compares && at_ns < node.compare_ns {
            node.compare_ns = at_ns;
            let restarts = node.restarts;
            self.plan(at_ns, Event::Compare { node: number, restarts });
        }
    }

    /// A node continues its rounds.
    pub(crate) fn compare(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if node.compare_ns <= self.now_ns {
            node.compare_ns = u64::MAX;
        }
        let (now, wall) = (Timestamp(self.now_ns), node.observe(self.now_ns));
        let drift_ms = node.workers[0].replica.drift_max.as_millis() as u64;
        let next = floor_at(node, WallTime(wall.0.saturating_sub(drift_ms)));
        let pause = Duration::from_nanos(if self.healing { 20 * PAUSE_NS } else { PAUSE_NS });
        let mut orders = Vec::new();
        let view = &node.workers[0].view;
        seeded_bug!(RevokedCounted => let view = &{
            let mut view = view.clone();
            if view.epoch == node.log.topology().epoch {
                view.set_revoked(revoked(node.log.topology()));
            }
            view
        });
        node.rounds.resume(now, view, next, pause, &mut orders);
        for order in orders {
            match order {
                RoundOrder::Ask(to, request) => {
                    let mut bytes = Vec::new();
                    encode_range_request(&request, &mut bytes);
                    let to = self.index_of(to).expect("it is in the topology");
                    self.send_request(number, 0, to, &bytes, Some(REPEATED_WITHIN_NS));
                }
                RoundOrder::Copy(to, frame) => {
                    let to = self.index_of(to).expect("it is in the topology");
                    self.send_request(number, 0, to, &frame, Some(REPEATED_WITHIN_NS));
                }
                RoundOrder::Repair(round, key) => {
                    let node = &mut self.nodes[number];
                    let client = ClientTag(((FIRST_COMPARER + number) as u64) << 32 | u64::from(round));
                    let (hash, level, action) = (node.store.hash(&key), Level::All, Action::Repair);
                    let ask = Ask { client, key: &key, hash, level, action, durable: false };
                    node.workers[0].coordinator.begin(now, &ask, &mut self.sink);
                    self.carry_out(number, 0);
                }
            }
        }
        let at_ns = self.nodes[number].rounds.next_timeout().0.max(self.now_ns + MS);
        self.plan_comparison(number, at_ns);
    }

    /// A replica carries out a step.
    pub(crate) fn take_range_request(
        &mut self,
        number: usize,
        worker: usize,
        origin: Origin,
        request: &RangeRequest,
    ) {
        let node = &self.nodes[number];
        let mut bytes = Vec::new();
        let old = floor_at(node, node.wall);
        answer(request, &node.workers[worker].replica, old, &node.store, &mut bytes);
        let raised = matches!(request.step, RangeStep::Raise { .. })
            && matches!(next_message(&bytes), Some((PeerMessage::RangeDigests(_), _)));
        if raised {
            self.count.floors += 1;
            self.collected = self.collected.max(Version::last_of(request.floor.stamp));
            self.trace.note(self.now_ns, &[12, number as u64], || {
                format!("node {number} raises its floor to {:?}", request.floor)
            });
        }
        self.send_answer(number, origin, &bytes);
    }

    /// A replica carries out a step of a copy.
    pub(crate) fn take_copy(&mut self, number: usize, worker: usize, origin: Origin, copy: &RangeCopy<'_>) {
        let (node, mut bytes) = (&self.nodes[number], Vec::new());
        answer_copy(copy, &node.workers[worker].replica, floor_at(node, node.wall), &node.store, &mut bytes);
        self.count.cell_copies += u64::from(copy.head.step == CopyStep::Store);
        self.send_answer(number, origin, &bytes);
    }

    /// A node receives the answer to a step.
    pub(crate) fn take_comparison(&mut self, number: usize, from: usize, message: &PeerMessage<'_>) {
        let from = self.nodes[from].number;
        let node = &mut self.nodes[number];
        node.rounds.handle(from, message, &node.store);
        self.plan_comparison(number, self.now_ns);
    }

    /// A repair has ended.
    pub(crate) fn repaired(&mut self, number: usize, round: u64, told: &OperationResult) {
        let done = !matches!(told, OperationResult::Refused | OperationResult::Unknown);
        self.count.repaired += u64::from(done);
        self.nodes[number].rounds.repaired(round as u32, done);
        self.plan_comparison(number, self.now_ns);
    }

    /// A node drops dead cells up to its floors.
    pub(crate) fn collect(&mut self, number: usize) {
        let collected = self.nodes[number].store.collect(&mut Sweeper::new(0, 1), usize::MAX);
        self.count.collected += collected;
    }
}

/// Compares three replicas of which one gets a client's old write after the digests. Returns whether it has stored it,
/// whether the next comparison finds a difference, and whether there is one.
fn write_after_the_digests() -> [bool; 3] {
    let stores = [(); 3].map(|()| crate::node::new_store());
    let span = TokenSpan { first: Token(0), last: Token(u64::MAX) };
    let digests = |above, until| {
        let all = stores.each_ref().map(|store| store.digest(span, above, until, 1, usize::MAX));
        all.windows(2).all(|pair| pair[0] == pair[1])
    };
    let floor = CollectionFloor { stamp: Stamp::last_of(WallTime(1_000)), expired: WallTime(0) };
    stores.iter().for_each(|store| store.fence_clients(floor.stamp));
    assert!(digests(Stamp(0), floor.stamp));
    let version = Version { stamp: Stamp::at(WallTime(900)), writer: WriterId(1) };
    let cell = Cell { version, content: Content::Value { value: b"late", expires_at: None } };
    let stored = Cells::merge(&stores[0], b"key", cell, Source::Client, WallTime(2_000));
    stores.iter().for_each(|store| store.raise_floor(span, floor));
    let found = !digests(floor.stamp, Stamp(u64::MAX));
    let held = stores.each_ref().map(Store::live_len);
    [stored == Ok(Merged::Stored { existed: false }), found, held != [held[0]; 3]]
}

/// The first step of a round over the whole ring.
fn first_step() -> Option<RangeStep> {
    let member = |node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 4 };
    let ring = Ring::new(&[1, 2, 3].map(NodeNumber).map(member), NonZeroUsize::new(3).expect("not zero"), 7);
    let view = RoutingView::new(Epoch(1), Arc::new(ring), NodeNumber(1), [2, 3].map(NodeNumber));
    let floor = CollectionFloor { stamp: Stamp(9), expired: WallTime(0) };
    let (mut rounds, mut orders) = (AntiEntropy::new(PART_BITS), Vec::new());
    for second in 1..9 {
        rounds.resume(Timestamp(second * 1000 * MS), &view, floor, Duration::from_secs(1), &mut orders);
    }
    orders.iter().find_map(|order| match order {
        RoundOrder::Ask(_, request) => Some(request.step),
        RoundOrder::Copy(..) | RoundOrder::Repair(..) => None,
    })
}

#[test]
fn all_replicas_refuse_old_versions_before_the_first_digest() {
    assert_eq!(first_step(), Some(RangeStep::Fence));
    let step = with_bug(SeededBug::ComparedBeforeFenced, first_step);
    assert!(matches!(step, Some(RangeStep::Digest { .. })), "{step:?}");
}

#[test]
fn old_versions_are_refused_once_replicas_compare_their_cells() {
    assert_eq!(write_after_the_digests(), [false, false, false]);
    let with_bug = with_bug(SeededBug::RoundFenceIgnored, write_after_the_digests);
    assert_eq!(with_bug, [true, false, true], "they differ, and no comparison finds it");
}

const OLD: (u64, Content<'_>) = (800, Content::Value { value: b"old", expires_at: None });
const REMOVED: (u64, Content<'_>) = (900, Content::Tombstone);

/// A store with one key, whose version is of this time.
fn store_with((at_ms, content): (u64, Content<'_>)) -> Store {
    let version = Version { stamp: Stamp::at(WallTime(at_ms)), writer: WriterId(1) };
    let store = crate::node::new_store();
    let merged = Cells::merge(&store, b"key", Cell { version, content }, Source::Repair, WallTime(2_000));
    assert!(matches!(merged, Ok(Merged::Stored { .. })));
    store
}

pub(crate) fn active_replica(epoch: Epoch) -> Replica {
    let clock_bound = WallTime(u64::MAX);
    Replica { epoch, role: ReplicaRole::Active, drift_max: Duration::ZERO, clock_bound, suspended_ms: 0 }
}

/// Compares three replicas with these cells; the last one may be `replaced` in a new epoch when all have sent the key's
/// digest. Returns whether the key is repaired before a floor rises, so that nothing is forgotten.
fn repairs_first(cells: [(u64, Content<'_>); 3], mut replaced: Option<Store>) -> bool {
    let (mut stores, nodes) = (cells.map(store_with), [1, 2, 3].map(NodeNumber));
    let member = |node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 4 };
    let ring = Ring::new(&nodes.map(member), NonZeroUsize::new(3).expect("not zero"), 7);
    let mut view = RoutingView::new(Epoch(1), Arc::new(ring), nodes[0], nodes[1..].iter().copied());
    let floor = CollectionFloor { stamp: Stamp::last_of(WallTime(1_000)), expired: WallTime(0) };
    let mut replica = active_replica(view.epoch);
    let token = ComparedCells::token(&stores[0], b"key");
    let covers = |span: TokenSpan| (span.first..=span.last).contains(&token);
    let mut rounds = AntiEntropy::new(PART_BITS);
    for step in 1..10_000 {
        let (mut orders, mut is_compared) = (Vec::new(), false);
        rounds.resume(Timestamp(step * 10 * MS), &view, floor, Duration::from_secs(1), &mut orders);
        for order in orders {
            let RoundOrder::Ask(to, request) = order else { return true };
            if matches!(request.step, RangeStep::Raise { span } if covers(span)) {
                return false;
            }
            let (store, mut bytes) = (&stores[usize::from(to.0) - 1], Vec::new());
            answer(&request, &replica, floor, store, &mut bytes);
            let (message, _) = next_message(&bytes).expect("it answers");
            rounds.handle(to, &message, store);
            let has_key = |digest: SliceDigest| digest.cells > 0;
            is_compared |= matches!(&message, PeerMessage::RangeDigests(all) if all.iter().any(has_key));
        }
        if let Some(store) = replaced.take_if(|_| is_compared) {
            (stores[2], view.epoch, replica.epoch) = (store, Epoch(2), Epoch(2));
        }
    }
    panic!("neither is done");
}

#[test]
fn a_removal_is_not_forgotten_beside_an_older_value_because_a_third_replica_has_a_newer_change() {
    // The change above the floor was not acknowledged.
    let repairs = || repairs_first([REMOVED, OLD, (1_100, Content::Tombstone)], None);
    assert!(repairs());
    assert!(!with_bug(SeededBug::NewerHidesOlder, repairs));
}

#[test]
fn what_was_compared_in_one_epoch_raises_no_floor_in_the_next() {
    let repairs = || repairs_first([REMOVED; 3], Some(store_with(OLD)));
    assert!(repairs());
    assert!(!with_bug(SeededBug::RoundOutlivesEpoch, repairs));
}

/// The replicas that are named after ten seconds of rounds in which the last one lacks a key and refuses its repair.
fn named_beside_a_full_replica() -> Vec<u16> {
    let (stores, nodes) =
        ([store_with(OLD), store_with(OLD), crate::node::new_store()], [1, 2, 3].map(NodeNumber));
    let member = |node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 4 };
    let ring = Ring::new(&nodes.map(member), NonZeroUsize::new(3).expect("not zero"), 7);
    let view = RoutingView::new(Epoch(1), Arc::new(ring), nodes[0], nodes);
    let floor = CollectionFloor { stamp: Stamp::last_of(WallTime(1_000)), expired: WallTime(0) };
    let mut rounds = AntiEntropy::new(PART_BITS);
    for step in 1..1_000 {
        let mut orders = Vec::new();
        rounds.resume(Timestamp(step * 10 * MS), &view, floor, Duration::from_secs(1), &mut orders);
        for order in orders {
            match order {
                RoundOrder::Copy(..) => unreachable!("the oldest protocol has no copies"),
                RoundOrder::Repair(number, _) => rounds.repaired(number, false),
                RoundOrder::Ask(to, request) => {
                    let (store, mut bytes) = (&stores[usize::from(to.0) - 1], Vec::new());
                    answer(&request, &active_replica(view.epoch), floor, store, &mut bytes);
                    rounds.handle(to, &next_message(&bytes).expect("it answers").0, store);
                }
            }
        }
    }
    rounds.hindering().1.into_iter().map(|node| node.0).collect()
}

#[test]
fn a_replica_that_refuses_its_repairs_is_named() {
    assert_eq!(named_beside_a_full_replica(), [3]);
    assert!(with_bug(SeededBug::FullReplicaNotBlamed, named_beside_a_full_replica).is_empty());
}
