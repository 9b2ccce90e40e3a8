//! The rows of the scenarios that are data.
//!
//! Invariant: nothing is started or measured here. Keys have 16 bytes and values 64, unless a row says otherwise.

use annulus_core::types::Durability;
use annulus_tools::readable;

use super::Run;
use super::load::{Benchmark, Load, words};
use super::rows::{Deployment, ONE, Row, THREE};

/// The keys of most rows.
pub(super) const KEYS: u64 = 100_000;

pub(super) const GET: &str = "GET key:__rand_int__";
pub(super) const SET: &str = "SET key:__rand_int__ __data__";
pub(super) const INCR: &str = "INCR counter:__rand_int__";
pub(super) const HSET: &str = "HSET hash:__rand_int__ field __data__";

pub(super) fn edits(run: &Run<'_>) -> Vec<Row> {
    // The command, the length of the values in KiB, and the number of requests.
    const EDITS: [(&str, u64, u64); 8] = [
        ("SETRANGE {key} 100 x", 16, 40_000),
        ("SETRANGE {key} 100 x", 256, 10_000),
        ("SETRANGE {key} 100 x", 1024, 4_000),
        ("SETBIT {key} 801 1", 256, 10_000),
        ("APPEND {key} x", 256, 10_000),
        ("EXPIRE {key} 1000", 256, 10_000),
        ("PERSIST {key}", 256, 10_000),
        ("BITCOUNT {key}", 8192, 400),
    ];
    let row = |(command, kib, requests): (&str, u64, u64)| {
        let edit = |requests| {
            let shape = "--keys 20 --connections 1 -P 16 --distribution sequential";
            let mut arguments = words(&format!("{shape} --requests {}", run.scaled(requests)));
            arguments.push(format!("--command={command}"));
            Load::Generator(arguments)
        };
        let values =
            Load::generator(&format!("--preload-only --keys 20 --connections 1 --value-bytes {kib}KiB"));
        let name = format!("{} of {kib} KiB", words(command)[0]);
        Row { each_round: vec![values, edit(requests / 10)], ..Row::new(name, ONE, edit(requests)) }
    };
    EDITS.map(row).into()
}

pub(super) fn cluster(run: &Run<'_>) -> Vec<Row> {
    // The request, its operation, its level, the connections and the pipeline.
    const REQUESTS: [(&str, &str, &str, u32, u32); 12] = [
        ("SET at quorum", "set", "quorum", 1, 1),
        ("SET at quorum", "set", "quorum", 3, 1),
        ("SET at quorum", "set", "quorum", 10, 1),
        ("SET at quorum", "set", "quorum", 50, 1),
        ("SET at quorum", "set", "quorum", 50, 16),
        ("GET at quorum", "get", "quorum", 50, 1),
        ("GET at quorum", "get", "quorum", 50, 16),
        ("GET at one", "get", "one", 50, 1),
        ("GET at one", "get", "one", 50, 16),
        ("INCR", "incr", "linearizable", 50, 1),
        ("INCR", "incr", "linearizable", 50, 16),
        (OWN_KEY, "incr", "linearizable", 50, 16),
    ];
    const OWN_KEY: &str = "INCR of one key for each connection";
    let row = |(request, operation, level, connections, pipeline): (&str, &str, &str, u32, u32)| {
        let (keys, drawn) = if request == OWN_KEY { (50, "fixed") } else { (run.scaled(KEYS), "uniform") };
        let load = Load::generator(&format!(
            "--mix {operation}=1 --connections {connections} -P {pipeline} --keys {keys} --distribution {drawn} {}",
            timed(run, 1500)
        ));
        // The first increment of a key makes it, and takes a round more.
        let prepare = match operation {
            "incr" => format!("--mix incr=1 -P 16 --keys {keys} --requests {}", 4 * keys + 1000),
            _ => format!("--preload-only --keys {keys}"),
        };
        let name = format!("{request}, connections {connections}, pipeline {pipeline}");
        let (prepare, ours) = (vec![Load::generator(&prepare)], format!("--level {level}"));
        Row { prepare, ours, ..Row::new(name, THREE, load) }
    };
    REQUESTS.map(row).into()
}

pub(super) fn cluster_writes(run: &Run<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for (pipeline, requests) in [(1, 150_000), (16, 600_000)] {
        let (keys, requests) = (run.scaled(KEYS), run.scaled(requests));
        let load =
            Load::generator(&format!("--read-ratio 0 --keys {keys} -P {pipeline} --requests {requests}"));
        for (replicas, theirs) in [("asynchronous replicas", ""), ("WAIT 1", "--wait 1")] {
            let name = format!("SET at pipeline {pipeline}, beside {replicas}");
            rows.push(Row { theirs: theirs.to_owned(), ..Row::new(name, THREE, load.clone()) });
        }
    }
    rows
}

pub(super) fn saved_writes(run: &Run<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    let settings = [Durability::Always, Durability::Interval, Durability::None];
    for (nodes, durability) in [1, 3].into_iter().flat_map(|nodes| settings.map(|setting| (nodes, setting))) {
        for pipeline in [1, 16, 64] {
            let name = format!("nodes {nodes}, {}, pipeline {pipeline}", durability.name());
            let load = Load::generator(&format!("{} -P {pipeline}", writes(run)));
            rows.push(Row::new(name, Deployment { nodes, durability: Some(durability), ..ONE }, load));
        }
    }
    rows
}

/// The arguments of the generator for a second of writes.
pub(super) fn writes(run: &Run<'_>) -> String {
    format!("--read-ratio 0 --keys {} {}", run.scaled(KEYS), timed(run, 1000))
}

/// The arguments of the generator for a measurement of so many milliseconds.
pub(super) fn timed(run: &Run<'_>, ms: u64) -> String {
    format!("--duration {}ms --warm-up {}ms", run.scaled(ms), run.scaled(200))
}

/// A script that moves an amount between two keys.
pub(super) fn transfer(options: String, operations: u64) -> Benchmark {
    let script = "redis.call('decrby', KEYS[1], ARGV[1]) return redis.call('incrby', KEYS[2], ARGV[1])";
    let commands = "EVALSHA SHA 2 account:__rand_int__ account:__rand_int__ 1";
    Benchmark { script: Some(script), ..Benchmark::new(options, commands, operations) }
}

pub(super) fn programs(run: &Run<'_>) -> Vec<Row> {
    const MULTI: &str =
        "MULTI ; SET key:__rand_int__ __data__ ; INCR account:__rand_int__ ; GET key:__rand_int__ ; EXEC";
    const RELEASE: &str =
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
    let options = |more: &str| format!("-c 50 -r {} {more}", run.scaled(KEYS));
    let row = |name: &str, servers, benchmark, goal| {
        // A round that is not counted makes the keys.
        let load = Load::Benchmark(benchmark);
        Row { prepare: vec![load.clone()], goal: Some(goal), ..Row::new(name.to_owned(), servers, load) }
    };
    // Each script finds its key and removes it.
    let release = |name, servers, operations, goal| {
        let (operations, commands) = (run.scaled(operations), "EVALSHA SHA 1 lock:__rand_int__ token");
        let script = Benchmark::new(options("--sequential"), commands, operations);
        let locks = Benchmark::new(options("--sequential -P 16"), "SET lock:__rand_int__ token", operations);
        let mut row = row(name, servers, Benchmark { script: Some(RELEASE), ..script }, goal);
        row.each_round.push(Load::Benchmark(locks));
        row.prepare.splice(..0, row.each_round.clone());
        row
    };
    let multi = Benchmark { requests_each: 5, ..Benchmark::new(options("-P 5"), MULTI, run.scaled(60_000)) };
    let transfers = transfer(options(""), run.scaled(30_000));
    vec![
        row("one node, MULTI with SET, INCR and GET", ONE, multi, 1.0),
        release("one node, a script that compares a key and removes it", ONE, 60_000, 1.0),
        release("three nodes, a script that compares a key and removes it", THREE, 30_000, 2.0),
        row("three nodes, a transfer between two keys", THREE, transfers, 4.0),
    ]
}

/// The types of collections, each with the command that adds an element to the key `KEY`.
pub(super) const COLLECTIONS: [(&str, &str); 5] = [
    ("hash", "HSET KEY key:__rand_int__ __data__"),
    ("set", "SADD KEY key:__rand_int__"),
    ("sorted set", "ZADD KEY __rand_1st__ key:__rand_1st__"),
    ("list", "RPUSH KEY __data__"),
    ("stream", "XADD KEY * field __data__"),
];

/// Sends a command `count` times, with consecutive numbers.
pub(super) fn fill(command: &str, count: u64) -> Load {
    Load::benchmark(&format!("--sequential -c 1 -P {} -r {count}", count.min(250)), command, count)
}

pub(super) fn collections_on_one_node(run: &Run<'_>) -> Vec<Row> {
    collections(run, ONE, 16, run.scaled(320_000), 1.0)
}

pub(super) fn collections_on_three_nodes(run: &Run<'_>) -> Vec<Row> {
    collections(run, THREE, 1, run.scaled(30_000), 2.0)
}

fn collections(run: &Run<'_>, servers: Deployment, pipeline: usize, requests: u64, goal: f64) -> Vec<Row> {
    // Each leaves the size of its collection as it is, and each write changes something. Values have 64 bytes.
    const OPERATIONS: [(&str, &str, &str); 7] = [
        (
            "HSET",
            "hash",
            "HSET KEY key:__rand_int__ vvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv__rand_int__",
        ),
        ("HGET", "hash", "HGET KEY key:__rand_int__"),
        ("SADD and SREM", "set", "SADD KEY new:__rand_int__ ; SREM KEY new:__rand_int__"),
        ("ZADD", "sorted set", "ZADD KEY __rand_int__ key:__rand_int__"),
        ("ZRANGE of ten", "sorted set", "ZRANGE KEY 0 9"),
        ("LPUSH and RPOP", "list", "LPUSH KEY __data__ ; RPOP KEY"),
        ("XADD", "stream", "XADD KEY MAXLEN ~ SIZE * field __data__"),
    ];
    let mut sizes = vec![10, run.scaled(10_000).max(10), run.scaled(1_000_000).max(10)];
    sizes.dedup();
    let mut rows = Vec::new();
    for size in sizes {
        for (name, kind, commands) in OPERATIONS {
            let (_, adding) = COLLECTIONS.iter().find(|(name, _)| *name == kind).expect("it is a type");
            let options = format!("-c 50 -P {} -r {size}", pipeline.max(commands.split(';').count()));
            let load = Benchmark::new(options, &commands.replace("SIZE", &size.to_string()), requests);
            let name = format!("{name}, {} elements", readable::count(size));
            let prepare = vec![Load::Command(&["DEL", "KEY"]), fill(adding, size)];
            rows.push(Row { prepare, goal: Some(goal), ..Row::new(name, servers, Load::Benchmark(load)) });
        }
    }
    rows
}
