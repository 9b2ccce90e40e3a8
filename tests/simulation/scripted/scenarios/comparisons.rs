//! Anti-entropy rounds: interleavings in which a difference is missed, or a removal forgotten, if one rule is omitted.

use std::time::Duration;

use annulus::cluster::anti_entropy::{AntiEntropy, ComparedCells, RoundOrder, answer};
use annulus::cluster::replica::{Cells, Merged, Source};
use annulus::cluster::view::RoutingView;
use annulus::message::peer::{Cell, CollectionFloor, Content, RangeStep, SliceDigest};
use annulus::protocol::peer::PeerMessage;
use annulus::store::Store;
use annulus::types::{Epoch, NodeNumber, Stamp, Timestamp, Token, TokenSpan, Version, WallTime, WriterId};
use support::seeded_bug::{SeededBug, with_bug};

use super::copies::{FLOOR, deliver_copy, deliver_request};
use crate::MS;
use crate::scripted::stage::{PART_BITS, active_replica, next_message, ring, store};

/// Compares three replicas of which one gets a client's old write after the digests. Returns whether it has stored it,
/// whether the next comparison finds a difference, and whether there is one.
fn write_after_the_digests() -> [bool; 3] {
    let stores = [(); 3].map(|()| store());
    let span = TokenSpan { first: Token(0), last: Token(u64::MAX) };
    let digests = |above, until| {
        let all = stores.each_ref().map(|store| store.digest(span, above, until, 1, usize::MAX));
        all.windows(2).all(|pair| pair[0] == pair[1])
    };
    stores.iter().for_each(|store| store.fence_clients(FLOOR.stamp));
    assert!(digests(Stamp(0), FLOOR.stamp));
    let version = Version { stamp: Stamp::at(WallTime(900)), writer: WriterId(1) };
    let cell = Cell { version, content: Content::string(b"late", None) };
    let stored = Cells::merge(&stores[0], b"key", cell, Source::Client, WallTime(2_000));
    stores.iter().for_each(|store| store.raise_floor(span, FLOOR));
    let found = !digests(FLOOR.stamp, Stamp(u64::MAX));
    let held = stores.each_ref().map(Store::live_len);
    [stored == Ok(Merged::Stored { existed: false }), found, held != [held[0]; 3]]
}

/// The first step of a round over the whole ring.
fn first_step() -> Option<RangeStep> {
    let view = RoutingView::new(Epoch(1), ring(3, 3), NodeNumber(1), [2, 3].map(NodeNumber));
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

const OLD: (u64, Content<'_>) = (800, Content::string(b"old", None));
const REMOVED: (u64, Content<'_>) = (900, Content::Tombstone);

/// A store with one key, whose version is of this time.
fn store_with((at_ms, content): (u64, Content<'_>)) -> Store {
    let version = Version { stamp: Stamp::at(WallTime(at_ms)), writer: WriterId(1) };
    let store = store();
    let merged = Cells::merge(&store, b"key", Cell { version, content }, Source::Repair, WallTime(2_000));
    assert!(matches!(merged, Ok(Merged::Stored { .. })));
    store
}

/// Compares three replicas with these cells; the last one may be `replaced` in a new epoch when all have sent the key's
/// digest. Returns whether the key is repaired before a floor rises, so that nothing is forgotten.
fn repairs_first(cells: [(u64, Content<'_>); 3], mut replaced: Option<Store>) -> bool {
    let (mut stores, nodes) = (cells.map(store_with), [1, 2, 3].map(NodeNumber));
    let mut view = RoutingView::new(Epoch(1), ring(3, 3), nodes[0], nodes[1..].iter().copied());
    let mut replica = active_replica(view.epoch);
    let token = ComparedCells::token(&stores[0], b"key");
    let covers = |span: TokenSpan| (span.first..=span.last).contains(&token);
    let mut rounds = AntiEntropy::new(PART_BITS);
    for step in 1..10_000 {
        let (mut orders, mut is_compared) = (Vec::new(), false);
        rounds.resume(Timestamp(step * 10 * MS), &view, FLOOR, Duration::from_secs(1), &mut orders);
        for order in orders {
            let RoundOrder::Ask(to, request) = order else { return true };
            if matches!(request.step, RangeStep::Raise { span } if covers(span)) {
                return false;
            }
            let (store, mut bytes) = (&stores[usize::from(to.0) - 1], Vec::new());
            answer(&request, &replica, FLOOR, store, &mut bytes);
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
    let (stores, nodes) = ([store_with(OLD), store_with(OLD), store()], [1, 2, 3].map(NodeNumber));
    let view = RoutingView::new(Epoch(1), ring(3, 3), nodes[0], nodes);
    let mut rounds = AntiEntropy::new(PART_BITS);
    for step in 1..1_000 {
        let mut orders = Vec::new();
        rounds.resume(Timestamp(step * 10 * MS), &view, FLOOR, Duration::from_secs(1), &mut orders);
        for order in orders {
            match order {
                RoundOrder::Copy(to, frame) => {
                    // The cells go to a store of their own, so the replica still lacks them.
                    let held = if to == nodes[2] { store() } else { store_with(OLD) };
                    deliver_copy(&mut rounds, to, &frame, &held);
                }
                RoundOrder::Repair(number, _) => rounds.repaired(number, false),
                RoundOrder::Ask(to, request) => {
                    deliver_request(&mut rounds, to, &request, &stores);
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

#[test]
fn a_floor_rises_only_above_what_was_compared() {
    let repairs = || repairs_first([REMOVED, REMOVED, OLD], None);
    assert!(repairs());
    assert!(!with_bug(SeededBug::FloorWithoutComparison, repairs));
}

/// Whether a floor rises in ten seconds of rounds in which the replica that has missed a removal sends no digest.
fn rises_without_one_digest() -> bool {
    let (stores, nodes) = ([REMOVED, REMOVED, OLD].map(store_with), [1, 2, 3].map(NodeNumber));
    let view = RoutingView::new(Epoch(1), ring(3, 3), nodes[0], nodes);
    let mut rounds = AntiEntropy::new(PART_BITS);
    for step in 1..1_000 {
        let mut orders = Vec::new();
        rounds.resume(Timestamp(step * 10 * MS), &view, FLOOR, Duration::from_secs(1), &mut orders);
        for order in orders {
            let RoundOrder::Ask(to, request) = order else { panic!("no difference is known") };
            match request.step {
                RangeStep::Raise { .. } => return true,
                RangeStep::Digest { .. } if to == nodes[2] => continue,
                _ => {}
            }
            deliver_request(&mut rounds, to, &request, &stores);
        }
    }
    false
}

#[test]
fn a_floor_rises_only_when_every_replica_was_compared() {
    assert!(!rises_without_one_digest());
    assert!(with_bug(SeededBug::ComparedWithoutOne, rises_without_one_digest));
}
