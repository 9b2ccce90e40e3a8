//! Changes of the ring that are interrupted: a node dies after each of their steps, or they are cancelled.
//!
//! Invariant: a step is a committed entry of the topology log. There are no other faults. Whatever the step, the change
//! ends, nothing is lost that nobody has given up, and all replicas are equal.

use annulus::history::Invocation;
use annulus::message::topology::{NodeState, RingMembers, TopologyChange};
use annulus::seeded_bug::{SeededBug, with_bug};
use annulus::types::{Level, NodeNumber};

use crate::agenda::Event;
use crate::clients::{Clients, PlannedOperation};
use crate::faults::{Fault, Kind};
use crate::invariants::Invariant::{self, *};
use crate::judge;
use crate::world::{Bias, COLLECTED_NS, MS, WARM_UP_NS, World, draw_shape};

/// How long an operator waits for a change.
const ENDS_MS_MAX: u64 = 30_000;

/// How long a dead process stays down.
const DOWN_MS: u64 = 150;

/// A world in which so many nodes own keys, with so many replicas of each, and nothing fails by itself.
fn calm(nodes: usize, replicas: u8, seeds: &mut impl Iterator<Item = u64>, compares: bool) -> World {
    let fits = |seed: &u64| draw_shape(&mut fastrand::Rng::with_seed(*seed)) == (nodes, nodes, replicas);
    let seed = seeds.find(fits).expect("some worlds have this shape");
    let mut world = World::new(seed, false, Bias { calm: true, extended: true, compares, ..Bias::default() });
    world.run_until(world.now_ns + 500 * MS);
    world
}

impl World {
    fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|node| node.up && node.log.leads())
    }

    /// Runs until `holds`, at most for the time that an operator waits. Returns whether it does.
    fn wait_until(&mut self, holds: impl Fn(&Self) -> bool) -> bool {
        let until_ns = self.now_ns + ENDS_MS_MAX * MS;
        while !holds(self) && self.now_ns < until_ns {
            self.step();
        }
        holds(self)
    }

    /// Whether nothing moves, and all nodes have their data.
    fn is_settled(&self) -> bool {
        let topology = self.latest_topology();
        topology.rebalance.is_none() && topology.nodes.values().all(|node| node.state == NodeState::Active)
    }

    /// An operator requests other members of the ring from a node, until the log has them or moves keys to them.
    fn request(&mut self, asked: usize, change: impl Fn(&mut RingMembers)) {
        let until_ns = self.now_ns + ENDS_MS_MAX * MS;
        loop {
            let topology = self.nodes[asked].log.topology();
            let mut next = topology.members();
            change(&mut next);
            let command = TopologyChange::Rebalance { epoch: topology.epoch, next };
            if self.retry(asked, &command) {
                return;
            }
            assert!(self.now_ns < until_ns, "{command:?} is not accepted: {:?}", self.latest_topology());
            self.run_until(self.now_ns + 10 * MS);
        }
    }
}

/// A node dies after a step of this change: the leader, or another one. Returns whether there was such a step.
fn dies_after(step: u64, kind: Kind, leader_dies: bool) -> bool {
    // With five replicas, two nodes can lack their data at the same time.
    let mut world = calm(7, 5, &mut (step..), false);
    let leader = world.leader().expect("a node leads");
    // The leader itself leaves in half of the runs.
    let node = if leader_dies || kind != Kind::Leave { (leader + 1) % 7 } else { leader };
    let (number, weight) = (world.nodes[node].number, world.latest_topology().members().owners);
    let is_done = |world: &World| {
        let owners = world.latest_topology().members().owners;
        world.is_settled() && owners.get(&number) != weight.get(&number)
    };
    let begins_ns = world.now_ns - WARM_UP_NS;
    let (ends_ns, other) = (begins_ns + 2 * ENDS_MS_MAX * MS, (node + 2) % 7);
    world.faults.push(Fault { kind, begins_ns, ends_ns, node, other, measure: -7 });
    world.plan(world.now_ns, Event::Begin { fault: 0 });
    let last = world.latest_log().applied() + step;
    let is_there = |world: &World| world.latest_log().applied() >= last;
    assert!(world.wait_until(|world| is_there(world) || is_done(world)), "{kind} does not end by itself");
    if !is_there(&world) {
        return false;
    }
    let leader = world.leader();
    let lives = |other: &usize| world.nodes[*other].up && Some(*other) != leader;
    let others: Vec<usize> = (0..world.nodes.len()).filter(lives).collect();
    let victim = leader.filter(|_| leader_dies).unwrap_or(others[step as usize % others.len()]);
    world.crash(victim);
    world.run_until(world.now_ns + DOWN_MS * MS);
    world.restart(victim, false);
    let why = format!("{kind} of node {node}, and node {victim} dies after step {step}");
    assert!(world.wait_until(is_done), "{why}: {:?}", world.latest_topology());
    world.run();
    assert_eq!(judge(&mut world, &Invariant::ALL), None, "{why}");
    assert_eq!(world.latest_topology().losses, 0, "{why}");
    true
}

fn survives_deaths(kind: Kind, steps_min: u64) {
    for leader_dies in [true, false] {
        let steps = (1..).take_while(|step| dies_after(*step, kind, leader_dies)).count() as u64;
        println!("{kind}: a node died after each of {steps} steps, the leader: {leader_dies}");
        assert!(steps >= steps_min, "{steps}");
    }
}

#[test]
fn a_node_leaves_though_another_dies_at_any_step() {
    survives_deaths(Kind::Leave, 5);
}

#[test]
fn a_dead_node_is_removed_though_another_dies_at_any_step() {
    survives_deaths(Kind::Removal, 5);
}

#[test]
fn a_node_gets_another_weight_though_one_dies_at_any_step() {
    survives_deaths(Kind::Weight, 2);
}

#[test]
fn a_node_is_replaced_though_another_dies_at_any_step() {
    survives_deaths(Kind::Replacement, 2);
}

#[test]
fn two_of_three_replicas_that_are_gone_for_good_are_removed_once_their_loss_is_accepted() {
    let mut seeds = 0..;
    for gone in 1..4 {
        let mut world = calm(5, 3, &mut seeds, false);
        // The log may count a loss.
        let (kind, measure) = (Kind::LossAccepted, 0);
        world.faults.push(Fault { kind, begins_ns: 0, ends_ns: 0, node: 0, other: gone, measure });
        let dead: Vec<NodeNumber> = [0, gone].map(|node| world.nodes[node].number).to_vec();
        for node in [0, gone] {
            world.nodes[node].replaced = true;
            world.crash(node);
        }
        world.run_until(world.now_ns + 3_000 * MS);
        let remove = |next: &mut RingMembers| next.owners.retain(|node, _| !dead.contains(node));
        let mut next = world.nodes[4].log.topology().members();
        remove(&mut next);
        let command = TopologyChange::Rebalance { epoch: world.nodes[4].log.topology().epoch, next };
        assert!(!world.retry(4, &command));
        world.run_until(world.now_ns + 1_000 * MS);
        assert!(world.latest_topology().rebalance.is_none(), "some keys have one source");
        let revoke = TopologyChange::Revoke { nodes: dead.iter().copied().collect() };
        while !world.retry(4, &revoke) {
            world.run_until(world.now_ns + 10 * MS);
        }
        world.request(4, remove);
        assert!(world.wait_until(World::is_settled), "{:?}", world.latest_topology());
        assert_eq!((world.latest_topology().nodes.len(), world.latest_topology().losses), (3, 1));
        world.run();
        assert_eq!(judge(&mut world, &Invariant::ALL), None);
    }
}

/// Keys begin to move to a node, and the operator cancels that when it has received some. They are removed, and each of
/// their owners forgets that, before they move there again. Returns the violated invariant.
fn moves_after_a_cancelled_one(seeds: &mut impl Iterator<Item = u64>) -> Option<(Invariant, String)> {
    let mut world = calm(5, 3, seeds, true);
    world.run();
    let serve_each = |world: &mut World, ask: fn(&mut World) -> Invocation| {
        for key in Clients::contended().chain(Clients::wide()) {
            let ask = ask(world);
            world.serve_healed(0, PlannedOperation { key, level: Level::Quorum, ask, lives_ms: 0 });
        }
    };
    serve_each(&mut world, |world| world.clients.write());
    let number = world.nodes[0].number;
    let weigh = |next: &mut RingMembers| _ = next.owners.insert(number, 12);
    world.request(1, weigh);
    let has_received = |world: &World| {
        let mut recoveries = world.nodes.iter().filter_map(|node| node.recovery.as_ref());
        recoveries.any(|recovery| recovery.finished() > 0)
    };
    assert!(world.wait_until(has_received));
    let since = world.latest_topology().rebalance.as_ref().expect("it has two sources").since;
    world.retry(1, &TopologyChange::CancelRebalance { since, keeps_out: false });
    world.run_until(world.now_ns + 1_000 * MS);
    serve_each(&mut world, |_| Invocation::remove());
    world.run_until(world.now_ns + COLLECTED_NS);
    world.request(1, weigh);
    assert!(world.wait_until(World::is_settled));
    serve_each(&mut world, |_| Invocation::Read);
    world.run_until(world.now_ns + COLLECTED_NS);
    judge(&mut world, &Invariant::ALL)
}

#[test]
fn what_a_cancelled_movement_brought_does_not_count_when_the_keys_move_again() {
    const SEEDS: usize = 20;
    let finders = [
        NothingToldIsPassedOver,
        HistoriesAreLinearizable,
        AcknowledgedWritesStay,
        ReadsNeverGoBack,
        RemovedStaysRemoved,
        OutlivedStaysOutlived,
        ReplicasAreEqual,
    ];
    let mut seeds = 0..;
    let found = with_bug(SeededBug::LeftoversKept, || {
        (1..=SEEDS).find_map(|run| Some((run, moves_after_a_cancelled_one(&mut seeds)?)))
    });
    let (runs, (invariant, why)) = found.expect("cells that nobody owns return");
    println!("found in {runs} runs: {invariant:?}: {why}");
    assert!(finders.contains(&invariant), "{invariant:?}");
    let mut seeds = 0..;
    for _ in 0..runs.max(5) {
        assert_eq!(moves_after_a_cancelled_one(&mut seeds), None);
    }
}
