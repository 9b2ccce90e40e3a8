//! How nodes write their logs, and how their processes end.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::Child;
use std::time::Duration;

use annulus_testbed::free_addresses;
use serde_json::Value;
use support::harness::{Client, Process, Reply, inspect, kill, wait_until};
use support::http::get;
use support::mocks::closed;
use support::programs::{annulus_command, outcome, spawn_piped};
use support::scratch::Scratch;

use crate::cli::{Local, annulus, free_port};
use crate::cluster::nodes::joining;

#[test]
fn nodes_end_when_whoever_runs_them_is_killed() {
    let mut local = Local::start();
    local.child.kill().expect("it runs");
    local.child.wait().expect("it was killed");
    let gone = || (local.run(&["get", "k"]).0 != 3).then_some(());
    annulus_testbed::ask(Duration::from_secs(10), gone).expect("nobody answers any more");
}

#[test]
fn the_nodes_of_a_local_cluster_for_low_latency_never_poll_on_one_core() {
    let local = Local::start_with(&["--low-latency"]);
    let first: std::net::SocketAddr = local.target.parse().expect("an address");
    let mut taken = std::collections::BTreeSet::new();
    for port in first.port()..first.port() + 3 {
        let mut client = Client::connect((first.ip(), port).into());
        assert_eq!(client.info("low_latency"), 1);
        let cores = client.info_text("worker_cores").expect("it has this field");
        if cores == "any" {
            assert_eq!(client.info("spin_us"), 0);
        } else {
            let cores: annulus::config::CoreList = cores.parse().expect("a list");
            assert!(cores.iter().all(|core| taken.insert(core)), "{cores} and {taken:?}");
        }
    }
}

/// Waits until a node says where it listens.
pub(crate) fn listens(node: &mut Child) -> String {
    let mut line = String::new();
    BufReader::new(node.stdout.take().expect("it was piped")).read_line(&mut line).expect("it says so");
    line.trim().strip_prefix("listening on ").expect("an address").to_owned()
}

/// Waits until a node ends, and kills it if it does not; returns its exit code.
pub(crate) fn ends(node: &mut Child) -> Option<i32> {
    let ended = annulus_testbed::ask(Duration::from_secs(10), || node.try_wait().expect("it is our child"));
    let _ = node.kill();
    ended.and_then(|status| status.code())
}

/// The log of a node that starts, and stops when its input ends: each line is an object.
pub(crate) fn log_in_json(arguments: &[&str], environment: &[(&str, &str)]) -> Vec<Value> {
    let mut command = annulus_command("node --listen 127.0.0.1:0 --log-format json");
    let mut node = spawn_piped(command.args(arguments).envs(environment.iter().copied()));
    listens(&mut node);
    drop(node.stdin.take());
    let log = node.wait_with_output().expect("it ends");
    assert_eq!(log.status.code(), Some(0));
    let log = String::from_utf8(log.stderr).expect("words");
    let object = |line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
    log.lines().map(object).collect()
}

#[test]
fn a_log_in_json_is_an_object_a_line() {
    let log = log_in_json(&["--stop-at-eof"], &[]);
    assert!(log.len() >= 2, "{log:?}");
    for line in log {
        assert!(line["level"].is_string() && line["message"].is_string(), "{line}");
    }
}

#[test]
fn the_level_of_a_log_can_be_chosen_and_changed() {
    let mut node = spawn_piped(&mut Process::command(&["--log-level", "warn", "--stop-at-eof"]));
    let mut client = TcpStream::connect(listens(&mut node)).expect("it listens");
    client.write_all(b"CONFIG SET loglevel notice\r\n").expect("it reads");
    client.read_exact(&mut [0; 5]).expect("it answers");
    drop(node.stdin.take());
    let log = node.wait_with_output().expect("it ends").stderr;
    let log = String::from_utf8(log).expect("words");
    assert!(!log.contains("starting") && log.contains("standard input has ended"), "{log}");
}

#[test]
fn a_log_that_nobody_takes_harms_no_node() {
    let mut node = spawn_piped(&mut Process::command(&[]));
    let address = listens(&mut node);
    drop(node.stderr.take());
    assert_eq!(annulus(&["put", "k", "v", "--target", &address]).status.code(), Some(0));
    // What it logs of this, and when it stops, goes nowhere.
    kill(node.id(), rustix::process::Signal::TERM);
    assert_eq!(ends(&mut node), Some(0));
}

#[test]
fn a_node_that_waits_to_join_ends_with_its_standard_input() {
    let directory = Scratch::unused();
    let mut node = spawn_piped(joining(closed(), &directory).arg("--stop-at-eof"));
    let log = BufReader::new(node.stderr.take().expect("it was piped")).lines().map_while(Result::ok);
    // A wait is a warning only if it lasts.
    let waits: Vec<String> =
        log.filter(|line| line.contains("waiting to join the cluster")).take(2).collect();
    assert!(waits[0].contains("INFO") && waits[1].contains("WARN"), "{waits:?}");
    drop(node.stdin.take());
    assert_eq!(ends(&mut node), Some(0));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_cluster_of_which_a_node_was_killed_stops_cleanly() {
    let mut local = Local::start();
    let status = local.json(&["cluster", "status"]);
    assert!(status["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3), "{status}");
    let children = inspect(local.child.id()).task_main_thread().and_then(|thread| thread.children());
    kill(children.expect("the system tells")[1], rustix::process::Signal::KILL);
    assert_eq!(local.interrupt(), Some(0), "at once, before anybody has looked");
}

#[test]
fn a_cluster_on_ports_that_are_in_use_says_so() {
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("there is a free port");
    let port = taken.local_addr().expect("it listens").port();
    let options = ["--port", "--peer-port", "--http-port"];
    for wrong in options {
        let mut command = annulus_command("local --nodes 1");
        for (option, free) in options.into_iter().zip(free_addresses(3).expect("there are free ports")) {
            command.arg(option).arg(if option == wrong { port } else { free.port() }.to_string());
        }
        let (code, told) = outcome(&mut command);
        assert!(code == Some(1) && told.contains(&format!("127.0.0.1:{port}")), "{told}");
        assert!(told.contains(&format!("with {wrong}")), "{told}");
    }
}

#[test]
fn a_local_cluster_names_its_layout_and_serves_a_console_on_each_node() {
    for (layout, other) in [("ring", "mirror"), ("mirror", "ring")] {
        let start = |_| {
            let port = free_port();
            Some((port, Local::try_start(&["--layout", layout, "--http-port", &port.to_string()])?))
        };
        let (first, local) = (0..5).find_map(start).expect("it comes up");
        let console = format!("The console is at http://127.0.0.1:{first}/");
        for words in [format!("This is a {layout}"), format!("use --layout {other}"), console] {
            assert!(local.greeting.contains(&words), "no {words:?} in {}", local.greeting);
        }
        for port in first..first + 3 {
            let page = get((Ipv4Addr::LOCALHOST, port).into(), "/");
            assert!(page.status == 200 && page.body.contains("<title>"), "{page:?}");
        }
    }
}

#[test]
fn a_local_cluster_is_temporary_unless_it_has_a_directory_that_keeps_its_layout_and_keys() {
    let greeting = Local::start_with(&["--nodes", "1"]).greeting.clone();
    for words in ["This is a mirror", "is temporary", "With --http-port 7480"] {
        assert!(greeting.contains(words), "{greeting}");
    }
    let directory = Scratch::new();
    let place = ["--nodes", "1", "--directory", &directory.path("nodes")];
    let mut first = Local::start_with(&[&place[..], &["--layout", "ring"]].concat());
    assert_eq!((first.run(&["put", "k", "v"]).0, first.interrupt()), (0, Some(0)));
    let second = Local::start_with(&place);
    assert!(second.greeting.contains("This is a ring") && !second.greeting.contains("is temporary"));
    assert_eq!(second.run(&["get", "k"]), (0, "v\n".into()));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a busy machine can only add to the delay")]
fn a_local_cluster_has_a_delay_between_its_nodes() {
    for layout in ["ring", "mirror"] {
        let local = Local::start_with(&["--layout", layout, "--delay", "30ms"]);
        let mut client = Client::connect(local.target.parse().unwrap());
        wait_until("it takes writes", || client.call(&["SET", "k", "v"]) == Reply::ok());
        let begun = std::time::Instant::now();
        assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok());
        assert!(begun.elapsed().as_millis() >= 30, "{layout}");
    }
}
