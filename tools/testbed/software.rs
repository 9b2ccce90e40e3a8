//! What differs between the programs that serve: their command lines, and how one sees that they are ready.
//!
//! Invariant: a server listens on loopback only, serves with one thread unless it is told otherwise, and writes to disk
//! only if it is told to save. A node gets its directory, durability, level and mode by name, so that no default of
//! the program changes what is measured.

use std::ffi::{OsStr, OsString};
use std::io;
use std::net::TcpStream;
use std::os::unix::net::UnixStream;

use annulus_core::types::Durability;
use annulus_protocol::message::description::Cluster;
use annulus_protocol::message::topology::ClusterLayout;

use crate::servers::Servers;

/// The kinds of programs that serve.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Software {
    /// `annulus`: a standalone node, or the nodes of a cluster.
    Annulus,
    /// `annulus-echo`, the baseline.
    Echo,
    /// A program with the options of redis-server. The first server is the primary, and the others are its replicas.
    Redis,
    /// memcached.
    Memcached,
    /// Any server of RESP. Its options are its whole command line, with `{port}` and `{directory}` to be filled in.
    Other,
}

/// Splits a line at its spaces, and replaces each `{}` with the next of `paths`, which may contain spaces.
fn words(line: &str, paths: &[&dyn AsRef<OsStr>]) -> Vec<OsString> {
    let mut paths = paths.iter();
    let word = |word| match word {
        "{}" => paths.next().expect("there is a path for each place").into(),
        _ => OsString::from(word),
    };
    line.split_whitespace().map(word).collect()
}

impl Servers {
    /// The arguments of a server, with the options of its setup.
    pub(crate) fn arguments(&self, node: usize) -> Vec<OsString> {
        let address = self.address(node);
        let directory = self.data_directory(node);
        let socket = self.socket(node);
        let mut arguments = match self.setup.software {
            Software::Annulus => self.annulus_arguments(node),
            Software::Redis => self.redis_arguments(node),
            Software::Echo if let Some(socket) = &socket => words("--listen {}", &[socket]),
            Software::Echo => words(&format!("--listen {address}"), &[]),
            // memcached refuses to run as root unless it is told who to be; for anyone else `-u` has no effect.
            Software::Memcached => {
                let threads = self.setup.workers;
                let port = address.port();
                words(&format!("-t {threads} -m 8192 -U 0 -l 127.0.0.1 -p {port} -u root"), &[])
            }
            Software::Other => Vec::new(),
        };
        if let (Software::Annulus | Software::Redis, Some(socket)) = (self.setup.software, &socket) {
            arguments.extend(words("--unixsocket {}", &[socket]));
        }
        let port = address.port().to_string();
        let directory = directory.display().to_string();
        let share = format!("{}/{}", node + 2, self.count() + 1);
        let filled = |option: &String| {
            option
                .replace("{port}", &port)
                .replace("{share}", &share)
                .replace("{directory}", &directory)
                .into()
        };
        arguments.extend(self.setup.options.iter().map(filled));
        arguments
    }

    fn annulus_arguments(&self, node: usize) -> Vec<OsString> {
        let address = self.address(node);
        let workers = self.setup.workers;
        let mut arguments = match self.count() {
            1 => words(&format!("node --listen {address} --workers {workers}"), &[]),
            _ => self.command(node).get_args().map(OsStr::to_owned).collect(),
        };
        let durability = self.setup.durability.unwrap_or(Durability::None);
        let mut named = vec![("--durability", OsString::from(durability.name()))];
        if self.count() == 1 {
            named.push(("--data-dir", self.data_directory(node).into()));
        } else if self.setup.layout == ClusterLayout::Ring {
            named.extend([("--default-level", "quorum".into()), ("--redis-mode", "cluster".into())]);
        }
        for (option, value) in named {
            if !self.setup.options.iter().any(|given| given.split('=').next() == Some(option)) {
                arguments.extend([option.into(), value]);
            }
        }
        if let Some(tls) = &self.tls {
            let [certificate, key] = &tls.servers[node];
            let line =
                format!("--tls-listen {} --tls-cert {{}} --tls-key {{}} --tls-ca {{}}", self.target(node));
            arguments.extend(words(&line, &[certificate, key, &tls.ca]));
            arguments.push("--tls-auth-clients=user".into());
        }
        arguments
    }

    fn redis_arguments(&self, node: usize) -> Vec<OsString> {
        // The log is never rewritten, because that is the work of another process, whose CPU time would be missed.
        let log = match self.setup.durability.unwrap_or(Durability::None) {
            Durability::None => "no",
            Durability::Interval => "yes --appendfsync everysec --auto-aof-rewrite-percentage 0",
            Durability::Always => "yes --appendfsync always --auto-aof-rewrite-percentage 0",
        };
        let port = self.address(node).port();
        let threads = self.setup.workers;
        let line = format!("--bind 127.0.0.1 --port {port} --io-threads {threads} --appendonly {log}");
        let mut arguments = words(&line, &[]);
        arguments.extend(words(
            "--repl-diskless-sync-delay 0 --save {} --dir {}",
            &[&"", &self.data_directory(node)],
        ));
        if node > 0 {
            let primary = self.places[0].advertised;
            arguments.extend(words(&format!("--replicaof 127.0.0.1 {}", primary.port()), &[]));
        }
        if let Some(tls) = &self.tls {
            let [certificate, key] = &tls.servers[node];
            let files = "--tls-cert-file {} --tls-key-file {} --tls-ca-cert-file {}";
            let line = format!("--tls-port {} {files}", self.target(node).port());
            arguments.extend(words(&line, &[certificate, key, &tls.ca]));
        }
        arguments
    }

    /// Whether all servers that were started serve.
    pub(crate) fn are_ready(&self) -> bool {
        let mut running = (0..self.count()).filter(|&node| self.runs(node));
        let ask = |node, words: &[&str]| self.ask(node, words).unwrap_or_default();
        match self.setup.software {
            Software::Annulus if self.count() > 1 => {
                // A node that has just joined may still lack a link to another one.
                let others = running.clone().count().saturating_sub(1);
                let is_linked = |cluster: Cluster| {
                    cluster.mirror.is_some()
                        || cluster.nodes.iter().filter(|other| other.links > 0).count() >= others
                };
                self.whole().is_some() && running.all(|node| self.describe(node).is_some_and(is_linked))
            }
            Software::Redis if self.count() > 1 => {
                ask(0, &["INFO", "replication"]).matches("state=online").count() + 1 == running.count()
            }
            // A server that still loads its files answers with another error.
            Software::Annulus | Software::Redis | Software::Other => {
                let wants_password = |error: io::Error| error.to_string().contains("NOAUTH");
                running.all(|node| {
                    self.ask(node, &["PING"]).map_or_else(wants_password, |reply| reply == "PONG")
                })
            }
            Software::Echo | Software::Memcached => running.all(|node| match self.socket(node) {
                Some(socket) => UnixStream::connect(socket).is_ok(),
                None => TcpStream::connect(self.address(node)).is_ok(),
            }),
        }
    }
}
