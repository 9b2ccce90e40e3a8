//! Workloads of several commands, changing rates, and runs that a file describes.

use std::time::{Duration, Instant};

use annulus_tools::load::{Error, measure};
use serde_json::Value;

use crate::load::processes::{Baseline, complaint, is_done, load, report};
use crate::load::recorder::{Input, Recorder};

fn part<'a>(report: &'a Value, name: &str) -> &'a Value {
    report["measured"]["by_operation"].as_array().unwrap().iter().find(|part| part["name"] == name).unwrap()
}

#[test]
fn weighted_commands_have_their_own_results() {
    let recorder = Recorder::start();
    let commands =
        ["70: GET {key}", "write=20: SET {key} {value}", "10: MULTI ; DEL {key} {same-key} ; EXEC"];
    let arguments = commands.map(|command| ["--command", command]).concat();
    let output = load(&recorder.address, &[&arguments[..], &["--requests", "4k", "-P", "4"]].concat());
    assert!(output.status.success(), "{output:?}");
    let report = report(&output);
    let received = recorder.received();
    for (name, verb, expected) in [("get", "GET", 2800), ("write", "SET", 800), ("multi", "EXEC", 400)] {
        let sent = received.iter().filter(|command| command.text.starts_with(verb)).count();
        assert_eq!(part(&report, name)["operations"], sent);
        // Standard deviations are below 30.
        assert!(sent.abs_diff(expected) < 150, "{name}: {sent}");
    }
    let removals = received.iter().filter_map(|command| command.text.strip_prefix("DEL ")?.split_once(' '));
    assert_eq!(part(&report, "multi")["operations"], removals.filter(|(key, same)| key == same).count());
}

#[test]
fn an_error_within_a_transaction_is_an_error_of_its_command() {
    let node = Baseline::node(&[]);
    let commands = ["--command", "PING", "--command", "MULTI ; SET {key} a ; INCR {same-key} ; EXEC"];
    let output = load(&node.address, &[&commands[..], &["--requests", "200"]].concat());
    assert!(complaint(&output).contains("not an integer"), "{output:?}");
    let report = report(&output);
    let ping = part(&report, "ping");
    let multi = part(&report, "multi");
    assert!(ping["errors"] == 0 && multi["errors"] == multi["operations"], "{ping} {multi}");
}

#[test]
fn ramps_and_bursts_send_their_requests_and_none_too_early() {
    for (rate, requests, later) in [
        (&["--rate", "0..400", "--duration", "1s"][..], 200, 150),
        (&["--rate", "0 for 500ms, 600 for 500ms", "--threads", "2"], 300, 300),
        (&["--rate", "20", "--burst", "1k for 250ms every 1s", "--duration", "1s"], 265, 255),
    ] {
        let recorder = Recorder::start();
        let began = Instant::now();
        let report = report(&load(&recorder.address, &[rate, &["--connections", "2"]].concat()));
        let received = recorder.received();
        assert_eq!((received.len(), &report["measured"]["open_loop"]["due"]), (requests, &requests.into()));
        assert!((report["load"]["rate_per_second"].as_f64().unwrap() - requests as f64).abs() < 1e-6);
        let is_later = |at: Instant| at - began >= Duration::from_millis(500);
        assert!(received.iter().filter(|command| is_later(command.at)).count() >= later, "{rate:?}");
    }
}

const RUN: &str = r#"
connections = 2
rate = "5k"
duration = "1h"
value_bytes = 8
keep-going = false
p99.99 = "1h"

[[command]]
name = "read"
send = "GET {key}"
weight = 3

[[command]]
send = "SET {key} {value}"
"#;

#[test]
fn a_file_describes_a_run_and_the_command_line_overrides_it() {
    let recorder = Recorder::start();
    let file = Input::of(format!("\u{feff}{}", RUN.trim().replace('\n', "\r\n")));
    let output =
        load(&recorder.address, &["--requests", "400", "--config", file.path(), "--connections", "3"]);
    assert!(output.status.success(), "{output:?}");
    let report = report(&output);
    let load = &report["load"];
    assert!(
        load["connections"] == 3 && load["rate_per_second"] == 5000.0 && load["value_bytes"] == "8",
        "{load}"
    );
    assert_eq!(report["objectives"]["latencies"][0]["percentile"], "p99.99");
    let [reads, sets] = ["read", "set"].map(|name| part(&report, name)["operations"].as_u64().unwrap());
    assert!(reads + sets == 400 && reads > 2 * sets, "{reads} {sets}");
}

#[test]
fn paths_in_a_file_start_from_its_folder() {
    let recorder = Recorder::start();
    let recording = Input::of("1.0 [0 a] \"PING\"\n");
    let file = Input::of(format!("replay = '{}'", recording.name()));
    let output = load(&recorder.address, &["--config", file.path()]);
    assert!(is_done(&output), "{output:?}");
    assert_eq!(recorder.by_connection(), [["PING"]]);
}

#[test]
fn a_fault_in_a_file_is_named_with_its_line() {
    let recorder = Recorder::start();
    for (content, expected) in [
        ("keys = 5\nrat = 5", "line 2: rat is not an option"),
        ("\n\nrate = 'fast'", "line 3: invalid value 'fast' for '--rate <RATE>': expected requests a second"),
        ("keys = 100.000", "a dot does not separate thousands"),
        ("rate = [2.500]", "a dot does not separate thousands"),
        ("value-bytes = 1.000", "expected bytes"),
        ("rate = 50k", "line 1: "),
        ("preload = 'yes'", "line 1: preload: expected true or false"),
        ("keys = [1, 2]", "cannot be used multiple times"),
        ("[[command]]\nsend = 'PING'\nwieght = 2", "unknown field `wieght`"),
        ("p99 = '1ms'\np99.9 = '2ms'", "in quotes"),
        ("p99.9 = '2ms'\np99 = '1ms'", "in quotes"),
        ("p99.9 = '2ms'\nkeys", "line 2: key with no value, expected `=`\n"),
        ("[[command]]\nsend = 'PING'\nweight = 'many'", "expected a weight"),
        ("config = 'other'", "line 1: config is not an option"),
    ] {
        let output = load(&recorder.address, &["--config", Input::of(content).path()]);
        assert!(complaint(&output).contains(expected) && output.status.code() == Some(2), "{output:?}");
    }
    assert!(recorder.received().is_empty());
}

#[test]
fn the_library_measures_many_times_and_tells_failures_apart() {
    let recorder = Recorder::answering(|number| if number < 1001 { "+OK\r\n" } else { "-ERR no\r\n" });
    let run = |requests| {
        measure(&[
            "--target",
            &recorder.address,
            "--connections=2",
            "--requests",
            requests,
            "--allow-data-loss",
        ])
    };
    assert_eq!(["1", "1k"].map(|requests| run(requests).unwrap().measured.unwrap().operations), [1, 1000]);
    assert!(matches!(run("3"), Err(Error::Failed(report)) if report.measured.as_ref().unwrap().errors == 3));
    assert!(matches!(run("0"), Err(Error::Arguments(_))));
    assert_eq!(recorder.received().len(), 1004);
}

#[test]
fn no_option_is_ignored_in_silence() {
    let recorder = Recorder::start();
    let file = Input::of("duration = '1h'\ncommand = 'GET a'\nkeys = 5\nprecision = 0.1");
    let output = load(&recorder.address, &["--config", file.path(), "--requests", "9"]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.lines().count() == 3, "{said}");
    for notice in ["line 1: duration cannot be used with --requests", "--keys has no", "--precision has no"] {
        assert!(said.contains(notice), "{said}");
    }
    let queue = Input::of("command = 'LPUSH a {time}'\nconsume = 'BRPOP a 0'");
    let output = load(&recorder.address, &["--config", queue.path(), "--against", &recorder.address]);
    assert!(complaint(&output).contains("line 2: consume cannot be used with --against"), "{output:?}");
    assert_eq!(output.status.code(), Some(2));
}
