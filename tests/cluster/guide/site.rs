//! A cluster as the guide sets it up for production: certificates, users, zones and durability.
//!
//! Invariant: once it is handed out, the default user is off, and every client and command uses TLS.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};
use std::time::Instant;

use annulus::TlsOptions;
use annulus::client::{Client, ClientOptions, Operations};
use annulus::message::description::Cluster;
use rustix::process::Signal;
use serde_json::Value;
use support::harness::{Client as RespClient, DEADLINE, Process, Reply, wait_until};
use support::programs::annulus_command;
use support::scratch::Scratch;

use crate::cluster::nodes::{name, new_address};

/// The zones of the nodes, by their places.
const ZONES: [&str; 6] = ["a", "b", "c", "a", "b", "c"];

/// The operator logs in with a certificate and with a password in turn; % stands for the directory.
const LOGINS: [&str; 2] = [
    "--tls-ca %/ca.pem --tls-cert %/admin.pem --tls-key %/admin.key",
    "--tls-ca %/ca.pem --user admin --password-file %/admin",
];

/// Words of refusals that pass by themselves.
const PUT_OFF: [&str; 3] = ["are dead or recovering", "no leader can be reached", "try again"];

pub(super) struct Site {
    address: Ipv4Addr,
    /// The running nodes, by their places.
    pub(super) nodes: BTreeMap<usize, Process>,
    /// The subcommands that were run, such as `get` and `cluster leave`.
    pub(super) used: BTreeSet<String>,
    commands: usize,
    /// Where all files are, and where commands run. It comes last, so that it is removed when the nodes have ended.
    pub(super) directory: Scratch,
}

impl Site {
    /// Starts five nodes.
    pub(super) fn start() -> Self {
        let (directory, address) = (Scratch::new(), new_address());
        let mut site =
            Self { directory, address, nodes: BTreeMap::new(), used: BTreeSet::new(), commands: 0 };
        site.offline("cert init", 0);
        site.offline("cert client admin", 0);
        (0..ZONES.len())
            .for_each(|node| _ = site.offline(&format!("cert node {} --host {address}", name(node)), 0));
        for user in ["default", "admin"] {
            fs::write(site.directory.join(user), format!("password-of-{user}\n")).unwrap();
            fs::set_permissions(site.directory.join(user), fs::Permissions::from_mode(0o600)).unwrap();
        }
        site.start_node(0, "");
        (1..5).for_each(|node| site.join(node, ""));
        let mut client = RespClient::connect(site.nodes[&0].address);
        assert_eq!(client.call(&["AUTH", "password-of-default"]), Reply::ok());
        for rules in [
            "admin on >password-of-admin allkeys allcommands",
            "app on >password-of-app ~contended:* ~app:* +@read +@write -@dangerous",
            "default off",
        ] {
            let words: Vec<&str> = ["ACL", "SETUSER"].into_iter().chain(rules.split(' ')).collect();
            wait_until("the user is changed", || client.call(&words) == Reply::ok());
        }
        let knows_users =
            |node: &usize| Client::connect_with(site.clients(*node), site.options("app")).is_ok();
        wait_until("all nodes know the users", || site.nodes.keys().all(knows_users));
        site.run("cluster wait --timeout 120", 0);
        site
    }

    /// The port for clients with TLS.
    pub(super) fn clients(&self, node: usize) -> SocketAddr {
        SocketAddr::from((self.address, 7440 + node as u16))
    }

    fn peers(&self, node: usize) -> SocketAddr {
        SocketAddr::from((self.address, 7500 + node as u16))
    }

    /// The options of a node, as a line of words.
    pub(super) fn node_options(&self, node: usize) -> String {
        let (name, clients, peers, zone) = (name(node), self.clients(node), self.peers(node), ZONES[node]);
        let plain = SocketAddr::from((self.address, 7400 + node as u16));
        // The tools must also find a node that advertises its port without TLS.
        let told = if node.is_multiple_of(2) { clients } else { plain };
        format!(
            "--id {name} --data-dir {name} --zone {zone} --listen {plain} --tls-listen {clients} --advertise {told} \
             --peer-listen {peers} --tls-cert {name}.pem --tls-key {name}.key --tls-ca ca.pem --password-file default \
             --durability interval --bootstrap-expect 5 --workers 1 --operation-timeout-ms 8000 --tls-auth-clients user"
        )
    }

    pub(super) fn start_node(&mut self, node: usize, more: &str) {
        let line = format!("{} {more}", self.node_options(node));
        let log = File::options().create(true).append(true).open(self.directory.join(name(node) + ".log"));
        let mut command = Process::command(&line.split_whitespace().collect::<Vec<_>>());
        self.nodes.insert(node, Process::spawn(command.current_dir(&self.directory).stderr(log.unwrap())));
    }

    /// Starts a node with an empty directory, to join through the first one.
    pub(super) fn join(&mut self, node: usize, more: &str) {
        let _ = fs::remove_dir_all(self.directory.join(name(node)));
        let join = if more.contains("--join") { String::new() } else { format!("--join {}", self.peers(0)) };
        self.start_node(node, &format!("{join} {more}"));
    }

    /// Ends a node; returns its exit code.
    pub(super) fn stop(&mut self, node: usize, signal: Signal) -> Option<i32> {
        self.nodes.remove(&node).expect("it runs").end(signal)
    }

    /// Kills nodes, and waits until all others take them for dead.
    pub(super) fn lose(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| _ = self.stop(*node, Signal::KILL));
        let knows = |other: &usize| {
            let cluster = self.described(*other);
            nodes
                .iter()
                .all(|node| cluster.nodes.iter().any(|it| it.name == name(*node) && it.liveness == "dead"))
        };
        wait_until("they are dead", || self.nodes.keys().all(knows));
    }

    /// The options of a client that logs in as this user.
    pub(super) fn options(&self, user: &str) -> ClientOptions {
        let tls = TlsOptions::new(&fs::read(self.directory.join("ca.pem")).unwrap(), None, None).unwrap();
        let (password, read_timeout) = (format!("password-of-{user}").into_bytes(), Some(DEADLINE));
        ClientOptions {
            user: user.into(),
            password: Some(password),
            tls: Some(tls),
            read_timeout,
            ..Default::default()
        }
    }

    pub(super) fn client(&self, node: usize) -> Client {
        Client::connect_with(self.clients(node), self.options("admin")).unwrap()
    }

    /// The cluster by a node's own word, without the command line.
    pub(super) fn described(&self, node: usize) -> Cluster {
        self.client(node).cluster().unwrap().unwrap()
    }

    /// The options with which the next command reaches the cluster: each time through another node first.
    pub(super) fn target(&mut self) -> Vec<String> {
        self.commands += 1;
        let mut addresses: Vec<String> =
            self.nodes.keys().map(|node| self.clients(*node).to_string()).collect();
        addresses.rotate_left(self.commands % self.nodes.len());
        let login = LOGINS[self.commands % 2]
            .split(' ')
            .map(|word| word.replace('%', self.directory.to_str().unwrap()));
        login.chain(["--target".into(), addresses.join(",")]).collect()
    }

    /// The command for a line of words.
    pub(super) fn command(&mut self, line: &str) -> Command {
        let words: Vec<&str> = line.split_whitespace().collect();
        let has_subcommands = ["cluster", "cert", "config"].contains(&words[0]);
        self.used.insert(words[..1 + usize::from(has_subcommands)].join(" "));
        let mut command = annulus_command(line);
        command.current_dir(&self.directory);
        command
    }

    /// Runs a command that asks no cluster, and must exit with `code`; returns its output.
    #[track_caller]
    pub(super) fn offline(&mut self, line: &str, code: i32) -> String {
        printed(line, &self.command(line).output().unwrap(), code)
    }

    /// Runs a command that asks the cluster.
    pub(super) fn attempt(&mut self, line: &str) -> Output {
        let target = self.target();
        self.command(line).args(target).output().unwrap()
    }

    /// The same for one that must exit with `code`; returns its output.
    #[track_caller]
    pub(super) fn run(&mut self, line: &str, code: i32) -> String {
        println!("annulus {line}");
        let started = Instant::now();
        loop {
            let output = self.attempt(line);
            // On a busy machine nodes are taken for dead at times. An operator repeats what is refused then.
            let errors = String::from_utf8_lossy(&output.stderr);
            let is_put_off =
                output.status.code() == Some(1) && PUT_OFF.iter().any(|words| errors.contains(words));
            if code != 0 || !is_put_off || started.elapsed() > DEADLINE {
                return printed(line, &output, code);
            }
        }
    }

    /// The JSON of a command that succeeds.
    #[track_caller]
    pub(super) fn json(&mut self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json"), 0)).unwrap()
    }
}

/// What a command has printed, which must have exited with `code`.
#[track_caller]
fn printed(line: &str, output: &Output, code: i32) -> String {
    let (said, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(code), "{line}:\n{said}{errors}");
    said.into_owned()
}
