//! What the generator reports of a server whose delays are known.
//!
//! A busy machine only makes latencies longer, so the tests assert lower bounds, exact counts, and upper bounds that
//! compare two figures.

use std::io::{BufRead, BufReader, Write};
use std::process::Output;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use support::mocks::serve_one;

use crate::load::processes::{load, report};

/// What the server does with a request.
#[derive(Clone, Copy)]
enum Treat {
    /// It answers this many milliseconds after the request has arrived, and not before earlier requests.
    Answer(u64),
    Refuse(u64),
    /// It answers neither this request nor later ones.
    Ignore,
}

/// Sends gets over one connection to a server that treats each by its number, from 0 on.
fn run(treat: impl Fn(usize) -> Treat + Send + 'static, arguments: &[&str]) -> (Output, Value) {
    let address = serve_one(move |mut socket| {
        socket.set_nodelay(true).unwrap();
        let lines = BufReader::new(socket.try_clone().unwrap()).lines().map_while(Result::ok);
        let (arrived, requests) = mpsc::channel::<(Instant, Treat)>();
        thread::spawn(move || {
            for (at, treat) in requests {
                let (ms, reply) = match treat {
                    Treat::Answer(ms) => (ms, &b"$-1\r\n"[..]),
                    Treat::Refuse(ms) => (ms, &b"-OVERLOADED later\r\n"[..]),
                    Treat::Ignore => return,
                };
                // The delay that is to be measured.
                thread::sleep((at + Duration::from_millis(ms)).saturating_duration_since(Instant::now()));
                let _ = socket.write_all(reply);
            }
        });
        for (number, _) in lines.filter(|line| line == "GET").enumerate() {
            let _ = arrived.send((Instant::now(), treat(number)));
        }
    });
    let output = load(&address, &[&["--connections", "1", "--read-ratio", "1"], arguments].concat());
    let report = report(&output);
    (output, report)
}

fn ms(microseconds: &Value) -> f64 {
    microseconds.as_f64().unwrap() / 1e3
}

const OPEN: [&str; 4] = ["--rate", "100", "--duration", "1s"];

#[test]
fn a_stall_that_outlasts_the_run_is_in_its_latencies() {
    let stalls = |number| Treat::Answer(if number == 50 { 2000 } else { 0 });
    let (output, report) = run(stalls, &OPEN);
    let measured = &report["measured"];
    assert_eq!((&measured["operations"], &measured["unanswered"]), (&100.into(), &0.into()));
    assert!(ms(&measured["latency_us"]["max"]) >= 2000.0 && ms(&measured["latency_us"]["p90"]) >= 1500.0);
    assert!(measured["operations_per_second"].as_f64().unwrap() <= 50.0, "the backlog is no throughput");
    assert!(ms(&measured["series"].as_array().unwrap().last().unwrap()["max_us"]) >= 2000.0);
    assert_eq!((output.status.code(), &measured["open_loop"]["short_of_rate"]), (Some(3), &true.into()));
    let (_, closed) = run(|number| Treat::Answer(2000 * u64::from(number == 1)), &["--duration", "1s"]);
    assert_eq!(closed["measured"]["operations"], 2);
    assert!(ms(&closed["measured"]["latency_us"]["max"]) >= 2000.0);
}

#[test]
fn a_request_that_is_never_answered_counts_at_its_age() {
    let falls_silent = |number| if number < 80 { Treat::Answer(0) } else { Treat::Ignore };
    let (output, report) = run(falls_silent, &[&OPEN[..], &["--reply-timeout", "1500ms"]].concat());
    let measured = &report["measured"];
    assert_eq!((&measured["operations"], &measured["unanswered"]), (&80.into(), &20.into()));
    assert!(ms(&measured["latency_us"]["max"]) >= 1500.0 && ms(&measured["latency_us"]["p90"]) >= 1300.0);
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn requests_of_the_warm_up_do_not_count_when_they_are_answered_after_it() {
    let refuses_late = |number| if number < 50 { Treat::Refuse(600) } else { Treat::Answer(600) };
    let (_, report) = run(refuses_late, &[&OPEN[..], &["--warm-up", "495ms"]].concat());
    let measured = &report["measured"];
    assert_eq!((&measured["operations"], &measured["open_loop"]["due"]), (&100.into(), &100.into()));
    assert!(measured["errors"] == 0 && report["failure"].is_null(), "{report}");
    assert!(ms(&measured["latency_us"]["p50"]) >= 600.0);
}

#[test]
fn quick_refusals_do_not_make_a_slow_server_look_fast() {
    let (_, report) =
        run(|number| if number < 9 { Treat::Refuse(0) } else { Treat::Answer(500) }, &["--requests", "10"]);
    let measured = &report["measured"];
    assert_eq!((&measured["operations"], &measured["errors"]), (&10.into(), &9.into()));
    for result in [measured, &measured["by_operation"][0]] {
        assert!(ms(&result["latency_us"]["p50"]) >= 500.0, "{result}");
        assert!(ms(&result["error_latency_us"]["p50"]) < ms(&result["latency_us"]["p50"]), "{result}");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_search_does_not_accept_a_step_whose_last_requests_are_slow() {
    // Of the thousand requests of each step, the last five are slow: too few to miss the rate.
    let ends_slowly = |number| Treat::Answer(if number % 1000 == 995 { 1000 } else { 0 });
    let search = ["--find-max", "--p99.9", "500ms", "--start-rate", "1000", "--duration", "1s"];
    let (output, report) = run(ends_slowly, &[&search[..], &["--warm-up", "0s"]].concat());
    let first = &report["search"]["steps"][0];
    assert!(first["verdict"] == "missed" && ms(&first["latency_us"]["max"]) >= 1000.0, "{first}");
    assert_eq!(output.status.code(), Some(3), "{report}");
}

#[test]
fn the_probe_counts_the_gets_that_a_stall_has_kept_it_from_sending() {
    // The server accepts no second connection, so the first get of the probe is never answered.
    let probed = ["--probe", "100", "--reply-timeout", "1500ms"];
    let (_, report) = run(|_| Treat::Answer(0), &[&OPEN[..], &probed].concat());
    let probe = &report["measured"]["probe"];
    assert!(probe["operations"] == 0 && probe["unanswered"].as_u64() > Some(1), "{probe}");
    assert!(ms(&probe["latency_us"]["max"]) >= 1500.0, "{probe}");
}
