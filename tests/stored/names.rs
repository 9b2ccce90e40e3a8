//! Today's program still has every name that an earlier one had: subcommands, flags, variables, settings, commands,
//! fields of `INFO` and of JSON output, and metrics.
//!
//! The same code asks today's program and has asked the earlier ones. With `NAMES_OF=PROGRAM` it asks another program;
//! the list that it leaves in `target/tmp/names/names.txt` becomes the `names.txt` of that program's sample. Whether a
//! name still means the same is left to the tests of its subject.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use support::harness::{Client, Process, Reply, program, wait_until};

use crate::stored::sample::samples;

/// Commands whose JSON output is examined, as far as a program has them. Each gets `--target`.
const REQUESTS: [&str; 19] = [
    "put key value",
    "put expiring value --ttl-ms 3600000",
    "get key",
    "get expiring",
    "get absent",
    "incr counter",
    "incr key",
    "remove counter",
    "scan",
    "cluster status",
    "cluster ring",
    "cluster explain key",
    "cluster leader",
    "cluster settings",
    "cluster plan weight n2 64",
    "backup whole.backup",
    "backup . --incremental",
    "restore whole.backup",
    "cluster settings drift-max-ms 600",
];

/// The same for commands that need no node.
const LOCAL_COMMANDS: [&str; 4] =
    ["inspect whole.backup", "inspect standalone", "config default", "config check annulus.toml"];

/// A program that is asked for its names.
struct Survey {
    program: PathBuf,
    directory: PathBuf,
    names: BTreeSet<String>,
}

/// An address that no other test uses, because each process has its own loopback address.
fn free_address() -> SocketAddr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    TcpListener::bind((Ipv4Addr::new(127, 128 | high, middle, low), 0)).unwrap().local_addr().unwrap()
}

impl Survey {
    fn run(&self, words: &str) -> Output {
        let mut command = Command::new(&self.program);
        command.args(words.split_whitespace()).current_dir(&self.directory).stdin(Stdio::null());
        command.output().unwrap()
    }

    fn print(&self, words: &str) -> String {
        String::from_utf8(self.run(words).stdout).unwrap()
    }

    /// Notes the subcommands, flags and variables that the help of a command lists.
    fn read_help(&mut self, command: &str) {
        let help = self.print(&format!("{command} --help"));
        let listed = help.lines().skip_while(|line| *line != "Commands:").take_while(|line| !line.is_empty());
        for name in listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()) {
            if !["", "help"].contains(&name) {
                let subcommand = format!("{command} {name}");
                self.names.insert(format!("usage{subcommand}"));
                self.read_help(&subcommand);
            }
        }
        for line in help.lines() {
            if let Some(rest) = line.strip_prefix("      --") {
                let flag = rest.split([' ', '[', '=']).next().unwrap();
                self.names.insert(format!("usage{command} --{flag}"));
            }
            if let Some((_, rest)) = line.split_once("[env: ") {
                self.names.insert(format!("variable {}", rest.split([']', '=']).next().unwrap()));
            }
        }
    }

    /// Whether the program takes a subcommand or a flag. It may be an alias that the help does not list.
    fn accepts(&self, usage: &str) -> bool {
        // If the flag takes the first `--help` as its value, the second one still keeps the command from running.
        let error = String::from_utf8(self.run(&format!("{usage} --help --help")).stderr).unwrap();
        !error.contains("unexpected argument") && !error.contains("unrecognized subcommand")
    }

    /// Whether the program takes a key in its configuration file. It may be an alias that `config default` leaves out.
    fn reads(&self, setting: &str) -> bool {
        fs::write(self.directory.join("setting.toml"), format!("{setting} = \"n1\"\n")).unwrap();
        let report: Value = serde_json::from_str(&self.print("config check setting.toml --json")).unwrap();
        !report.to_string().contains("unknown option")
    }

    /// Starts a node, with those of the `optional` flags that the program has.
    fn start(&self, options: &str, optional: &[(&str, &str)]) -> Process {
        let mut command = Process::command_of(&self.program, &options.split_whitespace().collect::<Vec<_>>());
        for (flag, value) in optional {
            if self.names.contains(&format!("usage node {flag}")) {
                command.args([flag, value]);
            }
        }
        Process::spawn(command.current_dir(&self.directory).stderr(Stdio::null()))
    }

    fn record_fields(&mut self, path: &str, value: &Value) {
        match value {
            Value::Object(fields) => {
                for (name, value) in fields {
                    let path = format!("{path}.{name}");
                    self.record_fields(&path, value);
                    self.names.insert(path);
                }
            }
            Value::Array(items) => {
                items.iter().for_each(|item| self.record_fields(&format!("{path}[]"), item));
            }
            _ => {}
        }
    }

    fn read_json(&mut self, command: &str, more: &str) {
        if !self.accepts(&format!("{command} --json")) {
            return;
        }
        let output = self.print(&format!("{command} --json {more}"));
        for value in serde_json::Deserializer::from_str(&output).into_iter::<Value>() {
            self.record_fields(&format!("json {command}: "), &value.expect(command));
        }
    }

    /// Notes the commands, settings and fields of `INFO` that a node has.
    fn read_replies(&mut self, role: &str, node: &Process) {
        let mut client = Client::connect(node.address);
        for (kind, request, step) in [("command", "COMMAND LIST", 1), ("config", "CONFIG GET *", 2)] {
            if let Reply::List(items) = client.call(&request.split(' ').collect::<Vec<_>>()) {
                let names = items.into_iter().step_by(step).map(Reply::text);
                self.names.extend(names.map(|name| format!("{kind} {role} {name}")));
            }
        }
        for (name, value) in
            client.call(&["INFO", "everything"]).text().lines().filter_map(|it| it.split_once(':'))
        {
            // These lines come and go with what the node has done lately.
            if !["cmdstat_", "errorstat_", "levelstat_", "latency_", "job_"]
                .iter()
                .any(|prefix| name.starts_with(prefix))
            {
                let parts = value.split(',').filter_map(|part| part.split_once('='));
                self.names.extend(parts.map(|(part, _)| format!("info {role} {name}:{part}")));
                self.names.insert(format!("info {role} {name}"));
            }
        }
    }

    fn read_metrics(&mut self, role: &str, address: SocketAddr) {
        if self.names.contains("usage node --http-listen") {
            let mut client = Client::connect(address);
            client.send(format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes());
            let page = String::from_utf8(client.rest()).unwrap();
            let families = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
            self.names.extend(families.map(|family| format!("metric {role} {family}")));
        }
    }

    fn ask_standalone_node(&mut self) {
        let http = free_address();
        let saves = self.names.contains("usage node --durability");
        let options = if saves { "--data-dir standalone --durability always" } else { "" };
        let node = self.start(options, &[("--http-listen", &http.to_string())]);
        wait_until("it serves", || Client::connect(node.address).call(&["SET", "a", "b"]) == Reply::ok());
        self.read_replies("standalone", &node);
        self.read_metrics("standalone", http);
    }

    fn ask_cluster(&mut self) {
        let (http, peers) = (free_address(), free_address());
        let common = "--replication-factor 2 --operation-timeout-ms 10000";
        let optional = [("--durability", "always"), ("--http-listen", &http.to_string())];
        let first = self.start(&format!("--id n1 --data-dir n1 --peer-listen {peers} {common}"), &optional);
        let second = format!("--id n2 --data-dir n2 --peer-listen {} --join {peers}", free_address());
        let _second = self.start(&second, &optional[..1]);
        wait_until("it serves", || Client::connect(first.address).call(&["SET", "a", "b"]) == Reply::ok());
        let mut client = Client::connect(first.address);
        if client.info_text("protocol").is_some_and(|version| version != "12") {
            // The fields about sets of replicas appear with the first round of anti-entropy, and one at its end.
            wait_until("it has compared replicas", || {
                client.info_text("replica_set_0").is_some_and(|set| !set.contains("agreed_seconds_ago=-1"))
                    && client.info_text("behind_n2").is_some()
            });
        }
        for request in REQUESTS {
            self.read_json(request, &format!("--target {}", first.address));
        }
        self.read_replies("member", &first);
        self.read_metrics("member", http);
    }

    fn of(program: PathBuf) -> Self {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("names");
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("annulus.toml"), "listen = \"127.0.0.1:0\"\n").unwrap();
        let mut survey = Self { program, directory, names: BTreeSet::new() };
        survey.read_help("");
        for line in survey.print("config default").lines().filter(|line| !line.starts_with("# ")) {
            let setting = line.trim_start_matches('#').split_once(" = ");
            survey.names.extend(setting.map(|(name, _)| format!("setting {name}")));
        }
        survey.ask_standalone_node();
        survey.ask_cluster();
        for command in LOCAL_COMMANDS {
            survey.read_json(command, "");
        }
        let list: String = survey.names.iter().flat_map(|name| [name, "\n"]).collect();
        fs::write(survey.directory.join("names.txt"), list).unwrap();
        survey
    }

    fn has(&self, name: &str) -> bool {
        self.names.contains(name)
            || name.strip_prefix("usage ").is_some_and(|usage| self.accepts(usage))
            || name.strip_prefix("setting ").is_some_and(|setting| self.reads(setting))
    }
}

#[test]
fn every_name_of_an_earlier_program_is_still_there() {
    let survey = Survey::of(std::env::var_os("NAMES_OF").map_or_else(|| program("annulus"), PathBuf::from));
    for unknown in [
        "usage node --no-such-flag",
        "usage cluster no-such-command",
        "setting no-such-setting",
        "info member no_such_field",
    ] {
        assert!(!survey.has(unknown), "{unknown}");
    }
    let mut missing = Vec::new();
    for sample in fs::read_dir(samples()).unwrap().map(Result::unwrap) {
        let names = fs::read_to_string(sample.path().join("names.txt")).unwrap();
        let lacked = names.lines().filter(|name| !survey.has(name));
        missing.extend(lacked.map(|name| format!("{}: {name}", sample.file_name().display())));
    }
    assert!(missing.is_empty(), "keep these names, at least as aliases:\n{}", missing.join("\n"));
}
