//! Plans and injects faults.
//!
//! Invariant: the plan is drawn from the seed before the run. All faults end before the recovery phase, except lost
//! disks. Those are limited, so that no committed state is lost.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use annulus::cluster::topology::TopologyLog;
use annulus::message::consensus::VoterSet;
use annulus::types::{NodeNumber, ProcessId};

use crate::agreement::process::Process;
use crate::agreement::world::{Event, MS, TOLD_OF_NS, World};

/// Kinds of faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// Messages are lost at random.
    Loss,
    /// Messages are duplicated.
    Duplication,
    /// Messages are delayed and reordered.
    Delay,
    /// Some processes are disconnected from the others.
    Partition,
    /// Two processes are disconnected from each other.
    PartialPartition,
    /// Messages are lost in one direction between two processes.
    OneWay,
    /// A process is paused.
    Pause,
    /// A process ends and is restarted.
    Crash,
    /// A process ends while it carries out its next effects.
    CrashMidway,
    /// A process ends and loses its disk; it returns as a replacement of its own node.
    DiskLost,
    /// Messages are delayed, and for a while one in three processes that write to disk ends during its effects, and is
    /// restarted immediately.
    Upheaval,
    /// A running process is declared dead.
    FalseDeath,
    /// All processes of a zone end and are restarted.
    ZoneLost,
}

impl Kind {
    pub(crate) const ALL: [Self; 13] = [
        Self::Loss,
        Self::Duplication,
        Self::Delay,
        Self::Partition,
        Self::PartialPartition,
        Self::OneWay,
        Self::Pause,
        Self::Crash,
        Self::CrashMidway,
        Self::DiskLost,
        Self::Upheaval,
        Self::FalseDeath,
        Self::ZoneLost,
    ];
}

/// A fault.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault {
    pub(crate) kind: Kind,
    pub(crate) begins_ns: u64,
    pub(crate) ends_ns: u64,
    pub(crate) place: usize,
    pub(crate) other: usize,
    /// Its strength in thousandths.
    pub(crate) permille: u32,
}

/// Draws the faults between two times.
///
/// In a turbulent world, voters end repeatedly during elections.
pub(crate) fn plan(
    random: &mut fastrand::Rng,
    processes: usize,
    turbulent: bool,
    from_ns: u64,
    until_ns: u64,
) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut disks_lost = 0;
    let upheavals = if turbulent { 3 } else { 0 };
    for number in 0..random.usize(4..16) {
        let drawn = Kind::ALL[random.usize(..Kind::ALL.len())];
        let kind = if number < upheavals { Kind::Upheaval } else { drawn };
        if kind == Kind::DiskLost {
            disks_lost += 1;
            if disks_lost > 1 {
                continue;
            }
        }
        let begins_ns = random.u64(from_ns..until_ns - 2_000_000);
        let place = random.usize(..processes);
        faults.push(Fault {
            kind,
            begins_ns,
            ends_ns: random.u64(begins_ns + 1_000_000..until_ns),
            place,
            other: (place + random.usize(1..processes)) % processes,
            permille: random.u32(10..400),
        });
    }
    faults.sort_by_key(|fault| fault.begins_ns);
    faults
}

impl World {
    pub(crate) fn fault(&mut self, index: usize, begins: bool) {
        let Fault { kind, place, other, permille, .. } = self.faults[index];
        self.record(&[8, index as u64, u64::from(begins)], || {
            format!("{kind:?} {} at {place} (and {other})", if begins { "begins" } else { "ends" })
        });
        self.count.faults[kind as usize] += u64::from(begins);
        let amount = if begins { permille } else { 0 };
        match kind {
            Kind::Loss => self.network.lost_permille = amount,
            Kind::Duplication => self.network.doubled_permille = amount,
            Kind::Delay => self.network.late_permille = amount,
            Kind::Partition => {
                let processes = self.processes.len();
                let apart = |one: usize| one == place || (processes > 4 && one == other);
                for (one, two) in (0..processes).flat_map(|one| (0..processes).map(move |two| (one, two))) {
                    if apart(one) != apart(two) {
                        self.network.block(one, two, begins);
                    }
                }
            }
            Kind::PartialPartition => {
                self.network.block(place, other, begins);
                self.network.block(other, place, begins);
            }
            Kind::OneWay => self.network.block(place, other, begins),
            Kind::Pause => self.pause(place, begins),
            Kind::Crash | Kind::DiskLost if begins => self.crash(place, kind == Kind::DiskLost),
            Kind::CrashMidway if begins => self.crash_midway = Some(place),
            Kind::Crash | Kind::DiskLost | Kind::CrashMidway => {
                self.crash_midway = self.crash_midway.filter(|&crashing| crashing != place);
                self.restart(place);
            }
            Kind::Upheaval => {
                self.upheaval = begins;
                self.network.late_permille = if begins { 1000 } else { 0 };
                if begins {
                    self.plan(self.now_ns, Event::Upset);
                }
            }
            Kind::FalseDeath => self.tell_of(place, !begins),
            Kind::ZoneLost => {
                for place in self.places_in(self.processes[place].zone) {
                    if begins { self.crash(place, false) } else { self.restart(place) }
                }
            }
        }
        self.network_changed();
    }

    pub(crate) fn crash(&mut self, place: usize, disk_lost: bool) {
        // The only copy of committed state must not be lost, because the protocol does not cover that case.
        let disk_lost = disk_lost && self.can_spare_a_disk();
        let process = &mut self.processes[place];
        if process.up {
            (process.up, process.machine) = (false, None);
            process.restarts += 1;
            process.deferred.clear();
            let restarts = process.restarts;
            self.record(&[6, place as u64], || format!("process {place} ends"));
            self.plan(self.now_ns + TOLD_OF_NS, Event::TellOf { place, restarts, alive: false });
        }
        let process = &mut self.processes[place];
        if disk_lost && process.disk.take().is_some() {
            self.plan(self.now_ns + TOLD_OF_NS, Event::TellAll);
            let process = &mut self.processes[place];
            process.replaces = true;
        }
    }

    /// The leader ends repeatedly during the upheaval.
    pub(crate) fn crash_leader(&mut self) {
        if self.upheaval {
            self.plan(self.now_ns + 700 * MS, Event::Upset);
        }
        let leads = |process: &Process| process.machine.as_ref().is_some_and(TopologyLog::leads);
        if let Some(place) = self.processes.iter().position(leads) {
            self.crash(place, false);
            self.plan(self.now_ns + 20 * MS, Event::Restart { place });
        }
    }

    pub(crate) fn restart(&mut self, place: usize) {
        let process_id = self.random.u64(1..);
        let process = &mut self.processes[place];
        if process.up {
            return;
        }
        (process.up, process.joined) = (true, false);
        process.process_id = ProcessId(NonZeroU64::new(process_id).expect("drawn from one on"));
        let restarts = process.restarts;
        self.record(&[7, place as u64], || format!("process {place} is started"));
        self.start(place);
        self.plan(self.now_ns, Event::Join { place, restarts });
        self.plan(self.now_ns + TOLD_OF_NS, Event::TellOf { place, restarts, alive: true });
    }

    pub(crate) fn pause(&mut self, place: usize, begins: bool) {
        let process = &mut self.processes[place];
        process.paused = if begins { process.paused + 1 } else { process.paused - 1 };
        if process.paused == 0 {
            for event in std::mem::take(&mut process.deferred) {
                self.plan(self.now_ns, event);
            }
        }
    }

    /// Tells all other processes whether this one is alive.
    pub(crate) fn tell_of(&mut self, place: usize, alive: bool) {
        if let Some(number) = self.processes[place].number() {
            self.tell_of_node(number, alive);
        }
    }

    /// Tells each process which of its known nodes are alive.
    pub(crate) fn report_to_all(&mut self) {
        let known = self.processes.iter().filter_map(|process| process.machine.as_ref());
        let numbers: BTreeSet<NodeNumber> =
            known.flat_map(|machine| machine.topology().nodes.keys().copied()).collect();
        for number in numbers {
            let alive = self.place_of(number).is_some_and(|place| self.processes[place].runs());
            self.tell_of_node(number, alive);
        }
    }

    pub(crate) fn tell_of_node(&mut self, number: NodeNumber, alive: bool) {
        for other in 0..self.processes.len() {
            if self.processes[other].number() != Some(number) && self.processes[other].runs() {
                self.act(other, |machine, now, out| machine.set_alive(now, number, alive, out));
            }
        }
    }

    /// Whether each process knows of at least three voters. One that knows only a single voter needs it for an
    /// election.
    pub(crate) fn can_spare_a_disk(&self) -> bool {
        let settled =
            |voter_set: &VoterSet| voter_set.voters.len() >= 3 && voter_set.voters_outgoing.is_empty();
        let mut machines = self.processes.iter().map(|process| process.machine.as_ref());
        machines.all(|machine| machine.is_some_and(|machine| settled(machine.voter_set())))
    }
}
