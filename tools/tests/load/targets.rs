//! Several targets and threads: the load is spread, and a target that dies ends the run or is left out.

use std::process::Output;
use std::time::Duration;

use annulus_protocol::message::topology::ClusterLayout;
use annulus_protocol::node::ClientTls;
use annulus_protocol::tls::authority::{Authority, Holder, Validity};
use annulus_protocol::tls::{ClientCertificates, Identity};
use annulus_tools::servers::{Servers, Setup};
use rustix::process::Signal;
use serde_json::Value;
use support::harness::{Client, Reply, kill, node, program, wait_until};
use support::mocks::closed;
use support::programs::spawn_piped;
use support::scratch::Scratch;

use crate::load::processes::{Baseline, complaint, is_done, load, load_command, report};

fn joined(baselines: &[Baseline]) -> String {
    baselines.iter().map(|baseline| baseline.address.clone()).collect::<Vec<_>>().join(",")
}

/// A log that the generator writes, by which it is seen to have counted something. Removed with its owner.
struct Progress(Scratch);

impl Progress {
    fn new() -> Self {
        Self(Scratch::unused())
    }

    fn arguments(&self) -> [&str; 4] {
        ["--hdr-log", self.0.to_str().unwrap(), "--interval", "20ms"]
    }

    /// Waits until some intervals were counted.
    fn wait(&self) {
        wait_until("something is counted", || {
            std::fs::read_to_string(&self.0).is_ok_and(|log| log.matches("Tag=get").count() > 3)
        });
    }
}

/// Loads some targets while `harm` is done to one of them, once the load is under way.
fn harmed(baselines: &[Baseline], arguments: &[&str], harm: impl FnOnce()) -> Output {
    let progress = Progress::new();
    std::thread::scope(|scope| {
        let targets = joined(baselines);
        let arguments = [arguments, &progress.arguments()].concat();
        let loading = scope.spawn(move || load(&targets, &arguments));
        progress.wait();
        harm();
        loading.join().unwrap()
    })
}

fn operations(part: &Value) -> u64 {
    part["operations"].as_u64().unwrap()
}

#[test]
fn connections_are_spread_over_targets_and_threads() {
    let nodes: Vec<Baseline> = (0..3).map(|_| Baseline::node(&[])).collect();
    let arguments =
        ["--connections", "12", "--threads", "2", "--preload", "--keys", "1000", "--requests", "12000"];
    let output = load(&joined(&nodes), &[&arguments[..], &["--rate", "20000", "--probe", "100"]].concat());
    assert!(is_done(&output), "{}", String::from_utf8_lossy(&output.stderr));
    let report = report(&output);
    assert_eq!(report["preload"]["stored"], 3000, "every target has every key");
    let measured = &report["measured"];
    assert_eq!((&measured["operations"], &measured["misses"]), (&12_000.into(), &0.into()));
    let targets = measured["by_target"].as_array().unwrap();
    assert_eq!(targets.len(), 3);
    for (target, node) in targets.iter().zip(&nodes) {
        assert_eq!(target["name"], *node.address);
        // Each thread begins and ends somewhere in its turns.
        assert!(operations(target).abs_diff(4000) < 10, "an open loop takes turns: {target}");
    }
    // The probe ends with the load.
    let expected = measured["duration_ms"].as_f64().unwrap() / 1e3 * 100.0;
    let probes = operations(&measured["probe"]) as f64;
    assert!((0.5 * expected..1.5 * expected).contains(&probes), "{probes} of {expected}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_target_that_is_killed_ends_the_run_with_what_was_measured() {
    for loop_kind in [&[][..], &["--rate", "5000"]] {
        let baselines: Vec<Baseline> = (0..3).map(|_| Baseline::start()).collect();
        let common = ["--duration", "60s", "--connections", "6", "--threads", "2", "--keys", "100"];
        let output = harmed(&baselines, &[&common, loop_kind].concat(), || baselines[2].signal(Signal::KILL));
        let address = &baselines[2].address;
        assert_eq!(output.status.code(), Some(1));
        let line = complaint(&output);
        assert!(line.contains(address) && line.contains("operations into the phase"), "{line}");
        let report = report(&output);
        assert!(report["measured"]["operations"].as_u64().unwrap() > 100);
        let duration_ms = report["measured"]["duration_ms"].as_f64().unwrap();
        assert!(duration_ms < 30_000.0, "it ended when the target died: {duration_ms}");
        assert!(report["failure"].is_string());
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_run_that_keeps_going_leaves_the_dead_target_out() {
    for loop_kind in [&[][..], &["--rate", "5000"]] {
        let baselines: Vec<Baseline> = (0..3).map(|_| Baseline::start()).collect();
        let common =
            ["--duration", "3s", "--connections", "6", "--threads", "2", "--keep-going", "--keys", "100"];
        let output = harmed(&baselines, &[&common, loop_kind].concat(), || baselines[1].signal(Signal::KILL));
        assert_eq!(output.status.code(), Some(4), "{output:?}");
        // One more if the process that dies still takes the connection that is made anew.
        let line = complaint(&output);
        assert!(line.contains(&format!("connections to {}", baselines[1].address)), "{line}");
        let report = report(&output);
        let duration_ms = report["measured"]["duration_ms"].as_f64().unwrap();
        assert!(duration_ms >= 3000.0, "it went on to its end: {duration_ms}");
        assert_eq!(report["losses"][0]["target"], *baselines[1].address);
        let targets = report["measured"]["by_target"].as_array().unwrap();
        assert!(
            operations(&targets[1]) > 0 && operations(&targets[1]) < operations(&targets[0]),
            "{targets:?}"
        );
        assert!(report["failure"].is_null());
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_run_goes_to_the_primary_of_a_mirror_and_to_its_successor() {
    let setup = Setup { layout: ClusterLayout::Mirror, ..Setup::annulus(program("annulus"), 3) };
    let mut nodes = setup.start().unwrap();
    let info = |nodes: &Servers, node: usize, field: &str| Client::connect(nodes.address(node)).info(field);
    let first = (0..3).find(|node| info(&nodes, *node, "mirror_is_primary") == 1).unwrap();
    let target = nodes.address((first + 1) % 3).to_string();
    let primary = nodes.address(first).to_string();
    let arguments = ["--primary", "--keep-going", "--duration", "5s", "--rate", "200", "--connections", "6"];
    let output = std::thread::scope(|scope| {
        let run = scope.spawn(|| load(&target, &arguments));
        wait_until("the load has begun", || info(&nodes, first, "keyspace_misses") > 20);
        nodes.kill(first).unwrap();
        let is_served = |node: usize| info(&nodes, node, "keyspace_misses") > 20;
        wait_until("the successor has the load", || (0..3).filter(|node| *node != first).any(is_served));
        run.join().unwrap()
    });
    assert_eq!((output.status.code(), &report(&output)["load"]["target"]), (Some(4), &primary.into()));
    let alone = Baseline::node(&[]);
    assert!(complaint(&load(&alone.address, &["--primary"])).contains("is no node of a mirror"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_run_that_keeps_going_connects_again_to_a_target_that_is_back() {
    let mut baselines: Vec<Baseline> = (0..2).map(|_| Baseline::start()).collect();
    let address = baselines[1].address.clone();
    let arguments = ["--duration", "4s", "--connections", "4", "--keep-going", "--keys", "100"];
    let progress = Progress::new();
    let output = std::thread::scope(|scope| {
        let targets = format!("{},{address}", baselines[0].address);
        let arguments = [&arguments[..], &progress.arguments()].concat();
        let loading = scope.spawn(move || load(&targets, &arguments));
        progress.wait();
        baselines[1].servers.kill(0).unwrap();
        baselines[1].servers.start_all().unwrap();
        loading.join().unwrap()
    });
    assert_eq!(output.status.code(), Some(4), "{output:?}");
    let losses = &report(&output)["losses"][0];
    // A connection that is opened while the process is ending is lost again.
    assert!(losses["connections"].as_u64() >= Some(2), "{losses}");
    assert_eq!(losses["connections"], losses["reconnected"], "{losses}");
}

#[test]
fn a_target_that_falls_silent_is_noticed_beside_others_that_do_not() {
    let baselines: Vec<Baseline> = (0..2).map(|_| Baseline::start()).collect();
    let common = ["--duration", "60s", "--connections", "4", "--reply-timeout", "300ms", "--keys", "100"];
    let output = harmed(&baselines, &common, || baselines[0].signal(Signal::STOP));
    baselines[0].signal(Signal::CONT);
    let line = complaint(&output);
    assert!(line.contains(&baselines[0].address) && line.contains("no reply for 300 ms"), "{line}");
    assert_eq!(output.status.code(), Some(1));
    assert!(operations(&report(&output)["measured"]) > 0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_run_ends_when_its_last_target_has() {
    let baselines = [Baseline::start()];
    let output = harmed(&baselines, &["--duration", "60s", "--keep-going", "--keys", "100"], || {
        baselines[0].signal(Signal::KILL);
    });
    assert_eq!(output.status.code(), Some(1));
    assert!(complaint(&output).contains("every connection broke"), "{output:?}");
    assert!(operations(&report(&output)["measured"]) > 0);
}

#[test]
fn one_target_of_three_that_cannot_be_reached_is_named() {
    let baseline = Baseline::start();
    let free = closed().to_string();
    let output = load(&format!("{},{free}", baseline.address), &["--requests", "10"]);
    assert!(complaint(&output).contains(&format!("cannot connect to {free}")));
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn an_interrupted_run_reports_what_it_has_and_says_so() {
    let baseline = Baseline::start();
    for (signal, arguments) in [
        (Signal::INT, &["--rate", "2000"][..]),
        (Signal::HUP, &[]),
        (Signal::TERM, &["--find-max", "--p99", "1s"]),
    ] {
        let progress = Progress::new();
        let mut command = load_command(&baseline.address, "--duration 60s --keys 100");
        let child = spawn_piped(command.args([arguments, &progress.arguments()].concat()));
        progress.wait();
        kill(child.id(), signal);
        let output = child.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(130), "{output:?}");
        assert!(complaint(&output).contains("interrupted"));
        let report = report(&output);
        assert_eq!(report["interrupted"], true);
        let counted = if arguments.len() == 3 {
            operations_of_steps(&report)
        } else {
            report["measured"]["operations"].as_u64().unwrap() as f64
        };
        assert!(counted > 0.0, "{report}");
    }
}

fn operations_of_steps(report: &Value) -> f64 {
    assert_eq!(report["search"]["steps"][0]["verdict"], "unfinished");
    report["search"]["steps"][0]["operations_per_second"].as_f64().unwrap()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_generator_that_stands_still_blames_itself_and_not_the_server() {
    let baseline = Baseline::start();
    let progress = Progress::new();
    let mut command = load_command(&baseline.address, "--duration 1h --threads 2 --reply-timeout 2s");
    let child = spawn_piped(command.args(progress.arguments()));
    progress.wait();
    kill(child.id(), Signal::STOP);
    // The pause that is to be measured, which is longer than the reply timeout.
    std::thread::sleep(Duration::from_millis(2500));
    let logged = || std::fs::read_to_string(&progress.0).unwrap().matches("Tag=get").count();
    let before = logged();
    kill(child.id(), Signal::CONT);
    wait_until("it goes on", || logged() > before + 5);
    kill(child.id(), Signal::INT);
    let output = child.wait_with_output().unwrap();
    assert!(complaint(&output).contains("interrupted"), "{output:?}");
    let measured = &report(&output)["measured"];
    let has_long =
        |times: &Value| times.as_array().unwrap().iter().any(|it| it["duration_ms"].as_f64() > Some(2400.0));
    assert!(has_long(&measured["generator_pauses"]) && !has_long(&measured["outages"]), "{measured}");
    assert_eq!(measured["longest_gap_ms"].as_f64().map(|ms| ms >= 2500.0), Some(true));
}

#[test]
fn a_url_names_the_user_and_its_password_appears_in_no_report() {
    let node = Baseline::node(&[]);
    let mut client = Client::connect(node.address.parse().unwrap());
    assert_eq!(client.call(&["ACL", "SETUSER", "app", "on", ">se@cret", "~*", "+get"]), Reply::ok());
    let url = format!("redis://app:se%40cret@{}/0", node.address);
    for protocol in ["resp", "native"] {
        let run = |reads| load(&url, &["--protocol", protocol, "--requests", "9", "--read-ratio", reads]);
        let output = run("1");
        assert!(output.status.success(), "{output:?}");
        assert_eq!(report(&output)["load"]["target"], *node.address);
        assert!(!String::from_utf8_lossy(&output.stdout).contains("cret"));
        assert_eq!(report(&run("0"))["measured"]["errors"], 9, "that user may not write");
    }
    let wrong = complaint(&load(&url.replace("redis:", "rediss:"), &[]));
    assert!(wrong.contains("--tls-ca") && !wrong.contains("cret"), "{wrong}");
}

#[test]
fn threads_are_bound_to_cores_that_are_there() {
    let baseline = Baseline::start();
    let output =
        load(&baseline.address, &["--pin", "0", "--threads", "2", "--requests", "100", "--keys", "10"]);
    assert!(output.status.success(), "{output:?}");
    let none = load(&baseline.address, &["--pin", "1000", "--requests", "100", "--keys", "10"]);
    assert!(complaint(&none).contains("cannot bind a thread to core 1000"));
}

#[test]
fn a_load_over_tls_is_answered_in_whole() {
    const VALIDITY: Validity = Validity { from: Duration::ZERO, until: Duration::from_secs(1 << 33) };
    let (ca, key) = Authority::generate(VALIDITY);
    let authority = Authority::from_pem(&ca, &key).unwrap();
    let issue = |name: &str, holder| authority.issue(&[name.to_owned()], holder, VALIDITY).unwrap();
    let (certificate, key) = issue("localhost", Holder::Node);
    let identity = Identity::of_certificate(certificate.as_bytes(), key.as_bytes(), ca.as_bytes()).unwrap();
    let identity = identity.with_client_certificates(ClientCertificates::LogIn).unwrap();
    let node = node(|config| config.tls = Some(ClientTls { listen: ([127, 0, 0, 1], 0).into(), identity }));
    let directory = Scratch::new();
    // The client logs in as the user whose name the certificate has.
    let (certificate, key) = issue("default", Holder::Client);
    let file = |name: &str, text: &str| directory.file(name, text);
    let files = [file("ca", &ca), file("certificate", &certificate), file("key", &key)];
    let tls =
        ["--tls-ca", &files[0], "--tls-cert", &files[1], "--tls-key", &files[2], "--tls-name", "localhost"];
    for (requests, more) in [("20000", ["--value-bytes", "64"]), ("300", ["--value-bytes", "200000"])] {
        let work = ["--requests", requests, "-P", "16", "--connections", "5", "--keys", "100", "--preload"];
        let output = load(&node.tls_address().unwrap().to_string(), &[&tls[..], &work, &more].concat());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let measured = &report(&output)["measured"];
        assert_eq!((&measured["errors"], &measured["misses"]), (&0.into(), &0.into()));
        assert_eq!(measured["operations"].to_string(), requests);
    }
    super::explain::assert_is_explained(
        &node.tls_address().unwrap().to_string(),
        &[&tls[..], &["-P", "4"]].concat(),
    );
}
