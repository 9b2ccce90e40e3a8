//! A against B, with servers whose delays are known.
//!
//! A busy machine cannot make up for the delays in these tests. How often small differences are found, and how seldom
//! none, is a run of `.ci/deep`.

use std::io::{BufRead, BufReader, Write};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use serde_json::Value;
use support::mocks::serve;
use support::programs::command_of;

use crate::load::processes::{Baseline, complaint, load, report};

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
        let mut lines = BufReader::new(socket.try_clone().unwrap()).lines().map_while(Result::ok);
        let mut number = 0;
        while lines.nth(2).is_some_and(|command| command == "GET") {
            number += 1;
            let key = lines.nth(1).unwrap();
            received.iter().for_each(|all| all.lock().unwrap().push((name, connection, key.clone())));
            // The delay that is to be found.
            thread::sleep(delay(number));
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
    let path = |ending| format!("{}/against-{}.{ending}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let json = path("json");
    let html = path("html");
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
    [json, html].into_iter().for_each(|path| std::fs::remove_file(path).unwrap());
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
