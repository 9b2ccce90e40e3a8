//! Changes of a part of a long value: the messages that are sent, and their effect at replicas.
//!
//! Invariant: afterwards, all replicas hold the same value, whatever they held before.

use annulus::cluster::replica::Cells;
use annulus::message::peer::{
    Cell, OperationId, ReplicaRefusal, ReplicaRequest, ReplicaResponse, ReplicaResult, ReplicaTask,
};
use annulus::protocol::peer::PeerMessage;
use annulus::seeded_bug::{SeededBug, with_bug};
use annulus::types::{NodeNumber, Timestamp};

use crate::scripted::stage::next_message;
use crate::scripted::stage::{KEY, Sink, Stage, cell, change, coordinator, replicas, view};

const LONG_BYTES: usize = 1 << 20;

/// Length of each pending message to a node, and whether it contains a whole cell.
fn waiting(sink: &Sink, node: NodeNumber) -> Vec<(usize, bool)> {
    let is_whole = |bytes: &[u8]| {
        let message = next_message(bytes).map(|(message, _)| message);
        matches!(
            message,
            Some(PeerMessage::ReplicaRequest(ReplicaRequest {
                task: ReplicaTask::Accept { .. } | ReplicaTask::Repair(_),
                ..
            }))
        )
    };
    let sent = sink.sent.iter().filter(|(to, _)| *to == node);
    sent.map(|(_, bytes)| (bytes.len(), is_whole(bytes))).collect()
}

/// The operation of the last pending request to a node.
fn operation_of(sink: &Sink, node: NodeNumber) -> OperationId {
    let (_, bytes) = sink.sent.iter().rfind(|(to, _)| *to == node).expect("something waits");
    match next_message(bytes) {
        Some((PeerMessage::ReplicaRequest(request), _)) => request.operation,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_byte_of_a_long_value_travels_alone_to_replicas_that_have_the_rest() {
    let stage = Stage::new(3);
    let [n0, n1, n2] = replicas();
    let before = vec![b'-'; LONG_BYTES];
    stage.put(&[n0, n1], KEY, cell(400, &before));
    stage.put(&[n2], KEY, cell(500, &before[1..]));
    let (mut proposer, mut sink) = coordinator(view(n0, &[n0, n1, n2]), 2, 0);
    change(&mut proposer, &mut sink, stage.store(n0), KEY, b"x");
    stage.deliver(&mut proposer, &mut sink, &[n0, n1, n2]);
    for other in [n1, n2] {
        assert!(matches!(waiting(&sink, other)[..], [(..100, false)]), "{:?}", waiting(&sink, other));
    }
    assert!(
        matches!(waiting(&sink, n0)[..], [(LONG_BYTES.., true)]),
        "the node itself has the whole at hand"
    );
    stage.deliver(&mut proposer, &mut sink, &[n2]);
    assert!(matches!(waiting(&sink, n2)[..], [(LONG_BYTES.., true)]), "it lacked the value that was changed");
    let operation = operation_of(&sink, n2);
    let again = ReplicaResponse { operation, result: ReplicaResult::Refused(ReplicaRefusal::NeedsWhole) };
    (0..3).for_each(|_| proposer.answer(n2, &again, &mut sink));
    assert_eq!(waiting(&sink, n2).len(), 1, "the whole is sent once, however often it is asked for");
    stage.deliver(&mut proposer, &mut sink, &[n2, n1, n0]);
    assert_eq!(sink.told, ["told "]);
    let after = [&before[1..], b"x"].concat();
    let holds = |node| {
        let is_after = |cell: Option<Cell<'_>>| cell.is_some_and(|cell| cell.content.value() == after);
        Cells::inspect(stage.store(node), KEY, is_after)
    };
    assert!([n0, n1, n2].into_iter().all(holds));
}

/// One of three replicas is late, and refuses the changed part of a long value. Returns whether all hold the value in
/// the end.
fn a_late_replica_that_refuses(refusal: ReplicaRefusal) -> bool {
    let stage = Stage::new(3);
    let [n0, n1, n2] = replicas();
    let before = vec![b'-'; LONG_BYTES];
    stage.put(&[n0, n1, n2], KEY, cell(400, &before));
    let (mut proposer, mut sink) = coordinator(view(n0, &[n0, n1, n2]), 2, 0);
    change(&mut proposer, &mut sink, stage.store(n0), KEY, b"x");
    stage.deliver(&mut proposer, &mut sink, &[n0, n1, n0, n1]);
    assert_eq!(sink.told, ["told "]);
    assert!(matches!(waiting(&sink, n2)[..], [_, (..100, false)]), "{:?}", waiting(&sink, n2));
    let operation = operation_of(&sink, n2);
    sink.sent.retain(|(to, _)| *to != n2);
    let refusal = ReplicaResponse { operation, result: ReplicaResult::Refused(refusal) };
    (0..3).for_each(|_| proposer.answer(n2, &refusal, &mut sink));
    assert!(waiting(&sink, n2).len() <= 1, "the whole is sent once, however often a part is refused");
    stage.deliver(&mut proposer, &mut sink, &[n2]);
    let after = [&before[1..], b"x"].concat();
    let is_after = |cell: Option<Cell<'_>>| cell.is_some_and(|cell| cell.content.value() == after);
    Cells::inspect(stage.store(n2), KEY, is_after)
}

#[test]
fn a_late_replica_that_cannot_take_a_part_is_sent_the_whole() {
    for refusal in [
        ReplicaRefusal::NeedsWhole,
        ReplicaRefusal::NotPromised,
        ReplicaRefusal::OutOfMemory,
        ReplicaRefusal::Drift,
    ] {
        assert!(a_late_replica_that_refuses(refusal), "{refusal:?}");
        let left = with_bug(SeededBug::RefusedSpliceForgotten, || a_late_replica_that_refuses(refusal));
        assert!(!left, "the seeded bug is found");
    }
}

#[test]
fn a_long_value_is_not_sent_again_while_it_is_on_its_way() {
    let stage = Stage::new(3);
    let [n0, n1, n2] = replicas();
    let before = vec![b'-'; LONG_BYTES];
    stage.put(&[n0], KEY, cell(400, &before));
    let (mut proposer, mut sink) = coordinator(view(n0, &[n0, n1, n2]), 2, 0);
    change(&mut proposer, &mut sink, stage.store(n0), KEY, b"x");
    stage.deliver(&mut proposer, &mut sink, &[n0, n1, n0, n1]);
    assert!(matches!(waiting(&sink, n1)[..], [(LONG_BYTES.., true)]), "it lacked the value that was changed");
    sink.sent.clear();
    sink.moving = true;
    let hedge_after = |times: u64| Timestamp(times * 1_000_000_000);
    proposer.handle_timeout(hedge_after(1), &mut sink);
    assert!(sink.sent.is_empty() && sink.told.is_empty(), "it takes its time, and its client waits");
    sink.moving = false;
    proposer.handle_timeout(hedge_after(2), &mut sink);
    assert!(
        !sink.sent.is_empty() || sink.told == ["unknown"],
        "what is lost is asked for again, or given up"
    );
}

#[test]
fn a_part_is_put_only_into_the_value_that_it_was_changed_in() {
    let [n0, n1, n2] = replicas();
    let first_byte_of_the_stale_one = || {
        let (stage, (mut proposer, mut sink)) = (Stage::new(3), coordinator(view(n0, &replicas()), 2, 0));
        stage.put(&[n0, n1], KEY, cell(400, &[b'+'; 10_000]));
        stage.put(&[n2], KEY, cell(500, &[b'-'; 10_000]));
        change(&mut proposer, &mut sink, stage.store(n0), KEY, b"x");
        stage.deliver(&mut proposer, &mut sink, &[n0, n1, n2, n2, n2, n0, n1]);
        Cells::inspect(stage.store(n2), KEY, |cell| cell.map(|cell| cell.content.value()[0]))
    };
    assert_eq!(first_byte_of_the_stale_one(), Some(b'+'));
    assert_eq!(with_bug(SeededBug::OtherBaseSpliced, first_byte_of_the_stale_one), Some(b'-'));
}
