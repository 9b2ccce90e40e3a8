//! Objectives decide the exit code, and the generator's own lateness matters only where it is large.

use std::process::Output;
use std::time::Duration;

use annulus_tools::load::measure;
use rustix::process::Signal;
use support::harness::{kill, wait_until};
use support::programs::spawn_piped;

use crate::load::processes::{complaint, load, load_command, report};
use crate::load::recorder::Recorder;

/// An open loop that cannot fall short of its rate, because it ends with its last reply.
const COUNTED: [&str; 6] = ["--rate", "2k", "--requests", "200", "--connections", "2"];

fn counted(recorder: &Recorder, arguments: &[&str]) -> Output {
    load(&recorder.address, &[&COUNTED, arguments].concat())
}

#[test]
fn each_percentile_is_a_gate_at_a_fixed_rate() {
    let recorder = Recorder::start();
    for name in ["p50", "p90", "p99", "p99.9", "p99.99"] {
        let option = format!("--{name}");
        let met = counted(&recorder, &[&option, "1h"]);
        let missed = counted(&recorder, &[&option, "1us"]);
        assert_eq!((met.status.code(), missed.status.code()), (Some(0), Some(3)), "{met:?} {missed:?}");
        assert!(complaint(&missed).contains(&format!("missed the objective: {name} was ")), "{missed:?}");
        let report = report(&missed);
        let judged = &report["objectives"]["latencies"][0];
        assert_eq!(judged["latency_us"], report["measured"]["latency_us"][name.replace('.', "_")]);
        assert_eq!(judged["by_maximum"], name.contains('.'), "{judged}");
    }
    let closed = load(&recorder.address, &["--requests", "100", "--p50", "1h", "--p99", "1us"]);
    assert_eq!(closed.status.code(), Some(3), "{closed:?}");
}

#[test]
fn errors_are_allowed_up_to_their_limit() {
    let recorder =
        Recorder::answering(|number| if number % 20 == 0 { "-OVERLOADED later\r\n" } else { "+OK\r\n" });
    for (limit, code) in [("10", 0), ("9", 3), ("5%", 0), ("4.9%", 3), ("0", 3)] {
        let output = counted(&recorder, &["--errors-max", limit, "--p99", "1h"]);
        assert_eq!(output.status.code(), Some(code), "{limit}: {output:?}");
        assert_eq!(report(&output)["objectives"]["errors"]["errors"], 10);
        assert!(code == 0 || complaint(&output).contains("-OVERLOADED later"), "{output:?}");
    }
    assert_eq!(
        counted(&recorder, &["--p99", "1h"]).status.code(),
        Some(1),
        "without a limit they fail the run"
    );
    let refusing = Recorder::answering(|_| "-ERR no\r\n");
    let output = counted(&refusing, &["--errors-max", "100%", "--p50", "1h"]);
    assert_eq!(output.status.code(), Some(3), "no latency is no good latency: {output:?}");
}

#[test]
fn a_search_goes_on_past_error_replies_but_not_past_a_missing_password() {
    let search = ["--find-max", "--p50", "1h", "--duration", "50ms", "--warm-up", "0", "--start-rate", "160"];
    let output = load(&Recorder::answering(|_| "-OVERLOADED later\r\n").address, &search);
    assert!(
        complaint(&output).contains("-OVERLOADED later") && output.status.code() == Some(3),
        "{output:?}"
    );
    let report = report(&output);
    let steps = report["search"]["steps"].as_array().unwrap();
    let rates: Vec<f64> =
        steps.iter().map(|step| step["rate_per_second"].as_f64().unwrap().round()).collect();
    assert_eq!(rates, [160.0, 160.0, 80.0, 80.0, 40.0, 40.0]);
    let output = load(&Recorder::answering(|_| "-NOAUTH Authentication required.\r\n").address, &search);
    assert!(complaint(&output).contains("--password-file") && output.status.code() == Some(1), "{output:?}");
}

/// A run whose generator is stopped for half of its schedule.
fn stopped(arguments: &[&str]) -> Output {
    let recorder = Recorder::start();
    let mut command = load_command(&recorder.address, "--connections 1 --rate 20 --requests 60");
    let child = spawn_piped(command.args(arguments));
    wait_until("the run has begun", || !recorder.received().is_empty());
    kill(child.id(), Signal::STOP);
    // The lateness itself.
    std::thread::sleep(Duration::from_millis(1500));
    kill(child.id(), Signal::CONT);
    child.wait_with_output().unwrap()
}

#[test]
fn a_late_generator_is_blamed_unless_the_objective_is_met_all_the_same() {
    let [plain, met, missed] = std::thread::scope(|scope| {
        // A request may be in flight when the generator is stopped. It would decide the p99 of so few, but not the p90.
        let runs = [&[][..], &["--p99", "1h"], &["--p90", "1ms"]].map(|limit| scope.spawn(|| stopped(limit)));
        runs.map(|run| run.join().unwrap())
    });
    assert!(
        complaint(&plain).contains("% of what was due late, which discredits p")
            && plain.status.code() == Some(3),
        "{plain:?}"
    );
    assert!(met.status.success(), "{met:?}");
    assert!(complaint(&missed).contains("the generator was late itself"), "{missed:?}");
}

#[test]
fn lateness_discredits_only_the_percentiles_beside_which_it_is_large() {
    let recorder = Recorder::start();
    let mut phase = measure(&[&COUNTED[..], &["--target", &recorder.address, "--allow-data-loss"]].concat())
        .unwrap()
        .measured
        .unwrap();
    phase.outages.clear();
    let mut late_by = |late_us: f64| {
        let open = phase.open_loop.as_mut().unwrap();
        open.sent_late = open.due;
        for (latency, more_us) in [(&mut open.service_us, 0.0), (&mut phase.latency_us, late_us)] {
            [latency.p50, latency.p90, latency.p99, latency.p99_9, latency.p99_99] =
                [2e3, 3e3, 20e3, 50e3, 90e3].map(|us| us + more_us);
        }
        (phase.discredited(), phase.is_late())
    };
    assert_eq!(late_by(300.0), (vec![], false));
    assert_eq!(late_by(1000.0), (vec!["p50", "p90"], true));
    // A tenth of the requests had no server to go to.
    phase.duration_ms = 10e3;
    phase.outages = vec![annulus_tools::report::Outage { from_ms: 0.0, duration_ms: 1e3 }];
    phase.latency_us.p99 = 900e3;
    assert_eq!(phase.discredited(), ["p50"]);
}
