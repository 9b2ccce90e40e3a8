//! Scripted scenarios without random faults.

use annulus::cluster::topology::{ChangeStatus, RaftEffect, TopologyLog};
use annulus::config::PROPOSALS_MAX;
use annulus::message::topology::{Setting, TopologyChange};
use annulus::types::{Epoch, WallTime};

use crate::agreement::world::{MS, World};

/// A cluster of `processes` nodes in a steady state, and the indexes of the leader and of a follower.
fn settled(processes: usize) -> (World, usize, usize) {
    let mut world = World::peaceful(processes, fastrand::Rng::with_seed(1), false);
    world.run_until(4_000 * MS);
    let leads = |place: &usize| world.processes[*place].machine.as_ref().is_some_and(TopologyLog::leads);
    let leader = (0..processes).find(leads).expect("one leads");
    (world, leader, (leader + 1) % processes)
}

fn applied(world: &World, place: usize) -> u64 {
    world.processes[place].machine.as_ref().expect("it runs").applied()
}

#[test]
fn a_follower_whose_disk_has_gone_back_in_time_catches_up_though_nothing_new_is_agreed_on() {
    let (mut world, leader, follower) = settled(3);
    let (_, older) = world.processes[follower].disk.clone().expect("it runs on a disk");
    let learnt = applied(&world, leader);
    world.act(leader, |machine, now, out| {
        for ms in 501..600 {
            machine.ask(now, &TopologyChange::Set(Setting::DriftMaxMs(ms)), out);
        }
    });
    world.run_until(5_000 * MS);
    assert!(applied(&world, leader) > learnt && applied(&world, follower) == applied(&world, leader));
    world.crash(follower, false);
    world.processes[follower].disk.as_mut().expect("it is there").1 = older;
    world.run_until(6_000 * MS);
    world.processes[follower].up = true;
    world.start(follower);
    assert!(applied(&world, follower) < applied(&world, leader), "it has forgotten something");
    world.run_until(7_000 * MS);
    assert_eq!(applied(&world, follower), applied(&world, leader));
    let machine = world.processes[follower].machine.as_ref().expect("it runs");
    assert_eq!(machine.leadership().leader, world.processes[leader].number());
}

#[test]
fn a_flood_of_commands_does_not_keep_a_leader_from_being_heard() {
    let (mut world, leader, _) = settled(3);
    let written = |world: &mut World| {
        world.act(leader, |machine, now, out| {
            for ms in 1..5_000 {
                machine.ask(now, &TopologyChange::Set(Setting::DriftMaxMs(ms)), out);
            }
            out.iter().filter(|order| matches!(order, RaftEffect::Persist(_))).count()
        })
    };
    let at_once = written(&mut world);
    assert!((1..=PROPOSALS_MAX as usize).contains(&at_once), "{at_once} at once");
    world.run_until(world.now_ns + 100 * MS);
    let later = written(&mut world);
    assert!((1..=PROPOSALS_MAX as usize / 2).contains(&later), "{later} later");
    world.run_until(world.now_ns + 1_000 * MS);
    assert!(world.processes[leader].machine.as_ref().is_some_and(TopologyLog::leads));
    assert!(world.broken.is_empty(), "{:?}", world.broken);
}

/// A disconnected leader continues to lead for a while. A denial is final: the node that reported would have no vote
/// until the next epoch.
#[test]
fn a_leader_that_was_succeeded_judges_no_report_of_what_it_does_not_know() {
    let (mut world, leader, _) = settled(3);
    world.act(leader, |machine, now, out| {
        let topology = machine.topology().clone();
        let (&node, present) = topology.nodes.first_key_value().expect("there are three");
        let recovered = |incarnation, epoch| {
            let (latest, complete) = (WallTime(0), true);
            TopologyChange::Recovered { node, incarnation, epoch, latest, complete }
        };
        let transferred = |epoch| {
            let (incarnation, latest) = (present.incarnation, WallTime(0));
            TopologyChange::Transferred { node, incarnation, since: epoch, epoch, latest }
        };
        let later = Epoch(topology.epoch.0 + 1);
        let reports = [
            recovered(topology.next_incarnation, later),
            recovered(present.incarnation, later),
            transferred(later),
        ];
        for report in reports {
            assert_eq!(machine.ask(now, &report, out), ChangeStatus::NotLeader(None), "{report:?}");
        }
        assert_eq!(
            machine.ask(now, &recovered(present.incarnation, topology.epoch), out),
            ChangeStatus::Done
        );
    });
}
