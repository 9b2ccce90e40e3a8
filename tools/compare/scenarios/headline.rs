//! The scenarios by which the speed of a release is judged: the shapes that once were cliffs, and the main rows.
//!
//! Invariant: each row has a goal that it must reach, and a main row also has one that is wanted. The load is
//! valkey-benchmark, except for writes that are saved and for the open loop.

use annulus_core::types::Durability;
use annulus_tools::servers::{Setup, Software};
use annulus_tools::statistics::median;

use super::findings::Heading;
use super::load::{Benchmark, Load, generate};
use super::rows::{self, CPU, Deployment, Row, THREE};
use super::saving::sync_times;
use super::tables::{GET, HSET, INCR, KEYS, SET, timed, transfer, writes};
use super::{Run, standalone};
use crate::Fallible;
use crate::cores::{Cores, pinned};
use crate::memory::Memory;
use crate::peer::Peer;

/// A row of three nodes, whose keys exist.
fn row(run: &Run<'_>, name: &str, command: &str, (connections, pipeline): (u32, u32), requests: u64) -> Row {
    let keys = run.scaled(KEYS);
    let write = if command.contains("key:") { SET } else { command };
    let making = Load::benchmark(&format!("-r {keys} --sequential -c 50 -P 16"), write, keys);
    let load =
        Load::benchmark(&format!("-r {keys} -c {connections} -P {pipeline}"), command, run.scaled(requests));
    let name = format!("{name}, connections {connections}, pipeline {pipeline}");
    Row { prepare: vec![making], ..Row::new(name, THREE, load) }
}

pub(super) fn cliffs(run: &Run<'_>) -> Vec<Row> {
    const EXISTS: &str = "EXISTS key:__rand_int__";
    let row = |name, command, shape, requests, goal| Row {
        goal: Some(goal),
        ..row(run, name, command, shape, requests)
    };
    let benchmark =
        |options: &str, command, requests| Load::benchmark(options, command, run.scaled(requests));
    // Each request finds its key.
    let in_turn = format!("--sequential -r {}", run.scaled(KEYS));
    let removals = Row {
        each_round: vec![benchmark(&format!("{in_turn} -c 1 -P 100"), SET, 30_000)],
        load: benchmark(&format!("{in_turn} -c 1 -P 100"), "DEL key:__rand_int__", 30_000),
        ..row("DEL", SET, (1, 100), 0, 2.5)
    };
    // With so many keys to draw from, nearly all are new.
    let locks = Row {
        load: benchmark("-r 2000000000 -c 50", "SET lock:__rand_int__ token NX PX 3600000", 50_000),
        ..row("SET NX PX of new keys", SET, (50, 1), 0, 1.4)
    };
    vec![
        row("EXISTS", EXISTS, (1, 100), 30_000, 2.0),
        row("EXISTS", EXISTS, (50, 16), 160_000, 1.2),
        row("GET of one hot key", "GET key:000000000000", (50, 16), 160_000, 1.0),
        row("GET", GET, (1, 1), 10_000, 3.0),
        row("EXPIRE", "EXPIRE key:__rand_int__ 3600", (50, 16), 160_000, 1.3),
        removals,
        row("INCR", INCR, (1, 1), 10_000, 2.0),
        locks,
    ]
}

/// Pipelined requests through one node of three, and through one of six, which is often no replica.
pub(super) fn rings(run: &Run<'_>) -> Vec<Row> {
    let requests = [("SET", SET, 0.55), ("GET", GET, 1.3), ("INCR", INCR, 1.6), ("HSET", HSET, 2.5)];
    let of_ring = |nodes| {
        requests.map(|(name, command, goal)| Row {
            servers: Deployment { nodes, ..THREE },
            goal: (nodes == THREE.nodes).then_some(goal),
            ..row(run, &format!("{nodes} nodes, {name}"), command, (50, 16), 200_000)
        })
    };
    [3, 6].into_iter().flat_map(of_ring).collect()
}

fn of_a_cluster(run: &Run<'_>) -> Vec<Row> {
    // The request, and at each pipeline the goal and what is wanted.
    const REQUESTS: [(&str, &str, [[f64; 2]; 2]); 3] = [
        ("SET at quorum", SET, [[0.75, 0.6], [0.42, 0.3]]),
        ("GET at quorum", GET, [[1.15, 0.9], [1.1, 0.6]]),
        ("INCR", INCR, [[1.25, 1.0], [1.2, 0.8]]),
    ];
    let mut rows = Vec::new();
    for (name, command, goals) in REQUESTS {
        for ((pipeline, requests), goals) in [(1, 80_000), (16, 400_000)].into_iter().zip(goals) {
            rows.push(row(run, &format!("cluster, {name}"), command, (50, pipeline), requests).judged(goals));
        }
    }
    // A round that is not counted makes the keys.
    let load = Load::Benchmark(transfer(format!("-c 50 -r {}", run.scaled(KEYS)), run.scaled(30_000)));
    let transfers = Row::new("cluster, a transfer between two keys".to_owned(), THREE, load.clone());
    rows.push(Row { prepare: vec![load], ..transfers }.judged([3.3, 2.5]));
    for (pipeline, goals) in [(1, [1.0, 0.8]), (16, [0.55, 0.4])] {
        let name = format!("cluster, SET under always, connections 50, pipeline {pipeline}");
        let servers = Deployment { durability: Some(Durability::Always), ..THREE };
        let load = Load::generator(&format!("{} -P {pipeline}", writes(run)));
        rows.push(Row::new(name, servers, load).judged(goals));
    }
    rows
}

pub(super) fn main_rows(run: &mut Run<'_>) -> Fallible<()> {
    let all = run.subjects.clone();
    let ours_and = |is_peer: fn(&Peer) -> bool| -> Vec<Peer> {
        all[..1].iter().chain(all[1..].iter().filter(|peer| is_peer(peer))).cloned().collect()
    };
    run.findings.note(sync_times()?);
    run.subjects = ours_and(|peer| !peer.is_pogocache());
    rows::measure(&of_a_cluster(run), run)?;
    let cores = Cores::choose(None, None, &mut run.findings.notes);
    run.subjects = ours_and(Peer::is_pogocache);
    reads_beside_pogocache(run, cores)?;
    run.subjects = ours_and(|_| true);
    tail_beside_the_best_peer(run, cores)?;
    run.subjects = ours_and(|peer| peer.software == Software::Annulus);
    memory_at_its_worst(run)
}

fn reads_beside_pogocache(run: &mut Run<'_>, cores: Cores) -> Fallible<()> {
    let rows = [(1, 150_000, [0.96, 0.9]), (16, 1_600_000, [0.6, 0.5]), (64, 3_200_000, [0.38, 0.3])];
    let rows = rows.map(|(pipeline, requests, goals)| {
        let name = format!("one node, GET beside Pogocache, pipeline {pipeline}");
        (Heading::new(name, CPU).judged(goals), pipeline, requests)
    });
    if !rows.iter().any(|(heading, ..)| run.wants(&heading.name)) {
        return Ok(());
    }
    if run.subjects.len() == 1 {
        run.findings
            .note("the rows of GET beside Pogocache are left out: give --peer PATH/pogocache".to_owned());
        return Ok(());
    }
    let keys = run.scaled(1_000_000);
    let mut started = run.start_filled(keys, |setup| Setup { under: pinned(cores.server), ..setup })?;
    for (heading, pipeline, requests) in rows {
        let reads = Benchmark::new(format!("-c 50 -P {pipeline} -r {keys}"), GET, run.scaled(requests));
        let load = Load::Benchmark(Benchmark { core: cores.load, ..reads });
        run.in_turns([heading], &mut started, |subject| {
            Ok([load.run(&subject.servers, "")?.unwrap_or(f64::NAN)])
        })?;
    }
    Ok(())
}

/// The best peer of a row is that with the lowest median.
fn tail_beside_the_best_peer(run: &mut Run<'_>, cores: Cores) -> Fallible<()> {
    let headings = ["p99", "p99.9"].map(|percentile| {
        let name = format!("one node, {percentile} at 30,000 requests a second, beside the best peer");
        Heading::new(name, "us").judged([0.85, 0.7])
    });
    if !headings.iter().any(|heading| run.wants(&heading.name)) {
        return Ok(());
    }
    let keys = run.scaled(1_000_000);
    let started = run.start_filled(keys, |setup| Setup { under: pinned(cores.server), ..setup })?;
    let pin = cores.load.map(|core| format!("--pin {core}")).unwrap_or_default();
    let load = format!("--keys {keys} --rate 30000 --arrivals poisson {pin} {}", timed(run, 3000));
    let names: Vec<String> = started.iter().map(|subject| subject.peer.name.clone()).collect();
    let measured = run.rounds_of(&headings[0].name, &names, |subject| {
        let latency = generate(&started[subject].servers, &load)?.latency_us;
        Ok([latency.p99, latency.p99_9])
    })?;
    for (heading, mut measured) in headings.into_iter().zip(measured) {
        let typical = |(_, rounds): &(String, Vec<f64>)| median(rounds.iter().copied()).unwrap_or(f64::NAN);
        measured[1..].sort_by(|one, other| typical(one).total_cmp(&typical(other)));
        run.record(heading, measured);
    }
    Ok(())
}

fn memory_at_its_worst(run: &mut Run<'_>) -> Fallible<()> {
    let name = "one node, 16 + 64 bytes at the worst number of keys from 1 to 2 million";
    let heading =
        Heading { is_absolute: true, ..Heading::new(name, "bytes an entry").judged([116.0, 108.0]) };
    let entries: Vec<u64> = (20..=40).map(|steps| steps * run.scaled(50_000)).collect();
    standalone::memory_row(run, heading, (16, 64), &entries, Memory::bytes_per_entry_max)
}
