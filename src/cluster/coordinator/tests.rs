//! What replies of a coordinator may claim, whatever the network does.

mod world;

use std::num::NonZeroUsize;
use std::sync::Arc;

use super::*;
use crate::coordinator::effects::KeyReply;
use annulus_core::types::{Epoch, KeyHash, RequestContext, Stamp, Version, WriterId, Zone};
use annulus_protocol::message::peer::{Cell, Content, Proposal, Proposed, ReplicaTask};
use annulus_protocol::ring::{Member, Ring};
use world::{NODES, World, check};

fn ask_at(level: Level, action: Action<'_>) -> Ask<'_> {
    Ask { client: ClientTag(1), key: b"k", hash: KeyHash(1), context: RequestContext::at(level), action }
}

#[test]
fn quorum_reads_see_what_was_done_before_and_never_go_back() {
    let mut done = 0;
    for seed in 0..600 {
        let mut world = World::new(seed, [0, 3, 12][seed as usize % 3]);
        world.run(60, Level::Quorum);
        check(&world.reported, seed);
        done += world.reported.iter().filter(|reported| reported.done.is_some()).count();
        if seed % 3 == 0 {
            assert!(
                world.reported.iter().all(|reported| reported.done.is_some()),
                "seed {seed}: nothing was lost"
            );
        }
    }
    assert!(done > 30_000, "{done} of 36000 were done");
}

#[test]
fn whoever_has_answered_all_has_nothing_under_way() {
    for seed in 0..50 {
        let mut world = World::new(seed, 8);
        world.run(40, Level::All);
        check(&world.reported, seed);
        while !world.is_quiet() {
            world.deliver();
        }
        // Repairs after a reply end at the deadline at the latest.
        world.step += 20_000;
        let now = world.now();
        for node in 0..NODES {
            world.with(node, |coordinator, out| {
                coordinator.handle_timeout(now, &mut |effect: Effect<'_>| out(effect));
            });
            assert_eq!(world.coordinators[node].under_way(), 0, "seed {seed}");
        }
    }
}

#[test]
fn an_operation_that_cannot_be_done_is_refused_and_one_that_may_have_been_is_unknown() {
    let mut world = World::new(1, 0);
    let mut outcomes = Vec::new();
    let mut view = (*world.coordinators[0].common.view).clone();
    view.set_reachable(NodeNumber(1), false);
    view.set_reachable(NodeNumber(2), false);
    let coordinator = &mut world.coordinators[0];
    let put = Action::Put { value: &[0; 8], expires_at: None };
    let ask = ask_at(Level::Quorum, put);
    let mut keep = |effect: Effect<'_>| {
        if let Effect::Reply { outcome, .. } = effect {
            outcomes.push(match outcome {
                Err(Failure::Refused(cause)) => Some(cause),
                _ => None,
            });
        }
    };
    // No replica answers before the deadline, but one may have applied the write.
    coordinator.begin(Timestamp(0), &ask, &mut keep);
    coordinator.handle_timeout(Timestamp(2_000_000_000), &mut keep);
    // A majority is not even reachable.
    coordinator.adopt(Arc::new(view), &mut keep);
    coordinator.begin(Timestamp(0), &ask, &mut keep);
    let linearizable = Ask { context: RequestContext::at(Level::Linearizable), ..ask };
    coordinator.begin(Timestamp(0), &linearizable, &mut keep);
    assert_eq!(outcomes, [None, Some(Cause::TooFewReachable), Some(Cause::NotAChange)]);
}

#[test]
fn the_owner_proposes_that_answers_and_misses_the_fewest() {
    let numbers = || (0..4).map(NodeNumber);
    let member = |node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 8 };
    let members: Vec<Member> = numbers().map(member).collect();
    let ring = Arc::new(Ring::new(&members, NonZeroUsize::new(3).expect("not zero"), 1));
    let token = KeyHash(1).token();
    let [first, second, third] = *ring.preference_list(token) else { panic!("there are three owners") };
    let other = numbers().find(|node| ![first, second, third].contains(node)).expect("one owns nothing");
    let proposer = |apart: &[(NodeNumber, NodeNumber)], silent: &[NodeNumber]| {
        let mut view = RoutingView::new(Epoch(1), Arc::clone(&ring), other, numbers());
        view.set_apart(apart.iter().copied());
        silent.iter().for_each(|node| view.set_silent(*node, true));
        Replicas::of(&view, token).proposer(&view)
    };
    assert_eq!(proposer(&[], &[]), Some(first));
    assert_eq!(proposer(&[(first, second)], &[]), Some(third));
    assert_eq!(proposer(&[(second, third)], &[]), Some(first));
    // The node that misses the first would choose the second.
    assert_eq!(proposer(&[(first, other)], &[]), Some(second));
    assert_eq!(proposer(&[(first, other), (second, third)], &[]), Some(first), "owners matter more");
    assert_eq!(proposer(&[(first, second)], &[third]), Some(first));
    assert_eq!(proposer(&[], &[first, second, third]), Some(first));
}

#[test]
fn a_change_forwarded_to_a_node_that_stands_still_has_no_known_outcome() {
    let mut world = World::new(1, 0);
    let mut outcomes = Vec::new();
    let mut asked = Vec::new();
    let coordinator = &mut world.coordinators[0];
    let mut hashes = (0..1_000).map(|number| KeyHash(number << 54));
    let hash = hashes.find(|hash| coordinator.proposer_of(*hash) == Some(NodeNumber(1)));
    let change = Action::Change { change: &[1] };
    let ask = Ask {
        client: ClientTag(1),
        key: b"k",
        hash: hash.expect("it proposes for some"),
        // A durable change is forwarded without a report of the local replica.
        context: RequestContext::at(Level::Linearizable).with(None, true),
        action: change,
    };
    let mut keep = |effect: Effect<'_>| match effect {
        Effect::Propose { to, .. } => asked.push(to),
        Effect::Reply { outcome, .. } => outcomes.push(matches!(outcome, Err(Failure::Unknown(_)))),
        _ => {}
    };
    let mut view = (*coordinator.common.view).clone();
    view.set_silent(NodeNumber(1), true);
    coordinator.begin(Timestamp(0), &ask, &mut keep);
    coordinator.adopt(Arc::new(view), &mut keep);
    coordinator.node_silent(NodeNumber(1), &mut keep);
    // It is not asked again, because it may still propose the change.
    assert_eq!((outcomes, asked), (vec![true], vec![NodeNumber(1)]));
    assert_ne!(coordinator.proposer_of(ask.hash), Some(NodeNumber(1)));
}

#[test]
fn a_level_waits_for_as_few_as_it_takes_and_the_others_may_be_told_later() {
    let waiting = |level: Level| {
        let mut world = World::new(1, 0);
        let mut sent = Vec::new();
        let put = Action::Put { value: &[0; 8], expires_at: None };
        let ask = ask_at(level, put);
        let mut keep = |effect: Effect<'_>| {
            if let Effect::Send { to, may_wait, .. } = effect {
                sent.push((to.0, may_wait));
            }
        };
        let coordinator = &mut world.coordinators[0];
        coordinator.begin(Timestamp(0), &ask, &mut keep);
        // All silent replicas are asked again.
        coordinator.handle_timeout(Timestamp(20_000_000), &mut keep);
        let late: Vec<_> = sent.iter().map(|(_, may_wait)| *may_wait).collect();
        late
    };
    let at_quorum = waiting(Level::Quorum);
    assert_eq!(at_quorum[..2].iter().filter(|may_wait| **may_wait).count(), 1, "{at_quorum:?}");
    assert_eq!(at_quorum[2..], [false, false]);
    assert_eq!(waiting(Level::All), [false; 4]);
    assert!(
        !waiting(Level::One).contains(&true),
        "what one replica has taken alone is not kept from the others"
    );
}

#[test]
fn what_is_written_back_while_a_key_moves_has_the_bytes_of_its_version() {
    let ring = |node: u16| {
        let node = NodeNumber(node);
        let member = Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 8 };
        Arc::new(Ring::new(&[member], NonZeroUsize::MIN, 1))
    };
    let mut view = RoutingView::new(Epoch(1), ring(0), NodeNumber(0), (0..2).map(NodeNumber));
    view.next_ring = Some(ring(1));
    let config = CoordinatorConfig::default();
    let mut coordinator = Coordinator::new(Arc::new(view), HybridClock::new(WriterId(0)), config, 1);
    coordinator.observe(Timestamp(0), WallTime(1_000));
    let cell = |stamp, value, expires_at| {
        let version = Version { stamp: Stamp(stamp), writer: WriterId(1) };
        Cell { version, content: Content::string(value, expires_at) }
    };
    // The newer cell has expired by this node's clock, and perhaps not by others'.
    let older = cell(1, b"older", None);
    let newer = cell(2, b"newer", Some(WallTime(999)));
    let ask = ask_at(Level::One, Action::Get);
    let mut asked = Vec::new();
    let mut written = 0;
    coordinator.begin(Timestamp(0), &ask, &mut |effect: Effect<'_>| {
        if let Effect::Send { to, request, .. } = effect {
            asked.push((to, request.operation, matches!(request.task, ReplicaTask::Read)));
        }
    });
    while let Some((from, operation, whole)) = asked.pop() {
        let held = if from == NodeNumber(0) { older } else { newer };
        let result = if whole {
            ReplicaResult::Cell(Some(held))
        } else {
            ReplicaResult::Summary(Some(held.summary()))
        };
        coordinator.answer(from, &ReplicaResponse { operation, result }, &mut |effect: Effect<'_>| {
            let Effect::Send { to, request, .. } = effect else { return };
            match request.task {
                ReplicaTask::Repair(cell) => {
                    assert_eq!(cell, newer);
                    written += 1;
                }
                task => asked.push((to, request.operation, matches!(task, ReplicaTask::Read))),
            }
        });
    }
    assert_eq!(written, 1, "the old owner lacks it");
}

#[test]
fn who_came_back_without_its_data_is_told_what_another_has_applied_and_counts_for_nothing() {
    let mut world = World::new(1, 0);
    let mut view = (*world.coordinators[0].common.view).clone();
    view.set_recovering([NodeNumber(2)]);
    let mut sent = Vec::new();
    let mut replies = 0;
    let mut keep = |effect: Effect<'_>| match effect {
        Effect::Send { to, request, .. } => sent.push((to.0, request.operation)),
        Effect::Reply { outcome, .. } => {
            assert!(matches!(outcome, Ok(KeyReply::Written { .. })), "{outcome:?}");
            replies += 1;
        }
        _ => unreachable!("nothing is agreed on here"),
    };
    let coordinator = &mut world.coordinators[0];
    coordinator.adopt(Arc::new(view), &mut keep);
    let put = Action::Put { value: &[0; 8], expires_at: None };
    let ask = ask_at(Level::Quorum, put);
    coordinator.begin(Timestamp(0), &ask, &mut keep);
    assert_eq!(sent.iter().map(|(to, _)| *to).collect::<Vec<_>>(), [1], "a write that is refused is nowhere");
    let operation = sent[0].1;
    let applied = ReplicaResponse { operation, result: ReplicaResult::Applied { existed: false } };
    let mut keep = |effect: Effect<'_>| match effect {
        Effect::Send { to, .. } => sent.push((to.0, operation)),
        _ => replies += 1,
    };
    coordinator.answer(NodeNumber(1), &applied, &mut keep);
    coordinator.answer(NodeNumber(2), &applied, &mut keep);
    assert_eq!((sent.iter().map(|(to, _)| *to).collect::<Vec<_>>(), replies), (vec![1, 0, 2], 0));
    let mut keep = |effect: Effect<'_>| {
        let Effect::Reply { outcome, .. } = effect else { return };
        assert!(matches!(outcome, Ok(KeyReply::Written { .. })), "{outcome:?}");
        replies += 1;
    };
    coordinator.answer(NodeNumber(0), &applied, &mut keep);
    assert_eq!(replies, 1, "two that count have applied it");
}

#[test]
fn changes_that_wait_are_refused_beyond_their_bytes_whatever_their_number() {
    const BYTES: usize = 1 << 20;
    let mut world = World::new(1, 0);
    let coordinator = &mut world.coordinators[0];
    coordinator.common.config.proposed_bytes_max = 3 * BYTES + BYTES / 2;
    let mut refused = 0;
    let mut keep = |effect: Effect<'_>| match effect {
        Effect::Reply { outcome: Err(Failure::Refused(cause)), .. } => {
            assert_eq!(cause, Cause::TooManyOperations);
            refused += 1;
        }
        Effect::Send { .. } => {}
        other => unreachable!("{other:?}"),
    };
    let mut propose = |bytes: usize| {
        let change = vec![0; bytes];
        let proposal = Proposal::example(0, Proposed::Change(&change));
        coordinator.propose(ClientTag(1), None, KeyHash(1), &proposal, &mut keep);
        coordinator.proposed_bytes()
    };
    assert_eq!(propose(8 * BYTES), 8 * BYTES, "the first is taken on however long it is");
    assert_eq!(propose(1), 8 * BYTES);
    assert_eq!(refused, 1);
}

#[test]
fn a_change_that_runs_out_of_time_while_it_waits_takes_no_room_afterwards() {
    let mut world = World::new(1, 0);
    let coordinator = &mut world.coordinators[0];
    let mut reported = 0;
    let mut keep = |effect: Effect<'_>| reported += usize::from(matches!(effect, Effect::Reply { .. }));
    for _ in 0..3 {
        let proposal = Proposal::example(0, Proposed::Change(&[0; 1000]));
        coordinator.propose(ClientTag(1), None, KeyHash(1), &proposal, &mut keep);
    }
    assert_eq!((coordinator.under_way(), coordinator.proposed_bytes()), (3, 3000));
    coordinator.handle_timeout(Timestamp(2_000_000_000), &mut keep);
    assert_eq!((coordinator.under_way(), coordinator.proposed_bytes()), (0, 0));
    assert_eq!(reported, 3);
}

#[test]
fn a_long_value_has_the_time_that_it_may_take_to_go_over() {
    let mut world = World::new(1, 0);
    let coordinator = &mut world.coordinators[0];
    let reported = std::cell::Cell::new(0);
    let mut keep = |effect: Effect<'_>| {
        if let Effect::Reply { outcome, .. } = effect {
            assert!(matches!(outcome, Err(Failure::Unknown(_))), "{outcome:?}");
            reported.set(reported.get() + 1);
        }
    };
    let put = Action::Put { value: &vec![0; 16 << 20], expires_at: None };
    let ask = ask_at(Level::Quorum, put);
    coordinator.begin(Timestamp(0), &ask, &mut keep);
    for (ms, expected) in [(2_000, 0), (5_000, 0), (5_200, 1)] {
        coordinator.handle_timeout(Timestamp(ms * 1_000_000), &mut keep);
        assert_eq!(reported.get(), expected, "after {ms} ms");
    }
}
