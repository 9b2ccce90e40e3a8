//! Requests whose answers are lost: interleavings in which one is applied twice, or is refused and applied, if a rule
//! is omitted.

use std::sync::Arc;

use annulus::cluster::coordinator::{Action, ClientTag, Coordinator};
use annulus::cluster::replica::ReplicaRole;
use annulus::cluster::view::RoutingView;
use annulus::config::ACCEPT_REPEATED_AFTER;
use annulus::message::peer::{Cell, Content, Proposal, Proposed};
use annulus::types::{Epoch, Level, NodeNumber, Stamp, Timestamp, Version, WallTime, WriterId};
use support::seeded_bug::SeededBug;

use crate::MS;
use crate::panics::unless_asserted;
use crate::scripted::stage::{
    FAR, KEY, Sink, Stage, WALL, begin, cell, coordinator, decode_answer, differs, increment, is_acceptance,
    plain_cell, proposal_of, propose, put, replicas, ring, view, write_above,
};

#[test]
fn a_write_is_not_refused_while_an_earlier_copy_may_arrive() {
    let [n0, ..] = replicas();
    let refuse_the_second_copy = || {
        let (stage, view) = (Stage::new(3), || RoutingView::new(Epoch(1), ring(3, 1), FAR, [n0]));
        let (mut writer, mut written) = coordinator(view(), 2, 0);
        begin((&mut writer, &mut written), KEY, Level::Quorum, put(b"1"));
        let (_, first) = written.sent.remove(0);
        writer.handle_timeout(Timestamp(20 * MS), &mut written);
        stage.store(n0).memory().set_bytes_max(Some(1));
        stage.deliver(&mut writer, &mut written, &[n0]);
        stage.store(n0).memory().set_bytes_max(None);
        stage.serve(n0, &first);
        [written.reported, stage.read(view(), KEY, 0)].concat()
    };
    differs(
        refuse_the_second_copy,
        &["unknown", "reads 1"],
        SeededBug::CopiesForgotten,
        &["refused", "reads 1"],
    );
}

#[test]
fn a_change_is_not_forwarded_again_when_the_link_to_its_proposer_breaks() {
    let [n0, n1, n2] = replicas();
    let lose_the_answer = || {
        let (stage, (mut node, mut reported)) = (Stage::new(3), coordinator(view(FAR, &replicas()), 2, 0));
        begin((&mut node, &mut reported), KEY, Level::Linearizable, Action::Change { change: b"+" });
        for writer in 3..5 {
            let (mut proposer, mut sink) = coordinator(view(n0, &replicas()), writer, (10 * writer).into());
            stage.hand_on((&mut node, &mut reported), n0, (&mut proposer, &mut sink));
            stage.deliver(&mut proposer, &mut sink, &replicas().repeat(3));
            node.link_lost(n0, &mut reported);
        }
        stage.read(view(n1, &[n2]), KEY, 60)
    };
    differs(lose_the_answer, &["reads 1"], SeededBug::ChangesRepeated, &["reads 2"]);
}

/// Lets a proposer talk to these replicas only, until it asks for an acceptance or has nothing more to say.
fn until_accepting(
    stage: &Stage,
    proposer: &mut Coordinator,
    sink: &mut Sink,
    now_ms: &mut u64,
    nodes: &[NodeNumber],
) {
    for _ in 0..20 {
        sink.sent.retain(|(to, _)| nodes.contains(to));
        for node in nodes {
            if sink.asks_to_accept() {
                return;
            }
            stage.deliver(proposer, sink, &[*node]);
        }
        if sink.sent.is_empty() {
            *now_ms += 11;
            proposer.handle_timeout(Timestamp(*now_ms * MS), sink);
        }
    }
}

#[test]
fn a_proposer_knows_each_of_its_attempts() {
    let [n0, n1, n2] = replicas();
    let find_the_first_attempt = || {
        let (stage, (mut proposer, mut reported)) = (Stage::new(3), coordinator(view(n0, &replicas()), 2, 0));
        let now_ms = &mut 0;
        stage.put(&replicas(), KEY, cell(400, b"0"));
        increment(&mut proposer, &mut reported, KEY);
        println!("the first attempt is accepted at n2 only");
        stage.deliver(&mut proposer, &mut reported, &replicas());
        stage.promise(&[n0, n1], 10);
        stage.deliver(&mut proposer, &mut reported, &[n2, n0, n1]);
        println!(
            "the second one, which n0 and n1 have promised, is accepted nowhere; its proposer cannot know that"
        );
        until_accepting(&stage, &mut proposer, &mut reported, now_ms, &[n0, n1]);
        stage.promise(&[n0, n1], 100);
        *now_ms += 1 + ACCEPT_REPEATED_AFTER.as_millis() as u64;
        proposer.handle_timeout(Timestamp(*now_ms * MS), &mut reported);
        stage.deliver(&mut proposer, &mut reported, &[n0, n1]);
        println!("the third round hears n2");
        until_accepting(&stage, &mut proposer, &mut reported, now_ms, &[n2, n0]);
        stage.deliver(&mut proposer, &mut reported, &[n2, n0].repeat(2));
        reported.reported
    };
    differs(find_the_first_attempt, &["told 1"], SeededBug::LastRoundRemembered, &["told 2"]);
    differs(find_the_first_attempt, &["told 1"], SeededBug::LostRoundsForgotten, &["told 2"]);
    differs(find_the_first_attempt, &["told 1"], SeededBug::RefusalOfOneSuffices, &["told 2"]);
}

/// Has an increment of 0 accepted at some replicas, and then another proposer's 7 at those of `replaced`. The proposer
/// learns of a new epoch before it gets their answers. Returns the stage, and the proposer with these answers handled.
fn accept_before_an_epoch(accepting: &[NodeNumber], replaced: &[NodeNumber]) -> (Stage, Coordinator, Sink) {
    let [n0, n1, _] = replicas();
    let (mut stage, (mut proposer, mut reported)) = (Stage::new(3), coordinator(view(n0, &replicas()), 2, 0));
    stage.put(&replicas(), KEY, cell(400, b"0"));
    increment(&mut proposer, &mut reported, KEY);
    stage.deliver(&mut proposer, &mut reported, &[n0, n1]);
    let is_accepted = |(to, bytes): &(NodeNumber, Vec<u8>)| accepting.contains(to) && is_acceptance(bytes);
    let answers: Vec<_> = reported
        .sent
        .drain(..)
        .filter(is_accepted)
        .map(|(to, bytes)| (to, stage.serve(to, &bytes)))
        .collect();
    assert_eq!(answers.len(), accepting.len());
    let writer = WriterId::new(9, 0).expect("few").of_ballots();
    let version = Version { stamp: Stamp::at(WallTime(WALL.0 + 10)), writer };
    stage.put(replaced, KEY, Cell { version, ..cell(0, b"7") });
    let mut next = view(n0, &replicas());
    (next.epoch, stage.epoch) = (Epoch(2), Epoch(2));
    proposer.observe(Timestamp(2), WallTime(WALL.0 + 20));
    proposer.adopt(Arc::new(next), &mut reported);
    answers.iter().for_each(|(from, bytes)| proposer.answer(*from, &decode_answer(bytes), &mut reported));
    (stage, proposer, reported)
}

#[test]
fn acceptances_that_arrive_in_the_next_epoch_count_with_each_other() {
    let [n0, n1, _] = replicas();
    let count = |accepting: &[NodeNumber]| {
        let (stage, mut proposer, mut reported) = accept_before_an_epoch(accepting, &replicas());
        stage.deliver(&mut proposer, &mut reported, &replicas().repeat(3));
        reported.reported
    };
    differs(|| count(&[n0, n1]), &["told 1"], SeededBug::AcceptancesEndWithTheEpoch, &["unknown"]);
    differs(|| count(&[n1]), &["unknown"], SeededBug::FormerMinorityCounts, &["told 1"]);
}

#[test]
fn a_change_that_a_majority_has_accepted_is_done_when_the_epoch_ends_before_the_forwarding_node_replies() {
    let [n0, n1, n2] = replicas();
    let interrupt = || {
        let (mut stage, (mut proposer, mut reported)) =
            (Stage::new(3), coordinator(view(n0, &replicas()), 2, 0));
        let proposal = proposal_of(KEY, Proposed::Change(b"+"));
        proposer.propose(ClientTag(0), Some(n1), stage.store(n0).hash(KEY), &proposal, &mut reported);
        stage.deliver(&mut proposer, &mut reported, &[n0, n1, n0, n2]);
        assert!(reported.reported.is_empty(), "the reply is left to n1");
        stage.put(&replicas(), KEY, plain_cell(WallTime(WALL.0 + 10), b"7"));
        let mut next = view(n0, &replicas());
        (next.epoch, stage.epoch) = (Epoch(2), Epoch(2));
        proposer.observe(Timestamp(2), WallTime(WALL.0 + 20));
        proposer.adopt(Arc::new(next), &mut reported);
        stage.deliver(&mut proposer, &mut reported, &replicas().repeat(4));
        reported.reported
    };
    differs(interrupt, &["told 1"], SeededBug::ChosenRoundStartsOver, &["unknown"]);
}

#[test]
fn a_higher_cell_at_one_replica_does_not_hide_an_attempt() {
    let [n0, n1, n2] = replicas();
    let prepare_again = || {
        let (stage, mut proposer, mut reported) = accept_before_an_epoch(&[], &[n1]);
        stage.deliver(&mut proposer, &mut reported, &[n1, n0, n2].repeat(3));
        reported.reported
    };
    differs(prepare_again, &["told 1"], SeededBug::OneReplicaHidesAttempt, &["unknown"]);
}

#[test]
fn a_proposed_write_counts_as_made_before_a_plain_write_that_has_replaced_it() {
    let [n0, n1, _] = replicas();
    let replace_by = |writer: WriterId| {
        let (stage, (mut proposer, mut reported)) = (Stage::new(3), coordinator(view(n0, &[n0, n1]), 2, 0));
        propose(&mut proposer, &mut reported, KEY, write_above(Version::default(), b"1"));
        stage.deliver(&mut proposer, &mut reported, &[n0, n1]);
        println!("n1 accepts the write, and then all get another cell");
        stage.deliver(&mut proposer, &mut reported, &[n1]);
        let version = Version { stamp: Stamp::at(WallTime(WALL.0 + 2_000)), writer };
        let later = Stage { wall: WallTime(WALL.0 + 2_000), ..stage };
        later.put(&replicas(), KEY, Cell { version, ..cell(0, b"7") });
        proposer.observe(Timestamp(2), WallTime(later.wall.0 + 1));
        later.deliver(&mut proposer, &mut reported, &replicas().repeat(6));
        [reported.reported, later.read(view(n0, &replicas()), KEY, 2_000)].concat()
    };
    let plain = WriterId::new(9, 0).expect("few");
    let (done, unknown) = (["written", "reads 7"], ["unknown", "reads 7"]);
    differs(|| replace_by(plain), &done, SeededBug::OvertakenWritesRepeated, &["written", "reads 1"]);
    differs(|| replace_by(plain.of_ballots()), &unknown, SeededBug::ChangeOvertakesWrites, &done);
}

#[test]
fn a_write_under_an_earlier_promise_counts_as_replaced_only_if_a_majority_lacked_the_plain_write() {
    let [n0, n1, n2] = replicas();
    let replace_at = |holders: &[NodeNumber]| {
        let (stage, (mut proposer, mut reported)) = (Stage::new(3), coordinator(view(n0, &replicas()), 2, 0));
        increment(&mut proposer, &mut reported, KEY);
        stage.deliver(&mut proposer, &mut reported, &replicas().repeat(3));
        propose(&mut proposer, &mut reported, KEY, write_above(Version::default(), b"5"));
        assert!(reported.asks_to_accept(), "the ballot came with the last acceptance");
        println!("only n0 accepts the write, and then some get a plain one");
        stage.promise(&[n1, n2], 10);
        stage.deliver(&mut proposer, &mut reported, &[n0, n1, n2]);
        let wall = WallTime(WALL.0 + 2_000);
        let later = Stage { wall, ..stage };
        later.put(holders, KEY, plain_cell(wall, b"7"));
        proposer.observe(Timestamp(2), WallTime(wall.0 + 1));
        later.deliver(&mut proposer, &mut reported, &[n1, n0, n2].repeat(6));
        [reported.reported, later.read(view(n0, &replicas()), KEY, 2_001)].concat()
    };
    let [replaced, repeated] = ["reads 7", "reads 5"].map(|last| ["told 1", "written", last]);
    differs(|| replace_at(&[n0, n2]), &replaced, SeededBug::LaterAnswersPrepareNothing, &repeated);
    differs(|| replace_at(&[n1, n2]), &repeated, SeededBug::OneAnswerPrepares, &replaced);
    differs(
        || replace_at(&[n1, n2]),
        &repeated,
        SeededBug::ReplacedWritesUnknown,
        &["told 1", "unknown", "reads 7"],
    );
}

#[test]
fn answers_of_two_epochs_show_together_that_a_majority_lacked_the_plain_write() {
    let [n0, n1, n2] = replicas();
    let replace_in = |epoch: Epoch| {
        let (stage, (mut proposer, mut reported)) = (Stage::new(3), coordinator(view(n0, &replicas()), 2, 0));
        increment(&mut proposer, &mut reported, KEY);
        stage.deliver(&mut proposer, &mut reported, &replicas().repeat(3));
        propose(&mut proposer, &mut reported, KEY, write_above(Version::default(), b"5"));
        println!("only n0 accepts the write before the epoch ends, and then two get a plain one");
        stage.deliver(&mut proposer, &mut reported, &[n0]);
        let wall = WallTime(WALL.0 + 2_000);
        let (later, mut next) = (Stage { wall, epoch, ..stage }, view(n0, &replicas()));
        later.put(&[n0, n2], KEY, plain_cell(wall, b"7"));
        next.epoch = epoch;
        proposer.observe(Timestamp(2), WallTime(wall.0 + 1));
        proposer.adopt(Arc::new(next.clone()), &mut reported);
        later.deliver(&mut proposer, &mut reported, &[n1, n0, n2].repeat(6));
        [reported.reported, later.read(next, KEY, 2_001)].concat()
    };
    let [replaced, repeated] = ["reads 7", "reads 5"].map(|last| ["told 1", "written", last]);
    differs(|| replace_in(Epoch(2)), &replaced, SeededBug::ShownEndsWithTheEpoch, &repeated);
    assert_eq!(replace_in(Epoch(3)), repeated, "other nodes may have had the key in between");
}

#[test]
fn a_lock_at_a_majority_does_not_hide_the_attempt_of_a_write_that_has_replaced_it_at_one_replica() {
    let [n0, n1, n2] = replicas();
    let replace_a_lock = || {
        let (stage, (mut proposer, mut reported)) = (Stage::new(3), coordinator(view(n0, &replicas()), 2, 0));
        let locked = Content::string(&[0; 64], Some(WallTime::LOCKED));
        stage.put(&[n0, n1], KEY, Cell { content: locked, ..cell(400, b"") });
        stage.put(&[n2], KEY, cell(300, b"5"));
        propose(&mut proposer, &mut reported, KEY, write_above(cell(300, b"").version, b"5"));
        stage.deliver(&mut proposer, &mut reported, &[n0, n2, n2]);
        println!("only n2 accepts the write, and answers last in the next round");
        stage.promise(&[n0, n1], 10);
        stage.deliver(&mut proposer, &mut reported, &[n2]);
        stage.deliver(&mut proposer, &mut reported, &[n0, n1, n0, n1, n2].repeat(8));
        reported.reported
    };
    differs(replace_a_lock, &["written"], SeededBug::LockHidesAttempt, &["unknown"]);
}

#[test]
fn a_proposer_that_keeps_losing_rests_for_a_quarter_of_the_timeout_at_most() {
    let [n0, ..] = replicas();
    let longest_rest = || {
        let (stage, (mut proposer, mut reported)) = (Stage::new(3), coordinator(view(n0, &replicas()), 2, 0));
        increment(&mut proposer, &mut reported, KEY);
        let (mut ahead_ms, mut rests) = (0, String::new());
        for now_ms in (130..1_000).step_by(130) {
            while !reported.sent.is_empty() {
                ahead_ms += 5;
                stage.promise(&replicas(), ahead_ms);
                for (to, bytes) in std::mem::take(&mut reported.sent) {
                    proposer.answer(to, &decode_answer(&stage.serve(to, &bytes)), &mut reported);
                }
            }
            proposer.handle_timeout(Timestamp(now_ms * MS), &mut reported);
            rests.push(if reported.sent.is_empty() { 'z' } else { ' ' });
        }
        vec![if rests.contains("zz") { "long" } else { "short" }.to_owned()]
    };
    differs(longest_rest, &["short"], SeededBug::RestsWithoutBound, &["long"]);
}

#[test]
fn a_first_change_that_an_epoch_interrupts_is_repeated_although_a_read_had_its_ballot_promised_long_ago() {
    let interrupt = || {
        let nodes = [1, 2, 3, 4, 5].map(NodeNumber);
        let view = |epoch| RoutingView::new(epoch, ring(5, 5), nodes[0], nodes);
        let (stage, (mut proposer, mut reported)) = (Stage::new(5), coordinator(view(Epoch(1)), 2, 0));
        propose(&mut proposer, &mut reported, KEY, Proposed::Confirm);
        stage.deliver(&mut proposer, &mut reported, &nodes.repeat(2));
        let mut later = Stage { wall: WallTime(WALL.0 + 2_000), ..stage };
        proposer.observe(Timestamp(2_000 * MS), later.wall);
        increment(&mut proposer, &mut reported, KEY);
        until_accepting(&later, &mut proposer, &mut reported, &mut 2_000, &nodes);
        reported.sent.clear();
        later.epoch = Epoch(2);
        proposer.adopt(Arc::new(view(later.epoch)), &mut reported);
        later.deliver(&mut proposer, &mut reported, &nodes.repeat(3));
        reported.reported.split_off(1)
    };
    differs(interrupt, &["told 1"], SeededBug::OldPromiseForAbsence, &["unknown"]);
}

/// The replicas that are `behind` do not serve an acceptance, because they are in this `state`. Then all catch up and
/// get a plain write. The `quick` ones refuse the acceptance before the proposer's timer, and the others after it.
fn decline_and_refuse(
    behind: &[NodeNumber],
    state: (Epoch, ReplicaRole),
    quick: &[NodeNumber],
) -> Vec<String> {
    let [n0, n1, _] = replicas();
    let mut ahead = view(n0, &replicas());
    ahead.epoch = Epoch(2);
    let (mut stage, (mut proposer, mut reported)) = (Stage::new(3), coordinator(ahead, 2, 0));
    stage.put(&replicas(), KEY, cell(400, b"0"));
    stage.epoch = Epoch(2);
    increment(&mut proposer, &mut reported, KEY);
    stage.deliver(&mut proposer, &mut reported, &[n0, n1]);
    assert!(reported.asks_to_accept());
    (stage.epoch, stage.role) = state;
    stage.deliver(&mut proposer, &mut reported, &behind.repeat(2));
    let wall = WallTime(WALL.0 + 20);
    (stage.epoch, stage.role, stage.wall) = (Epoch(2), ReplicaRole::Active, wall);
    stage.put(&replicas(), KEY, plain_cell(wall, b"7"));
    proposer.observe(Timestamp(21 * MS), WallTime(wall.0 + 1));
    stage.deliver(&mut proposer, &mut reported, quick);
    proposer.handle_timeout(Timestamp(21 * MS), &mut reported);
    stage.deliver(&mut proposer, &mut reported, &replicas().repeat(6));
    reported.reported
}

fn put_off_and_refuse(behind: &[NodeNumber], quick: &[NodeNumber]) -> Vec<String> {
    decline_and_refuse(behind, (Epoch(1), ReplicaRole::Active), quick)
}

#[test]
fn a_change_that_replicas_have_put_off_and_then_refused_is_evaluated_again() {
    let [n0, n1, n2] = replicas();
    differs(|| put_off_and_refuse(&replicas(), &[]), &["told 8"], SeededBug::UnservedMayAccept, &["unknown"]);
    differs(|| put_off_and_refuse(&[n1, n2], &[n0]), &["told 8"], SeededBug::UnservedMayAccept, &["unknown"]);
}

#[test]
fn a_change_is_evaluated_again_if_a_slow_replica_refuses_both_its_copies() {
    let [n0, n1, _] = replicas();
    let one_is_slow = || put_off_and_refuse(&[n0, n1], &[]);
    differs(one_is_slow, &["told 8"], SeededBug::RepeatedRoundProvesNothing, &["unknown"]);
}

#[test]
fn a_change_that_one_replica_has_not_served_and_the_others_have_refused_is_evaluated_again() {
    let [n0, n1, n2] = replicas();
    let most_refuse = || put_off_and_refuse(&[n2], &[n0, n1]);
    differs(most_refuse, &["told 8"], SeededBug::UnservedMayAccept, &["unknown"]);
    let one_is_starting = || decline_and_refuse(&[n2], (Epoch(2), ReplicaRole::Absent), &[n0, n1]);
    differs(one_is_starting, &["told 8"], SeededBug::UnservedMayAccept, &["unknown"]);
}

#[test]
fn a_former_proposer_passes_on_a_write_of_which_replicas_have_copies() {
    let [_, n1, n2] = replicas();
    let hand_over = || {
        let (mut stage, (mut deputy, mut reported)) = (Stage::new(3), coordinator(view(n1, &[n1, n2]), 2, 0));
        increment(&mut deputy, &mut reported, KEY);
        propose(&mut deputy, &mut reported, KEY, write_above(cell(400, b"1").version, b"1"));
        let mut next = view(n1, &replicas());
        (next.epoch, stage.epoch) = (Epoch(2), Epoch(2));
        deputy.expect_handover(Timestamp(1));
        deputy.adopt(Arc::new(next), &mut reported);
        stage.deliver(&mut deputy, &mut reported, &replicas().repeat(4));
        vec![format!("passes on {}", reported.proposed.len())]
    };
    differs(hand_over, &["passes on 1"], SeededBug::FormerProposerKeepsWrites, &["passes on 0"]);
}

#[test]
fn a_former_proposer_lets_a_write_that_it_keeps_wait_for_a_lock() {
    let [_, n1, n2] = replicas();
    let hand_over = || {
        let (mut stage, (mut deputy, mut reported)) = (Stage::new(3), coordinator(view(n1, &[n1, n2]), 2, 0));
        stage.syncs_at_once = true;
        let written = cell(400, b"1");
        stage.put(&replicas(), KEY, written);
        increment(&mut deputy, &mut reported, KEY);
        stage.deliver(&mut deputy, &mut reported, &[n1, n2].repeat(2));
        let version = Version { stamp: Stamp::at(WallTime(WALL.0 + 1)), writer: WriterId(9).of_ballots() };
        stage.put(&replicas(), KEY, Cell { version, content: Content::string(b"2", Some(WallTime::LOCKED)) });
        // Only the deputy knows that the increment has built on this write, which still needs a round for the disks.
        let proposed = Proposed::Write { content: written.content, above: written.version };
        let proposal = Proposal { durable: true, ..proposal_of(KEY, proposed) };
        deputy.propose(ClientTag(0), None, stage.store(n1).hash(KEY), &proposal, &mut reported);
        let mut next = view(n1, &replicas());
        (next.epoch, stage.epoch) = (Epoch(2), Epoch(2));
        deputy.expect_handover(Timestamp(1));
        deputy.adopt(Arc::new(next), &mut reported);
        stage.deliver(&mut deputy, &mut reported, &replicas().repeat(4));
        reported
            .reported
            .push(format!("{} messages while it waits", reported.sent.len() + reported.proposed.len()));
        let unlocked = Version { stamp: Stamp::at(WallTime(WALL.0 + 50)), ..version };
        stage.put(&replicas(), KEY, Cell { version: unlocked, content: Content::string(b"3", None) });
        let due = deputy.next_timeout().expect("a request waits");
        deputy.observe(due, WallTime(WALL.0 + 100));
        deputy.handle_timeout(due, &mut reported);
        stage.deliver(&mut deputy, &mut reported, &replicas().repeat(4));
        reported.reported
    };
    // An assertion stops a proposer that would go round without end.
    let watched = || unless_asserted("shortens the queue", hand_over).unwrap_or_else(|| vec!["spins".into()]);
    let right = ["told 2", "0 messages while it waits", "written"];
    differs(watched, &right, SeededBug::KeptRequestUnparked, &["spins"]);
}
