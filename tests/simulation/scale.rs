//! What nodes cost each other in clusters of ten, thirty and a hundred: times and messages of gossip and of the
//! topology log, counted in virtual time, and the keys that move.
//!
//! Invariant: the figures depend only on the code, not on the machine. The limits are far above them: they are to find
//! a cost that grows with the square of the nodes, not a few messages more.

use std::num::NonZeroUsize;

use annulus::cluster::ring::{Member, Ring, lacks, share};
use annulus::cluster::topology::TopologyLog;
use annulus::config::VIRTUAL_NODES_DEFAULT;
use annulus::types::{NodeNumber, Zone};

use crate::MS;
use crate::agreement::world::{Event, World as Log};
use crate::membership::world::World as Gossip;

/// Time over which messages of an undisturbed cluster are counted.
const SPAN_MS: u64 = 3_000;

/// Messages and bytes per second.
#[derive(Clone, Copy, Debug)]
struct Rate {
    messages: f64,
    bytes: f64,
}

impl Rate {
    /// The rate of what was sent between two counts, per sender.
    fn between(before: [u64; 2], after: [u64; 2], ms: u64, senders: usize) -> Self {
        let [messages, bytes] =
            [0, 1].map(|place| (after[place] - before[place]) as f64 * 1000.0 / ms as f64 / senders as f64);
        Self { messages, bytes }
    }
}

/// Gossip: the rate per node when nothing happens and in the second after a death, and how long it takes until all know
/// of a death, in milliseconds: of a process, whose links are closed, and of a machine.
struct Gossiped {
    calm: Rate,
    death: Rate,
    process_ms: u64,
    machine_ms: u64,
}

fn gossip(nodes: usize) -> Gossiped {
    let mut world = Gossip::calm(nodes, 1);
    let sent = |world: &Gossip| [world.count.traffic.messages, world.count.bytes];
    world.run_until(3_000 * MS);
    let before = sent(&world);
    world.run_until((3_000 + SPAN_MS) * MS);
    let calm = Rate::between(before, sent(&world), SPAN_MS, nodes);
    let mut death = None;
    let mut dies = |node: usize, noticed: bool| {
        let (from_ns, before) = (world.now_ns, sent(&world));
        world.stop(node, noticed);
        while !world.is_known_dead(node) {
            world.run_until(world.now_ns + 10 * MS);
            if world.now_ns >= from_ns + 1_000 * MS {
                death.get_or_insert_with(|| Rate::between(before, sent(&world), 1_000, nodes));
            }
            assert!(world.now_ns < from_ns + 60_000 * MS, "{nodes} nodes: nobody misses node {node}");
        }
        (world.now_ns - from_ns) / MS
    };
    let (process_ms, machine_ms) = (dies(1, true), dies(2, false));
    Gossiped { calm, death: death.expect("it takes more than a second"), process_ms, machine_ms }
}

/// The topology log: what the leader sends when nothing happens, how long it takes until all know of a new node, in
/// milliseconds, and how many bytes the leader sends for that.
struct Logged {
    calm: Rate,
    join_ms: u64,
    join_bytes: f64,
}

fn log(nodes: usize) -> Logged {
    let mut world = Log::peaceful(nodes + 1, fastrand::Rng::with_seed(1), false);
    // The last one waits.
    world.processes[nodes].joined = true;
    let joined = |world: &Log| world.processes.iter().filter(|process| process.machine.is_some()).count();
    while joined(&world) < nodes {
        world.run_until(world.now_ns + 100 * MS);
        assert!(world.now_ns < 600_000 * MS, "{} of {nodes} nodes were let in", joined(&world));
    }
    world.run_until(world.now_ns + 5_000 * MS);
    let leads = |place: &usize| world.processes[*place].machine.as_ref().is_some_and(TopologyLog::leads);
    let leader = (0..nodes).find(leads).expect("one leads");
    let before = world.processes[leader].sent;
    world.run_until(world.now_ns + SPAN_MS * MS);
    let calm = Rate::between(before, world.processes[leader].sent, SPAN_MS, 1);
    let (from_ns, before) = (world.now_ns, world.processes[leader].sent);
    world.processes[nodes].joined = false;
    world.plan(from_ns, Event::Join { place: nodes, restarts: 0 });
    let knows = |world: &Log| {
        let name = &world.processes[nodes].name;
        let knows = |log: &TopologyLog| log.topology().node_named(name).is_some();
        world.processes.iter().all(|process| process.machine.as_ref().is_some_and(knows))
    };
    while !knows(&world) {
        world.run_until(world.now_ns + MS);
        assert!(world.now_ns < from_ns + 60_000 * MS, "{nodes} nodes: not all know of the new one");
    }
    let join_ms = (world.now_ns - from_ns) / MS;
    let sent = (world.processes[leader].sent[1] - before[1]) as f64;
    let join_bytes = (sent - calm.bytes * join_ms as f64 / 1000.0).max(0.0);
    Logged { calm, join_ms, join_bytes }
}

/// The share of all copies that move to a new node, and the share of the keys with a copy on one node, which its
/// replacement receives.
fn moved(nodes: u16) -> [f64; 2] {
    let ring = |nodes: u16| {
        let member = |node| {
            let node = NodeNumber(node);
            Member { node, token_owner: node, zone: Zone(0), virtual_nodes: VIRTUAL_NODES_DEFAULT }
        };
        let members: Vec<Member> = (0..nodes).map(member).collect();
        Ring::new(&members, NonZeroUsize::new(3).expect("not zero"), 7)
    };
    let (old, new) = (ring(nodes), ring(nodes + 1));
    // One copy of each key moves at most, to the new node.
    let moves = |before: &[NodeNumber], after: &[NodeNumber]| lacks(NodeNumber(nodes), before, after);
    let has = |owners: &[NodeNumber], _: &[NodeNumber]| owners.contains(&NodeNumber(0));
    [share(&old, &new, moves) / 3.0, share(&old, &old, has)]
}

#[test]
#[ignore] // It takes a minute or more; its table is in docs/benchmarks/robustness.md.
fn what_nodes_cost_each_other() {
    println!(
        "| nodes | death of a process known | of a machine | new node known | gossip a node, messages/s | bytes/s | \
         second after a death | bytes/s | leader, messages/s | bytes/s | bytes for a new node | copies that it moves | \
         keys on a lost node |\n|{}",
        "---:|".repeat(13)
    );
    let rows = [10, 30, 100].map(|nodes| {
        let (gossiped, logged, [joins, lost]) = (gossip(nodes), log(nodes), moved(nodes as u16));
        let rate = |Rate { messages, bytes }: Rate| format!("{messages:.0} | {bytes:.0}");
        println!(
            "| {nodes} | {} ms | {} ms | {} ms | {} | {} | {} | {:.0} | {:.1}% | {:.1}% |",
            gossiped.process_ms,
            gossiped.machine_ms,
            logged.join_ms,
            rate(gossiped.calm),
            rate(gossiped.death),
            rate(logged.calm),
            logged.join_bytes,
            joins * 100.0,
            lost * 100.0
        );
        (gossiped, logged)
    });
    let [(few, few_logged), _, (many, many_logged)] = rows;
    assert!(many.calm.messages < 3.0 * few.calm.messages, "gossip of a node does not grow with the cluster");
    assert!(many.machine_ms < 3 * few.machine_ms, "nor does the time until all know of a death");
    let grown = many_logged.calm.messages / few_logged.calm.messages;
    assert!(grown < 20.0, "the leader's work grows with the nodes, not faster: {grown}");
}
