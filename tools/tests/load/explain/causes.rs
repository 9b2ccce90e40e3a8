//! Causes of slow requests that are put in on purpose, and the stages that they are blamed on.
//!
//! A busy machine adds stalls of its own, so the tests of the gate ask only that some request has most of a long fault
//! in the right stage. `.ci/deep explain` asks that of nine of the ten slowest requests.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use annulus_tools::report::{Phase, Report, SlowRequest};
use annulus_tools::servers::{Scratch, Setup};
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, kill, program, wait_until};
use support::power::strace;
use support::programs::spawn_piped;

use super::assert_adds_up;
use crate::load::processes::load_command;

/// A helper stores its writes, and holds all shards meanwhile.
const SCRIPT: &str = "for i = 1, 400000 do redis.call('SET', i, 'v') end return 1";

/// How a cause is put in.
#[derive(Clone, Copy)]
pub(super) struct Trial {
    /// The options of the load.
    pub(super) load: &'static [&'static str],
    /// The length of a stop or a sync.
    pub(super) fault: Duration,
}

pub(super) const GATE: Trial = Trial { load: &["--connections", "4"], fault: Duration::from_millis(700) };

/// Runs a load until `harm` is done, which gets the id of the generator's process.
pub(super) fn explained(trial: Trial, target: SocketAddr, more: &[&str], harm: impl FnOnce(u32)) -> Phase {
    // More than may be outstanding, so that the generator has read the replies that the fault has delayed.
    let wait_for_requests = || {
        let mut client = Client::connect(target);
        let mut goal =
            client.info("total_commands_processed") + if trial.load == GATE.load { 20 } else { 1000 };
        wait_until("the load goes on", || {
            // Each INFO is a command too.
            goal += 1;
            client.info("total_commands_processed") > goal
        });
    };
    explained_between(target, &[trial.load, more].concat(), wait_for_requests, harm)
}

/// The same for any options. The load has begun before the harm, and goes on after it.
pub(super) fn explained_between(
    target: SocketAddr,
    options: &[&str],
    wait_for_requests: impl Fn(),
    harm: impl FnOnce(u32),
) -> Phase {
    let mut command =
        load_command(&target.to_string(), "--explain --keys 1000 --duration 60s --reply-timeout 30s");
    let generator = spawn_piped(command.args(options));
    wait_for_requests();
    harm(generator.id());
    wait_for_requests();
    kill(generator.id(), Signal::INT);
    let report: Report = serde_json::from_slice(&generator.wait_with_output().unwrap().stdout).unwrap();
    report.measured.unwrap()
}

pub(super) fn stop(process: u32, trial: Trial) {
    kill(process, Signal::STOP);
    // The fault that is to be measured.
    std::thread::sleep(trial.fault);
    kill(process, Signal::CONT);
}

pub(super) const SETS: [&str; 2] = ["--read-ratio", "0"];

fn stopped_generator(trial: Trial) -> Phase {
    let node = Process::start(&[]);
    explained(trial, node.address, &SETS, |generator| stop(generator, trial))
}

fn stopped_node(trial: Trial) -> Phase {
    let node = Process::start(&[]);
    explained(trial, node.address, &SETS, |_| stop(node.child.id(), trial))
}

/// Also returns the name of the replica.
fn stopped_replica(trial: Trial) -> (Phase, String) {
    let nodes = Setup::annulus(program("annulus"), 3).start().unwrap();
    let more = [&SETS[..], &["--level", "all"]].concat();
    (explained(trial, nodes.address(0), &more, |_| stop(nodes.process(2).unwrap(), trial)), nodes.name(2))
}

/// `None` without strace.
fn slow_sync(trial: Trial) -> Option<Phase> {
    const SLOW_CALL: u64 = 100;
    let directory = Scratch::new().unwrap();
    let inject = format!("inject=fdatasync:delay_enter={}:when={SLOW_CALL}", trial.fault.as_micros());
    let traced = strace(&directory, &["--seccomp-bpf", "-e", "trace=fdatasync", "-e", &inject])?;
    let data = directory.join("data").display().to_string();
    let mut command = Process::command_of(&traced, &["--data-dir", &data, "--durability", "always"]);
    let node = Process::spawn(command.stderr(Stdio::null()));
    let log = directory.join(format!("calls-{}", node.child.id()));
    let is_over = || std::fs::read_to_string(&log).is_ok_and(|calls| calls.contains("(DELAYED)"));
    Some(explained(trial, node.address, &SETS, |_| wait_until("a sync was slow", is_over)))
}

fn long_script(trial: Trial) -> Phase {
    let node = Process::start(&["--workers", "1"]);
    let run = |_| assert_eq!(Client::connect(node.address).call(&["EVAL", SCRIPT, "0"]), Reply::Integer(1));
    explained(trial, node.address, &SETS, run)
}

/// The request that has most of the fault in `stage`, and the kinds of the events that took as long.
fn victim<'p>(phase: &'p Phase, stage: &str, fault: Duration) -> (&'p SlowRequest, Vec<&'p str>) {
    let explanation = phase.explanation.as_ref().unwrap();
    let least_us = fault.as_secs_f64() * 1e6 / 2.0;
    assert_adds_up(explanation);
    let has_it =
        |request: &&SlowRequest| request.stages_us.named().iter().any(|it| it.0 == stage && it.1 >= least_us);
    let request =
        explanation.slowest.iter().find(has_it).unwrap_or_else(|| panic!("{stage}: {explanation:#?}"));
    let long = explanation.events.iter().filter(|event| event.duration_ms >= Some(least_us / 1e3));
    (request, long.map(|event| &*event.kind).collect())
}

#[test]
fn a_stopped_generator_is_blamed() {
    let open = Trial { load: &["--connections", "4", "--rate", "1000"], ..GATE };
    victim(&stopped_generator(open), "generator", GATE.fault);
}

#[test]
fn a_stopped_node_is_blamed_on_its_queue() {
    assert!(victim(&stopped_node(GATE), "queue", GATE.fault).1.contains(&"stall"));
}

#[test]
fn a_stopped_replica_is_named() {
    // After a longer stop, or on a busy machine, the requests end in errors, which are not explained.
    let trial = Trial { fault: Duration::from_millis(300), ..GATE };
    let mut runs = std::iter::repeat_with(|| stopped_replica(trial)).take(10);
    let (phase, name) = runs.find(|(phase, _)| phase.errors == 0).expect("a run has no errors");
    assert_eq!(victim(&phase, "replicas", trial.fault).0.replica, Some(name));
}

#[test]
fn a_slow_sync_is_blamed_on_the_disk() {
    let Some(phase) = slow_sync(GATE) else { return };
    assert!(victim(&phase, "disk", GATE.fault).1.contains(&"slow_sync"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_long_script_of_another_client_is_blamed_on_execution() {
    let phase = long_script(GATE);
    let (request, events) = victim(&phase, "execution", Duration::from_millis(20));
    assert_eq!(request.command.as_deref(), Some("eval"));
    assert!(events.contains(&"long_command"));
}

fn kinds(phase: &Phase) -> Vec<&str> {
    phase.explanation.iter().flat_map(|it| &it.events).map(|event| &*event.kind).collect()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn an_election_and_a_recovery_are_events() {
    let mut nodes = Setup::annulus(program("annulus"), 3).start().unwrap();
    let leader = nodes.describe(0).unwrap().leader;
    let lost = (0..3).find(|node| Some(nodes.name(*node)) == leader).unwrap_or(0);
    let other = (lost + 1) % 3;
    let phase = explained(Trial { load: &["--rate", "500"], ..GATE }, nodes.address(other), &SETS, |_| {
        nodes.kill(lost).unwrap();
        let has_other = || nodes.describe(other).is_some_and(|it| it.leader.is_some() && it.leader != leader);
        wait_until("another node leads", has_other);
        nodes.start_all().unwrap();
    });
    let kinds = kinds(&phase);
    assert!(kinds.contains(&"election") && kinds.contains(&"recovery"), "{kinds:?}");
}

#[test]
fn a_snapshot_is_an_event() {
    let directory = Scratch::new().unwrap();
    let node = Process::start(&[
        "--data-dir",
        &directory.join("data").display().to_string(),
        "--durability",
        "none",
    ]);
    let phase = explained(GATE, node.address, &SETS, |_| {
        let mut client = Client::connect(node.address);
        assert_eq!(client.call(&["CONFIG", "SET", "durability", "interval"]), Reply::ok());
        wait_until("the first snapshot is written", || client.info("snapshots") > 0);
    });
    assert!(kinds(&phase).contains(&"snapshot"), "{:?}", kinds(&phase));
}

#[test]
fn a_node_that_has_restarted_explains_again() {
    let mut node = Setup::annulus(program("annulus"), 1).start().unwrap();
    let phase = explained(GATE, node.address(0), &["--keep-going"], |_| {
        node.kill(0).unwrap();
        node.start_all().unwrap();
        wait_until("the load is back", || Client::connect(node.address(0)).info("connected_clients") >= 6);
        stop(node.process(0).unwrap(), GATE);
    });
    victim(&phase, "queue", GATE.fault);
}

#[test]
// Its verdict depends on how busy the machine is.
#[ignore = "run it with .ci/deep explain"]
fn nine_of_the_ten_slowest_requests_are_blamed_on_each_cause() {
    let mut missed = Vec::new();
    for (name, load) in [
        ("open loop", &["--rate", "2000"][..]),
        ("closed loop, native, pipeline 4", &["--connections", "16", "--protocol", "native", "-P", "4"]),
    ] {
        let trial = Trial { load, fault: Duration::from_millis(200) };
        let (replicated, replica) = stopped_replica(trial);
        for (cause, stage, phase) in [
            ("a stopped generator", "generator", stopped_generator(trial)),
            ("a stopped node", "queue", stopped_node(trial)),
            ("a stopped replica", "replicas", replicated),
            ("a slow sync", "disk", slow_sync(trial).expect("strace is installed")),
            ("a long script", "execution", long_script(trial)),
        ] {
            let slowest = &phase.explanation.as_ref().unwrap().slowest;
            let is_named = |it: &SlowRequest| stage != "replicas" || it.replica.as_ref() == Some(&replica);
            let right = slowest.iter().filter(|it| it.blamed == stage && is_named(it)).count();
            let sum = |it: &SlowRequest| it.stages_us.named().iter().map(|(_, us)| us).sum::<f64>();
            // The histogram has measured the slowest request by itself.
            let errors = slowest
                .iter()
                .map(|it| sum(it) / it.latency_us)
                .chain([sum(&slowest[0]) / phase.latency_us.max]);
            let error = errors.map(|ratio| (ratio - 1.0).abs()).fold(0.0, f64::max);
            println!(
                "{cause}, {name}: {right} of {} blamed on {stage}; the slowest took {:.0} ms; sums within {:.2}%",
                slowest.len(),
                slowest[0].latency_us / 1e3,
                error * 100.0
            );
            missed.extend((right < 9 || error > 0.1).then(|| format!("{cause}, {name}: {slowest:#?}")));
        }
    }
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}
