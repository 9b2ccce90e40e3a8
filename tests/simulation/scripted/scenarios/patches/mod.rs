//! Small changes of a large value: the patches that are sent, and replicas that lack their base.
//!
//! Invariant: commands are evaluated as a node evaluates them, and the proposer borrows values from its own store.

mod epochs;

use annulus::cluster::coordinator::{
    CellAction, ChangeInput, ClientTag, Coordinator, Effect, Effects, Evaluated,
};
use annulus::cluster::replica::Cells;
use annulus::cluster::view::RoutingView;
use annulus::message::peer::{
    Cell, Content, Proposed, ReplicaRefusal, ReplicaResponse, ReplicaResult, ReplicaTask,
};
use annulus::store::Store;
use annulus::types::{Epoch, KeyHash, NodeNumber, Timestamp, Version};
use annulus::{decide, encode_update, resp_reply};
use bytes::Bytes;
use support::seeded_bug::{SeededBug, with_bug};

use crate::scripted::stage::{
    KEY, Sink, Stage, WALL, cell, changed_cell, coordinator, decode_answer, decode_request, differs,
    proposal_of, replicas, version, view,
};

const LARGE: usize = 100_000;

/// The effects of a proposer that has a store.
struct Node<'s> {
    store: &'s Store,
    sink: Sink,
}

impl Effects for Node<'_> {
    fn emit(&mut self, effect: Effect<'_>) {
        match effect {
            Effect::ChangeDone { reply, .. } => {
                self.sink.reported.push(String::from_utf8_lossy(&resp_reply(reply)).trim().into());
            }
            effect => self.sink.emit(effect),
        }
    }

    fn local_value(&mut self, hash: KeyHash, key: &[u8], version: Version) -> Option<Bytes> {
        self.store.replica().value_of_version(hash, key, version)
    }

    fn local_bytes(&self, _: KeyHash, key: &[u8]) -> usize {
        Cells::inspect(self.store, key, |cell| cell.map_or(0, |cell| cell.value().len()))
    }

    fn decide(&mut self, input: &ChangeInput<'_>, evaluated: &mut Evaluated) -> CellAction {
        decide(input, 4 * LARGE, Bytes::copy_from_slice, evaluated)
    }
}

struct Proposer<'s> {
    stage: &'s Stage,
    coordinator: Coordinator,
    node: Node<'s>,
    /// The number of whole values that were delivered, in either direction.
    wholes: usize,
    /// The epoch of the replicas.
    epoch: Epoch,
}

impl<'s> Proposer<'s> {
    /// The proposer on the first of the nodes that it reaches. A higher `writer` has higher ballots.
    fn new(stage: &'s Stage, reached: &[NodeNumber], writer: u32) -> Self {
        Self::with_view(stage, view(reached[0], reached), writer)
    }

    fn with_view(stage: &'s Stage, view: RoutingView, writer: u32) -> Self {
        let store = stage.store(view.own);
        let (coordinator, sink) = coordinator(view, writer, writer.into());
        Self { stage, coordinator, node: Node { store, sink }, wholes: 0, epoch: stage.epoch }
    }

    fn propose(&mut self, command: &str) {
        let change =
            encode_update(format!("{command}\r\n").as_bytes(), WALL, 4 * LARGE).expect("it is an update");
        let proposal = proposal_of(KEY, Proposed::Change(&change));
        self.coordinator.propose(ClientTag(0), None, self.node.store.hash(KEY), &proposal, &mut self.node);
    }

    /// Takes the messages that wait for a node.
    fn take(&mut self, node: NodeNumber) -> Vec<Vec<u8>> {
        self.node.sink.sent.extract_if(.., |(to, _)| *to == node).map(|(_, bytes)| bytes).collect()
    }

    fn answer(&mut self, node: NodeNumber, answer: &[u8]) {
        self.wholes += usize::from(answer.len() >= LARGE);
        self.coordinator.answer(node, &decode_answer(answer), &mut self.node);
    }

    fn serve(&mut self, node: NodeNumber, messages: &[Vec<u8>]) {
        for bytes in messages {
            self.wholes += usize::from(bytes.len() >= LARGE);
            self.answer(node, &self.stage.serve_in(self.epoch, node, bytes));
        }
    }

    /// Delivers what waits for these nodes, in this order.
    fn deliver(&mut self, nodes: &[NodeNumber]) {
        for &node in nodes {
            let messages = self.take(node);
            self.serve(node, &messages);
        }
    }

    /// Proposes a command, and delivers messages until none waits for these nodes.
    fn run(&mut self, command: &str, nodes: &[NodeNumber]) {
        self.propose(command);
        self.deliver_all(nodes);
    }

    /// Delivers messages until none waits for these nodes.
    fn deliver_all(&mut self, nodes: &[NodeNumber]) {
        while self.node.sink.sent.iter().any(|(to, _)| nodes.contains(to)) {
            self.deliver(nodes);
        }
    }

    fn reported(&mut self) -> Vec<String> {
        std::mem::take(&mut self.node.sink.reported)
    }
}

/// Three replicas with a large value of dashes.
fn stage() -> Stage {
    Stage::holding(changed_cell(400, &vec![b'-'; LARGE]))
}

/// The first bytes of each replica's value.
fn beginnings(stage: &Stage) -> Vec<String> {
    let text = |cell: Option<Cell<'_>>| {
        String::from_utf8_lossy(cell.and_then(|cell| cell.value().get(..4)).unwrap_or_default()).into()
    };
    replicas().map(|node| Cells::inspect(stage.store(node), KEY, text)).to_vec()
}

/// The same, followed by the number of whole values that were sent.
fn outcome(proposer: &Proposer<'_>) -> Vec<String> {
    [beginnings(proposer.stage), vec![format!("{} whole", proposer.wholes)]].concat()
}

#[test]
fn changes_of_a_large_value_share_one_patch_which_takes_one_round_trip_and_moves_no_value() {
    let (stage, all) = (stage(), replicas());
    let places =
        || all.map(|node| Cells::inspect(stage.store(node), KEY, |it| it.map(|it| it.value().as_ptr())));
    let (mut proposer, before) = (Proposer::new(&stage, &all, 2), places());
    for command in ["SETRANGE key 0 a", "SETBIT key 9 1", "PEXPIRE key 9000"] {
        proposer.propose(command);
    }
    proposer.deliver(&all[..2]);
    proposer.take(all[2]).iter().skip(1).for_each(|patch| assert!(stage.serve(all[2], patch).len() < 20));
    proposer.deliver(&all[..2]);
    assert_eq!(proposer.reported(), [":100000", ":0", ":1"]);
    assert_eq!(beginnings(&stage), ["am--"; 3], "a replica needs no request for its promise");

    proposer.propose("SETRANGE key 3 d");
    let lengths: Vec<usize> = proposer.node.sink.sent.iter().map(|(_, bytes)| bytes.len()).collect();
    assert!(lengths.len() == 3 && lengths.iter().all(|bytes| *bytes < 120), "{lengths:?}");
    proposer.deliver(&all);
    assert_eq!(proposer.reported(), [":100000"]);
    proposer.run("SETNX key v", &all);
    assert_eq!(proposer.reported(), [":0"]);
    assert_eq!(
        proposer.coordinator.counts().rounds_patched,
        2,
        "a change that keeps the value stores nothing"
    );
    assert_eq!(outcome(&proposer), ["am-d", "am-d", "am-d", "0 whole"]);
    assert_eq!(places(), before, "no replica has copied its value");
}

#[test]
fn a_patch_is_applied_only_to_its_base() {
    let with_an_older_value = || {
        let (stage, all) = (Stage::new(3), replicas());
        let mut value = vec![b'-'; LARGE];
        stage.put(&all, KEY, cell(500, &value));
        value[3] = b'!';
        stage.put(&all[..2], KEY, cell(400, &value));
        let mut proposer = Proposer::new(&stage, &all, 2);
        proposer.run("SETRANGE key 0 a", &all);
        outcome(&proposer)
    };
    let (right, wrong) = (["a--!", "a--!", "a--!", "1 whole"], ["a--!", "a--!", "a---", "0 whole"]);
    differs(with_an_older_value, &right, SeededBug::OtherBasePatched, &wrong);
}

#[test]
fn a_mark_a_hollow_cell_and_other_bytes_of_the_same_version_are_no_base() {
    let (all, other) = (replicas(), vec![b'?'; LARGE]);
    for content in [Content::Expired, Content::Hollow { expires_at: WALL }, Content::string(&other, None)] {
        let stage = Stage::new(3);
        stage.put(&all[..2], KEY, cell(400, &vec![b'-'; LARGE]));
        stage.put(&all[2..], KEY, Cell { version: version(400), content });
        let mut proposer = Proposer::new(&stage, &all, 2);
        proposer.run("SETRANGE key 0 a", &all[..2]);
        proposer.deliver(&[all[2]; 2]);
        assert_eq!(outcome(&proposer), ["a---", "a---", "a---", "1 whole"], "{:?}", content.kind());
    }
}

#[test]
fn a_patch_does_not_pass_a_higher_promise() {
    let with_two_proposers = || {
        let (stage, [n0, n1, n2]) = (stage(), replicas());
        let (mut one, mut other) = (Proposer::new(&stage, &[n0, n1], 8), Proposer::new(&stage, &[n2, n1], 9));
        one.propose("APPEND key d");
        one.deliver(&[n0, n1]);
        other.propose("APPEND key e");
        other.deliver(&[n2, n1]);
        one.deliver(&[n0, n1]);
        (0..6).for_each(|_| other.deliver(&[n2, n1]));
        [one.reported(), other.reported()].concat()
    };
    differs(with_two_proposers, &[":100001"], SeededBug::PatchPassesPromise, &[":100001"; 2]);
}

#[test]
fn a_replica_that_has_missed_a_few_patches_gets_only_those() {
    let after_a_gap = || {
        let (stage, all) = (stage(), replicas());
        let mut proposer = Proposer::new(&stage, &all, 2);
        proposer.run("SETRANGE key 0 a", &all);
        proposer.run("SETRANGE key 1 b", &all[..2]);
        proposer.run("SETRANGE key 2 c", &all[..2]);
        proposer.take(all[2]);
        proposer.run("SETRANGE key 3 d", &all);
        outcome(&proposer)
    };
    let (right, wrong) = (["abcd", "abcd", "abcd", "0 whole"], ["abcd", "abcd", "abcd", "1 whole"]);
    differs(after_a_gap, &right, SeededBug::PatchesNotKept, &wrong);
}

#[test]
fn a_replica_without_the_value_gets_it_once_although_patches_and_promises_overtake_it() {
    let beside_a_busy_key = || {
        let (stage, all) = (Stage::new(3), replicas());
        stage.put(&all[..2], KEY, cell(400, &vec![b'-'; LARGE]));
        let mut proposer = Proposer::new(&stage, &all, 2);
        proposer.run("SETRANGE key 0 a", &all[..2]);
        proposer.deliver(&all[2..]);
        let copy = proposer.take(all[2]);
        for command in ["SETRANGE key 1 b", "SETNX key v", "SETRANGE key 2 c"] {
            proposer.run(command, &all);
        }
        proposer.serve(all[2], &copy);
        proposer.run("SETRANGE key 3 d", &all);
        outcome(&proposer)
    };
    let (right, wrong) = (["abcd", "abcd", "abcd", "1 whole"], ["abcd", "abcd", "", "1 whole"]);
    differs(beside_a_busy_key, &right, SeededBug::PromiseBindsCatchUp, &wrong);
}

#[test]
fn a_replica_that_a_round_needs_is_sent_what_it_lacks_at_once() {
    let (stage, [n0, n1, n2]) = (Stage::new(3), replicas());
    stage.put(&[n0], KEY, cell(4000, &vec![b'-'; LARGE]));
    let mut proposer = Proposer::new(&stage, &[n0, n1, n2], 2);
    proposer.propose("SETRANGE key 0 a");
    proposer.deliver(&[n0, n1, n0, n1]);
    assert!(proposer.take(n1).is_empty(), "the third replica may have the base");
    proposer.coordinator.handle_timeout(Timestamp(20_000_000), &mut proposer.node);
    proposer.deliver(&[n1]);
    assert_eq!((proposer.reported(), proposer.wholes), (vec![":100000".into()], 1));

    proposer.deliver(&[n2, n2]);
    proposer.run("SETRANGE key 1 b", &[n0, n1]);
    proposer.take(n2);
    proposer.propose("SETRANGE key 2 c");
    proposer.take(n1);
    proposer.coordinator.link_lost(n1, &mut proposer.node);
    proposer.deliver(&[n0, n2, n2]);
    assert_eq!(proposer.reported(), [":100000"; 2]);
    assert_eq!(outcome(&proposer), ["abc-", "ab--", "abc-", "2 whole"]);
}

#[test]
fn a_proposer_that_lacks_the_value_fetches_it_once() {
    for first in ["SETNX key v", "SETRANGE key 0 a"] {
        let (stage, all) = (Stage::new(3), replicas());
        stage.put(&all[1..], KEY, cell(400, &vec![b'-'; LARGE]));
        let mut proposer = Proposer::new(&stage, &all, 2);
        for command in [first, "SETNX key v", "SETRANGE key 0 ab", "SETNX key v"] {
            proposer.run(command, &[all[1], all[2], all[0]]);
        }
        assert_eq!(outcome(&proposer), ["ab--", "ab--", "ab--", "2 whole"], "one goes to its own replica");
    }
}

#[test]
fn a_lost_round_is_completed_without_the_value() {
    let (stage, all) = (stage(), replicas());
    let mut proposer = Proposer::new(&stage, &all, 2);
    proposer.propose("APPEND key a");
    proposer.deliver(&all[..2]);
    for node in all {
        proposer.take(node).iter().for_each(|patch| drop(stage.serve(node, patch)));
    }
    all[1..].iter().for_each(|node| proposer.coordinator.link_lost(*node, &mut proposer.node));
    proposer.run("APPEND key b", &all);
    assert_eq!((proposer.reported(), proposer.wholes), (vec![":100001".into(), ":100002".into()], 0));
}

#[test]
fn a_replica_that_cannot_store_the_value_is_not_sent_it_with_every_change() {
    let (stage, all) = (Stage::new(3), replicas());
    stage.put(&all[..2], KEY, cell(400, &vec![b'-'; LARGE]));
    let (mut proposer, mut copies) = (Proposer::new(&stage, &all, 2), 0);
    for step in 1..=50 {
        proposer.coordinator.observe(Timestamp(step * 100_000_000), WALL);
        proposer.run("APPEND key a", &all[..2]);
        while !proposer.node.sink.sent.is_empty() {
            let (_, bytes) = proposer.node.sink.sent.remove(0);
            let request = decode_request(&bytes);
            if !matches!(request.task, ReplicaTask::CatchUp { base: None, .. }) {
                proposer.answer(all[2], &stage.serve(all[2], &bytes));
                continue;
            }
            let result = ReplicaResult::Refused(ReplicaRefusal::OutOfMemory);
            let refusal = ReplicaResponse { operation: request.operation, result };
            proposer.coordinator.answer(all[2], &refusal, &mut proposer.node);
            copies += 1;
        }
    }
    assert_eq!(copies, 3, "in five seconds, with pauses of one and two");
}

/// A change times out after only the proposer's replica has accepted it. Another proposer has decided without it.
#[test]
fn a_replica_is_brought_only_to_a_cell_that_a_majority_holds() {
    let with_a_failed_change = || {
        let (stage, all @ [n0, n1, n2]) = (stage(), replicas());
        let mut one = Proposer::new(&stage, &all, 2);
        one.run("SETRANGE key 0 a", &[n0, n1]);
        one.take(n2);
        one.propose("SETRANGE key 1 b");
        one.deliver(&[n0]);
        let refusal = stage.serve(n2, &one.take(n2)[0]);
        let mut other = Proposer::new(&stage, &[n1, n2], 3);
        other.propose("SETRANGE key 2 c");
        other.deliver(&[n1, n2]);
        one.coordinator.handle_timeout(Timestamp(2_000_000_000), &mut one.node);
        one.answer(n2, &refusal);
        one.deliver(&[n2]);
        let between = beginnings(&stage);
        other.deliver(&[n1, n2, n2]);
        [between, beginnings(&stage), other.reported()].concat()
    };
    let right = ["ab--", "a---", "a---", "ab--", "a-c-", "a-c-", ":100000"];
    assert_eq!(with_a_failed_change(), right);
    let wrong = with_bug(SeededBug::UnchosenCellCopied, with_a_failed_change);
    assert_eq!(
        wrong[..3],
        ["ab--", "a---", "ab--"],
        "a majority shows readers what no later round has to keep"
    );
}

/// The promise for one change is late. Meanwhile another proposer changes the key, and then a second change arrives.
#[test]
fn a_change_that_keeps_the_value_is_not_answered_from_earlier_promises() {
    let with_a_late_promise = || {
        let (stage, [n0, n1, n2]) = (stage(), replicas());
        let (mut one, mut other) = (Proposer::new(&stage, &[n0, n1], 2), Proposer::new(&stage, &[n2, n1], 3));
        one.propose("SETNX key v");
        one.deliver(&[n0]);
        let promise = stage.serve(n1, &one.take(n1)[0]);
        other.run("GETSET key short", &[n2, n1]);
        other.reported();
        other.run("PEXPIRE key -1", &[n2, n1]);
        one.propose("SETNX key w");
        one.answer(n1, &promise);
        (0..4).for_each(|_| one.deliver(&[n0, n1]));
        [other.reported(), one.reported()].concat()
    };
    differs(with_a_late_promise, &[":1", ":0", ":1"], SeededBug::LateReadCombined, &[":1", ":0", ":0"]);
}
