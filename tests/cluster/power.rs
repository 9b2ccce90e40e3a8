//! All nodes of a cluster lose power at the same moment of a recorded run: with `--durability always`, everything that
//! a client was told is done is there afterwards.

use std::sync::atomic::AtomicBool;

use rustix::process::Signal;
use support::harness::{Reply, StopOnDrop, wait_for_count, wait_until};
use support::power::{KeyHistory, Recording, has_lasted, now_us, recorder, try_states};
use support::programs::annulus_command;
use support::scratch::Scratch;

use crate::cluster::nodes::{Cluster, name};

const WRITERS: usize = 6;

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_loss_of_power_at_all_nodes_costs_no_write_that_was_acknowledged() {
    lose_power("always");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn nor_does_it_after_the_setting_was_changed_while_the_nodes_ran() {
    lose_power("interval");
}

/// Starts nodes with this setting, has them save always, and tries what their disks may have after a loss of power.
fn lose_power(durability: &str) {
    let directory = Scratch::unused();
    let Some(recorder) = recorder(&directory) else { return };
    let mut cluster = Cluster::start_program(3, &recorder, &["--durability", durability]);
    for node in 0..3 {
        assert_eq!(cluster.resp(node).call(&["CONFIG", "SET", "appendfsync", "always"]), Reply::ok());
        // Until then, the node would take a loss of power for one that may have cost writes.
        let mark = cluster.directory.join(name(node)).join("values/whole");
        let is_strict = || std::fs::read_to_string(&mark).is_ok_and(|mark| mark.starts_with("always "));
        wait_until("its values are marked", is_strict);
    }
    let (stop, begun_us) = (&AtomicBool::new(false), now_us());
    let (ended_us, histories) = std::thread::scope(|scope| {
        let stops = StopOnDrop(stop);
        let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.address).collect();
        let write = |writer: usize| {
            let address = addresses[writer % addresses.len()];
            scope.spawn(move || KeyHistory::write(address, format!("key{writer}"), &[], stop))
        };
        let writers: Vec<_> = (0..WRITERS).map(write).collect();
        wait_for_count("many writes are done", 1_000, || cluster.resp(0).info("total_commands_processed"));
        wait_until("the recording is long enough", || has_lasted(begun_us));
        drop(stops);
        let ended_us = now_us();
        let histories = writers.into_iter().map(|writer| writer.join().expect("it is served"));
        (ended_us, histories.collect::<Vec<_>>())
    });
    let end = |cluster: &mut Cluster| {
        cluster.end(Signal::KILL, 0..cluster.nodes.len());
    };
    end(&mut cluster);
    let roots: Vec<_> = (0..3).map(|node| cluster.directory.join(name(node))).collect();
    let nodes = cluster.nodes.iter().zip(&roots);
    let recordings: Vec<_> =
        nodes.map(|(node, root)| Recording::read(&directory, node.child.id(), root)).collect();
    cluster.program = None;
    let crash = |at_us, random: &mut _| {
        let disks = recordings.iter().zip(&roots);
        disks.fold(false, |has_lost, (recording, root)| recording.crash(at_us, random, root) | has_lost)
    };
    try_states(3, begun_us..ended_us, crash, |at_us| {
        for root in &roots {
            // To the node, its files are on another disk now.
            let adopted = annulus_command("inspect --adopt").arg(root).output();
            assert!(adopted.is_ok_and(|output| output.status.success()));
        }
        (0..3).for_each(|node| cluster.restart(node));
        histories.iter().for_each(|history| history.assert_kept(at_us, &mut cluster.resp(1)));
        wait_until("keys can be written", || cluster.resp(2).call(&["SET", "any", "value"]) == Reply::ok());
        assert_eq!(cluster.resp(0).info("losses"), 0);
        end(&mut cluster);
    });
}
