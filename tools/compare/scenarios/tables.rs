//! The rows of the scenarios that are data.
//!
//! Invariant: nothing is started or measured here. Keys have 16 bytes and values 64, unless a row says otherwise.

use annulus_core::types::Durability;
use annulus_tools::readable;

use super::Run;
use super::rows::Row;

/// The keys of most rows.
pub(super) const KEYS: u64 = 100_000;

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
        let shape = "--keys 20 --connections 1 -P 16 --distribution sequential";
        let load = format!("{shape} --command '{command}' --requests {}", run.scaled(requests));
        let values = format!("--preload-only --keys 20 --connections 1 --value-bytes {kib}KiB");
        let name = format!("{} of {kib} KiB", command.split(' ').next().unwrap_or_default());
        Row { name, nodes: 1, prepare: vec![values, load.clone()], load, ..Row::default() }
    };
    EDITS.map(row).into()
}

pub(super) fn saved_writes(run: &Run<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    let settings = [Durability::Always, Durability::Interval, Durability::None];
    for (nodes, durability) in [1, 3].into_iter().flat_map(|nodes| settings.map(|setting| (nodes, setting))) {
        for pipeline in [1, 16, 64] {
            let name = format!("nodes {nodes}, {}, pipeline {pipeline}", durability.name());
            let load = format!("{} -P {pipeline}", writes(run));
            let goal = match (nodes, durability, pipeline) {
                (3, Durability::Always, 1) => Some(1.0),
                (3, Durability::Always, 16) => Some(0.55),
                _ => None,
            };
            rows.push(Row { name, nodes, durability: Some(durability), load, goal, ..Row::default() });
        }
    }
    rows
}

/// The arguments of the generator for a second of writes.
fn writes(run: &Run<'_>) -> String {
    format!("--read-ratio 0 {}", run.lasting(1000))
}

/// The types of collections, each with the command that adds the element `{key}` to the key `KEY`.
pub(super) const COLLECTIONS: [(&str, &str); 5] = [
    ("hash", "HSET KEY {key} {value}"),
    ("set", "SADD KEY {key}"),
    ("sorted set", "ZADD KEY {number} {key}"),
    ("list", "RPUSH KEY {value}"),
    ("stream", "XADD KEY * field {value}"),
];

/// The arguments of the generator that send a command once for each of so many keys.
pub(super) fn fill(command: &str, keys: u64) -> String {
    format!("--preload-only --connections 1 -P 250 --keys {keys} --preload-command '{command}'")
}

/// The rows of one node with pipelines of 16.
pub(super) fn collections(run: &Run<'_>) -> Vec<Row> {
    // Each leaves the size of its collection as it is, and each write changes something. Values have 64 bytes.
    const OPERATIONS: [(&str, usize, &str); 7] = [
        ("HSET", 0, "'HSET KEY {key} {value}{number:100000..999999}' --value-bytes 58"),
        ("HGET", 0, "'HGET KEY {key}'"),
        ("SADD and SREM", 1, "'SADD KEY new:{key} ; SREM KEY new:{same-key}'"),
        ("ZADD", 2, "'ZADD KEY {number} {key}'"),
        ("ZRANGE of ten", 2, "'ZRANGE KEY 0 9'"),
        ("LPUSH and RPOP", 3, "'LPUSH KEY {value} ; RPOP KEY'"),
        ("XADD", 4, "'XADD KEY MAXLEN ~ SIZE * field {value}'"),
    ];
    let mut sizes = vec![10, run.scaled(10_000).max(10), run.scaled(1_000_000).max(10)];
    sizes.dedup();
    let mut rows = Vec::new();
    for size in sizes {
        for (name, kind, command) in OPERATIONS {
            let command = command.replace("SIZE", &size.to_string());
            let load = format!("-P 16 --keys {size} {} --command {command}", timed(run, 400));
            let name = format!("{name}, {} elements", readable::count(size));
            let prepare = vec![fill("DEL KEY", 1), fill(COLLECTIONS[kind].1, size)];
            rows.push(Row { name, nodes: 1, durability: None, prepare, load, goal: Some(1.0) });
        }
    }
    rows
}

/// The arguments of the generator for a measurement of so many milliseconds.
pub(super) fn timed(run: &Run<'_>, ms: u64) -> String {
    let ms = run.scaled(ms).max(20);
    format!("--warm-up {}ms --duration {ms}ms", ms / 5)
}
