//! What has held the slowest requests, on a node, at a primary and through a follower.
//!
//! The gate asks only that some request names the cause. `.ci/deep explain` asks that of nine of the ten slowest.

use std::net::SocketAddr;
use std::time::Duration;

use annulus_core::types::Durability;
use annulus_protocol::message::topology::ClusterLayout;
use annulus_tools::report::SlowRequest;
use annulus_tools::servers::{Scratch, Servers, Setup};
use support::harness::{Client, Reply, call, program, wait_until};
use support::power::strace;

use super::causes::{GATE, SETS, Trial, explained, stop};

/// The number of servers, and the one that gets the load.
const PLACES: [(&str, usize, usize); 3] =
    [("a node", 1, 0), ("a primary", 3, 0), ("through a follower", 3, 1)];
const MANY_WRITES: &str = "for i = 1, 200000 do redis.call('SET', i, 'v') end return 1";
const HOLDS_KEY: &str = "redis.call('SET', KEYS[1], 'v') for i = 1, 4e7 do end return 1";

#[derive(Clone, Copy, PartialEq, Debug)]
enum Cause {
    StoppedGenerator,
    StoppedNode,
    SlowSync,
    ManyWrites,
    HeldKey,
    Pause,
}

/// Has another client, which has a name, send a command.
fn send(address: SocketAddr, words: &[&str]) {
    let mut client = Client::connect(address);
    assert_eq!(call(&mut client, "CLIENT SETNAME hog"), Reply::ok());
    assert!(!matches!(client.call(words), Reply::Error(_)));
}

/// Starts servers of which each makes one sync late, when it has made many.
fn with_slow_sync(setup: Setup, directory: &Scratch, fault: Duration) -> Option<Servers> {
    let inject = format!("inject=fdatasync:delay_enter={}:when=400", fault.as_micros());
    let program = strace(directory, &["--seccomp-bpf", "-e", "trace=fdatasync", "-e", &inject])?;
    Some(Setup { program, durability: Some(Durability::Always), ..setup }.start().unwrap())
}

/// The slowest requests under a cause, each with whether it names that; `None` without strace.
fn named(cause: Cause, count: usize, target: usize, trial: Trial) -> Option<Vec<(bool, SlowRequest)>> {
    let directory = Scratch::new().unwrap();
    let setup = Setup { layout: ClusterLayout::Mirror, ..Setup::annulus(program("annulus"), count) };
    let servers = match cause {
        Cause::SlowSync => with_slow_sync(setup, &directory, trial.fault)?,
        _ => setup.start().unwrap(),
    };
    let first = servers.address(0);
    let ms = trial.fault.as_millis().to_string();
    let more: &[&str] = if cause == Cause::HeldKey { &["--command", "SET hot v"] } else { &SETS };
    let is_over = |node| {
        let calls =
            std::fs::read_to_string(directory.join(format!("calls-{}", servers.process(node).unwrap())));
        calls.is_ok_and(|calls| calls.contains("(DELAYED)"))
    };
    let phase = explained(trial, servers.address(target), more, |generator| match cause {
        Cause::StoppedGenerator => stop(generator, trial),
        Cause::StoppedNode => stop(servers.process(0).unwrap(), trial),
        Cause::SlowSync => wait_until("a sync was slow", || (0..count).all(is_over)),
        Cause::ManyWrites => send(first, &["EVAL", MANY_WRITES, "0"]),
        Cause::HeldKey => send(first, &["EVAL", HOLDS_KEY, "1", "hot"]),
        Cause::Pause => {
            send(first, &["CLIENT", "PAUSE", &ms]);
            send(first, &["SET", "k", "v"]);
        }
    });
    let is_right = |request: &SlowRequest| {
        let Some(it) = &request.held_by else {
            return cause == Cause::StoppedGenerator && request.blamed == "generator";
        };
        let sent = (it.command.as_deref(), it.key.as_deref(), it.client_name.as_deref());
        match cause {
            Cause::StoppedGenerator => false,
            Cause::StoppedNode => it.kind == "not-running" && it.on_primary == (target > 0),
            Cause::SlowSync => it.kind == "log-sync",
            Cause::ManyWrites => sent == (Some("eval"), None, Some("hog")),
            Cause::HeldKey => sent == (Some("eval"), Some("hot"), Some("hog")),
            Cause::Pause => sent == (Some("client pause"), None, Some("hog")),
        }
    };
    Some(
        phase.explanation.unwrap().slowest.into_iter().map(|request| (is_right(&request), request)).collect(),
    )
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_command_key_and_client_that_have_held_a_request_are_named_in_every_place() {
    for (place, count, target) in PLACES {
        for cause in [Cause::HeldKey, Cause::Pause] {
            let slowest = named(cause, count, target, GATE).unwrap();
            assert!(slowest.iter().any(|(is_right, _)| *is_right), "{cause:?}, {place}: {slowest:#?}");
        }
    }
}

#[test]
// Its verdict depends on how busy the machine is.
#[ignore = "run it with .ci/deep explain"]
fn nine_of_the_ten_slowest_requests_name_each_culprit() {
    use Cause::{HeldKey, ManyWrites, Pause, SlowSync, StoppedGenerator, StoppedNode};
    let trial = Trial { load: &["--rate", "2000"], fault: Duration::from_millis(200) };
    let mut missed = Vec::new();
    for (place, count, target) in PLACES {
        for cause in [StoppedGenerator, StoppedNode, SlowSync, ManyWrites, HeldKey, Pause] {
            let slowest = named(cause, count, target, trial).expect("strace is installed");
            let right = slowest.iter().filter(|(is_right, _)| *is_right).count();
            println!("{cause:?}, {place}: named for {right} of {}", slowest.len());
            missed.extend(
                (right < 9).then(|| format!("{cause:?}, {place}: {:#?}", slowest.iter().find(|it| !it.0))),
            );
        }
    }
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}
