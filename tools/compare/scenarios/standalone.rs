//! The scenarios of one node under nine reads to one write, in which the server and the load each have a core.
//!
//! Invariant: every key is written before it is read, and a note names a server that has missed one.

use std::collections::BTreeSet;

use annulus_tools::servers::peer::Peer;
use annulus_tools::servers::{Setup, Software, beside_us};

use super::Run;
use super::findings::Heading;
use super::rows::CPU;
use super::saving::sync_times;
use crate::Fallible;
use crate::cores::{Cores, pinned};

pub(super) fn plain(run: &mut Run<'_>) -> Fallible<()> {
    mixed(run, 1000, |setup| setup)
}

pub(super) fn over_tls(run: &mut Run<'_>) -> Fallible<()> {
    mixed(run, 1000, |setup| Setup { tls: true, ..setup })
}

/// Adds the echo server, whose CPU time is the cost of the sockets.
pub(super) fn beside_echo(run: &mut Run<'_>) -> Fallible<()> {
    let echo = Peer::new("echo", Software::Echo, beside_us("annulus-echo"));
    if echo.program.is_file() {
        run.add_subject(echo);
    } else {
        run.findings.note("NOT MEASURED: annulus-echo is not beside this program".into());
    }
    mixed(run, 2000, |setup| setup)
}

/// Records the CPU time at each pipeline, from loads of `load_ms` milliseconds.
fn mixed(run: &mut Run<'_>, load_ms: u64, adjust: fn(Setup) -> Setup) -> Fallible<()> {
    if run.subjects[0].durability.is_some() {
        run.findings.note(sync_times()?);
    }
    let cores = Cores::choose(|note| run.findings.note(note));
    let mut started = run.start(1, |setup| Setup { under: pinned(cores.server), ..adjust(setup) })?;
    let pin = cores.load.map(|core| format!("--pin {core}")).unwrap_or_default();
    let keys = format!("--keys {} {pin}", run.scaled(1_000_000));
    for subject in &started {
        subject.measure(0, &format!("--preload-only {keys}"))?;
    }
    let times = format!("--warm-up {}ms --duration {}ms", run.scaled(200), run.scaled(load_ms));
    let mut have_missed = BTreeSet::new();
    for pipeline in [1, 16, 64] {
        let load = format!("--read-ratio 0.9 -P {pipeline} {keys} {times}");
        run.in_turns([Heading::new(format!("pipeline {pipeline}"), CPU)], &mut started, |subject| {
            let phase = subject.measure(0, &load)?;
            if phase.misses > 0 {
                have_missed.insert(subject.peer.name.clone());
            }
            Ok([phase.server_cpu_us_per_operation.unwrap_or(f64::NAN)])
        })?;
    }
    for name in have_missed {
        run.findings.note(format!("{name} missed keys that it was sent"));
    }
    Ok(())
}
