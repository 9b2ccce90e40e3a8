//! The scenarios that count all instructions of nodes in user space under a load of 50 connections.
//!
//! What a node does by the clock counts too, so a busy machine raises the figures. The gate therefore has a count of
//! its own, in [`instructions`](crate::instructions).
//!
//! Invariant: a figure is the difference of two totals around a load, so that the start of a node does not count.

use std::fs;
use std::process::Command;

use annulus_tools::load::words;
use annulus_tools::servers::{Servers, Setup, Software};

use super::findings::Heading;
use super::load::{Program, begin, generate};
use super::{Run, Started, needed};
use crate::Fallible;

/// Nodes are some fifty times as slow under callgrind.
const PATIENT: &str = "--reply-timeout 60s";

fn start(run: &mut Run<'_>, nodes: usize) -> Fallible<Vec<Started>> {
    needed("valgrind")?;
    let under = words("valgrind --tool=callgrind --fair-sched=yes --callgrind-out-file=profile.%p");
    run.start(nodes, |setup| {
        let is_cluster = nodes > 1 && setup.software == Software::Annulus;
        Setup { under: under.clone(), ..setup }.with(if is_cluster {
            &["--operation-timeout-ms", "60000"]
        } else {
            &[]
        })
    })
}

/// Lets the processes end by themselves, so that valgrind removes the pipes through which it was controlled.
fn stop(started: Vec<Started>) {
    for mut subject in started {
        subject.servers.stop();
    }
}

/// The instructions of all processes since the last call.
fn dump(servers: &Servers) -> Fallible<u64> {
    for pid in servers.pids() {
        let mut command = Command::new("callgrind_control");
        command.args(["--dump", &pid.to_string()]);
        Program::start(command)?.finish()?;
    }
    let mut total = 0;
    for file in fs::read_dir(servers.directory())? {
        let file = file?;
        // The file without the number of a dump is written when the process ends.
        if file.file_name().to_string_lossy().strip_prefix("profile.").is_some_and(|rest| rest.contains('.'))
        {
            let text = String::from_utf8_lossy(&fs::read(file.path())?).into_owned();
            let count =
                text.lines().find_map(|line| line.strip_prefix("totals:")).ok_or("a dump has no total")?;
            total += count.trim().parse::<u64>()?;
            fs::remove_file(file.path())?;
        }
    }
    if total == 0 { Err("callgrind has dumped nothing".into()) } else { Ok(total) }
}

fn count(servers: &Servers, load: &str) -> Fallible<[f64; 1]> {
    dump(servers)?;
    let operations = generate(servers, load)?.operations;
    Ok([dump(servers)? as f64 / operations as f64])
}

pub(super) fn standalone(run: &mut Run<'_>) -> Fallible<()> {
    let keys = run.scaled(200_000);
    let requests = run.options.requests.unwrap_or_else(|| run.scaled(200_000));
    let mut started = start(run, 1)?;
    for subject in &started {
        begin(&subject.servers, &format!("--preload-only -P 64 --keys {keys} {PATIENT}")).report()?;
    }
    for protocol in ["resp", "native"] {
        started.retain(|subject| protocol == "resp" || subject.is_annulus());
        for pipeline in [1, 16, 64] {
            let load =
                format!("--protocol {protocol} --keys {keys} -P {pipeline} --requests {requests} {PATIENT}");
            let heading = Heading::new(format!("{protocol}, pipeline {pipeline}"), "instructions");
            run.in_turns([heading], &mut started, |subject| count(&subject.servers, &load))?;
        }
    }
    stop(started);
    Ok(())
}

pub(super) fn cluster(run: &mut Run<'_>) -> Fallible<()> {
    let mut started = start(run, 3)?;
    for pipeline in [1, 16] {
        for (name, operation, requests) in [("SET at quorum", "set", 20_000), ("INCR", "incr", 4_000)] {
            let keys = run.scaled(5000);
            let requests = run.scaled(requests);
            let load =
                format!("--mix {operation}=1 --keys {keys} -P {pipeline} --requests {requests} {PATIENT}");
            let heading = Heading::new(format!("{name}, pipeline {pipeline}"), "instructions");
            run.in_turns([heading], &mut started, |subject| {
                // The first load makes the keys.
                generate(&subject.servers, &load)?;
                count(&subject.servers, &load)
            })?;
        }
    }
    stop(started);
    Ok(())
}
