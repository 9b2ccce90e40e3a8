//! The scheduler of the simulation: nodes, messages and faults in virtual time.
//!
//! Invariant: a run depends only on its seed, and the digest includes all events. A phase with faults is followed by
//! one without, and finally one node crashes permanently.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use annulus::cluster::membership::{GossipEffect, Input, Liveness, Membership};
use annulus::config::MembershipConfig;
use annulus::message::gossip::Peer;
use annulus::protocol::gossip::GossipCodec;
use annulus::types::{Incarnation, NodeNumber, Timestamp};
use foca::Codec;
use xxhash_rust::xxh3::Xxh3;

use crate::membership::Count;
use crate::membership::fault_injection::{self, Fault, Kind, Workload};
use crate::membership::invariants::{
    DEAD_WITHIN_NS, DEAD_WITHIN_UNNOTICED_NS, HEALED_WITHIN_NS, Invariant, backlogs_are_bounded,
    calm_suspects_nobody, everyone_is_alive_once_healed, falsely_dead_return, only_the_present_are_spoken_to,
    sleepers_judge_nobody, the_crashed_are_dead,
};
use crate::network::{Network, REPEATED_WITHIN_NS};

/// When the last fault ends.
pub(crate) const FAULTS_END_NS: u64 = 10_000_000_000;
/// When all nodes must have recovered. A second later, one crashes.
const HEALED_NS: u64 = FAULTS_END_NS + HEALED_WITHIN_NS;
const CRASH_NS: u64 = HEALED_NS + 1_000_000_000;
const END_NS: u64 = CRASH_NS + DEAD_WITHIN_UNNOTICED_NS;

/// An input to a node.
#[derive(Clone, Debug)]
enum Shown {
    Message { from: usize, bytes: Rc<[u8]> },
    Topology { version: usize },
    Link { to: usize, up: bool },
}

#[derive(Debug)]
enum Event {
    Shown { to: usize, restarts: u32, what: Shown },
    Timer { node: usize, at_ns: u64 },
    Begins(usize),
    Ends(usize),
    Healed,
    Crash,
    CrashIsKnown,
    End,
}

struct Node {
    machine: Option<Membership<GossipCodec>>,
    /// Number of starts. Messages to an earlier process are dropped.
    restarts: u32,
    paused: u32,
    /// Number of faults that keep it down.
    down: u32,
    deferred: VecDeque<Shown>,
    armed_ns: Option<u64>,
    /// Version of its topology.
    version: usize,
    /// Whether it was ever paused.
    slept: bool,
    /// Whether this process was declared dead while it was running.
    falsely_dead: bool,
}

pub(crate) struct World {
    random: fastrand::Rng,
    pub(crate) now_ns: u64,
    events: BTreeMap<(u64, u64), Event>,
    put: u64,
    nodes: Vec<Node>,
    network: Network,
    workload: Workload,
    faults: Vec<Fault>,
    /// All versions of the topology: the incarnation of each of its nodes.
    topologies: Vec<BTreeMap<usize, u32>>,
    /// The node that crashed permanently, and whether closed links revealed it.
    crashed: Option<(usize, bool)>,
    digest: Xxh3,
    prints: bool,
    pub(crate) count: Count,
    pub(crate) broken: BTreeMap<Invariant, String>,
}

impl World {
    pub(crate) fn new(seed: u64, prints: bool) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let workload =
            [Workload::Calm, Workload::Sleepy, Workload::Stormy, Workload::Stormy][(seed % 4) as usize];
        let nodes = if random.u8(..8) == 0 { random.usize(8..=50) } else { random.usize(3..=7) };
        let faults = fault_injection::draw(&mut random, workload, nodes);
        let mut world = Self::of(nodes, workload, faults, random, prints);
        for index in 0..world.faults.len() {
            let (from_ns, until_ns) = (world.faults[index].from_ns, world.faults[index].until_ns);
            world.at(from_ns, Event::Begins(index));
            world.at(until_ns, Event::Ends(index));
        }
        world.at(HEALED_NS, Event::Healed);
        world.at(CRASH_NS, Event::Crash);
        world.at(END_NS, Event::End);
        (0..nodes).for_each(|node| world.start(node));
        world
    }

    /// This many nodes without faults, of which none ends by itself.
    pub(crate) fn calm(nodes: usize, seed: u64) -> Self {
        let mut world = Self::of(nodes, Workload::Calm, Vec::new(), fastrand::Rng::with_seed(seed), false);
        (0..nodes).for_each(|node| world.start(node));
        world
    }

    fn of(nodes: usize, workload: Workload, faults: Vec<Fault>, random: fastrand::Rng, prints: bool) -> Self {
        let node = |_| Node {
            machine: None,
            restarts: 0,
            paused: 0,
            down: 0,
            deferred: VecDeque::new(),
            armed_ns: None,
            version: 0,
            slept: false,
            falsely_dead: false,
        };
        Self {
            random,
            now_ns: 0,
            events: BTreeMap::new(),
            put: 0,
            nodes: (0..nodes).map(node).collect(),
            network: Network::new(nodes),
            workload,
            faults,
            topologies: vec![(0..nodes).map(|node| (node, node as u32 + 1)).collect()],
            crashed: None,
            digest: Xxh3::new(),
            prints,
            count: Count::default(),
            broken: BTreeMap::new(),
        }
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest.digest()
    }

    pub(crate) fn run(&mut self) {
        self.record(&[self.nodes.len() as u64], |world| {
            format!("{:?}, {} nodes, {:#?}", world.workload, world.nodes.len(), world.faults)
        });
        self.run_until(END_NS);
    }

    /// Runs the events up to this time, or up to the end.
    pub(crate) fn run_until(&mut self, until_ns: u64) {
        while self.events.first_key_value().is_some_and(|((at_ns, _), _)| *at_ns <= until_ns)
            && let Some(((at_ns, _), event)) = self.events.pop_first()
        {
            self.now_ns = at_ns;
            match event {
                Event::Shown { to, restarts, what } if self.nodes[to].restarts == restarts => {
                    self.show(to, what);
                }
                Event::Shown { .. } => {}
                Event::Timer { node, at_ns } => self.timer(node, at_ns),
                Event::Begins(index) => self.begin(index),
                Event::Ends(index) => self.end(index),
                Event::Healed => self.healed(),
                Event::Crash => self.crash_for_good(),
                Event::CrashIsKnown => self.all_know_of_the_crash(),
                Event::End => {
                    self.all_know_of_the_crash();
                    break;
                }
            }
        }
        self.now_ns = until_ns;
    }

    fn at(&mut self, at_ns: u64, event: Event) {
        self.put += 1;
        self.events.insert((at_ns, self.put), event);
    }

    fn record(&mut self, numbers: &[u64], line: impl FnOnce(&Self) -> String) {
        self.digest.update(&self.now_ns.to_le_bytes());
        for number in numbers {
            self.digest.update(&number.to_le_bytes());
        }
        if self.prints {
            println!("{:>10.3} ms  {}", self.now_ns as f64 / 1e6, line(self));
        }
    }

    fn break_if(&mut self, invariant: Invariant, why: Option<String>) {
        if let Some(why) = why {
            let at_ms = self.now_ns / 1_000_000;
            self.broken.entry(invariant).or_insert_with(|| format!("at {at_ms} ms {why}"));
        }
    }

    fn topology(&self, version: usize) -> Vec<Peer> {
        let peer = |(&node, &incarnation): (&usize, &u32)| {
            Peer::new(NodeNumber(node as u16), Incarnation(incarnation))
        };
        self.topologies[version].iter().map(peer).collect()
    }

    fn last(&self) -> &BTreeMap<usize, u32> {
        self.topologies.last().expect("there is one")
    }

    /// Starts the process of a node in the topology.
    fn start(&mut self, node: usize) {
        let version = self.topologies.len() - 1;
        let own = Peer::new(NodeNumber(node as u16), Incarnation(self.last()[&node]));
        let (seed, now) = (self.random.u64(..), Timestamp(self.now_ns));
        let machine = Membership::new(own, MembershipConfig::default(), GossipCodec, seed, now);
        let one = &mut self.nodes[node];
        (one.machine, one.falsely_dead, one.version) = (Some(machine), false, version);
        self.show(node, Shown::Topology { version });
        for other in self.others(node) {
            self.soon(other, Shown::Link { to: node, up: true });
        }
    }

    /// Ends a process. Closed links reveal that to the others if it is `noticed`.
    pub(crate) fn stop(&mut self, node: usize, noticed: bool) {
        let one = &mut self.nodes[node];
        (one.machine, one.armed_ns) = (None, None);
        one.restarts += 1;
        one.deferred.clear();
        if noticed {
            for other in self.others(node) {
                self.soon(other, Shown::Link { to: node, up: false });
            }
        }
    }

    fn others(&self, node: usize) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&other| other != node).collect()
    }

    /// Schedules an input within milliseconds.
    fn soon(&mut self, to: usize, what: Shown) {
        let at_ns = self.now_ns + self.random.u64(1_000_000..40_000_000);
        let restarts = self.nodes[to].restarts;
        self.at(at_ns, Event::Shown { to, restarts, what });
    }

    /// Changes the topology; all running nodes learn of it after different delays.
    fn change(&mut self, change: impl FnOnce(&mut BTreeMap<usize, u32>)) {
        let mut topology = self.last().clone();
        change(&mut topology);
        self.topologies.push(topology);
        let version = self.topologies.len() - 1;
        for node in 0..self.nodes.len() {
            self.soon(node, Shown::Topology { version });
        }
    }

    fn next_incarnation(&self) -> u32 {
        (self.nodes.len() + self.topologies.len() + 1) as u32
    }

    fn begin(&mut self, index: usize) {
        let fault_injection = self.faults[index].clone();
        self.count.faults[fault_injection.kind as usize] += 1;
        self.record(&[1, index as u64], |_| format!("{:?} begins", fault_injection.kind));
        self.set(&fault_injection, true);
    }

    fn end(&mut self, index: usize) {
        let fault_injection = self.faults[index].clone();
        self.record(&[2, index as u64], |_| format!("{:?} ends", fault_injection.kind));
        self.set(&fault_injection, false);
    }

    fn set(&mut self, fault_injection: &Fault, begins: bool) {
        let Fault { node, other, .. } = *fault_injection;
        let amount = |permille: u32| if begins { permille } else { 0 };
        match fault_injection.kind {
            Kind::Loss => self.network.lost_permille = amount(150),
            Kind::Late => self.network.late_permille = amount(300),
            Kind::Doubled => self.network.doubled_permille = amount(200),
            Kind::Slow if begins => self.network.slow[node] += 1,
            Kind::Slow => self.network.slow[node] -= 1,
            Kind::OneWay => self.network.block(node, other, begins),
            Kind::Partition => {
                let apart =
                    |one: &usize, other: &usize| fault_injection.side[*one] != fault_injection.side[*other];
                for one in 0..self.nodes.len() {
                    for other in self.others(one).into_iter().filter(|other| apart(&one, other)) {
                        self.network.block(one, other, begins);
                    }
                }
            }
            Kind::Pause if begins => {
                self.nodes[node].paused += 1;
                self.nodes[node].slept = true;
            }
            Kind::Pause => self.wake(node),
            Kind::Reset => {
                for (one, other) in [(node, other), (other, node)] {
                    self.soon(one, Shown::Link { to: other, up: !begins });
                }
            }
            Kind::Crash | Kind::Removal if begins => {
                self.nodes[node].down += 1;
                if self.nodes[node].down == 1 {
                    self.stop(node, fault_injection.noticed);
                    if fault_injection.kind == Kind::Removal {
                        self.change(|topology| _ = topology.remove(&node));
                    }
                }
            }
            Kind::Crash | Kind::Removal => {
                self.nodes[node].down -= 1;
                if self.nodes[node].down == 0 {
                    let incarnation = self.next_incarnation();
                    self.change(|topology| _ = topology.insert(node, incarnation));
                    self.start(node);
                }
            }
        }
    }

    /// Resumes a node: pending messages and timers are handled at once, in random order.
    fn wake(&mut self, node: usize) {
        self.nodes[node].paused -= 1;
        if self.nodes[node].paused > 0 {
            return;
        }
        if self.random.bool() {
            self.drive(node, Membership::handle_timeout);
        }
        for what in std::mem::take(&mut self.nodes[node].deferred) {
            self.show(node, what);
        }
        self.arm(node);
    }

    fn timer(&mut self, node: usize, at_ns: u64) {
        let one = &mut self.nodes[node];
        if one.armed_ns == Some(at_ns) && one.paused == 0 {
            one.armed_ns = None;
            self.drive(node, Membership::handle_timeout);
        }
    }

    fn show(&mut self, node: usize, what: Shown) {
        if self.nodes[node].machine.is_none() {
            return;
        }
        if self.nodes[node].paused > 0 {
            self.nodes[node].deferred.push_back(what);
            return;
        }
        match what {
            Shown::Message { from, bytes } => {
                let from = NodeNumber(from as u16);
                self.drive(node, |machine, now, out| {
                    machine.handle(now, Input::Message { from, bytes: &bytes }, out);
                });
            }
            Shown::Topology { version } => {
                self.nodes[node].version = self.nodes[node].version.max(version);
                let peers = self.topology(self.nodes[node].version);
                self.drive(node, |machine, now, out| machine.handle(now, Input::Members(&peers), out));
            }
            Shown::Link { to, up } => {
                let to = NodeNumber(to as u16);
                let input = if up { Input::LinkUp(to) } else { Input::LinkLost(to) };
                self.drive(node, |machine, now, out| machine.handle(now, input, out));
            }
        }
    }

    fn drive(
        &mut self,
        node: usize,
        act: impl FnOnce(&mut Membership<GossipCodec>, Timestamp, &mut Vec<GossipEffect>),
    ) {
        let Some(machine) = &mut self.nodes[node].machine else { return };
        let mut orders = Vec::new();
        act(machine, Timestamp(self.now_ns), &mut orders);
        let (backlog, nodes) = (machine.backlog(), self.nodes.len());
        self.count.backlog = self.count.backlog.max(backlog);
        self.break_if(Invariant::BacklogsAreBounded, backlogs_are_bounded(node, nodes, backlog));
        for output in orders {
            match output {
                GossipEffect::Send { to, bytes } => self.send(node, usize::from(to.0), &bytes),
                GossipEffect::Changed { node: of, liveness } => self.changed(node, of.0, liveness),
                GossipEffect::Renewed(peer) => {
                    self.count.renewed += 1;
                    self.record(&[3, u64::from(peer.renewal)], |_| format!("{node} is now {peer:?}"));
                }
                GossipEffect::CloseLink(_) => panic!("nodes speak gossip"),
            }
        }
        self.arm(node);
    }

    fn arm(&mut self, node: usize) {
        let Some(machine) = &self.nodes[node].machine else { return };
        let Some(due) = machine.next_timeout() else { return };
        let at_ns = due.0.max(self.now_ns);
        if self.nodes[node].armed_ns != Some(at_ns) {
            self.nodes[node].armed_ns = Some(at_ns);
            self.at(at_ns, Event::Timer { node, at_ns });
        }
    }

    fn send(&mut self, from: usize, to: usize, bytes: &[u8]) {
        let header = GossipCodec.decode_header(bytes).expect("what is sent is a message");
        let known = self.topologies[self.nodes[from].version].get(&to).map(|&number| Incarnation(number));
        let wrong = only_the_present_are_spoken_to(from, to as u16, header.dst.incarnation, known);
        self.break_if(Invariant::OnlyThePresentAreSpokenTo, wrong);
        self.digest.update(bytes);
        self.count.bytes += bytes.len() as u64;
        let fate = self.network.send(
            &mut self.random,
            self.now_ns,
            from,
            to,
            Some(REPEATED_WITHIN_NS),
            &mut self.count.traffic,
        );
        let (restarts, bytes) = (self.nodes[to].restarts, Rc::<[u8]>::from(bytes));
        for at_ns in fate.arrives_ns.into_iter().flatten() {
            let what = Shown::Message { from, bytes: Rc::clone(&bytes) };
            self.at(at_ns, Event::Shown { to, restarts, what });
        }
    }

    fn changed(&mut self, node: usize, of: u16, liveness: Liveness) {
        self.record(&[4, node as u64, u64::from(of)], |_| format!("{node} takes {of} for {liveness:?}"));
        match liveness {
            Liveness::Alive if self.crashed.is_none() && self.now_ns > FAULTS_END_NS => {
                let healed_ms = (self.now_ns - FAULTS_END_NS) / 1_000_000;
                self.count.healed_ms = self.count.healed_ms.max(healed_ms);
            }
            Liveness::Alive => {}
            Liveness::Suspected => self.count.suspected += 1,
            Liveness::Dead => self.count.dead += 1,
        }
        if let Some((_, noticed)) = self.crashed.filter(|(crashed, _)| *crashed == usize::from(of)) {
            let longest_ms = &mut self.count.crash_known_ms[usize::from(noticed)];
            *longest_ms = (self.now_ns - CRASH_NS).div_ceil(1_000_000).max(*longest_ms);
            return;
        }
        let calm = self.workload == Workload::Calm || self.now_ns > HEALED_NS;
        self.break_if(Invariant::CalmSuspectsNobody, calm_suspects_nobody(calm, node, of, liveness));
        let subject = &mut self.nodes[usize::from(of)];
        subject.falsely_dead |= liveness == Liveness::Dead && subject.machine.is_some();
        let (sleepy, slept) = (self.workload == Workload::Sleepy, subject.slept);
        let wrong = sleepers_judge_nobody(sleepy, node, of, slept, liveness);
        self.break_if(Invariant::SleepersJudgeNobody, wrong);
    }

    /// Whether all others that run take a node for dead.
    pub(crate) fn is_known_dead(&self, of: usize) -> bool {
        self.others(of).iter().all(|&node| self.seen(node, of).is_none_or(|seen| seen == Liveness::Dead))
    }

    fn seen(&self, node: usize, of: usize) -> Option<Liveness> {
        let machine = self.nodes[node].machine.as_ref()?;
        machine.livenesses().find(|(number, _)| usize::from(number.0) == of).map(|(_, liveness)| liveness)
    }

    fn healed(&mut self) {
        for node in 0..self.nodes.len() {
            for of in self.others(node) {
                let (seen, falsely_dead) = (self.seen(node, of), self.nodes[of].falsely_dead);
                let wrong = falsely_dead_return(node, of as u16, seen, falsely_dead);
                self.break_if(Invariant::FalselyDeadReturn, wrong);
                let wrong = everyone_is_alive_once_healed(node, of as u16, seen);
                self.break_if(Invariant::EveryoneIsAliveOnceHealed, wrong);
            }
        }
    }

    fn crash_for_good(&mut self) {
        let (node, noticed) = (self.random.usize(..self.nodes.len()), self.random.bool());
        self.record(&[5, node as u64], |_| format!("{node} crashes for good, noticed: {noticed}"));
        self.crashed = Some((node, noticed));
        if noticed {
            self.at(CRASH_NS + DEAD_WITHIN_NS, Event::CrashIsKnown);
        }
        self.stop(node, noticed);
    }

    fn all_know_of_the_crash(&mut self) {
        let Some((crashed, _)) = self.crashed else { return };
        for node in self.others(crashed) {
            let wrong = the_crashed_are_dead(node, crashed as u16, self.seen(node, crashed));
            self.break_if(Invariant::TheCrashedAreDead, wrong);
        }
    }
}
