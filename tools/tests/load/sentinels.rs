//! `--sentinel` and `--primary` with nodes that are out of date, gone, or no longer the primary.

use std::io::Write;
use std::net::SocketAddr;
use std::process::Child;
use std::sync::{Arc, Mutex, MutexGuard};

use annulus_protocol::message::topology::ClusterLayout;
use annulus_tools::report::Report;
use annulus_tools::servers::Setup;
use rustix::process::Signal;
use support::harness::{Client, kill, program, request, wait_until};
use support::mocks::{closed, serve};
use support::programs::{annulus_command, spawn_piped};

use crate::load::keeping_going::run;
use crate::load::processes::{complaint, load, load_command};
use crate::load::recorder::{Input, command};

/// What a server or a Sentinel says, and what it has got.
#[derive(Default)]
struct State {
    is_replica: bool,
    refuses_role: bool,
    /// The primary and the other Sentinel that it names.
    names: Option<SocketAddr>,
    knows: Option<SocketAddr>,
    password: Option<&'static str>,
    is_down: bool,
    writes: u64,
    /// The number of the write after which it becomes a replica.
    demoted_at: Option<u64>,
    questions: u64,
}

struct Mock {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Mock {
    fn start(state: State) -> Self {
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        let address = serve(move |_, mut socket| {
            let mut bytes = Vec::new();
            let mut given = None;
            while let Some(line) = command(&mut socket, &mut bytes) {
                let mut state = shared.lock().unwrap();
                if state.is_down {
                    break;
                }
                given = line.strip_prefix("AUTH ").map(String::from).or(given);
                let is_admitted = state.password.is_none() || state.password == given.as_deref();
                let reply = if is_admitted { state.answer(&line) } else { b"-NOAUTH no\r\n".into() };
                drop(state);
                socket.write_all(&reply)?;
            }
            Ok(())
        });
        Self { address, state }
    }

    fn naming(primary: &Self) -> Self {
        Self::start(State { names: Some(primary.address), ..State::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

impl State {
    fn answer(&mut self, line: &str) -> Vec<u8> {
        let role = if self.is_replica { "slave" } else { "master" };
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["ROLE"] if self.refuses_role => b"-NOPERM no\r\n".into(),
            ["ROLE"] => request(&[role]),
            ["HELLO", _] => request(&["role", role]),
            ["SET", ..] if self.is_replica => b"-READONLY no\r\n".into(),
            ["SET", ..] => {
                self.writes += 1;
                self.is_replica = self.demoted_at == Some(self.writes);
                b"+OK\r\n".into()
            }
            ["SENTINEL", "SENTINELS", _] if let Some(other) = self.knows => {
                [b"*1\r\n".into(), request(&["ip", "127.0.0.1", "port", &other.port().to_string()])].concat()
            }
            ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", _] => {
                self.questions += 1;
                self.names.map_or(b"*-1\r\n".into(), |it| request(&["localhost", &it.port().to_string()]))
            }
            _ => b"+OK\r\n".into(),
        }
    }
}

const WRITES: &str = "--sentinel m --keep-going --mix set=1 --connections 3 --reply-timeout 10m";

fn interrupted(load: Child) -> Report {
    kill(load.id(), Signal::INT);
    serde_json::from_slice(&load.wait_with_output().unwrap().stdout).unwrap()
}

#[test]
fn the_writes_that_a_demoted_primary_refuses_go_to_its_successor() {
    for (refuses_role, more) in [(false, "-P 4"), (true, "--rate 2k --threads 2")] {
        let former = Mock::start(State { demoted_at: Some(20), refuses_role, ..State::default() });
        let successor = Mock::start(State::default());
        let sentinel = Mock::naming(&former);
        let (code, report, said) = std::thread::scope(|scope| {
            let load = scope
                .spawn(|| run(&sentinel.address.to_string(), &format!("{WRITES} --requests 200 {more}")));
            wait_until("it is demoted", || former.state().is_replica);
            let before = sentinel.state().questions;
            wait_until("the outdated answer is not taken", || sentinel.state().questions > before + 5);
            sentinel.state().names = Some(successor.address);
            load.join().unwrap()
        });
        let phase = report.measured.unwrap();
        assert_eq!((code, phase.errors, phase.operations + phase.unanswered), (4, 0, 200), "{said}");
        assert!((180 - phase.unanswered..=180).contains(&successor.state().writes));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_sentinel_that_was_learnt_leads_all_connections_away_from_a_primary_that_still_serves() {
    let [former, successor] = [(); 2].map(|()| Mock::start(State::default()));
    let learnt = Mock::naming(&successor);
    let given = Mock::naming(&former);
    given.state().knows = Some(learnt.address);
    let load = spawn_piped(&mut load_command(
        &given.address.to_string(),
        &format!("{WRITES} --rate 500 --duration 1h"),
    ));
    wait_until("the load has begun", || former.state().writes > 0);
    given.state().is_down = true;
    wait_until("the successor has the load", || successor.state().writes > 100);
    let losses = interrupted(load).losses;
    assert!(losses[0].connections == 3 && losses[0].reason.contains("no longer the primary"), "{losses:?}");
}

#[test]
fn sentinels_are_asked_in_turn_and_the_one_that_was_right_first() {
    let primary = Mock::start(State::default());
    let ignorant = Mock::start(State::default());
    let outdated = Mock::naming(&Mock::start(State { is_replica: true, ..State::default() }));
    let right = Mock::naming(&primary);
    let silent = serve(|_, mut socket| std::io::copy(&mut socket, &mut std::io::sink()).map(drop));
    let all = [closed(), silent, ignorant.address, outdated.address, right.address].map(|it| it.to_string());
    let line =
        "--sentinel m --mix set=1 --connections 1 --reconnect-every 1 --requests 30 --reply-timeout 10m";
    let (code, _, said) = run(&all.join(","), line);
    assert_eq!((code, primary.state().writes), (0, 30), "{said}");
    assert!(right.state().questions >= 30 && ignorant.state().questions < 15);
}

#[test]
fn an_error_says_what_the_sentinels_have_answered() {
    let primary = Mock::start(State::default());
    let guarded = Mock::naming(&primary);
    guarded.state().password = Some("own");
    let ignorant = Mock::start(State::default());
    for (sentinels, said) in [
        (closed().to_string(), "no Sentinel is reachable"),
        (format!("{},{}", ignorant.address, closed()), "no Sentinel knows the name \"m\""),
        (guarded.address.to_string(), "--sentinel-password-file"),
    ] {
        let line = complaint(&load(&sentinels, &["--sentinel", "m"]));
        assert!(line.contains(said), "{line}");
    }
    primary.state().password = Some("other");
    let [own, other] = ["own", "other"].map(Input::of);
    let files = format!("--sentinel-password-file {} --password-file {}", own.path(), other.path());
    let (code, _, said) = run(&guarded.address.to_string(), &format!("{WRITES} --requests 9 {files}"));
    assert_eq!((code, primary.state().writes), (0, 9), "{said}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_run_leaves_the_primary_of_a_mirror_that_has_handed_over() {
    let nodes =
        Setup { layout: ClusterLayout::Mirror, ..Setup::annulus(program("annulus"), 3) }.start().unwrap();
    let info = |node: usize, field: &str| Client::connect(nodes.address(node)).info(field);
    let first = (0..3).find(|node| info(*node, "mirror_is_primary") == 1).unwrap();
    let next = (first + 1) % 3;
    let target = nodes.address(first).to_string();
    let line = "--primary --keep-going --duration 1h --rate 200 --connections 20 --reply-timeout 10m";
    let load = spawn_piped(&mut load_command(&target, line));
    wait_until("the load has begun", || info(first, "keyspace_misses") > 20);
    let switched =
        annulus_command(&format!("cluster switch-over {} --target {target}", nodes.name(next))).output();
    assert!(switched.as_ref().unwrap().status.success(), "{switched:?}");
    wait_until("the load has moved", || info(first, "connected_clients") < 10);
    let losses = interrupted(load).losses;
    assert!(losses[0].connections >= 20, "{losses:?}");
}
