//! Scenarios in which an anti-entropy round copies cells to a replica that has missed them.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use annulus::cluster::anti_entropy::{AntiEntropy, ComparedCells, RoundOrder, answer, answer_copy};
use annulus::cluster::replica::{Cells, Source};
use annulus::cluster::ring::{Member, Ring};
use annulus::cluster::view::RoutingView;
use annulus::message::peer::{Cell, CollectionFloor, Content, RangeRequest};
use annulus::protocol::peer::PeerMessage;
use annulus::store::Store;
use annulus::types::{
    Epoch, NodeNumber, Stamp, Timestamp, Token, TokenSpan, Version, WallTime, WriterId, Zone,
};
use support::seeded_bug::{SeededBug, with_bug};

use crate::MS;
use crate::scripted::stage::{PART_BITS, active_replica, next_message, store};

const NODES: [NodeNumber; 3] = [NodeNumber(1), NodeNumber(2), NodeNumber(3)];
pub(super) const FLOOR: CollectionFloor =
    CollectionFloor { stamp: Stamp::last_of(WallTime(1_000)), expired: WallTime(0) };

fn cell(value: &[u8]) -> Cell<'_> {
    let version = Version { stamp: Stamp::at(WallTime(800)), writer: WriterId(1) };
    Cell { version, content: Content::string(value, None) }
}

/// Three stores. Those in `holders` have these values; the others have restarted, and refuse every old version.
fn stores(holders: &[usize], values: &[Vec<u8>]) -> [Store; 3] {
    std::array::from_fn(|place| {
        let store = store();
        if holders.contains(&place) {
            for (key, value) in values.iter().enumerate() {
                Cells::merge(&store, &key.to_le_bytes(), cell(value), Source::Client, WallTime(800))
                    .expect("there is room");
            }
        } else {
            store.replica().raise_fence(Stamp::at(WallTime(900)));
        }
        store
    })
}

/// Has a replica of the first epoch answer a request of a round.
pub(super) fn deliver_request(
    rounds: &mut AntiEntropy,
    to: NodeNumber,
    request: &RangeRequest,
    stores: &[Store],
) {
    let (store, mut bytes) = (&stores[usize::from(to.0) - 1], Vec::new());
    answer(request, &active_replica(Epoch(1)), FLOOR, store, &mut bytes);
    rounds.handle(to, &next_message(&bytes).expect("it answers").0, store);
}

/// Has a replica of the first epoch take the cells in `frame`.
pub(super) fn deliver_copy(rounds: &mut AntiEntropy, to: NodeNumber, frame: &[u8], store: &Store) {
    let Some((PeerMessage::RangeCopy(copy), _)) = next_message(frame) else { panic!("no copy") };
    let mut bytes = Vec::new();
    answer_copy(&copy, &active_replica(Epoch(1)), FLOOR, store, &mut bytes);
    rounds.handle(to, &next_message(&bytes).expect("it answers").0, store);
}

/// Runs one comparison in which every repair of a single key fails. Returns the number of keys for which one was
/// ordered, and that of the cells that were counted as repaired.
fn compare(stores: &[Store; 3], change: impl FnOnce(&mut RoutingView)) -> (usize, u64) {
    let member = |node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 4 };
    let ring = Ring::new(&NODES.map(member), NonZeroUsize::new(3).expect("not zero"), 7);
    let mut view = RoutingView::new(Epoch(1), Arc::new(ring), NODES[0], NODES);
    change(&mut view);
    let (mut rounds, mut singles) = (AntiEntropy::new(PART_BITS), 0);
    for step in 1.. {
        let mut orders = Vec::new();
        rounds.resume(Timestamp(step * MS), &view, FLOOR, Duration::from_secs(60), &mut orders);
        if rounds.share().is_none() {
            break;
        }
        for order in orders {
            match order {
                RoundOrder::Repair(number, _) => {
                    singles += 1;
                    rounds.repaired(number, false);
                }
                RoundOrder::Ask(to, request) => deliver_request(&mut rounds, to, &request, stores),
                RoundOrder::Copy(to, frame) => {
                    deliver_copy(&mut rounds, to, &frame, &stores[usize::from(to.0) - 1]);
                }
            }
        }
    }
    (singles, rounds.counts().repaired)
}

#[test]
fn what_a_majority_holds_is_copied_past_the_fence_of_a_restart_whoever_drives_the_round() {
    // The values need several messages.
    let values: Vec<Vec<u8>> = (0..2_000).map(|key| vec![key as u8; key % 1_500]).collect();
    for (holders, behind) in [([0, 1], 2), ([1, 2], 0)] {
        let stores = stores(&holders, &values);
        assert_eq!(compare(&stores, |_| ()), (0, 2_000));
        for (key, value) in values.iter().enumerate() {
            assert!(Cells::inspect(&stores[behind], &key.to_le_bytes(), |held| held == Some(cell(value))));
        }
    }
    let stores = stores(&[0, 1], &[vec![1; 5_000], vec![2; 5]]);
    assert_eq!(compare(&stores, |_| ()), (1, 1), "the long value is repaired by itself");
}

/// Whether the replicas that have restarted end up with a key that only `holders` had.
fn is_copied(holders: &[usize], change: fn(&mut RoutingView)) -> bool {
    let stores = stores(holders, &[b"value".to_vec()]);
    compare(&stores, change);
    stores[2].live_len() > 0
}

#[test]
fn what_only_a_minority_holds_is_not_copied() {
    // The other two may have promised a ballot that builds on the absence of the key. If a read then found the value
    // on two replicas, the change under that ballot would undo what the read has returned.
    assert!(!is_copied(&[0], |_| ()));
    assert!(with_bug(SeededBug::MinorityCopied, || is_copied(&[0], |_| ())));
}

#[test]
fn a_cell_that_was_streamed_makes_no_majority_for_a_copy() {
    let is_copied = || is_copied(&[0, 1], |view| view.set_streamed([(NODES[1], WallTime(850))]));
    assert!(!is_copied());
    assert!(with_bug(SeededBug::StreamedCounted, is_copied));
}

#[test]
fn a_copy_that_arrives_after_its_key_was_removed_and_collected_is_refused() {
    let store = store();
    store.raise_floor(TokenSpan { first: Token(0), last: Token(u64::MAX) }, FLOOR);
    assert!(!store.store_copy(b"key", cell(b"value")));
    assert_eq!(store.live_len(), 0);
}
