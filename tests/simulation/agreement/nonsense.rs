//! Sends messages that no correct node could have sent. The topology log must continue to work.
//!
//! Invariant: numbers are close to those that the log knows, so that valid and invalid values reach every check. The
//! resulting state is not checked: a malicious node can lie.

use std::panic::{AssertUnwindSafe, catch_unwind};

use annulus::cluster::topology::{RaftEffect, TopologyLog};
use annulus::message::consensus::{
    Change, LogEntry, Message, MessageKind, PersistentState, Role, Snapshot, VoterSet,
};
use annulus::message::topology::{RingMembers, Setting, Topology, TopologyChange, UserChange, UserRules};
use annulus::types::{Epoch, Incarnation, NodeNumber, Timestamp, WallTime, Zone};
use fastrand::Rng;
use support::MESSAGE_KINDS;

use crate::agreement::process::Process;
use crate::agreement::world::MS;

const SEEDS: u64 = 8_000;
const MESSAGES: u64 = 60;

/// A number near this one, or any number.
fn near(random: &mut Rng, number: u64) -> u64 {
    match random.u8(..11) {
        0 => random.u64(..) >> random.u8(..64),
        1 => 0,
        _ => (number + random.u64(..6)).saturating_sub(3),
    }
}

fn some_node(random: &mut Rng) -> NodeNumber {
    NodeNumber(random.u16(..6))
}

fn some_nodes(random: &mut Rng) -> Vec<NodeNumber> {
    (0..random.usize(..4)).map(|_| some_node(random)).collect()
}

fn some_command(random: &mut Rng) -> TopologyChange {
    let (node, incarnation) = (some_node(random), Incarnation(random.u32(..6)));
    let (latest, since, epoch) = (WallTime(near(random, 1)), Epoch(near(random, 3)), Epoch(near(random, 3)));
    match random.u8(..14) {
        0 => TopologyChange::Recovered { node, incarnation, epoch, latest, complete: random.bool() },
        1 => TopologyChange::Transferred { node, incarnation, since, epoch, latest },
        2 => TopologyChange::Remove { node },
        3 => {
            let owners = some_nodes(random).into_iter().map(|node| (node, random.u16(..20))).collect();
            let next = RingMembers { owners, replicas_per_key: random.u8(..), other_zone: None };
            TopologyChange::Rebalance { epoch, next }
        }
        4 => TopologyChange::Revoke { nodes: some_nodes(random).into_iter().collect() },
        5 => TopologyChange::CancelRebalance { since, keeps_out: random.bool() },
        8 => TopologyChange::PauseRebalances(random.bool()),
        7 => TopologyChange::Recover { node, incarnation, epoch },
        9 => TopologyChange::RevokeReplica { node, epoch },
        10 => TopologyChange::FlushSpaces {
            node,
            incarnation,
            requested_at: Timestamp(near(random, 3)),
            spaces: annulus::space::Spaces::from_bits(random.u32(..)),
        },
        11 => TopologyChange::Flushed { node, incarnation, epoch },
        12 => TopologyChange::ChangeZone { epoch, node, zone: "other".parse().expect("a name") },
        6 => {
            let rules = random.bool().then(|| UserRules("on".into()));
            let change = UserChange { name: random.u8(..3).to_string(), rules };
            TopologyChange::Users { since: near(random, 1), changes: vec![change] }
        }
        _ => TopologyChange::Set(Setting::DriftMaxMs(random.u32(1..1000))),
    }
}

/// The topology with one random change.
fn some_topology(random: &mut Rng, known: &Topology) -> Topology {
    let mut topology = known.clone();
    topology.epoch.0 = near(random, known.epoch.0 + 3);
    let node = topology.nodes.values_mut().nth(random.usize(..known.nodes.len()));
    match (random.u8(..20), node) {
        (0, Some(node)) => node.incarnation.0 = near(random, u64::from(node.incarnation.0)) as u32,
        (1, Some(node)) => node.virtual_nodes = random.u16(..),
        (2, Some(node)) => node.token_owner = some_node(random),
        (3, Some(node)) => node.zone = Zone(random.u16(..)),
        (4, Some(node)) => node.streamed_until = WallTime(near(random, 1)),
        (5, Some(node)) => node.name = "n1".parse().expect("a name"),
        (6, _) => topology.next_node.0 = random.u16(..),
        (7, _) => topology.next_incarnation.0 = random.u32(..),
        (8, _) => topology.replicas_per_key = random.u8(..),
        (9, _) => topology.settings.drift_max_ms = random.u32(..),
        (10, _) => topology.settings.replication_factor = random.u8(..),
        (11, _) => topology.losses = random.u32(..),
        (12, _) => topology.nodes.clear(),
        (13, _) => _ = topology.nodes.pop_first(),
        (14, _) => topology.zones.clear(),
        (15, _) => topology.cluster.0 = random.u64(..),
        (16, _) => topology.users.revision = random.u64(..),
        _ => {}
    }
    topology
}

fn some_entries(random: &mut Rng, index: u64, term: u64) -> Vec<LogEntry> {
    let follows = random.u8(..8) > 0;
    let entry = |place: u64| {
        let change = match random.u8(..4) {
            0 => Change::Nothing,
            1 => {
                let roles = [Role::Voter, Role::Learner, Role::Gone];
                Change::Voters(
                    (0..random.usize(..3)).map(|_| (roles[random.usize(..3)], some_node(random))).collect(),
                )
            }
            _ => Change::Topology(some_command(random)),
        };
        let index = if follows { index.saturating_add(1 + place) } else { near(random, index) };
        LogEntry { term: if follows { term } else { near(random, term) }, index, change }
    };
    (0..4_u64).take(entries_count(index)).map(entry).collect()
}

/// The number of entries depends on the index; some messages have none.
fn entries_count(index: u64) -> usize {
    (index % 4) as usize
}

fn some_message(random: &mut Rng, machine: &TopologyLog, own: NodeNumber, topology: &Topology) -> Message {
    let (applied, term) = (machine.applied(), machine.leadership().term);
    let index = near(random, applied);
    let log_term = near(random, term);
    let snapshot = Snapshot {
        index: near(random, applied),
        term: near(random, term),
        voter_set: VoterSet {
            voters: some_nodes(random),
            learners: some_nodes(random),
            voters_outgoing: if random.bool() { Vec::new() } else { some_nodes(random) },
            learners_next: if random.bool() { Vec::new() } else { some_nodes(random) },
            auto_leave: random.bool(),
        },
        topology: some_topology(random, topology),
    };
    let kind = MESSAGE_KINDS[random.usize(..MESSAGE_KINDS.len())];
    Message {
        kind,
        from: some_node(random),
        to: if random.u8(..20) == 0 { some_node(random) } else { own },
        term: near(random, term),
        index,
        log_term,
        commit: near(random, applied),
        commit_term: near(random, term),
        reject: random.bool(),
        reject_hint: near(random, applied),
        request_snapshot: if random.u8(..20) == 0 { near(random, applied) } else { 0 },
        priority: if random.u8(..20) == 0 { random.i64(..) } else { 0 },
        context: match random.u8(..8) {
            0 => vec![0; random.usize(..3)],
            1 => b"CampaignTransfer".to_vec(),
            _ => Vec::new(),
        },
        entries: if kind == MessageKind::Append || random.u8(..20) == 0 {
            some_entries(random, index, log_term)
        } else {
            Vec::new()
        },
        snapshot: (kind == MessageKind::Snapshot || random.u8(..40) == 0).then_some(snapshot),
    }
}

/// Sends random messages to a node and lets time pass, then restarts it with the state on its disk.
fn receive(seed: u64, persistent_state: &PersistentState, own: NodeNumber) {
    let mut random = Rng::with_seed(seed);
    let mut machine = TopologyLog::new(persistent_state, own, seed, Timestamp(0));
    let mut orders: Vec<RaftEffect> = Vec::new();
    let mut now = Timestamp(0);
    let mut disk = persistent_state.clone();
    for _ in 0..MESSAGES {
        now.0 += random.u64(..40) * MS;
        machine.handle_timeout(now, &mut orders);
        let message = some_message(&mut random, &machine, own, &persistent_state.snapshot.topology);
        machine.handle(now, &message, &mut orders);
        if random.u8(..8) == 0 {
            machine.ask(now, &TopologyChange::Set(Setting::DriftMaxMs(random.u32(1..1000))), &mut orders);
        }
        for order in orders.drain(..) {
            if let RaftEffect::Persist(persistent_state) = order {
                assert_eq!(persistent_state.fault(), None, "seed {seed}");
                disk = *persistent_state;
            }
        }
    }
    let mut machine = TopologyLog::new(&disk, own, seed, now);
    now.0 += 5_000 * MS;
    machine.handle_timeout(now, &mut orders);
}

#[test]
fn what_nobody_can_have_said_ends_no_node() {
    let mut founder = Process::new(0, 1);
    founder.found(1);
    let (own, mut alone) = founder.disk.expect("it has been founded");
    for place in 1..5 {
        let join_request = Process::new(place, 1 + place as u64).join_request();
        alone.snapshot.topology.apply(&TopologyChange::Join(join_request)).expect("there is room");
    }
    let voters = |voters: &[u16]| {
        let mut persistent_state = alone.clone();
        persistent_state.snapshot.voter_set.voters = voters.iter().copied().map(NodeNumber).collect();
        persistent_state
    };
    let newcomer = PersistentState::admitted(alone.snapshot.topology.clone());
    let images = [alone.clone(), voters(&[1, 2, 3]), voters(&[2, 3, 4]), newcomer];
    for (number, persistent_state) in images.iter().enumerate() {
        for seed in 0..SEEDS {
            let latest = catch_unwind(AssertUnwindSafe(|| receive(seed, persistent_state, own)));
            assert!(latest.is_ok(), "image {number}, seed {seed}: the machine ends");
        }
    }
}
