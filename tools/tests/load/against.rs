//! A against B, with servers whose delays are known.
//!
//! A busy machine cannot make up for the delays in these tests. How often small differences are found, and how seldom
//! none, is a run of `.ci/deep`.

use std::io::Write;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use serde_json::Value;
use support::mocks::serve;
use support::programs::command_of;
use support::scratch::Scratch;

use crate::load::processes::{Baseline, complaint, load, report};
use crate::load::recorder::{Input, command};

/// The gets that servers have received, in order: the server's name, the number of its connection, and the key.
type Received = Arc<Mutex<Vec<(char, usize, String)>>>;

/// Starts a server that takes `delay` for each get, and returns its address.
fn mock(name: char, delay: Duration, received: Option<&Received>) -> String {
    mock_with(name, move |_| delay, received)
}

/// The same with a delay for each get of a connection, by its number.
fn mock_with(
    name: char,
    delay: impl Fn(usize) -> Duration + Copy + Send + 'static,
    received: Option<&Received>,
) -> String {
    let received = received.cloned();
    let address = serve(move |connection, mut socket| {
        let mut bytes = Vec::new();
        let mut number = 0;
        // Only the pass that compares the replies to a recording asks for lifetimes.
        let mut is_timed = true;
        while let Some(line) = command(&mut socket, &mut bytes) {
            match line.split_once(' ') {
                Some(("PTTL", _)) => is_timed = false,
                Some(("GET", key)) if is_timed => {
                    number += 1;
                    received
                        .iter()
                        .for_each(|all| all.lock().unwrap().push((name, connection, key.to_owned())));
                    // The delay that is to be found.
                    thread::sleep(delay(number));
                }
                Some(("GET", _)) => {}
                _ => break,
            }
            let _ = socket.write_all(b"$-1\r\n");
        }
        Ok(())
    });
    address.to_string()
}

const GETS: [&str; 2] = ["--read-ratio", "1"];

#[test]
fn both_sides_get_the_same_requests_in_alternating_slices() {
    let received = Received::default();
    let [a, b] = ['A', 'B'].map(|name| mock(name, Duration::ZERO, Some(&received)));
    let open = ["--rate", "2k", "--arrivals", "poisson", "--connections", "3", "--requests", "245"];
    let report = report(&load(&a, &[&GETS[..], &open, &["--against", &b, "--slices", "12"]].concat()));
    let against = &report["against"];
    assert!(report["failure"].is_null() && against["slices"] == 12, "{report}");
    for side in [&report, &against["b"]] {
        assert_eq!(side["measured"]["operations"], 245);
        assert_eq!(side["measured"]["series"].as_array().unwrap().len(), 12);
    }
    let received = received.lock().unwrap();
    for connection in 0..3 {
        let [of_a, of_b] = ['A', 'B'].map(|name| -> Vec<&String> {
            received.iter().filter(|get| (get.0, get.1) == (name, connection)).map(|get| &get.2).collect()
        });
        assert!(of_a.len() >= 81 && of_a == of_b, "{of_a:?} {of_b:?}");
    }
    // The last slice of a pair and the first of the next one may be of one side.
    let turns: Vec<usize> = received.chunk_by(|one, next| one.0 == next.0).map(<[_]>::len).collect();
    assert!((13..=24).contains(&turns.len()), "{turns:?}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_requests_that_are_due_during_a_stall_are_sent() {
    for length in [["--duration", "2s"], ["--requests", "400"]] {
        let stalling =
            mock_with('B', |number| Duration::from_millis(if number == 30 { 800 } else { 0 }), None);
        let open = ["--against", &stalling, "--rate", "200", "--connections", "1"];
        let report = report(&load(&mock('A', Duration::ZERO, None), &[&GETS[..], &open, &length].concat()));
        // A slice has 8 requests, and 160 are due during the stall.
        let latency = &report["against"]["b"]["measured"]["latency_us"];
        assert!(latency["p90"].as_f64() > Some(300_000.0), "{latency}");
    }
}

#[test]
fn a_slower_side_fails_the_limit_in_the_table_the_json_and_the_page() {
    let quick = mock('A', Duration::ZERO, None);
    let slow = mock('B', Duration::from_millis(80), None);
    let folder = Scratch::new();
    let json = folder.path("result.json");
    let html = folder.path("page.html");
    let output = command_of("annulus-load", "")
        .args(["--target", &quick, "--against", &slow, "--against-label", "<new>", "--fail-above", "5%"])
        .args(["--connections", "1", "--requests", "32", "--slices", "16", "--json", &json, "--html", &html])
        .args(GETS)
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    assert!(complaint(&output).contains("B is worse than A by more than 5.0%: p50 +"), "{output:?}");
    let page = std::fs::read_to_string(&html).unwrap();
    for text in [&*String::from_utf8_lossy(&output.stdout), &page] {
        assert!(text.contains("B is worse than A: p50 +") && text.contains("too few samples"), "{text}");
    }
    assert!(page.contains("Heat map: B: &lt;new&gt;") && !page.contains("<new>"));
    let report: Value = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    let median = &report["against"]["figures"][0];
    assert!(report["against"]["verdict"] == "worse" && median["fails"] == true, "{report}");
    assert!(
        median["paired"]["b"].as_f64() >= Some(80_000.0)
            && median["paired"]["change_low"].as_f64() > Some(0.0)
    );
    let compared = command_of("annulus-load", "").args(["compare", &json]).output().unwrap();
    assert!(String::from_utf8_lossy(&compared.stdout).contains("latency p50   <new>"), "{compared:?}");
}

#[test]
fn a_quicker_side_passes_the_limit() {
    let slow = mock('A', Duration::from_millis(80), None);
    let quick = mock('B', Duration::ZERO, None);
    let few = ["--connections", "1", "--requests", "32", "--slices", "16"];
    let output = load(&slow, &[&GETS[..], &few, &["--against", &quick, "--fail-above", "5%"]].concat());
    assert!(output.status.success() && report(&output)["against"]["verdict"] == "better", "{output:?}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn each_side_has_its_own_protocol_preload_and_processor_time() {
    let a = Baseline::start();
    let b = Baseline::node(&[]);
    let pids = [&a, &b].map(Baseline::pid);
    let sides = ["--server-pid", &pids[0], "--against", &b.address, "--against-pid", &pids[1]];
    let work = ["--against-protocol", "native", "--preload", "--keys", "99", "--connections", "2"];
    let output = load(&a.address, &[&sides[..], &work, &["--requests", "600", "--warm-up", "10ms"]].concat());
    assert!(output.status.success(), "{output:?}");
    let report = report(&output);
    for (side, protocol) in [(&report, "resp"), (&report["against"]["b"], "native")] {
        assert!(side["load"]["protocol"] == protocol && side["preload"]["stored"] == 99, "{side}");
        assert!(side["measured"]["operations"] == 600 && side["measured"]["misses"] == 0, "{side}");
        assert!(side["measured"]["server_cpu_us_per_operation"].as_f64() > Some(0.0), "{side}");
    }
    assert_eq!(report["against"]["figures"][6]["name"], "server_cpu");
}

#[test]
fn a_comparison_that_could_not_be_made_is_no_success() {
    let a = mock('A', Duration::ZERO, None);
    let code_and_line = |arguments: &[&str]| {
        let output = load(&a, &[&["--connections", "1"], arguments].concat());
        (output.status.code().unwrap(), complaint(&output))
    };
    for (arguments, code, line) in [
        (&["--against", &a, "--read-ratio", "0"][..], 1, "closed"),
        (
            &["--against", &a, "--read-ratio", "1", "--rate", "1k", "--requests", "12", "--slices", "12"],
            3,
            "too few",
        ),
        (&["--against", &a, "--requests", "5"], 2, "more --requests"),
        (&["--against", &a, "--duration", "5ms"], 2, "longer --duration"),
        (&["--against", &a, "--rate", "1..9"], 2, "steady --rate"),
        (&["--against", &a, "--server-pid", "1"], 2, "--against-pid"),
    ] {
        let found = code_and_line(arguments);
        assert!(found.0 == code && found.1.contains(line), "{arguments:?}: {found:?}");
    }
}

#[test]
// Its figures depend on how busy the machine is.
#[ignore = "run it with .ci/deep against"]
fn how_often_a_difference_is_found() {
    let runs: usize = std::env::var("AGAINST_RUNS").map_or(100, |runs| runs.parse().unwrap());
    let [a, like, slower] = [2000, 2000, 2200].map(|us| mock('-', Duration::from_micros(us), None));
    let node = Baseline::node(&[]);
    let count = |a: &str, b: &str, is_counted: fn(&Value) -> bool| {
        let run = |seed: &usize| {
            let short = ["--connections", "4", "--duration", "1s", "--seed", &seed.to_string()];
            let output = load(a, &[&GETS[..], &short, &["--against", b, "--fail-above", "5%"]].concat());
            let report = report(&output);
            assert!(report["failure"].is_null(), "{report}");
            is_counted(&report["against"])
        };
        (1..=runs).filter(run).count()
    };
    let differs = |against: &Value| against["verdict"] != "no_difference";
    let fails =
        |against: &Value| against["figures"].as_array().unwrap().iter().any(|one| one["fails"] == true);
    let mocks = count(&a, &like, differs);
    let nodes = count(&node.address, &node.address, differs);
    let stalling =
        mock_with('-', |number| Duration::from_millis(if number % 40 == 0 { 30 } else { 2 }), None);
    let found = count(&a, &slower, fails);
    let stalls = count(&a, &stalling, fails);
    println!(
        "of {runs} runs each: like mocks were called different in {mocks}, a node and itself in {nodes}; a mock that \
         is 10% slower failed the limit of 5% in {found}, and one that stalls periodically in {stalls}"
    );
    assert!(mocks.max(nodes) <= runs.div_ceil(20) && found.min(stalls) >= runs * 9 / 10);
}

#[test]
fn a_closed_loop_reports_no_more_than_its_latency_allows_however_short_a_slice_is() {
    let server = mock('A', Duration::from_millis(7), None);
    for more in
        [&["--duration", "120ms", "--against", &server, "--slices", "12"][..], &["--duration", "10ms"]]
    {
        let report = report(&load(&server, &[&GETS[..], &["--connections", "2"], more].concat()));
        let rate = report["measured"]["operations_per_second"].as_f64().unwrap();
        assert!(rate <= 2.0 / 0.007, "{rate} with {more:?}");
    }
}

/// A recording of two clients with 120 gets in 240 ms.
fn recording() -> Input {
    let line = |number: u32| format!("1.{:03} [0 a:{}] \"GET\" \"{number:03}\"\n", 2 * number, number % 2);
    Input::of((0..120).map(line).collect::<String>())
}

#[test]
fn both_sides_get_the_whole_recording_in_alternating_slices() {
    let file = recording();
    for more in [&["--speed", "max"][..], &["--speed", "max", "--threads", "2"], &["--threads", "2"], &[]] {
        let received = Received::default();
        let [a, b] = ['A', 'B'].map(|name| mock(name, Duration::ZERO, Some(&received)));
        let usual = ["--replay", file.path(), "--against", &b, "--slices", "12"];
        let report = report(&load(&a, &[&usual, more].concat()));
        for side in [&report, &report["against"]["b"]] {
            assert!(side["failure"].is_null() && side["replay"]["format"] == "monitor", "{side}");
            assert_eq!(
                (&side["measured"]["operations"], &side["measured"]["unanswered"]),
                (&120.into(), &0.into())
            );
        }
        let received = received.lock().unwrap();
        for (name, client) in [('A', 0), ('A', 1), ('B', 0), ('B', 1)] {
            let keys = received.iter().filter(|get| get.0 == name).map(|get| get.2.parse::<u32>().unwrap());
            let own: Vec<u32> = keys.filter(|key| key % 2 == client).collect();
            assert_eq!(own, Vec::from_iter((client..120).step_by(2)), "{name} with {more:?}");
        }
        // On a busy machine, the slices of a paced replay overrun each other.
        if more.contains(&"max") {
            let turns: Vec<usize> = received.chunk_by(|one, next| one.0 == next.0).map(<[_]>::len).collect();
            assert!(turns.iter().all(|turn| [10, 20].contains(turn)), "{turns:?}");
            assert_eq!(report["against"]["slices"], 12);
        }
    }
}

#[test]
fn a_slower_side_fails_the_limit_with_a_recording() {
    let quick = mock('A', Duration::ZERO, None);
    let slow = mock('B', Duration::from_millis(80), None);
    let file = recording();
    let replay = ["--replay", file.path(), "--speed", "max", "--requests", "64", "--slices", "16"];
    let output = load(&quick, &[&replay[..], &["--against", &slow, "--fail-above", "5%"]].concat());
    assert!(
        output.status.code() == Some(3) && complaint(&output).contains("B is worse than A"),
        "{output:?}"
    );
    for (more, says) in [
        (&["--speed", "max", "--duration", "1s"][..], "give --requests"),
        (&["--speed", "1000"], "at a lower --speed"),
        (&["--speed", "max", "--requests", "5"], "replay more of them"),
    ] {
        let output = load(&quick, &[&["--replay", file.path(), "--against", &slow], more].concat());
        assert!(output.status.code() == Some(2) && complaint(&output).contains(says), "{output:?}");
    }
}

#[test]
fn a_recording_preloads_both_sides_and_its_blocking_commands_wait_across_slices() {
    let nodes = [(); 2].map(|()| Baseline::node(&[]));
    let mut lines = vec!["[0 a:1] \"BLPOP\" \"jobs\" \"0\"", "[0 a:1] \"INCR\" \"done\""];
    lines.extend(["[0 a:2] \"GET\" \"old\""; 4]);
    lines.push("[0 a:2] \"RPUSH\" \"jobs\" \"1\"");
    lines.extend(["[0 a:2] \"GET\" \"old\""; 17]);
    let file = Input::of(lines.iter().map(|line| format!("1.0 {line}\n")).collect::<String>());
    let replay = ["--replay", file.path(), "--speed", "max", "--preload", "--slices", "12"];
    let report = report(&load(&nodes[0].address, &[&replay[..], &["--against", &nodes[1].address]].concat()));
    for (side, node) in [&report, &report["against"]["b"]].into_iter().zip(&nodes) {
        let measured = &side["measured"];
        assert!(
            side["failure"].is_null() && measured["unanswered"] == 0 && measured["misses"] == 0,
            "{side}"
        );
        assert_eq!(node.servers.ask(0, &["LLEN", "jobs"]).unwrap(), "0");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_recorded_requests_that_are_due_during_a_stall_are_sent() {
    let line = |number: u32| format!("{:.3} [0 a:1] \"GET\" \"k\"\n", 1.0 + f64::from(number) / 200.0);
    let file = Input::of((0..400).map(line).collect::<String>());
    let stalling = mock_with('B', |number| Duration::from_millis(if number == 50 { 800 } else { 0 }), None);
    let replay = ["--replay", file.path(), "--against", &stalling, "--warm-up", "97ms"];
    let report = report(&load(&mock('A', Duration::ZERO, None), &replay));
    let measured = &report["against"]["b"]["measured"];
    // A slice has 8 requests, and 160 are due during the stall.
    assert!(measured["latency_us"]["p90"].as_f64() > Some(300_000.0), "{measured}");
    assert_eq!([&report["measured"]["operations"], &measured["operations"]], [380, 380]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn each_side_meets_the_disturbances_and_a_longer_stall_fails_the_limit() {
    let stalls = Arc::new(Mutex::new(Vec::new()));
    let [a, b] = [('A', 0), ('B', 3)].map(|(name, seconds)| {
        let stalls = Arc::clone(&stalls);
        let turn = Arc::new(Mutex::new(()));
        let address = serve(move |_, mut socket| {
            let mut bytes = Vec::new();
            while let Some(line) = command(&mut socket, &mut bytes) {
                let _turn = turn.lock().unwrap();
                if line == "STALL" {
                    stalls.lock().unwrap().push(name);
                    // The stall that is to be found.
                    thread::sleep(Duration::from_secs(seconds));
                }
                socket.write_all(if line == "NOSUCH" { b"-ERR\r\n" } else { b"$-1\r\n" })?;
            }
            Ok(())
        });
        address.to_string()
    });
    let page = Input::of("");
    let file = recording();
    let run = |work: &[&str], disturbance: &str| {
        let gate = ["--against", &b, "--slices", "12", "--fail-above", "100%", "--reply-timeout", "60s"];
        let disturbance = format!("{{name = 'x', at = '0s', lasts = '50ms', send = '{disturbance}'}}");
        load(&a, &[&gate, work, &["--html", page.path(), "--disturb", &disturbance]].concat())
    };
    let generated = ["--requests", "240", "--connections", "2"];
    let output = run(&generated, "STALL");
    assert!(output.status.code() == Some(3) && complaint(&output).contains("max during x +"), "{output:?}");
    assert_eq!(*stalls.lock().unwrap(), ['A', 'B']);
    assert!(std::fs::read_to_string(page.path()).unwrap().contains("With disturbances"));

    let output = run(&generated, "FLUSHALL");
    assert!(output.status.code() == Some(2) && complaint(&output).contains("would flush"), "{output:?}");
    let output = run(&["--replay", file.path()], "NOSUCH");
    let report = report(&output);
    for side in [&report, &report["against"]["b"]] {
        let disturbed = &side["disturbed"];
        assert!(disturbed["measured"]["disturbances"][0]["failure"].is_string(), "{disturbed}");
        assert!(
            disturbed["replay"]["format"] == "monitor" && side["measured"]["operations"] == 120,
            "{side}"
        );
    }
    assert_eq!(output.status.code(), Some(3));
}
