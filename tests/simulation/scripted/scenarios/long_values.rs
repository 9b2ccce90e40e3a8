//! Cells that a proposer sends in full: to a replica that has refused them, and while they are long on their way.

use annulus::cluster::replica::Cells;
use annulus::message::peer::{OperationId, ReplicaRefusal, ReplicaResponse, ReplicaResult, ReplicaTask};
use annulus::types::{NodeNumber, Timestamp};
use support::seeded_bug::{SeededBug, with_bug};

use crate::scripted::stage::{
    KEY, Sink, Stage, cell, change, coordinator, decode_request, increment, replicas, view,
};

const LONG_BYTES: usize = 1 << 20;

/// Length of each pending message to a node, and whether it contains a whole cell.
fn waiting(sink: &Sink, node: NodeNumber) -> Vec<(usize, bool)> {
    let is_whole = |bytes: &[u8]| {
        matches!(decode_request(bytes).task, ReplicaTask::Accept { .. } | ReplicaTask::Repair(_))
    };
    let sent = sink.sent.iter().filter(|(to, _)| *to == node);
    sent.map(|(_, bytes)| (bytes.len(), is_whole(bytes))).collect()
}

/// The operation of the last pending request to a node.
fn operation_of(sink: &Sink, node: NodeNumber) -> OperationId {
    let (_, bytes) = sink.sent.iter().rfind(|(to, _)| *to == node).expect("something waits");
    decode_request(bytes).operation
}

/// One of three replicas is late, and refuses the acceptance. Returns whether it holds the value in the end.
fn a_late_replica_that_refuses(refusal: ReplicaRefusal) -> bool {
    let stage = Stage::holding(cell(400, b"1"));
    let [n0, n1, n2] = replicas();
    let (mut proposer, mut sink) = coordinator(view(n0, &[n0, n1, n2]), 2, 0);
    increment(&mut proposer, &mut sink, KEY);
    stage.deliver(&mut proposer, &mut sink, &[n0, n1, n0, n1, n0]);
    assert_eq!(sink.reported, ["told 2"]);
    let operation = operation_of(&sink, n2);
    sink.sent.retain(|(to, _)| *to != n2);
    let refusal = ReplicaResponse { operation, result: ReplicaResult::Refused(refusal) };
    (0..3).for_each(|_| proposer.answer(n2, &refusal, &mut sink));
    assert!(waiting(&sink, n2).len() <= 1, "the cell is sent once, however often it is refused");
    stage.deliver(&mut proposer, &mut sink, &[n2]);
    Cells::inspect(stage.store(n2), KEY, |cell| cell.is_some_and(|cell| cell.content.value() == b"2"))
}

#[test]
fn a_late_replica_that_refuses_an_acceptance_gets_a_repair() {
    for refusal in [ReplicaRefusal::NotPromised, ReplicaRefusal::OutOfMemory, ReplicaRefusal::Drift] {
        assert!(a_late_replica_that_refuses(refusal), "{refusal:?}");
        let is_repaired = with_bug(SeededBug::LateRefusalForgotten, || a_late_replica_that_refuses(refusal));
        assert!(!is_repaired, "the seeded bug is found");
    }
}

#[test]
fn a_long_value_is_not_sent_again_while_it_is_on_its_way() {
    let stage = Stage::new(3);
    let [n0, n1, _] = replicas();
    let before = vec![b'-'; LONG_BYTES];
    stage.put(&[n0], KEY, cell(400, &before));
    let (mut proposer, mut sink) = coordinator(view(n0, &[n0, n1]), 2, 0);
    change(&mut proposer, &mut sink, KEY, b"x");
    stage.deliver(&mut proposer, &mut sink, &[n0, n1, n0, n1]);
    assert!(matches!(waiting(&sink, n1)[..], [(LONG_BYTES.., true)]), "it lacked the value that was changed");
    sink.sent.clear();
    sink.moving = true;
    let hedge_after = |times: u64| Timestamp(times * 1_000_000_000);
    proposer.handle_timeout(hedge_after(1), &mut sink);
    assert!(sink.sent.is_empty() && sink.reported.is_empty(), "it takes its time, and its client waits");
    sink.moving = false;
    proposer.handle_timeout(hedge_after(2), &mut sink);
    assert!(
        !sink.sent.is_empty() || sink.reported == ["unknown"],
        "what is lost is asked for again, or given up"
    );
}
