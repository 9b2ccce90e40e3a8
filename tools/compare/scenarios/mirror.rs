//! The scenario of a mirror: three members beside a primary with two asynchronous replicas.
//!
//! Invariant: the load goes to the primary, and the CPU time is that of all three processes.

use annulus_core::message::topology::ClusterLayout;
use annulus_tools::servers::Setup;

use super::Run;
use super::findings::Heading;
use super::load::{Benchmark, Load, generate};
use super::rows::{self, Deployment, Row, THREE};
use super::tables::{GET, HSET, INCR, KEYS, SET, transfer};
use crate::Fallible;

const MIRROR: Deployment = Deployment { layout: ClusterLayout::Mirror, ..THREE };

/// The name and the command of each request, with its goal and what is wanted at pipeline 16. `None` is a script.
const REQUESTS: [(&str, Option<&str>, [f64; 2]); 5] = [
    ("SET", Some(SET), [0.6, 0.4]),
    ("GET", Some(GET), [0.75, 0.6]),
    ("INCR", Some(INCR), [0.75, 0.5]),
    ("HSET in small hashes", Some(HSET), [0.9, 0.6]),
    ("a script on two keys", None, [0.75, 0.5]),
];

/// The row of a command, or of a script that transfers between two keys. All keys exist.
pub(super) fn request_row(
    run: &Run<'_>,
    servers: Deployment,
    name: String,
    command: Option<&str>,
    (pipeline, requests): (usize, u64),
) -> Row {
    let keys = run.scaled(KEYS);
    let load = |options: &str, requests| {
        let options = format!("-c 50 -r {keys} {options}");
        Load::Benchmark(command.map_or_else(
            || transfer(options.clone(), requests),
            |command| Benchmark::new(options.clone(), command, requests),
        ))
    };
    let writes = Load::benchmark(&format!("-r {keys} --sequential -P 16"), SET, keys);
    let prepare = vec![writes, load("--sequential -P 16", keys)];
    Row { prepare, ..Row::new(name, servers, load(&format!("-P {pipeline}"), run.scaled(requests))) }
}

pub(super) fn costs(run: &mut Run<'_>) -> Fallible<()> {
    let mut rows = Vec::new();
    for (name, command, pipelined) in REQUESTS {
        for (pipeline, requests, goals) in [(1, 80_000, [1.0, 0.8]), (16, 400_000, pipelined)] {
            let name = format!("mirror, {name}, pipeline {pipeline}");
            rows.push(request_row(run, MIRROR, name, command, (pipeline, requests)).judged(goals));
        }
    }
    rows::measure(&rows, run)?;
    one_connection(run)
}

/// The time of a write that a replica has: the peer needs `WAIT 1` for that.
fn one_connection(run: &mut Run<'_>) -> Fallible<()> {
    let heading =
        Heading { goal: Some(1.0), ..Heading::new("mirror, one connection's SET, beside WAIT 1", "us") };
    if !run.wants(&heading.name) {
        return Ok(());
    }
    let requests = run.scaled(10_000);
    let mut started = run.start(3, |setup| Setup { layout: ClusterLayout::Mirror, ..setup })?;
    run.in_turns([heading], &mut started, |subject| {
        let wait = if subject.is_annulus() { "" } else { "--wait 1" };
        let load = format!("--connections 1 -P 1 --read-ratio 0 --requests {requests} {wait}");
        let phase = generate(&subject.servers, &load)?;
        Ok([1e6 / phase.operations_per_second])
    })
}
