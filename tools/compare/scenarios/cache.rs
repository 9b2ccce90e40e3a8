//! The scenario of a cache: how many reads it answers when its client stores each key that it has missed.
//!
//! Invariant: all servers of a row have the same memory limit and get the same keys in the same order. Each measurement
//! has new processes, and counts only the second half of its reads. Nothing here depends on speed.

use annulus_tools::interrupt;
use annulus_tools::resp::{Connection, Reply};
use annulus_tools::servers::{Probe, Setup, Software};

use super::Run;
use super::findings::Heading;
use crate::Fallible;

const MEMORY_BYTES: u64 = 64 << 20;
/// The least limit that a node accepts.
const MEMORY_BYTES_LEAST: u64 = 16 << 20;
/// Number of reads for each value that fits into the memory.
const READS_PER_PLACE: u64 = 24;
/// Bytes of values in one pipeline. Valkey counts the buffers of its clients toward its limit.
const PIPELINE_BYTES: u64 = 32 << 10;

/// Which keys are read. Sizes are relative to the number of values that fit into the memory.
#[derive(Clone, Copy)]
enum Pattern {
    /// Ten times as many keys as fit, of which that of rank r is read as often as 1 / r^0.99.
    Zipfian,
    /// Any key of a set that fills half of the memory, and in turns with that a key that is never read again.
    BesideScan,
    /// Any key of a set of that size, in which a new key replaces the oldest after every fourth read.
    Moving,
}

impl Pattern {
    /// The numbers of the keys.
    fn keys(self, places: u64, reads: u64, seed: u64) -> Vec<u64> {
        let mut random = fastrand::Rng::with_seed(seed);
        match self {
            Self::Zipfian => {
                let add = |sum: &mut f64, rank: u64| {
                    *sum += (rank as f64).powf(-0.99);
                    Some(*sum)
                };
                let sums: Vec<f64> = (1..=10 * places).scan(0.0, add).collect();
                let rank =
                    |drawn: f64| sums.partition_point(|sum| *sum < drawn * sums[sums.len() - 1]) as u64;
                (0..reads).map(|_| rank(random.f64())).collect()
            }
            Self::BesideScan => (0..reads)
                .map(|read| if read % 2 == 0 { random.u64(..places / 2) } else { places + read })
                .collect(),
            Self::Moving => (0..reads).map(|read| read / 4 + random.u64(..places / 2)).collect(),
        }
    }
}

/// The name of a row, its keys, the bytes of its values, and the number of nodes of Annulus.
const ROWS: [(&str, Pattern, u64, usize); 7] = [
    ("one node, zipfian", Pattern::Zipfian, 1000, 1),
    ("one node, a hot set beside a scan", Pattern::BesideScan, 1000, 1),
    ("one node, a set that moves", Pattern::Moving, 1000, 1),
    ("one node, values of 8 kB", Pattern::Zipfian, 8000, 1),
    ("one node, values of 250 kB", Pattern::Zipfian, 250_000, 1),
    ("three nodes, zipfian", Pattern::Zipfian, 1000, 3),
    ("three nodes, a hot set beside a scan", Pattern::BesideScan, 1000, 3),
];

pub(super) fn hit_rates(run: &mut Run<'_>) -> Fallible<()> {
    let memory_bytes = run.scaled(MEMORY_BYTES).max(MEMORY_BYTES_LEAST);
    run.findings.note(format!("each process may use {} MiB", memory_bytes >> 20));
    for (name, pattern, value_bytes, nodes) in ROWS {
        let (names, setups): (Vec<_>, Vec<_>) = caches(run, nodes, memory_bytes).into_iter().unzip();
        let places = memory_bytes / value_bytes;
        let reads = run.scaled(MEMORY_BYTES / value_bytes * READS_PER_PLACE);
        let headings = [
            Heading::new(name, "% of reads hit"),
            Heading { goal: Some(1.0), ..Heading::new(name, "% of reads miss") },
            Heading::new(name, "keys are kept"),
        ];
        let mut rounds = vec![0; names.len()];
        run.by_names(headings, &names, |subject| {
            rounds[subject] += 1;
            let keys = pattern.keys(places, reads.max(2), rounds[subject]);
            let servers = setups[subject].clone().start()?;
            let mut connection = servers.connect(0)?;
            let (first, second) = keys.split_at(keys.len() / 2);
            read_through(&mut connection, first, value_bytes)?;
            let hits =
                100.0 * read_through(&mut connection, second, value_bytes)? as f64 / second.len() as f64;
            Ok([hits, 100.0 - hits, connection.ask(&["DBSIZE"])?.parse()?])
        })?;
    }
    Ok(())
}

/// The subjects as caches, with their names. One with the options of Redis is there once for each of its policies.
fn caches(run: &mut Run<'_>, nodes: usize, memory_bytes: u64) -> Vec<(String, Setup)> {
    let mut caches = Vec::new();
    let limit = memory_bytes.to_string();
    for peer in &run.subjects {
        match peer.software {
            Software::Annulus => {
                let options = ["--memory-max", &limit, "--memory-policy", "allkeys"];
                caches.push((peer.name.clone(), peer.setup(nodes).with(&options)));
            }
            Software::Redis => caches.extend(["allkeys-lfu", "allkeys-lru"].map(|policy| {
                let options = ["--maxmemory", &limit, "--maxmemory-policy", policy];
                (format!("{}, {policy}", peer.name), peer.setup(1).with(&options))
            })),
            _ => run
                .findings
                .note(format!("NOT MEASURED: the options of {} for a cache are unknown", peer.name)),
        }
    }
    caches
}

/// Reads these keys, and stores those that are missing; returns the number of hits.
fn read_through(connection: &mut Connection, keys: &[u64], value_bytes: u64) -> Fallible<u64> {
    let value = "v".repeat(value_bytes as usize);
    let mut hits = 0;
    let mut call = |commands: Vec<Vec<&str>>| -> Fallible<Vec<Reply>> {
        let replies = connection.call(&commands)?;
        match replies.iter().find(|reply| matches!(reply, Reply::Error(_))) {
            Some(Reply::Error(error)) => Err(error.clone().into()),
            _ => Ok(replies),
        }
    };
    for keys in keys.chunks((PIPELINE_BYTES / value_bytes).max(1) as usize) {
        interrupt::check()?;
        let keys: Vec<String> = keys.iter().map(|key| format!("key:{key:012}")).collect();
        let replies = call(keys.iter().map(|key| vec!["GET", key]).collect())?;
        let mut missed: Vec<_> = keys.iter().zip(replies).filter(|(_, reply)| *reply == Reply::Nil).collect();
        hits += (keys.len() - missed.len()) as u64;
        missed.sort_unstable_by_key(|(key, _)| *key);
        missed.dedup();
        call(missed.iter().map(|(key, _)| vec!["SET", key, &value]).collect())?;
    }
    Ok(hits)
}
