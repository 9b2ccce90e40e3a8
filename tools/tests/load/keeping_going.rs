//! `--keep-going` over the loss of all connections: each stage goes on, and ends if the server never returns.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::{Arc, Mutex};

use annulus_tools::report::Report;
use rustix::process::Signal;
use support::harness::{Client, call, kill, wait_until};
use support::mocks::{serve, serve_one};
use support::programs::spawn_piped;

use crate::load::processes::{Baseline, load_command};
use crate::load::recorder::{Input, command};

/// The exit code, the report and the line on standard error of a run with the options of `line`.
pub(crate) fn run(target: &str, line: &str) -> (i32, Report, String) {
    let output = load_command(target, line).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    let report = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{line}: {said}"));
    (output.status.code().unwrap(), report, said)
}

/// A server whose first connection breaks at its fifth write, and whose next five are refused. Returns its keys too.
fn restarting() -> (String, Arc<Mutex<BTreeSet<String>>>) {
    let keys = Arc::<Mutex<BTreeSet<String>>>::default();
    let stored = Arc::clone(&keys);
    let address = serve(move |connection, mut socket| {
        let mut bytes = Vec::new();
        while let Some(line) = command(&mut socket, &mut bytes) {
            let mut keys = stored.lock().unwrap();
            if connection == 0 && keys.len() == 4 {
                break;
            }
            if (1..=5).contains(&connection) {
                socket.write_all(b"-LOADING wait\r\n")?;
                continue;
            }
            keys.extend(line.strip_prefix("SET ").and_then(|it| it.split(' ').next()).map(String::from));
            socket.write_all(b"+OK\r\n")?;
        }
        Ok(())
    });
    (address.to_string(), keys)
}

const USUAL: &str = "--keep-going --connections 1 --reply-timeout 10m";

#[test]
fn a_counted_run_goes_on_when_its_server_is_back() {
    let (code, report, said) =
        run(&restarting().0, &format!("{USUAL} --database 1 --mix insert=1 --requests 40"));
    let phase = report.measured.unwrap();
    assert_eq!((code, phase.operations, phase.unanswered, phase.errors), (4, 39, 1, 0), "{said}");
    assert!(!said.contains("preload"), "{said}");
}

#[test]
fn a_warm_up_may_end_while_its_server_is_away() {
    let line = format!("{USUAL} --database 1 --mix insert=1 --warm-up 200ms --requests 40");
    let (code, report, said) = run(&restarting().0, &line);
    assert!(code == 4 && report.measured.unwrap().operations >= 39, "{said}");
}

#[test]
fn a_preload_repeats_its_unanswered_writes_and_says_that_it_was_disturbed() {
    let (target, keys) = restarting();
    let (code, report, said) = run(&target, &format!("{USUAL} --preload-only --keys 300"));
    let preload = report.preload.unwrap();
    assert_eq!(
        (code, preload.stored, preload.unanswered, keys.lock().unwrap().len()),
        (4, 300, 0, 300),
        "{said}"
    );
    assert!(report.losses[0].in_preload == 1 && said.contains("may lack keys"), "{said}");
}

#[test]
fn a_replay_goes_on_when_its_server_is_back() {
    let file =
        Input::of(String::from_iter((0..20).map(|key| format!("1.0 [0 a] \"SET\" \"k{key}\" \"v\"\n"))));
    let (target, keys) = restarting();
    let (code, _, said) = run(&target, &format!("{USUAL} --resp3 --speed max --replay {}", file.path()));
    assert_eq!((code, keys.lock().unwrap().len()), (4, 19), "{said}");
}

#[test]
fn a_stage_without_a_duration_ends_if_its_server_never_returns() {
    let gone = || serve_one(drop);
    let closing = || serve(|_, _| Ok(())).to_string();
    let mute =
        || serve(|_, mut socket| std::io::copy(&mut socket, &mut std::io::sink()).map(drop)).to_string();
    let healthy = Baseline::start();
    let usual = "--keep-going --reply-timeout 100ms";
    for server in [gone, closing, mute] {
        for (work, line) in
            [("--requests 1000000000", "every connection broke"), ("--preload-only", "preload is not whole")]
        {
            let (code, _, said) = run(&server(), &format!("{usual} --connections 1 {work}"));
            assert!(code == 1 && said.contains(line) && said.contains("was not back"), "{work}: {said}");
        }
        let (code, _, said) = run(
            &format!("{},{}", healthy.address, server()),
            &format!("{usual} --connections 2 --preload-only --keys 100"),
        );
        assert!(code == 1 && said.contains("preload is not whole"), "{said}");
    }
}

#[test]
fn consumers_connect_again() {
    let node = Baseline::node(&[]);
    let mut load =
        load_command(&node.address, "--keep-going --duration 1h --rate 100 --connections 1 --consumers 2");
    let load = spawn_piped(load.args(["--command", "LPUSH jobs {time}", "--consume", "BRPOP jobs 0"]));
    let mut client = Client::connect(node.servers.address(0));
    wait_until("the consumers wait", || client.info("blocked_clients") == 2);
    let waiting = |client: &mut Client| {
        let list = call(client, "CLIENT LIST").text();
        let consumers = list.lines().filter(|line| line.contains("cmd=brpop"));
        BTreeSet::from_iter(consumers.filter_map(|line| line.split(' ').next()).map(String::from))
    };
    let before = waiting(&mut client);
    for id in &before {
        call(&mut client, &format!("CLIENT KILL ID {}", id.trim_start_matches("id=")));
    }
    wait_until("others wait", || (&waiting(&mut client) - &before).len() == 2);
    kill(load.id(), Signal::INT);
    let report: Report = serde_json::from_slice(&load.wait_with_output().unwrap().stdout).unwrap();
    assert_eq!(report.losses[0].connections, 2, "{:?}", report.losses);
}
