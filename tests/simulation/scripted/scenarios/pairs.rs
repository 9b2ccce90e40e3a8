//! Reads that ask one other replica for its version, and then look at the local one.

use std::sync::Arc;

use annulus::cluster::coordinator::{Action, Ask, ClientTag, Coordinator, Effect, Effects, KeyReply};
use annulus::message::peer::{Cell, Content, Summary};
use annulus::store::Store;
use annulus::types::{Epoch, KeyHash, Level, NodeNumber, RequestContext, Timestamp, WallTime};
use support::seeded_bug::SeededBug;

use crate::scripted::stage::{
    KEY, Sink, Stage, WALL, cell, coordinator, decode_answer, differs, replicas, version, view,
};

/// The effects of a coordinator that can read its store at once.
struct Node<'s> {
    store: &'s Store,
    sink: Sink,
}

impl Effects for Node<'_> {
    fn emit(&mut self, effect: Effect<'_>) {
        match effect {
            Effect::Reply { outcome: Ok(KeyReply::Same), .. } => self.sink.reported.push("confirmed".into()),
            _ => self.sink.emit(effect),
        }
    }

    fn can_read_local(&self) -> bool {
        true
    }

    fn read_local(
        &mut self,
        _: ClientTag,
        hash: KeyHash,
        key: &[u8],
        value: &mut Vec<u8>,
    ) -> Option<Option<Summary>> {
        self.store.replica().read_short(hash, key, value)
    }
}

/// A read at quorum on the first replica's node.
struct Reader<'s> {
    stage: &'s Stage,
    coordinator: Coordinator,
    node: Node<'s>,
    /// The replica that it has asked first.
    partner: NodeNumber,
}

impl<'s> Reader<'s> {
    fn begin(stage: &'s Stage) -> Self {
        let [own, ..] = replicas();
        let (mut coordinator, sink) = coordinator(view(own, &replicas()), 2, 0);
        let mut node = Node { store: stage.store(own), sink };
        let (hash, context) = (node.store.hash(KEY), RequestContext::at(Level::Quorum));
        let ask = Ask { client: ClientTag(0), key: KEY, hash, context, action: Action::Get };
        coordinator.begin(Timestamp(1), &ask, &mut node);
        let [(partner, _)] = node.sink.sent[..] else { panic!("one replica is asked") };
        Self { stage, coordinator, node, partner }
    }

    /// Delivers all requests but those to the `silent` nodes. Returns the reply, and the number of requests.
    fn finish(mut self, silent: &[NodeNumber]) -> Vec<String> {
        let mut requests = 0;
        while let Some(place) = self.node.sink.sent.iter().position(|(to, _)| !silent.contains(to)) {
            let (to, request) = self.node.sink.sent.remove(place);
            self.coordinator.answer(to, &decode_answer(&self.stage.serve(to, &request)), &mut self.node);
            requests += 1;
        }
        self.node.sink.reported.push(format!("{requests} asked"));
        self.node.sink.reported
    }
}

fn agreeing() -> Stage {
    Stage::holding(cell(300, b"5"))
}

#[test]
fn one_request_is_enough_if_the_replicas_agree() {
    assert_eq!(Reader::begin(&agreeing()).finish(&[]), ["reads 5", "1 asked"]);
    assert_eq!(Reader::begin(&Stage::new(3)).finish(&[]), ["absent", "1 asked"]);
}

#[test]
fn a_newer_cell_of_the_other_replica_is_fetched_and_written_back() {
    let behind = || {
        let stage = agreeing();
        stage.put(&replicas()[1..], KEY, cell(200, b"6"));
        Reader::begin(&stage).finish(&[])
    };
    differs(behind, &["reads 6", "4 asked"], SeededBug::PairedCellsDiffer, &["reads 5", "1 asked"]);
}

#[test]
fn a_value_that_has_expired_gets_its_mark_first() {
    let expired = || {
        let (stage, content) = (Stage::new(3), Content::string(b"5", Some(WallTime(WALL.0 - 1))));
        stage.put(&replicas(), KEY, Cell { version: version(300), content });
        Reader::begin(&stage).finish(&[])
    };
    differs(expired, &["absent", "4 asked"], SeededBug::PairedCellNeedsNoRound, &["reads 5", "1 asked"]);
}

#[test]
fn an_answer_of_an_earlier_epoch_does_not_count() {
    let across = || {
        let stage = agreeing();
        let mut reader = Reader::begin(&stage);
        let (to, request) = reader.node.sink.sent.remove(0);
        let (answer, mut next) = (stage.serve(to, &request), view(replicas()[0], &replicas()));
        next.epoch = Epoch(2);
        reader.coordinator.adopt(Arc::new(next), &mut reader.node);
        reader.coordinator.answer(to, &decode_answer(&answer), &mut reader.node);
        reader.finish(&replicas())
    };
    differs(across, &["0 asked"], SeededBug::PairedAcrossEpochs, &["reads 5", "0 asked"]);
}

#[test]
fn the_third_replica_is_asked_if_the_other_one_is_late_or_its_link_breaks() {
    let stage = agreeing();
    let mut late = Reader::begin(&stage);
    late.coordinator.handle_timeout(Timestamp(20_000_000), &mut late.node);
    let partner = late.partner;
    assert_eq!(late.finish(&[partner])[0], "reads 5");

    let mut cut = Reader::begin(&stage);
    let mut without = view(replicas()[0], &replicas());
    without.set_reachable(partner, false);
    cut.coordinator.adopt(Arc::new(without), &mut cut.node);
    cut.coordinator.link_lost(partner, &mut cut.node);
    assert_eq!(cut.finish(&[partner]), ["reads 5", "2 asked"]);
}

#[test]
fn a_local_cell_is_confirmed_or_refused_and_never_repaired() {
    let confirm = |stage: &Stage, cell: Cell<'_>, durable| {
        let [own, partner, _] = replicas();
        let (mut coordinator, sink) = coordinator(view(own, &replicas()), 2, 0);
        let mut node = Node { store: stage.store(own), sink };
        let (hash, context) = (node.store.hash(KEY), RequestContext { level: Level::Linearizable, durable });
        let ask = Ask { client: ClientTag(0), key: KEY, hash, context, action: Action::Get };
        coordinator.confirm_local_cell(&ask, partner, Some(cell.summary()), &mut node);
        Reader { stage, coordinator, node, partner }.finish(&[])
    };
    let stage = agreeing();
    assert_eq!(confirm(&stage, cell(300, b"5"), false), ["confirmed", "1 asked"]);
    assert_eq!(confirm(&stage, cell(300, b"5"), true), ["refused", "1 asked"], "the replicas have no disks");
    // A long string cannot be read at once, so the local replica gets a request too.
    let long = vec![b'x'; 1 << 20];
    stage.put(&replicas(), KEY, cell(200, &long));
    assert_eq!(confirm(&stage, cell(200, &long), false), ["confirmed", "2 asked"]);
    stage.put(&replicas()[1..], KEY, cell(100, b"6"));
    assert_eq!(confirm(&stage, cell(200, &long), false), ["refused", "1 asked"]);
}
