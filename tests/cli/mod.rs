//! The commands, run as a user runs them: against a cluster on this machine, and against nothing.

mod backups;
mod configuration;
mod host;
mod names;
mod processes;
pub(crate) mod targets;
mod unix;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::process::{Child, Output, Stdio};

use processes::{ends, listens};
use serde_json::Value;
use support::harness::kill;
use support::mocks::{closed, serve};
use support::programs::{annulus_command, spawn_piped};
use support::scratch::Scratch;

pub(crate) fn annulus(arguments: &[&str]) -> Output {
    annulus_command("").args(arguments).output().expect("the binary runs")
}

#[track_caller]
fn text(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).expect("words")
}

/// A cluster of `annulus local`, interrupted when the test ends.
struct Local {
    child: Child,
    target: String,
    /// What it has printed when it came up.
    greeting: String,
}

/// A port such that it and the two behind it are free, and the same eight further on.
pub(crate) fn free_port() -> u16 {
    let free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let fits = |base: &u16| (0..3).all(|node| free(base + node) && free(base + 8 + node));
    let drawn = std::iter::repeat_with(|| fastrand::u16(1024..3000) * 10).take(1000);
    drawn.into_iter().find(fits).expect("there are free ports")
}

impl Local {
    /// One that has come up: a test beside this one may have taken a port meanwhile.
    fn start() -> Self {
        Self::start_with(&[])
    }

    fn start_with(options: &[&str]) -> Self {
        (0..5).find_map(|_| Self::try_start(options)).expect("it comes up")
    }

    fn try_start(options: &[&str]) -> Option<Self> {
        let port = free_port();
        let mut command = annulus_command(&format!("local --port {port} --peer-port {}", port + 8));
        let mut child = command.args(options).stdout(Stdio::piped()).spawn().expect("it starts");
        let output = child.stdout.take().expect("it was piped");
        let (mut output, mut greeting) = (BufReader::new(output), String::new());
        while !greeting.contains("Ctrl-C") && output.read_line(&mut greeting).is_ok_and(|bytes| bytes > 0) {}
        if !greeting.contains("Ctrl-C") {
            child.wait().expect("it ends");
            return None;
        }
        Some(Self { child, target: format!("127.0.0.1:{port}"), greeting })
    }

    /// Runs a command against it, and returns its exit code and its answer.
    fn run(&self, arguments: &[&str]) -> (i32, String) {
        let output = annulus(&[arguments, &["--target", &self.target]].concat());
        let told = text(&output) + &String::from_utf8_lossy(&output.stderr);
        (output.status.code().expect("it was not killed"), told)
    }

    fn json(&self, arguments: &[&str]) -> Value {
        let (code, told) = self.run(&[arguments, &["--json"]].concat());
        serde_json::from_str(&told).unwrap_or_else(|error| panic!("{code}: {error} in {told:?}"))
    }

    /// Interrupts it; returns how it ended.
    fn interrupt(&mut self) -> Option<i32> {
        kill(self.child.id(), rustix::process::Signal::INT);
        self.child.wait().expect("it ends").code()
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            self.interrupt();
        }
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_demonstration_passes() {
    let output = annulus(&["demo", "--layout", "ring"]);
    let told = text(&output);
    assert!(output.status.success(), "{told}{}", String::from_utf8_lossy(&output.stderr));
    for words in [
        "found node2 dead",
        "recovered: it received 6 keys",
        "leads in term",
        "stopped cleanly",
        "was verified",
    ] {
        assert!(told.contains(words), "no {words:?} in {told}");
    }
}

#[test]
fn keys_from_the_command_line() {
    let mut local = Local::start();
    assert_eq!(local.run(&["get", "k"]).0, 3);
    assert_eq!(local.run(&["put", "k", "v"]).0, 0);
    assert_eq!(local.run(&["get", "k"]), (0, "v\n".into()));
    let found = local.json(&["get", "k"]);
    assert_eq!(found["value"], "v");
    let version = found["version"].as_str().expect("a version");
    assert_eq!(local.run(&["put", "k", "w", "--if-absent"]).0, 3);
    assert_eq!(local.run(&["cas", "k", version, "w", "--level", "linearizable"]).0, 0);
    assert_eq!(local.run(&["cas", "k", version, "x"]).0, 3, "the version is another by now");
    assert_eq!(local.run(&["get", "k", "--level", "all"]), (0, "w\n".into()));
    assert_eq!(local.run(&["incr", "n", "-5"]), (0, "-5\n".into()));
    let (code, told) = local.run(&["incr", "k"]);
    assert!(code == 1 && told.contains("decimal"), "{told}");
    assert_eq!(local.run(&["remove", "k"]).0, 0);
    assert_eq!(local.run(&["remove", "k"]).0, 3);
    assert_eq!(local.interrupt(), Some(0));
    let (code, told) = local.run(&["get", "k", "--timeout", "1"]);
    assert!(code == 1 && told.contains("refused the connection"), "{code}: {told}");
}

#[test]
fn a_cluster_is_described() {
    let local = Local::start_with(&["--layout", "ring"]);
    let status = local.json(&["cluster", "status"]);
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(3));
    assert!(local.run(&["cluster", "status"]).1.contains("active"));
    assert_eq!(local.json(&["cluster", "leader"])["leader"], status["leader"]);
    let ring = local.json(&["cluster", "ring"]);
    let shares = ring["nodes"].as_array().expect("nodes").iter();
    let held: f64 = shares.map(|node| node["held"].as_f64().expect("a share")).sum();
    assert!((held - 3.0).abs() < 1e-6, "three copies of all: {held}");
    let explained = local.json(&["cluster", "explain", "user:1001"]);
    let replicas = explained["replicas"].as_array().expect("replicas");
    assert!(
        replicas.len() == 3 && replicas.iter().all(|replica| replica["liveness"] == "alive"),
        "{explained}"
    );
    assert_eq!(replicas.iter().filter(|replica| replica["proposes"] == true).count(), 1);
    let (code, told) = local.run(&["cluster", "settings", "operation-timeout-ms", "700"]);
    assert_eq!(code, 0, "{told}");
    let (code, told) = local.run(&["cluster", "settings", "nonsense", "1"]);
    assert!(code == 2 && told.contains("drift-max-ms"), "{told}");
    let (code, told) = local.run(&["cluster", "recover", "--accept-loss"]);
    assert!(code == 1 && told.contains("no node is dead"), "{told}");
}

/// A program that answers whatever it is sent.
fn speaks(answer: &'static [u8]) -> String {
    serve(move |_, mut stream| stream.read(&mut [0; 64]).and_then(|_| stream.write_all(answer))).to_string()
}

#[test]
fn what_is_wrong_with_a_target_is_told_with_its_address() {
    let password = Scratch::unused();
    std::fs::write(&password, "open sesame").expect("it can be written");
    let mut command = annulus_command("node --listen 127.0.0.1:0 --stop-at-eof --password-file");
    let mut node = spawn_piped(command.arg(&*password));
    let locked = listens(&mut node);
    for (target, cause) in [
        (closed().to_string(), "refused the connection: no program listens there"),
        (speaks(b"-ERR unknown command 'HELLO'\r\n"), "is a Redis server"),
        (speaks(b""), "name the port of --listen"),
        (locked, "--password-file"),
    ] {
        for command in
            [&["get", "k"][..], &["cluster", "status"], &["cluster", "settings", "value-max", "1MiB"]]
        {
            let output = annulus(&[command, &["--timeout", "2", "--json", "--target", &target]].concat());
            let error: Value = serde_json::from_slice(&output.stderr).expect("an error is JSON, too");
            let message = error["error"]["message"].as_str().expect("it has words");
            assert!(message.contains(&target) && message.contains(cause), "{command:?}: {message}");
            assert_eq!((output.status.code(), &error["error"]["exit_code"]), (Some(1), &1.into()));
        }
    }
    drop(node.stdin.take());
    assert_eq!(ends(&mut node), Some(0));
    std::fs::remove_file(password).expect("it is there");
    let wrong = annulus(&["get", "--json"]);
    let error: Value =
        serde_json::from_slice(&wrong.stderr).expect("a wrong command line is told as JSON, too");
    assert_eq!((wrong.status.code(), &error["error"]["kind"]), (Some(2), &"usage".into()));
    for (arguments, option) in
        [(["get", "k", "-p", "1"], "--target"), (["node", "--port", "1", "--id=n"], "--listen")]
    {
        let told = annulus(&arguments).stderr;
        assert!(String::from_utf8_lossy(&told).contains(&format!("argument exists: '{option}'")), "{told:?}");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_cluster_that_is_watched_tells_its_state_first_and_then_what_changes() {
    let local = Local::start_with(&["--layout", "ring"]);
    let mut watch = spawn_piped(annulus_command("cluster watch --json --target").arg(&local.target));
    let lines = BufReader::new(watch.stdout.take().expect("it was piped")).lines().map_while(Result::ok);
    let mut lines = lines.map(|line| serde_json::from_str::<Value>(&line).expect("an object a line"));
    let state = lines.next().expect("the state");
    assert!(state["event"] == "state" && state["cluster"]["nodes"][2]["liveness"] == "alive", "{state}");
    assert_eq!(local.run(&["cluster", "settings", "replication-factor", "2"]).0, 0);
    let change = lines.find(|line| line["field"] == "epoch").expect("keys move");
    assert!(change["before"] != change["after"] && change["time"].is_string(), "{change}");
    watch.kill().expect("it runs");
    watch.wait().expect("it was killed");
}

#[test]
fn certificates_are_written_once_and_a_node_takes_them() {
    let directory = Scratch::unused();
    let path = |file: &str| directory.join(file).to_str().unwrap().to_owned();
    let cert = |arguments: &[&str]| {
        annulus(&[&["cert"], arguments, &["--directory", directory.to_str().unwrap()]].concat())
    };
    assert_eq!(cert(&["node", "n1"]).status.code(), Some(2), "there is no authority");
    assert!(
        cert(&["init"]).status.success() && cert(&["node", "n1", "--host", "127.0.0.1"]).status.success()
    );
    let key = std::fs::read(path("ca.key")).unwrap();
    assert_eq!(cert(&["init"]).status.code(), Some(1));
    assert_eq!(std::fs::read(path("ca.key")).unwrap(), key);
    let renewal = cert(&["node", "n1"]);
    assert!(String::from_utf8_lossy(&renewal.stderr).contains("move n1.pem and n1.key away"), "{renewal:?}");
    assert_eq!(cert(&["node", "a..b"]).status.code(), Some(2), "it is no host name");
    let options = format!(
        "id = 'n1'\npeer-listen = '10.0.0.1:7500'\ntls-listen = '127.0.0.1:0'\ntls-cert = '{}'\ntls-key = '{}'\n",
        path("n1.pem"),
        path("n1.key")
    );
    let check = |options: &str| {
        std::fs::write(path("node.toml"), options).unwrap();
        let output = annulus(&["config", "check", "--running", &path("node.toml")]);
        (output.status.code(), text(&output))
    };
    let (code, error) = check(&options);
    assert!(code == Some(2) && error.contains("--tls-ca is missing"), "{error}");
    let authority = format!("tls-ca = '{}'\n", path("ca.pem"));
    let (code, told) = check(&format!("{options}{authority}"));
    assert!(code == Some(0) && told.lines().count() == 1, "{told}");
    let (code, error) = check(&format!("{options}{authority}").replace("id = 'n1'", "id = 'n2'"));
    assert!(code == Some(2) && error.contains("lack --id n2"), "{error}");
    assert!(cert(&["node", "n3", "--days", "1"]).status.success());
    let (code, error) = check(&format!("{options}{authority}").replace("n1.pem", "n3.pem"));
    assert!(code == Some(2) && error.contains("n1.key: it is not the key"), "{error}");
    let (code, told) = check(&format!("{options}{authority}").replace("n1", "n3"));
    assert!(code == Some(0) && told.contains("expires within 30 days"), "{told}");
    let (code, error) = check(&format!("{options}tls-ca = '{}'\n", path("ca.key")));
    assert!(code == Some(2) && error.contains("--tls-ca") && error.contains("no certificate"), "{error}");
}
