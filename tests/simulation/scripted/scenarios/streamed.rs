//! Why streamed cells do not count toward a quorum: the shortest scenario that shows it, with production stores and a
//! coordinator, once with the correct rule and once without it.
//!
//! Three nodes hold `u`. One proposer gets `v` accepted only at the first node. Another, with promises of the second
//! and third, which hold `u`, gets `b`, based on `u`, accepted only at the third. Now a fourth node replaces the
//! second, and receives the cells of the first and the second: two of three, a quorum. The first and the fourth now
//! hold `v`, a majority; but `v` was never committed, and `b` outranks it.

use std::num::NonZeroUsize;
use std::sync::Arc;

use annulus::cluster::coordinator::{Action, Ask, ClientTag, Coordinator};
use annulus::cluster::replica::{Cells, Replica, Source};
use annulus::cluster::ring::{Member, Ring};
use annulus::cluster::view::RoutingView;
use annulus::config::CoordinatorConfig;
use annulus::hybrid_clock::HybridClock;
use annulus::message::peer::{Cell, Content, ReplicaResponse, ReplicaResult};
use annulus::protocol::peer::encode_answer;
use annulus::store::Store;
use annulus::types::{
    Epoch, Level, NodeNumber, RequestContext, Stamp, Timestamp, Version, WallTime, WriterId, Zone,
};
use support::seeded_bug::{SeededBug, with_bug};

use crate::scripted::stage::{
    DRIFT_MAX, KEY, Sink, WALL, active_replica, decode_answer, decode_request, store,
};

fn version(milliseconds_ago: u64) -> Version {
    let stamp = Stamp::last_of(WallTime(WALL.0 - milliseconds_ago));
    Version { stamp, writer: WriterId::new(1, 0).expect("few") }
}

fn cell(milliseconds_ago: u64, value: &[u8]) -> Cell<'_> {
    Cell { version: version(milliseconds_ago), content: Content::string(value, None) }
}

fn promises(store: &Store, milliseconds_ago: u64) {
    assert!(store.prepare(KEY, version(milliseconds_ago), |found| found.is_ok()));
}

/// Reads at the fourth node, first when it reaches only the first, then when it reaches only the third.
fn read_twice() -> Vec<String> {
    let (first, second, third, fourth) = (store(), store(), store(), store());
    for store in [&first, &second, &third] {
        Cells::merge(store, KEY, cell(400, b"u"), Source::Repair, WALL).expect("there is room");
    }
    promises(&first, 300);
    promises(&second, 300);
    first.accept(KEY, cell(300, b"v"), None, WALL).expect("there is room");
    promises(&second, 200);
    promises(&third, 200);
    third.accept(KEY, cell(200, b"b"), None, WALL).expect("there is room");
    for source in [&first, &second] {
        source.replica().inspect(source.hash(KEY), KEY, |held| {
            let held = held.expect("it is there");
            fourth.replica().merge_streamed(fourth.hash(KEY), KEY, held, WALL).expect("there is room");
        });
    }
    let heard = WallTime(WALL.0 - 200);
    fourth.replica().raise_fence(Stamp::last_of(heard));

    let numbers = [1, 2, 3].map(NodeNumber);
    let members = numbers.map(|node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 4 });
    let ring = Arc::new(Ring::new(&members, NonZeroUsize::new(3).expect("not zero"), 7));
    let list: Vec<NodeNumber> = ring.preference_list(fourth.hash(KEY).token()).to_vec();
    let stores = [&fourth, &first, &third];
    let view = |reached: NodeNumber| {
        let mut view = RoutingView::new(Epoch(1), Arc::clone(&ring), list[0], [reached]);
        view.set_streamed([(list[0], heard)]);
        Arc::new(view)
    };
    let writer = WriterId::new(2, 0).expect("few");
    let config = CoordinatorConfig::default();
    let mut coordinator = Coordinator::new(view(list[1]), HybridClock::new(writer), config, 1);
    coordinator.set_clock_bound(WallTime(u64::MAX));
    let mut sink = Sink::default();
    let replica = Replica { drift_max: DRIFT_MAX, ..active_replica(Epoch(1)) };
    for (round, reached) in [list[1], list[2]].into_iter().enumerate() {
        coordinator.observe(Timestamp(1), WALL);
        coordinator.adopt(view(reached), &mut sink);
        let hash = fourth.hash(KEY);
        let (client, level, action) = (ClientTag(round as u64), Level::Linearizable, Action::Get);
        coordinator.begin(
            Timestamp(1),
            &Ask { client, key: KEY, hash, context: RequestContext::at(level), action },
            &mut sink,
        );
        while let Some((to, bytes)) = sink.sent.pop() {
            let request = decode_request(&bytes);
            let place = list.iter().position(|node| *node == to).expect("it holds the key");
            let mut answer = Vec::new();
            replica.serve(&request, stores[place], WALL, |said| encode_answer(&said, &mut answer));
            let answer = decode_answer(&answer);
            let refused = matches!(answer, ReplicaResponse { result: ReplicaResult::Refused(_), .. });
            assert!(!refused, "{answer:?}");
            coordinator.answer(to, &answer, &mut sink);
        }
    }
    assert!(sink.proposed.is_empty(), "the reader proposes for the key itself");
    sink.reported
}

#[test]
fn what_was_handed_over_is_agreed_on_before_it_is_told() {
    assert_eq!(read_twice(), ["reads v", "reads v"], "the first read has v agreed on, above b");
}

#[test]
fn what_was_handed_over_and_counts_is_read_and_then_lost() {
    let read = with_bug(SeededBug::StreamedCounted, read_twice);
    assert_eq!(read, ["reads v", "reads b"], "b was made of u: nobody had v when it was");
}
