//! The scheduler of the simulation, in virtual time.
//!
//! Invariant: a run depends only on its seed. Events with the same time happen in the order in which they were
//! scheduled. Messages are encoded as in production.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::fmt::Display;

use annulus::cluster::topology::{RaftEffect, TopologyLog};
use annulus::message::consensus::VoterSet;
use annulus::message::control::ControlMessage;
use annulus::message::topology::TopologyChange;
use annulus::protocol::FrameLimits;
use annulus::protocol::control::{decode_control, encode_control};
use annulus::protocol::frame::{Split, split_frame};
use annulus::seeded_bug::is_any_on;
use annulus::types::{NodeNumber, Timestamp};
use xxhash_rust::xxh3::Xxh3;

use crate::agreement::fault_injection::{Fault, Kind, plan};
use crate::agreement::invariants::Leaders;
use crate::agreement::invariants::{
    Agreed, ELECTION_NS_MAX, Given, Invariant, can_elect, has_leader, lost_agreement,
};
use crate::agreement::process::Process;
use crate::network::{Network, REPEATED_WITHIN_NS, Traffic};
use crate::seeds::Total;

pub(crate) const MS: u64 = 1_000_000;

/// Times at which faults begin and end, and of the final checks.
const FAULTS_FROM_NS: u64 = 1_500 * MS;
const FAULTS_UNTIL_NS: u64 = 9_000 * MS;
const END_NS: u64 = 18_000 * MS;

/// The zones of the processes of a world, a letter each, in the order of their indexes.
const ZONES: [[&str; 3]; 4] = [
    ["zzz", "aab", "abc"],
    ["zzzz", "aabc", "abcd"],
    ["zzzzz", "aaabc", "aabbc"],
    ["zzzzzz", "aaabbc", "aaaabc"],
];

/// Delay until others notice that a process has ended or started.
pub(crate) const TOLD_OF_NS: u64 = 1_200 * MS;

/// An event.
#[derive(Clone)]
pub(crate) enum Event {
    /// A message arrives at a process.
    Deliver {
        place: usize,
        restarts: u32,
        bytes: Vec<u8>,
    },
    /// The timeout of a process.
    Look {
        place: usize,
        restarts: u32,
        at_ns: u64,
    },
    /// A process that the log does not contain requests to join.
    Join {
        place: usize,
        restarts: u32,
    },
    /// The leader ends.
    Upset,
    /// An ended process is restarted.
    Restart {
        place: usize,
    },
    /// An operator requests a change of a setting.
    Set {
        ms: u32,
    },
    /// Other processes notice whether this one is alive.
    TellOf {
        place: usize,
        restarts: u32,
        alive: bool,
    },
    /// All processes learn which nodes are alive, at the end.
    TellAll,
    Begin {
        fault: usize,
    },
    End {
        fault: usize,
    },
    /// Checks that there is a leader.
    Check,
}

/// Counters of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Count {
    pub(crate) traffic: Traffic,
    pub(crate) elected: u64,
    pub(crate) carried_out: u64,
    pub(crate) admit: u64,
    pub(crate) faults: [u64; Kind::ALL.len()],
}

impl Total for Count {
    fn add(&mut self, other: &Self) {
        self.traffic.add(&other.traffic);
        self.elected += other.elected;
        self.carried_out += other.carried_out;
        self.admit += other.admit;
        for (ours, theirs) in self.faults.iter_mut().zip(other.faults) {
            *ours += theirs;
        }
    }
}

/// A run.
pub(crate) struct World {
    pub(crate) random: fastrand::Rng,
    pub(crate) now_ns: u64,
    planned: BinaryHeap<Reverse<(u64, u64)>>,
    events: BTreeMap<u64, Event>,
    sequence: u64,
    pub(crate) processes: Vec<Process>,
    pub(crate) network: Network,
    pub(crate) faults: Vec<Fault>,
    /// The process that ends during its next effects.
    pub(crate) crash_midway: Option<usize>,
    /// Whether processes repeatedly end during their effects.
    pub(crate) upheaval: bool,
    /// Since when a majority of voters has been able to elect a leader.
    can_elect_since_ns: Option<u64>,
    pub(crate) next_setting: u32,
    /// Confirmed commands.
    pub(crate) reported: Vec<TopologyChange>,
    leaders: Leaders,
    pub(crate) agreed: Agreed,
    given: Given,
    pub(crate) broken: BTreeMap<Invariant, String>,
    pub(crate) count: Count,
    digest: Xxh3,
    prints: bool,
}

impl World {
    /// The world of a seed, before the first event.
    pub(crate) fn new(seed: u64, prints: bool) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let zones = ZONES[random.usize(..ZONES.len())][random.usize(..3)];
        let processes = zones.len();
        // With an injected bug, conditions favour finding it.
        let turbulent = random.bool() || is_any_on();
        let faults = plan(&mut random, processes, turbulent, FAULTS_FROM_NS, FAULTS_UNTIL_NS);
        let mut world = Self::zoned(zones, random, prints);
        for (fault, &Fault { begins_ns, ends_ns, .. }) in faults.iter().enumerate() {
            world.plan(begins_ns, Event::Begin { fault });
            world.plan(ends_ns, Event::End { fault });
        }
        world.faults = faults;
        for _ in 0..8 {
            let at_ns = world.random.u64(..FAULTS_UNTIL_NS);
            world.next_setting += 1;
            let ms = world.next_setting;
            world.plan(at_ns, Event::Set { ms });
        }
        world
    }

    /// A world of this many processes without faults.
    pub(crate) fn peaceful(processes: usize, random: fastrand::Rng, prints: bool) -> Self {
        Self::zoned(&"z".repeat(processes), random, prints)
    }

    /// A world without faults, with a process for each letter of `zones`.
    fn zoned(zones: &str, mut random: fastrand::Rng, prints: bool) -> Self {
        let processes = zones.len();
        let process = |(place, zone)| Process { zone, ..Process::new(place, random.u64(1..)) };
        let mut world = Self {
            now_ns: 0,
            planned: BinaryHeap::new(),
            events: BTreeMap::new(),
            sequence: 0,
            processes: zones.chars().enumerate().map(process).collect(),
            network: Network::new(processes),
            faults: Vec::new(),
            crash_midway: None,
            upheaval: false,
            can_elect_since_ns: None,
            next_setting: 500,
            reported: Vec::new(),
            leaders: Leaders::default(),
            agreed: Agreed::default(),
            given: Given::default(),
            broken: BTreeMap::new(),
            count: Count::default(),
            digest: Xxh3::new(),
            prints,
            random,
        };
        world.processes[0].found(processes.min(3) as u16);
        world.processes[0].joined = true;
        world.start(0);
        for place in 1..processes {
            let at_ns = world.random.u64(..400 * MS);
            world.plan(at_ns, Event::Join { place, restarts: 0 });
        }
        world.plan(50 * MS, Event::Check);
        world
    }

    /// Runs all events and checks the result.
    pub(crate) fn run(&mut self) {
        self.run_until(FAULTS_UNTIL_NS);
        self.record(&[1], || "healing begins");
        self.crash_midway = None;
        (0..self.processes.len()).for_each(|place| self.restart(place));
        for later in 1..4 {
            self.plan(self.now_ns + later * TOLD_OF_NS, Event::TellAll);
        }
        self.run_until(END_NS);
        if let Some(why) = lost_agreement(self) {
            self.broken.entry(Invariant::NothingAgreedIsLost).or_insert(why);
        }
        if self.broken.is_empty() {
            self.lose_a_zone();
        }
        self.count.elected = self.leaders.count();
    }

    /// If there are three zones or more, ends the one with the most voters for good, and checks that the others have a
    /// leader soon.
    fn lose_a_zone(&mut self) {
        let zones: BTreeSet<char> = self.processes.iter().map(|process| process.zone).collect();
        let Some(voter_set) = self.latest_electorate().filter(|_| zones.len() >= 3) else { return };
        let voters_in = |zone: &char| {
            let places = voter_set.voters.iter().filter_map(|&voter| self.place_of(voter));
            places.filter(|&place| self.processes[place].zone == *zone).count()
        };
        let zone = zones.into_iter().max_by_key(voters_in).expect("there are three");
        self.places_in(zone).into_iter().for_each(|place| self.crash(place, false));
        self.run_until(self.now_ns + ELECTION_NS_MAX);
        if !self.latest_electorate().is_some_and(|latest| has_leader(self, &latest)) {
            let why = format!("{voter_set:?} have no leader without the zone {zone}");
            self.broken.insert(Invariant::ALeaderWithoutAZone, why);
        }
    }

    /// The indexes of the processes of a zone.
    pub(crate) fn places_in(&self, zone: char) -> Vec<usize> {
        (0..self.processes.len()).filter(|&place| self.processes[place].zone == zone).collect()
    }

    pub(crate) fn run_until(&mut self, until_ns: u64) {
        while let Some(&Reverse((at_ns, sequence))) = self.planned.peek()
            && at_ns <= until_ns
        {
            self.planned.pop();
            self.now_ns = at_ns;
            let event = self.events.remove(&sequence).expect("it was planned");
            self.happen(event);
        }
        self.now_ns = until_ns;
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest.digest()
    }

    pub(crate) fn record<L: Display>(&mut self, numbers: &[u64], line: impl FnOnce() -> L) {
        self.digest.update(&self.now_ns.to_le_bytes());
        numbers.iter().for_each(|number| self.digest.update(&number.to_le_bytes()));
        if self.prints {
            println!("{:>10.3} ms  {}", self.now_ns as f64 / 1e6, line());
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        Timestamp(self.now_ns)
    }

    pub(crate) fn plan(&mut self, at_ns: u64, event: Event) {
        self.sequence += 1;
        self.planned.push(Reverse((at_ns, self.sequence)));
        self.events.insert(self.sequence, event);
    }

    /// The index of the process with this node number.
    pub(crate) fn place_of(&self, node: NodeNumber) -> Option<usize> {
        self.processes.iter().position(|process| process.number() == Some(node))
    }

    fn happen(&mut self, event: Event) {
        let concerned = match event {
            Event::Deliver { place, restarts, .. }
            | Event::Look { place, restarts, .. }
            | Event::Join { place, restarts } => Some((place, restarts)),
            _ => None,
        };
        if let Some((place, restarts)) = concerned {
            let process = &mut self.processes[place];
            if !process.up || process.restarts != restarts {
                return;
            }
            if process.paused > 0 {
                process.deferred.push(event);
                return;
            }
        }
        match event {
            Event::Deliver { place, bytes, .. } => self.deliver(place, &bytes),
            Event::Look { place, at_ns, .. } => {
                let due = self.processes[place].machine.as_ref().map(|machine| machine.next_timeout().0);
                // An event that was scheduled for an earlier time is obsolete, unless the process was paused.
                if due.is_some_and(|due| due <= self.now_ns || at_ns < self.now_ns) {
                    self.act(place, TopologyLog::handle_timeout);
                }
            }
            Event::Join { place, .. } => self.enter(place),
            Event::Upset => self.crash_leader(),
            Event::Restart { place } => self.restart(place),
            Event::Set { ms } => self.set(ms),
            Event::TellOf { place, restarts, alive } => {
                let process = &self.processes[place];
                if process.restarts == restarts && process.runs() == alive {
                    self.tell_of(place, alive);
                }
            }
            Event::TellAll => self.report_to_all(),
            Event::Begin { fault } => self.fault(fault, true),
            Event::End { fault } => self.fault(fault, false),
            Event::Check => self.check(),
        }
    }

    fn deliver(&mut self, place: usize, bytes: &[u8]) {
        let Ok(Split::Frame(frame)) = split_frame(bytes, &FrameLimits::default()) else {
            panic!("a frame was sent")
        };
        let Ok(ControlMessage::Consensus(message)) = decode_control(frame) else {
            panic!("a message was sent")
        };
        self.digest.update(bytes);
        self.act(place, |machine, now, out| machine.handle(now, &message, out));
    }

    /// Calls a process, and carries out its effects.
    pub(crate) fn act<R: Default>(
        &mut self,
        place: usize,
        act: impl FnOnce(&mut TopologyLog, Timestamp, &mut Vec<RaftEffect>) -> R,
    ) -> R {
        let now = self.now();
        let mut orders = Vec::new();
        let Some(machine) = &mut self.processes[place].machine else { return R::default() };
        let result = act(machine, now, &mut orders);
        let ends = self.crash_midway == Some(place)
            || self.upheaval
                && orders.iter().any(|order| matches!(order, RaftEffect::Persist(_)))
                && self.random.bool();
        let crash_at = (ends && !orders.is_empty()).then(|| self.random.usize(..=orders.len()));
        for order in orders.drain(..crash_at.unwrap_or(orders.len())) {
            self.carry_out(place, order);
        }
        if crash_at.is_some() {
            self.crash_midway = self.crash_midway.filter(|&crashing| crashing != place);
            self.crash(place, false);
            if self.upheaval {
                let at_ns = self.now_ns + self.random.u64(MS / 10..3 * MS);
                self.plan(at_ns, Event::Restart { place });
            }
            return R::default();
        }
        // The new state is valid only when its effects have been carried out.
        self.look_at(place);
        self.plan_look(place);
        result
    }

    fn plan_look(&mut self, place: usize) {
        let process = &self.processes[place];
        if let Some(machine) = &process.machine {
            let at_ns = machine.next_timeout().0.max(self.now_ns);
            self.plan(at_ns, Event::Look { place, restarts: process.restarts, at_ns });
        }
    }

    fn carry_out(&mut self, place: usize, order: RaftEffect) {
        match order {
            RaftEffect::Persist(persistent_state) => {
                assert_eq!(persistent_state.fault(), None, "what is put on disk can be gone on from");
                let disk = self.processes[place].disk.as_mut().expect("a machine runs on a disk");
                disk.1 = *persistent_state;
            }
            RaftEffect::Send(message) => {
                let Some(to) = self.place_of(message.to) else { return };
                let mut bytes = Vec::new();
                encode_control(&ControlMessage::Consensus(message), &mut bytes);
                let [messages, length] = &mut self.processes[place].sent;
                (*messages, *length) = (*messages + 1, *length + bytes.len() as u64);
                let fate = self.network.send(
                    &mut self.random,
                    self.now_ns,
                    place,
                    to,
                    Some(REPEATED_WITHIN_NS),
                    &mut self.count.traffic,
                );
                let restarts = self.processes[to].restarts;
                for at_ns in fate.arrives_ns.into_iter().flatten() {
                    self.plan(at_ns, Event::Deliver { place: to, restarts, bytes: bytes.clone() });
                }
            }
            RaftEffect::Changed | RaftEffect::Rejected { .. } => {}
            RaftEffect::Elected(leadership) => {
                let leader = leadership.leader.map_or(0, |leader| u64::from(leader.0));
                self.record(&[3, place as u64, leader, leadership.term], || {
                    format!("process {place} finds {leader} to lead in term {}", leadership.term)
                });
            }
        }
    }

    /// Checks the state of a process.
    fn look_at(&mut self, place: usize) {
        let process = &self.processes[place];
        let (Some(machine), Some(number)) = (&process.machine, process.number()) else { return };
        let leads = machine.leads().then(|| self.leaders.see(machine.leadership().term, number)).flatten();
        let (epoch, restarts) = if machine.applied() > 0 {
            (self.agreed.see(machine.applied(), machine.topology()), self.given.see(machine.topology()))
        } else {
            (None, None)
        };
        for (invariant, why) in [
            (Invariant::OneLeaderATerm, leads),
            (Invariant::EpochsAgree, epoch),
            (Invariant::UniqueIncarnations, restarts),
        ] {
            if let Some(why) = why {
                self.record(&[4], || why.clone());
                self.broken.entry(invariant).or_insert(why);
            }
        }
    }

    pub(crate) fn start(&mut self, place: usize) {
        let (seed, now) = (self.random.u64(..), self.now());
        self.processes[place].start(seed, now);
        self.act(place, TopologyLog::handle_timeout);
    }

    /// Connections have changed: the allowed time for an election starts again.
    pub(crate) fn network_changed(&mut self) {
        self.can_elect_since_ns = None;
    }

    fn latest_electorate(&self) -> Option<VoterSet> {
        let machines = self.processes.iter().filter_map(|process| process.machine.as_ref());
        machines.max_by_key(|machine| machine.applied()).map(|machine| machine.voter_set().clone())
    }

    fn check(&mut self) {
        self.plan(self.now_ns + 50 * MS, Event::Check);
        let Some(voter_set) = self.latest_electorate() else { return };
        let rough = self.network.lost_permille + self.network.late_permille > 0;
        if rough || self.upheaval || !can_elect(self, &voter_set) || has_leader(self, &voter_set) {
            self.can_elect_since_ns = None;
            return;
        }
        let since_ns = *self.can_elect_since_ns.get_or_insert(self.now_ns);
        if self.now_ns - since_ns > ELECTION_NS_MAX {
            let why = format!("{voter_set:?} could have elected a leader since {} ms", since_ns / MS);
            self.broken.entry(Invariant::AlwaysALeader).or_insert(why);
            self.can_elect_since_ns = None;
        }
    }
}
