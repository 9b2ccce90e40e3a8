//! Forged messages that could wear a cluster out: exhausted terms, repeatedly deposed leaders, and states from which no
//! node can continue.

use annulus::cluster::topology::{PersistentStateError, RaftEffect, RejectReason, TopologyLog};
use annulus::config::{
    COUNTER_MAX, INDEX_JUMP_MAX, MESSAGE_ENTRIES_MAX, TERM_JUMP_MAX, TERM_RAISE_INTERVAL, TERM_RAISES_MAX,
    TRANSFER_INTERVAL,
};
use annulus::message::consensus::{Change, LogEntry, Message, MessageKind, PersistentState, Snapshot};
use annulus::message::control::ControlMessage;
use annulus::message::topology::{NodeState, Setting, Topology, TopologyChange};
use annulus::protocol::control::encode_control;
use annulus::types::{Incarnation, NodeNumber, Timestamp, WallTime, Zone};

use crate::agreement::process::Process;
use crate::agreement::world::{Event, MS, World};

const FORCED: &[u8] = b"CampaignTransfer";

/// The state of the first node in a cluster of five voters.
fn persistent_state() -> PersistentState {
    let mut founder = Process::new(0, 1);
    founder.found(5);
    let (_, mut persistent_state) = founder.disk.expect("it has been founded");
    for place in 1..5 {
        let join_request = Process::new(place, 1 + place as u64).join_request();
        persistent_state.snapshot.topology.apply(&TopologyChange::Join(join_request)).expect("there is room");
    }
    persistent_state.snapshot.voter_set.voters = (1..=5).map(NodeNumber).collect();
    (persistent_state.term, persistent_state.vote) = (7, None);
    persistent_state
}

fn message(kind: MessageKind, term: u64) -> Message {
    Message {
        kind,
        from: NodeNumber(2),
        to: NodeNumber(1),
        term,
        index: 1,
        log_term: 1,
        commit: 0,
        commit_term: 0,
        reject: false,
        reject_hint: 0,
        request_snapshot: 0,
        priority: 0,
        context: Vec::new(),
        entries: Vec::new(),
        snapshot: None,
    }
}

fn machine() -> TopologyLog {
    TopologyLog::new(&persistent_state(), NodeNumber(1), 1, Timestamp(0))
}

/// The state and effects of a topology log after a first message.
fn latest(message: &Message) -> (TopologyLog, Vec<RaftEffect>) {
    let (mut machine, mut orders) = (machine(), Vec::new());
    machine.handle(Timestamp(MS), message, &mut orders);
    (machine, orders)
}

fn rejected(orders: &[RaftEffect]) -> Option<RejectReason> {
    match orders {
        [RaftEffect::Rejected { from: NodeNumber(2), reason }] => Some(*reason),
        _ => None,
    }
}

#[test]
fn a_number_that_no_cluster_reaches_changes_nothing_whatever_says_it() {
    for number in [u64::MAX, u64::MAX - 1, 1 << 63, COUNTER_MAX + 1] {
        for (kind, context) in [
            (MessageKind::RequestVote, FORCED),
            (MessageKind::RequestVote, b""),
            (MessageKind::RequestPreVote, b""),
            (MessageKind::Heartbeat, b""),
            (MessageKind::Append, b""),
            (MessageKind::Appended, b""),
            (MessageKind::Vote, b""),
            (MessageKind::PreVote, b""),
            (MessageKind::HeartbeatHeard, b""),
            (MessageKind::CampaignNow, b""),
        ] {
            let valid = Message { context: context.to_vec(), ..message(kind, 8) };
            let forgeries = [
                Message { term: number, ..valid.clone() },
                Message { index: number, ..valid.clone() },
                Message { log_term: number, ..valid.clone() },
                Message { commit: number, ..valid.clone() },
                Message { commit_term: number, ..valid.clone() },
                Message { reject_hint: number, ..valid },
            ];
            for forged in forgeries {
                let (machine, orders) = latest(&forged);
                assert_eq!(rejected(&orders), Some(RejectReason::OutOfBounds), "{forged:?}");
                assert_eq!(machine.leadership().term, 7);
            }
        }
    }
    for forged in [
        Message { request_snapshot: 1, ..message(MessageKind::Appended, 7) },
        Message { priority: -1, ..message(MessageKind::RequestVote, 8) },
    ] {
        assert_eq!(rejected(&latest(&forged).1), Some(RejectReason::OutOfBounds));
    }
}

/// How often messages raise the term of a node within this time. Vote requests, other messages, and transfers of
/// leadership to another node and to itself have separate limits.
fn raises_in(seconds: u64) -> u64 {
    let raises = u64::from(TERM_RAISES_MAX) + seconds / TERM_RAISE_INTERVAL.as_secs();
    2 * raises + 2 * (1 + seconds / TRANSFER_INTERVAL.as_secs())
}

#[test]
fn the_term_rises_at_a_bounded_rate_and_by_a_bounded_amount() {
    let (mut machine, mut orders, mut raised) = (machine(), Vec::new(), 0);
    let mut now = Timestamp(0);
    let seconds = 120;
    for step in 0..seconds * 1000 {
        now.0 += MS;
        let before = machine.leadership().term;
        // All messages that raise a term, each by the maximum.
        let kinds = [
            MessageKind::RequestVote,
            MessageKind::Heartbeat,
            MessageKind::Append,
            MessageKind::Appended,
            MessageKind::HeartbeatHeard,
        ];
        let (kind, forced) = (kinds[step as usize % kinds.len()], step % 2 == 0);
        let context = if kind == MessageKind::RequestVote && forced { FORCED.to_vec() } else { Vec::new() };
        let term = if step % 3 == 0 { before + 1 } else { COUNTER_MAX };
        machine.handle(now, &Message { context, ..message(kind, term) }, &mut orders);
        let risen = machine.leadership().term - before;
        assert!(risen <= TERM_JUMP_MAX, "{risen} at once");
        raised += u64::from(risen > 0);
        orders.clear();
    }
    let allowed = raises_in(seconds);
    assert!(raised <= allowed, "{raised} times in {seconds} s, {allowed} are allowed");
}

#[test]
fn a_node_that_is_far_behind_in_terms_catches_up() {
    let (mut machine, mut orders) = (machine(), Vec::new());
    let term = 7 + 3 * TERM_JUMP_MAX + 5;
    for beat in 1..=4 {
        machine.handle(Timestamp(beat * 75 * MS), &message(MessageKind::Heartbeat, term), &mut orders);
    }
    assert_eq!((machine.leadership().term, machine.leadership().leader), (term, Some(NodeNumber(2))));
}

#[test]
fn a_second_leader_of_a_term_and_a_call_for_an_election_by_another_than_the_leader_are_dropped() {
    let (mut machine, mut orders) = latest(&message(MessageKind::Heartbeat, 8));
    assert_eq!(machine.leadership().leader, Some(NodeNumber(2)));
    let other = NodeNumber(3);
    let entries = vec![LogEntry { term: 8, index: 2, change: Change::Nothing }];
    for (forged, reason) in [
        (message(MessageKind::Heartbeat, 8), RejectReason::SecondLeader),
        (Message { entries, ..message(MessageKind::Append, 8) }, RejectReason::SecondLeader),
        (message(MessageKind::CampaignNow, 8), RejectReason::TooSoon),
        (message(MessageKind::CampaignNow, 9), RejectReason::TooSoon),
        // While there is a leader, a node sends this only if that leader transfers leadership.
        (message(MessageKind::RequestVote, 9), RejectReason::TooSoon),
        (
            Message { context: FORCED.to_vec(), ..message(MessageKind::RequestVote, 10) },
            RejectReason::TooSoon,
        ),
    ] {
        orders.clear();
        machine.handle(Timestamp(2 * MS), &Message { from: other, ..forged.clone() }, &mut orders);
        assert_eq!(orders, [RaftEffect::Rejected { from: other, reason }], "{forged:?}");
    }
}

/// Sends every message that could depose a leader, in the name of every node, to all nodes.
fn depose(world: &mut World) {
    let terms: Vec<u64> = world
        .processes
        .iter()
        .filter_map(|process| Some(process.machine.as_ref()?.leadership().term))
        .collect();
    for (place, term) in terms.into_iter().enumerate() {
        let Some(to) = world.processes[place].number() else { continue };
        let from = NodeNumber(1 + to.0 % world.processes.len() as u16);
        let restarts = world.processes[place].restarts;
        let vote = |term, context: &[u8]| Message {
            index: 9999,
            context: context.to_vec(),
            ..message(MessageKind::RequestVote, term)
        };
        for forged in [
            vote(term + 1, FORCED),
            vote(term + 1, b""),
            vote(term + 7, FORCED),
            message(MessageKind::CampaignNow, term),
            message(MessageKind::CampaignNow, term + 1),
        ] {
            let mut bytes = Vec::new();
            encode_control(&ControlMessage::Consensus(Box::new(Message { from, to, ..forged })), &mut bytes);
            world.plan(world.now_ns, Event::Deliver { place, restarts, bytes });
        }
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn whatever_votes_are_asked_for_a_leader_stays_and_settings_change() {
    for processes in [3, 5] {
        let mut world = World::peaceful(processes, fastrand::Rng::with_seed(3), false);
        world.run_until(5_000 * MS);
        let term = |world: &World| {
            let machines = world.processes.iter().filter_map(|process| process.machine.as_ref());
            machines.map(|machine| machine.leadership().term).max().expect("they run")
        };
        let (before, mut led_ms, steps) = (term(&world), 0, 60_000 / 5);
        let reported = world.reported.len();
        for step in 0..steps {
            depose(&mut world);
            if step % 400 == 0 {
                world.next_setting += 1;
                let ms = world.next_setting;
                world.plan(world.now_ns, Event::Set { ms });
            }
            world.run_until(world.now_ns + 5 * MS);
            let leads = |process: &Process| process.machine.as_ref().is_some_and(TopologyLog::leads);
            led_ms += if world.processes.iter().any(leads) { 5 } else { 0 };
        }
        assert!(world.broken.is_empty(), "{:?}", world.broken);
        println!("{processes} voters: led for {led_ms} of 60000 ms, terms {before} to {}", term(&world));
        assert!(led_ms > 42_000, "{processes} voters: one led for {led_ms} of 60000 ms");
        let allowed = processes as u64 * raises_in(60);
        assert!(term(&world) - before <= allowed, "{processes} voters: {before} to {}", term(&world));
        assert!(world.reported.len() > reported + 10, "settings are changed meanwhile");
    }
}

#[test]
fn a_snapshot_that_contradicts_itself_or_what_is_known_is_dropped() {
    type Forgery = (&'static str, fn(&mut Snapshot));
    fn third(topology: &mut Topology) -> &mut annulus::message::topology::Node {
        topology.nodes.get_mut(&NodeNumber(3)).expect("it is there")
    }
    let known = persistent_state().snapshot;
    let forgeries: &[Forgery] = &[
        ("an index far ahead", |it| it.index = 1 + INDEX_JUMP_MAX + 1),
        ("an incarnation beyond the bound", |it| third(&mut it.topology).incarnation = Incarnation(1 << 22)),
        ("incarnations that are used up", |it| it.topology.next_incarnation = Incarnation(1 << 22)),
        ("an incarnation of the past", |it| third(&mut it.topology).incarnation = Incarnation(0)),
        ("an incarnation twice", |it| third(&mut it.topology).incarnation = Incarnation(4)),
        ("another process in the same incarnation", |it| {
            third(&mut it.topology).process_id.0 = std::num::NonZeroU64::MAX;
        }),
        ("no nodes", |it| it.topology.nodes.clear()),
        ("not the receiver", |it| _ = it.topology.nodes.remove(&NodeNumber(1))),
        ("another name of a number", |it| third(&mut it.topology).name = "x".parse().expect("a name")),
        ("a name twice", |it| third(&mut it.topology).name = "n1".parse().expect("a name")),
        ("a number that was not given", |it| it.topology.next_node = NodeNumber(3)),
        ("numbers that are used up", |it| it.topology.next_node = NodeNumber(u16::MAX)),
        ("an epoch of the past", |it| it.topology.epoch.0 = 1),
        ("an epoch of the far future", |it| it.topology.epoch.0 = u64::MAX),
        ("an epoch that so few entries cannot reach", |it| it.topology.epoch.0 += 1_000_000),
        ("no copies", |it| it.topology.replicas_per_key = 0),
        ("too many copies", |it| it.topology.replicas_per_key = 10),
        ("a factor of none", |it| it.topology.settings.replication_factor = 0),
        ("a drift beyond the bounds", |it| it.topology.settings.drift_max_ms = u32::MAX),
        ("a timeout of none", |it| it.topology.settings.operation_timeout_ms = 0),
        ("no places on the ring", |it| third(&mut it.topology).virtual_nodes = 0),
        ("too many places on the ring", |it| third(&mut it.topology).virtual_nodes = 65_535),
        ("another's places on the ring", |it| third(&mut it.topology).token_owner = NodeNumber(1)),
        ("a zone without a name", |it| third(&mut it.topology).zone = Zone(65_535)),
        ("a time that no stamp has", |it| third(&mut it.topology).streamed_until = WallTime(u64::MAX)),
        ("a node that joins while nothing moves", |it| third(&mut it.topology).state = NodeState::Joining),
        ("a cluster that closes again", |it| it.topology.open = false),
        ("another cluster", |it| it.topology.cluster.0 += 1),
        ("another hash seed", |it| it.topology.hash_seed += 1),
        ("losses that are undone or made up", |it| it.topology.losses = u32::MAX),
        ("no voters", |it| it.voter_set.voters.clear()),
        ("a voter that was never let in", |it| it.voter_set.voters.push(NodeNumber(600))),
        ("too many voters", |it| it.voter_set.voters = (1..=128).map(NodeNumber).collect()),
        ("a voter twice", |it| it.voter_set.voters.push(NodeNumber(2))),
    ];
    let receive = |snapshot: &Snapshot| {
        let snapshot = Some(snapshot.clone());
        latest(&Message { index: 0, log_term: 0, snapshot, ..message(MessageKind::Snapshot, 8) })
    };
    let mut later = known;
    (later.index, later.term) = (20, 8);
    later.topology.epoch.0 += 3;
    let (machine, orders) = receive(&later);
    assert_eq!((machine.applied(), rejected(&orders)), (20, None), "nothing is wrong with this one");
    for (what, forge) in forgeries {
        let mut forged = later.clone();
        forge(&mut forged);
        let (machine, orders) = receive(&forged);
        assert_eq!(rejected(&orders), Some(RejectReason::Snapshot), "{what}");
        assert_eq!((machine.applied(), machine.leadership().term), (1, 7), "{what}");
    }
}

#[test]
fn an_image_that_no_node_can_go_on_from_is_told_from_others() {
    type Forgery = (&'static str, fn(&mut PersistentState));
    let entry = |index, term| LogEntry {
        term,
        index,
        change: Change::Topology(TopologyChange::Set(Setting::DriftMaxMs(9))),
    };
    let mut whole = persistent_state();
    whole.entries = vec![entry(2, 3), entry(3, 3), entry(4, 7)];
    whole.commit = 3;
    assert_eq!(whole.fault(), None);
    let forgeries: &[Forgery] = &[
        ("a term that elections do not reach", |it| it.term = u64::MAX),
        ("a term below its entries'", |it| it.term = 6),
        ("commits what is not there", |it| it.commit = 5),
        ("commits less than it has applied", |it| it.commit = 0),
        ("a gap", |it| it.entries[1].index = 4),
        ("an entry twice", |it| it.entries[1].index = 2),
        ("terms that fall", |it| it.entries[1].term = 2),
        ("an entry older than the snapshot", |it| it.snapshot.term = 4),
        ("an index beyond the bound", |it| it.snapshot.index = u64::MAX),
        ("a vote for no node", |it| it.vote = Some(NodeNumber(0))),
        ("no voters", |it| it.snapshot.voter_set.voters.clear()),
        ("an epoch beyond the bound", |it| it.snapshot.topology.epoch.0 = u64::MAX),
        ("an incarnation beyond the bound", |it| {
            it.snapshot.topology.next_incarnation = Incarnation(u32::MAX);
        }),
    ];
    for (what, forge) in forgeries {
        let mut forged = whole.clone();
        forge(&mut forged);
        assert_ne!(forged.fault(), None, "{what}");
    }
    let mut spent = whole;
    spent.term = COUNTER_MAX + 1;
    assert_eq!(spent.fault(), Some(PersistentStateError::Counter("its term", COUNTER_MAX + 1)));
}

#[test]
fn messages_with_more_than_they_may_carry_are_dropped() {
    let entries = |count: usize| {
        let entry = |index| LogEntry { term: 8, index, change: Change::Nothing };
        Message { entries: (2..).map(entry).take(count).collect(), ..message(MessageKind::Append, 8) }
    };
    assert_eq!(rejected(&latest(&entries(MESSAGE_ENTRIES_MAX)).1), None);
    assert_eq!(rejected(&latest(&entries(MESSAGE_ENTRIES_MAX + 1)).1), Some(RejectReason::Entries));
    let vote = |bytes: usize| Message { context: vec![0; bytes], ..message(MessageKind::RequestVote, 8) };
    assert_eq!(rejected(&latest(&vote(8)).1), None, "a ticket has so many");
    assert_eq!(rejected(&latest(&vote(9)).1), Some(RejectReason::Misplaced));
}
