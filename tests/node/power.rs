//! A node loses power at any moment of a recorded run: with `--durability always`, everything that a client was told is
//! done is there afterwards.

use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::AtomicBool;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, StopOnDrop, wait_for_count, wait_until};
use support::power::{KeyHistory, Recording, has_lasted, now_us, recorder, try_states};
use support::scratch::Scratch;

const WRITERS: usize = 6;

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_loss_of_power_costs_no_write_that_was_acknowledged() {
    lose_power("always", &[]);
}

#[test]
fn nor_does_it_after_the_setting_was_changed_while_the_node_ran() {
    lose_power("interval", &[]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn nor_a_durable_one_under_interval() {
    lose_power("interval", &["AT", "quorum", "DURABLE"]);
}

/// Starts a node with this setting, has it save always unless commands have a `prefix`, and tries what the disk may
/// have after a loss of power.
fn lose_power(durability: &str, prefix: &[&str]) {
    let directory = Scratch::unused();
    let (lived, crashed) = (directory.join("lived"), directory.join("crashed"));
    let Some(program) = recorder(&directory) else { return };
    std::fs::create_dir_all(&lived).expect("there is space");
    let start = |program: &Path, root: &Path| {
        // The node creates its directory.
        let values = root.join("some/where");
        let options = ["--durability", durability, "--data-dir", values.to_str().expect("text")];
        Process::spawn(Process::command_of(program, &options).stderr(Stdio::null()))
    };
    let mut process = start(&program, &lived);
    if prefix.is_empty() {
        let set = Client::connect(process.address).call(&["CONFIG", "SET", "appendfsync", "always"]);
        assert_eq!(set, Reply::ok());
    }
    let (stop, begun_us) = (&AtomicBool::new(false), now_us());
    let (ended_us, histories) = std::thread::scope(|scope| {
        let stops = StopOnDrop(stop);
        let address = process.address;
        let write =
            |writer| scope.spawn(move || KeyHistory::write(address, format!("key{writer}"), prefix, stop));
        let writers: Vec<_> = (0..WRITERS).map(write).collect();
        let mut client = Client::connect(address);
        wait_for_count("many writes are done", 3_000, || client.info("total_commands_processed"));
        wait_until("the recording is long enough", || has_lasted(begun_us));
        drop(stops);
        let ended_us = now_us();
        let histories = writers.into_iter().map(|writer| writer.join().expect("it is served"));
        (ended_us, histories.collect::<Vec<_>>())
    });
    process.end(Signal::KILL);
    let recording = Recording::read(&directory, process.child.id(), &lived);
    let crash = |at_us, random: &mut _| recording.crash(at_us, random, &crashed);
    try_states(30, begun_us..ended_us, crash, |at_us| {
        let process = start(&support::harness::program("annulus"), &crashed);
        let mut client = Client::connect(process.address);
        histories.iter().for_each(|history| history.assert_kept(at_us, &mut client));
    });
}
