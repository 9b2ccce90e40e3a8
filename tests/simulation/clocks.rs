//! Nodes that exchange their clocks, and machines whose clocks are all changed at once.
//!
//! Invariant: the precision of another node's clock is limited by the round trip. The time in use may step while some
//! workers are still in the previous epoch, which does not happen in production; histories must be correct
//! nevertheless.

use std::time::Duration;

use annulus::message::control::ClockReadings;
use annulus::message::topology::{NodeState, TopologyChange};
use annulus::seeded_bug::{SeededBug, with_bug};
use annulus::types::{NodeNumber, Timestamp};

use crate::agenda::Event;
use crate::faults::Kind;
use crate::invariants::Invariant;
use crate::node::Node;
use crate::run_leaning;
use crate::seeds::{fixed_and_fresh, hold, number_in_environment};
use crate::world::{Bias, MS, WARM_UP_NS, World};

/// How long most machines must agree before a step; less than in production, because faults are shorter.
pub(crate) const AGREED_FOR: Duration = Duration::from_millis(100);

/// Interval of clock requests, and their maximum duration.
const ASK_NS: u64 = 50 * MS;
const WAY_NS_MAX: u64 = 10 * MS;

/// When steps are allowed in worlds without other faults.
const STEPS_FROM_NS: u64 = WARM_UP_NS + 3000 * MS;

const DRIFT_MAX: Duration = Duration::from_millis(500);

/// The exchange of clocks in a run.
pub(crate) struct ClockExchange {
    is_on: bool,
    /// When steps are allowed.
    steps_from_ns: u64,
    /// A separate random generator for delays.
    random: fastrand::Rng,
}

impl ClockExchange {
    pub(crate) fn new(seed: u64, bias: Bias) -> Self {
        let steps_from_ns = if bias.calm { STEPS_FROM_NS } else { 0 };
        let random = fastrand::Rng::with_seed(seed.rotate_left(16));
        Self { is_on: bias.tells_clocks, steps_from_ns, random }
    }
}

impl World {
    /// A node compares its clock with the others', now and periodically.
    pub(crate) fn compare_clocks(&mut self, number: usize) {
        if !self.clock_exchange.is_on {
            return;
        }
        let (now, restarts) = (Timestamp(self.now_ns), self.nodes[number].restarts);
        self.plan(self.now_ns + ASK_NS, Event::Clocks { node: number, restarts });
        for other in 0..self.nodes.len() {
            let is_there = self.nodes[other].up && self.nodes[other].paused == 0;
            if other != number && is_there && self.network.is_connected(number, other) {
                let asked_at =
                    Timestamp(self.now_ns.saturating_sub(self.clock_exchange.random.u64(..WAY_NS_MAX)));
                let node = &mut self.nodes[other];
                let machine = node.machine(self.now_ns);
                let in_use = node.clock.show(now, machine);
                let told = ClockReadings { machine, in_use: node.workers[0].entered.then_some(in_use) };
                let from = node.number;
                self.nodes[number].clock.add_readings(from, asked_at, told, now);
            }
        }
        self.correct_clock(number, now);
    }

    fn correct_clock(&mut self, number: usize, now: Timestamp) {
        let node = &mut self.nodes[number];
        node.clock.show(now, node.machine(self.now_ns));
        if !node.workers[0].entered {
            node.clock.set();
            return;
        }
        node.clock.catch_up(DRIFT_MAX);
        let topology = node.log.topology();
        let active = topology.nodes.iter().filter(|(_, node)| node.state == NodeState::Active);
        let active: Vec<Option<NodeNumber>> =
            active.map(|(other, _)| (*other != node.number).then_some(*other)).collect();
        let may_step = self.now_ns >= self.clock_exchange.steps_from_ns && self.logs_sleep.is_none();
        if let Some(to) = node.clock.wants_step(now, DRIFT_MAX, &active)
            && node.log.leads()
            && may_step
        {
            let command = TopologyChange::StepClocks { epoch: topology.epoch, to };
            self.consult(number, |log, now, out| log.ask(now, &command, out));
        }
    }
}

/// The settings of a world in which all machines' clocks are changed at once.
const CORRECTED: Bias = Bias {
    is_upgraded: false,
    agreed_of_ten: None,
    surely: Some(Kind::AllClocksSet),
    walks: false,
    whole: true,
    three: true,
    mixed_of_ten: None,
    fleeting_of_ten: None,
    extended: true,
    tells_clocks: true,
    operated: false,
    durable: false,
    durable_requests: false,
    mixed_disks: false,
    entries: 0,
    copied: false,
    revokes_live: false,
    confirms_flushes: false,
    calm: false,
    compares: false,
    busy: false,
};

/// A seed in which all nodes slew back for over a minute, and one of them begins further ahead than the drift allows.
const ONE_NODE_STAYS_AHEAD: u64 = 5_642_859_289_106_582_944;

#[test]
fn histories_hold_while_clocks_step_together() {
    if let Some(seed) = number_in_environment("CLOCKS_SEED") {
        let shown = run_leaning(CORRECTED, seed, true, &Invariant::ALL);
        return assert!(shown.broken.is_none(), "{:?}", shown.broken);
    }
    let (seeds, count) = hold("CLOCKS", fixed_and_fresh(150).chain([ONE_NODE_STAYS_AHEAD]), |seed| {
        let run = run_leaning(CORRECTED, seed, false, &Invariant::ALL);
        (run.count, run.broken.map(|(invariant, why)| format!("{invariant:?}: {why}")))
    });
    println!("{seeds} seeds, {} steps of a node", count.clock_steps);
    assert!(count.clock_steps > seeds, "clocks step");
}

#[test]
// It fails: a node that is behind the others while they slew back refuses their versions until they arrive.
#[ignore = "the fault is not mended"]
fn a_node_that_starts_while_the_others_go_back_refuses_nothing() {
    let run = run_leaning(CORRECTED, 368_781_543_981_480_048, false, &Invariant::ALL);
    assert!(run.broken.is_none(), "{:?}", run.broken);
}

/// Corrects the clocks of all machines by an hour, and restarts a node at the same time. Returns how many requests are
/// refused after it is active again, and how far the nodes' final times are from their machines' clocks.
fn correct_all_and_restart_one(seed: u64) -> (u64, Vec<u64>) {
    const HOUR_MS: i64 = 3_600_000;
    let mut world = World::new(seed, false, Bias { calm: true, ..CORRECTED });
    world.run_until(WARM_UP_NS + 200 * MS);
    world.nodes.iter_mut().for_each(|node| node.clock_error_ms += HOUR_MS);
    world.run_until(world.now_ns + MS);
    world.crash(0);
    world.restart(0, false);
    world.run_until(world.now_ns + 1000 * MS);
    let refused_before = world.count.refused;
    world.run_until(STEPS_FROM_NS);
    let refused = world.count.refused - refused_before;
    world.run_until(STEPS_FROM_NS + 1000 * MS);
    let now_ns = world.now_ns;
    let apart = |node: &mut Node| node.observe(now_ns).0.abs_diff(node.machine(now_ns).0);
    (refused, world.nodes.iter_mut().map(apart).collect())
}

#[test]
fn a_node_that_starts_after_all_clocks_were_corrected_is_refused_nothing() {
    const SEEDS: u64 = 20;
    let mut refused = 0;
    for seed in 0..SEEDS {
        let (of_one, apart) = correct_all_and_restart_one(seed);
        refused += of_one;
        assert!(apart.iter().all(|apart_ms| *apart_ms < 20), "seed {seed}: {apart:?}");
    }
    // Clients that compete for a key get occasional refusals, whatever the clocks are.
    let with_machine = || (0..SEEDS).map(|seed| correct_all_and_restart_one(seed).0).sum::<u64>();
    let by_machine = with_bug(SeededBug::StartsByItsMachine, with_machine);
    println!("{refused} refused in {SEEDS} worlds, {by_machine} if the node uses its machine's time");
    assert!(refused < SEEDS && by_machine > 10 * SEEDS, "{refused} and {by_machine}");
}
