//! The names of the scenarios, in the order of their tables in the documentation.
//!
//! Invariant: nothing is measured here. To add a scenario, add it here, with its rows in [`tables`].

use super::machine::{MIRROR, NODE, low_latency, shapes, tails};
use super::rows::Row;
use super::{Run, cache, machine, resident, saving, standalone, sweep, tables};
use crate::Fallible;

pub(super) struct Scenario {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    /// The programs that Annulus is compared with, unless others are named. Goals are shares of the first.
    pub(super) peers: &'static [&'static str],
    pub(super) rounds: usize,
    pub(super) method: Method,
    /// What its servers save, if `--durability` does not decide that.
    pub(super) durability: Option<&'static str>,
}

pub(super) enum Method {
    /// The CPU time of all servers for an operation of each row.
    Rows(fn(&Run<'_>) -> Vec<Row>),
    Procedure(fn(&mut Run<'_>) -> Fallible<()>),
}

/// Further names, and the scenarios that they stand for.
pub(super) const ALIASES: [(&str, &[&str]); 3] = [
    (
        "machine",
        &[
            "node",
            "mirror",
            "latency",
            "tail",
            "disturbed",
            "mirror-disturbed",
            "footprint",
            "workers",
            "second-worker",
        ],
    ),
    ("workers", &["workers", "second-worker"]),
    ("speed", &["node", "rings", "sweep", "cluster-sweep"]),
];

const ALL_PEERS: &[&str] = &["valkey-server", "redis-server", "memcached"];
const VALKEY: &[&str] = &["valkey-server"];
const REDIS: &[&str] = &["redis-server"];
const BOTH: &[&str] = &["valkey-server", "redis-server"];

const BY_ROW: &str =
    "that of each row; Valkey and Redis have appendonly no, or appendfsync everysec or always";
const ALWAYS: &str = "always; the peers sync before each reply too";

impl Scenario {
    const fn new(
        name: &'static str,
        peers: &'static [&'static str],
        method: Method,
        about: &'static str,
    ) -> Self {
        Self { name, about, peers, rounds: 5, method, durability: None }
    }

    const fn rounds(self, rounds: usize) -> Self {
        Self { rounds, ..self }
    }

    const fn saving(self, durability: &'static str) -> Self {
        Self { durability: Some(durability), ..self }
    }

    /// Whether a word of the command line asks for this scenario.
    pub(super) fn is_named(&self, word: &str) -> bool {
        let is_alias = |(alias, names): &(&str, &[&str])| *alias == word && names.contains(&self.name);
        word == "all" || word == self.name || ALIASES.iter().any(is_alias)
    }
}

#[rustfmt::skip]
pub(super) const SCENARIOS: &[Scenario] = {
    use Method::{Procedure, Rows};
    &[
        Scenario::new("node", ALL_PEERS, Procedure(|run| shapes::costs(run, NODE)),
            "CPU time of a node for what programs send"),
        Scenario::new("mirror", BOTH, Procedure(|run| shapes::costs(run, MIRROR)),
            "CPU time of a mirror of three, compared with a primary with two asynchronous replicas"),
        Scenario::new("rings", VALKEY, Procedure(shapes::rings),
            "CPU time of rings of three and of six nodes, compared with a primary with two asynchronous replicas"),
        Scenario::new("latency", ALL_PEERS, Procedure(tails::by_rate),
            "The 99.9th percentile of latency at rising rates").rounds(3),
        Scenario::new("tail", VALKEY, Procedure(low_latency::tail),
            "Latency with --low-latency at a low rate, compared with the default and with echo servers"),
        Scenario::new("disturbed", BOTH, Procedure(|run| tails::disturbed(run, false)),
            "The longest waits on a node under disturbances, at a third of the peer's highest rate").rounds(3),
        Scenario::new("mirror-disturbed", BOTH, Procedure(|run| tails::disturbed(run, true)),
            "The longest waits of a mirror's writes under disturbances, compared with writes and WAIT 1").rounds(3),
        Scenario::new("footprint", ALL_PEERS, Procedure(resident::footprint),
            "Resident memory for an entry, at two sizes").rounds(1),
        Scenario::new("workers", ALL_PEERS, Procedure(machine::workers),
            "Throughput from one worker to all cores").rounds(3),
        Scenario::new("second-worker", &[], Procedure(machine::second_worker),
            "CPU time of a node with two workers, compared with one"),
        Scenario::new("network", VALKEY, Procedure(super::network::latencies),
            "Latency of a node, a mirror and a ring with two workers, on loopback and with 1 ms between nodes"),
        Scenario::new("sweep", VALKEY, Procedure(|run| sweep::sweep(run, 1)),
            "CPU time of one node for every command, by connections x pipeline and on one hot key"),
        Scenario::new("cluster-sweep", VALKEY, Procedure(|run| sweep::sweep(run, 3)),
            "CPU time of three nodes for every command, by connections x pipeline and on one hot key"),
        Scenario::new("standalone", VALKEY, Procedure(standalone::plain),
            "CPU time of one node for nine reads to one write, at three pipelines"),
        Scenario::new("baseline", REDIS, Procedure(standalone::beside_echo),
            "CPU time of one node for nine reads to one write, compared with an echo server too").rounds(7),
        Scenario::new("tls", BOTH, Procedure(standalone::over_tls),
            "CPU time of one node for nine reads to one write over TLS"),
        Scenario::new("edits", VALKEY, Rows(tables::edits),
            "CPU time of one node for small edits of long values"),
        Scenario::new("collections", VALKEY, Rows(tables::collections),
            "CPU time of one node for commands on a collection, at pipeline 16"),
        Scenario::new("collection-memory", VALKEY, Procedure(resident::of_collections),
            "Resident memory of one node for an element of a collection").rounds(1),
        Scenario::new("saved-writes", BOTH, Procedure(saving::writes),
            "CPU time for a write that is saved, on one node and on three").saving(BY_ROW),
        Scenario::new("saved-reads", BOTH, Procedure(saving::reads),
            "The latency of reads beside writers that wait for the disk").saving(ALWAYS),
        Scenario::new("saved-bytes", &[], Procedure(saving::bytes_written),
            "Bytes that go to the disk for each byte of keys and values").rounds(1).saving(BY_ROW),
        Scenario::new("restart", BOTH, Procedure(saving::restart),
            "The time until a node serves its keys again, from a snapshot and from a log").rounds(3)
            .saving("interval; Valkey and Redis load an RDB file, or a log with appendfsync everysec"),
        Scenario::new("snapshot", BOTH, Procedure(saving::snapshot),
            "Time, latency and memory while a snapshot is written").rounds(3)
            .saving("none, and interval during the snapshot; Valkey and Redis get BGSAVE"),
        Scenario::new("memory", VALKEY, Procedure(resident::of_strings),
            "Resident memory of one node for an entry").rounds(1),
        Scenario::new("cache", VALKEY, Procedure(cache::hit_rates),
            "The share of reads that a full cache answers, compared with LFU and LRU").rounds(3),
    ]
};
