//! The scenario of what annulus-load itself costs, beside valkey-benchmark or redis-benchmark.
//!
//! Invariant: both send the same gets over the same connections in strict batches, as processes on one core, to a
//! server on another. Their CPU time is that of the whole process, with its start.

use std::process::Command;

use annulus_tools::load::words;
use annulus_tools::report::Report;
use annulus_tools::servers::peer::Peer;
use annulus_tools::servers::{Setup, Software, beside_us, find};

use super::findings::Heading;
use super::load::{Program, preload};
use super::rows::CPU;
use super::{Run, needed};
use crate::Fallible;
use crate::cores::{Cores, pinned};

pub(super) fn own_cost(run: &mut Run<'_>) -> Fallible<()> {
    let theirs = if find("valkey-benchmark").is_some() { "valkey-benchmark" } else { "redis-benchmark" };
    let ours = run.subjects[0].program.with_file_name("annulus-load");
    let programs = [ours, needed(theirs)?].map(|path| path.display().to_string());
    let names = ["annulus-load", theirs].map(str::to_owned);
    let cores = Cores::choose(None, None, &mut run.findings.notes);
    let keys = run.scaled(1_000_000);
    run.subjects[0] = Peer::new("annulus-echo", Software::Echo, beside_us("annulus-echo"));
    for peer in run.subjects.clone() {
        let servers = Setup { under: pinned(cores.server), ..peer.setup(1) }.start()?;
        preload(&servers, keys, 64)?;
        let port = servers.address(0).port();
        for (pipeline, requests) in [(1, 200_000), (16, 2_000_000), (64, 4_000_000)] {
            let requests = run.scaled(requests);
            let arguments = [
                format!(
                    "--target 127.0.0.1:{port} --read-ratio 1 --keys {keys} --requests {requests} --json -"
                ),
                format!("-h 127.0.0.1 -p {port} -t get -r {keys} -d 64 -n {requests} --csv"),
            ];
            let name = format!("{}, pipeline {pipeline}", peer.name);
            run.by_names([Heading::new(&name, CPU), Heading::new(&name, "operations/s")], &names, |side| {
                let line =
                    [pinned(cores.load), vec![programs[side].clone()], words(&arguments[side])].concat();
                let mut command = Command::new(&line[0]);
                command.args(&line[1..]).args(["-P", &pipeline.to_string()]);
                let (output, cpu_ns) = Program::start(command)?.finish()?;
                Ok([cpu_ns as f64 / 1e3 / requests as f64, rate(&output).ok_or("it has printed no rate")?])
            })?;
        }
    }
    Ok(())
}

/// The operations a second in the output of either generator.
fn rate(output: &str) -> Option<f64> {
    match output.split_once("\"GET\",\"") {
        Some((_, behind)) => behind.split('"').next()?.parse().ok(),
        None => Some(serde_json::from_str::<Report>(output).ok()?.measured?.operations_per_second),
    }
}
