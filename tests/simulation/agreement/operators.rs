//! Requests of operators and processes: joining and changing settings.
//!
//! Invariant: unconfirmed requests are repeated. Confirmed ones are recorded for the invariants.

use annulus::cluster::topology::{ChangeStatus, TopologyLog};
use annulus::message::consensus::PersistentState;
use annulus::message::topology::{Denial, Setting, Topology, TopologyChange};
use annulus::types::WallTime;

use crate::agreement::process::Process;
use crate::agreement::world::{Event, MS, TOLD_OF_NS, World};

impl World {
    /// Requests a command from a node, and follows its redirects. Returns whether the command was confirmed.
    pub(crate) fn ask(&mut self, from: usize, first: usize, command: &TopologyChange) -> bool {
        let mut place = first;
        for _ in 0..2 {
            let reached = from == place || self.network.is_connected(from, place);
            if !reached || !self.processes[place].runs() || self.processes[place].machine.is_none() {
                return false;
            }
            let verdict = self.act(place, |machine, now, out| Some(machine.ask(now, command, out)));
            match verdict {
                Some(ChangeStatus::NotLeader(Some(leader))) => match self.place_of(leader) {
                    Some(next) => place = next,
                    None => return false,
                },
                Some(ChangeStatus::Denied(Denial::NameTaken(_))) => {
                    // The process had joined before without learning of it: its operator follows the error message.
                    self.processes[from].replaces = true;
                    return false;
                }
                Some(ChangeStatus::Done) => {
                    self.reported.push(command.clone());
                    self.count.carried_out += 1;
                    return true;
                }
                _ => return false,
            }
        }
        false
    }

    pub(crate) fn set(&mut self, ms: u32) {
        let first = self.random.usize(..self.processes.len());
        let command = TopologyChange::Set(Setting::DriftMaxMs(ms));
        // A later command may have been applied already; then this one is not repeated.
        let superseded = self
            .reported
            .iter()
            .any(|other| matches!(other, TopologyChange::Set(Setting::DriftMaxMs(later)) if *later >= ms));
        let behind = |process: &Process| {
            process.machine.as_ref().is_some_and(|machine| machine.topology().settings.drift_max_ms > ms)
        };
        if superseded || self.processes.iter().any(behind) || self.ask(first, first, &command) {
            return;
        }
        let at_ns = self.now_ns + self.random.u64(20 * MS..200 * MS);
        // Only the latest command is repeated, so that an older one is not applied after it.
        if ms == self.next_setting {
            self.plan(at_ns, Event::Set { ms });
        }
    }

    /// A process requests to join until it has joined.
    pub(crate) fn enter(&mut self, place: usize) {
        if self.processes[place].joined {
            return;
        }
        let first = self.random.usize(..self.processes.len());
        let command = TopologyChange::Join(self.processes[place].join_request());
        if self.ask(place, first, &command) {
            self.admit(place);
            return;
        }
        let restarts = self.processes[place].restarts;
        let at_ns = self.now_ns + self.random.u64(50 * MS..150 * MS);
        self.plan(at_ns, Event::Join { place, restarts });
    }

    pub(crate) fn admit(&mut self, place: usize) {
        let name = self.processes[place].name.clone();
        let machines = || self.processes.iter().filter_map(|process| process.machine.as_ref());
        let knows = |machine: &&TopologyLog| {
            let node = machine.topology().node_named(&name);
            node.is_some_and(|(_, node)| node.process_id == self.processes[place].process_id)
        };
        let topology = machines().find(knows).expect("somebody said so").topology().clone();
        let (number, _) = topology.node_named(&name).expect("it is there");
        self.record(&[5, place as u64, u64::from(number.0)], || {
            format!("process {place} is let in as {number:?}")
        });
        self.processes[place].joined = true;
        self.count.admit += 1;
        if self.processes[place].number() != Some(number) {
            self.processes[place].disk = Some((number, PersistentState::admitted(topology)));
            self.start(place);
        }
        self.plan(
            self.now_ns + TOLD_OF_NS,
            Event::TellOf { place, restarts: self.processes[place].restarts, alive: true },
        );
    }
}

/// An open cluster of three, and the index of its leader.
fn open_cluster() -> (World, usize) {
    let mut world = World::peaceful(3, fastrand::Rng::with_seed(1), false);
    world.run_until(4_000 * MS);
    let leads = |place: &usize| world.processes[*place].machine.as_ref().is_some_and(TopologyLog::leads);
    let leader = (0..3).find(leads).expect("one leads");
    assert!(topology_at(&world, leader).open);
    (world, leader)
}

fn topology_at(world: &World, place: usize) -> Topology {
    world.processes[place].machine.as_ref().expect("it was let in").topology().clone()
}

/// Requests a command from the leader, and waits for a second.
fn ask_leader(world: &mut World, leader: usize, command: &TopologyChange) -> Option<ChangeStatus> {
    let verdict = world.act(leader, |machine, now, out| Some(machine.ask(now, command, out)));
    world.run_until(world.now_ns + 1_000 * MS);
    verdict
}

#[test]
fn keys_do_not_move_to_a_factor_that_was_set_before_an_owner_died() {
    for forced in [false, true] {
        let (mut world, leader) = open_cluster();
        let dead = world.processes[(leader + 1) % 3].number().expect("it was let in");
        let verdict = world.act(leader, |machine, now, out| {
            let verdict = machine.ask(now, &TopologyChange::Set(Setting::ReplicationFactor(2)), out);
            machine.set_alive(now, dead, false, out);
            Some(verdict)
        });
        assert!(matches!(verdict, Some(ChangeStatus::InProgress)), "{verdict:?}");
        world.run_until(6_000 * MS);
        let waits = topology_at(&world, leader);
        assert_eq!((waits.settings.replication_factor, &waits.rebalance), (2, &None));
        if forced {
            // The factor is already set, but the forced command moves keys nevertheless.
            ask_leader(&mut world, leader, &TopologyChange::SetForced(Setting::ReplicationFactor(2)));
        } else {
            world.act(leader, |machine, now, out| machine.set_alive(now, dead, true, out));
        }
        world.run_until(8_000 * MS);
        let moves = topology_at(&world, leader);
        assert!(moves.rebalance.is_some() || moves.replicas_per_key == 2, "forced: {forced}, {moves:?}");
    }
}

#[test]
fn the_last_report_ends_no_movement_while_an_owner_to_be_is_dead() {
    let (mut world, leader) = open_cluster();
    ask_leader(&mut world, leader, &TopologyChange::Set(Setting::ReplicationFactor(1)));
    let transferred = |world: &World, place: usize| {
        let topology = topology_at(world, leader);
        let node = world.processes[place].number().expect("it was let in");
        let (incarnation, epoch) = (topology.nodes[&node].incarnation, topology.epoch);
        let since = topology.rebalance.expect("keys move").since;
        TopologyChange::Transferred { node, incarnation, since, epoch, latest: WallTime(1) }
    };
    let [dead, last] = [1, 2].map(|later| (leader + later) % 3);
    for place in [leader, dead] {
        let command = transferred(&world, place);
        ask_leader(&mut world, leader, &command);
        assert!(topology_at(&world, leader).has(&command));
    }
    let gone = world.processes[dead].number().expect("it was let in");
    let command = transferred(&world, last);
    for alive in [false, true] {
        world.act(leader, |machine, now, out| machine.set_alive(now, gone, alive, out));
        let verdict = ask_leader(&mut world, leader, &command);
        assert!(matches!(verdict, Some(ChangeStatus::InProgress)), "{verdict:?}");
        let topology = topology_at(&world, leader);
        assert_eq!(
            (topology.rebalance.is_none(), topology.replicas_per_key),
            (alive, if alive { 1 } else { 3 })
        );
    }
}
