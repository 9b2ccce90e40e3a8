//! The scenario `tail`: the latency of a node with `--low-latency`, beside its peers and the echo server.
//!
//! Invariant: every latency comes from an open loop at one low rate, and only the servers that are measured run. A
//! standalone server has one core, and the generator another. Each row has the server that its goal refers to first
//! among the peers.

use annulus_core::types::Durability;
use annulus_protocol::message::topology::ClusterLayout;
use annulus_tools::report::Phase;
use annulus_tools::servers::peer::Peer;
use annulus_tools::servers::{Setup, Software, beside_us};
use rustix::process::Signal;

use super::Phases;
use crate::Fallible;
use crate::cores::{Cores, pinned};
use crate::scenarios::findings::Heading;
use crate::scenarios::tables::KEYS;
use crate::scenarios::{Run, Started};

const LOAD: &str = "--rate 20k --connections 8 --threads 1";
/// Nine reads to one write. Some writes add a key, which stays or expires.
const MIX: &str = "--command '90: GET {key}' --command '8: SET {key} {value}' \
    --command '1: SET new:{number:1..1000000000} {value}' \
    --command '1: SET brief:{number:1..1000000000} {value} PX 200'";
/// A mirror shares the cores among more processes.
const MIRROR_LOAD: &str = "--rate 5k --connections 8 --threads 1";

const DEFAULT: &str = "Annulus without --low-latency";
const SLEEPING_ECHO: &str = "echo";
const POLLING_ECHO: &str = "echo that polls";

/// A percentile, the server that it is compared with or else the first peer, and the shares that must and should hold.
const GOALS: [(&str, Option<&str>, [f64; 2]); 5] = [
    ("p50", None, [0.65, 0.6]),
    ("p99", None, [0.65, 0.5]),
    ("p99", Some(SLEEPING_ECHO), [1.0, 0.85]),
    ("p99", Some(POLLING_ECHO), [1.2, 1.05]),
    ("p99.9", Some(POLLING_ECHO), [1.2, 1.05]),
];

pub(in crate::scenarios) fn tail(run: &mut Run<'_>) -> Fallible<()> {
    let asked = run.options.durability;
    if asked.is_none() {
        run.findings.durability =
            "none, but interval for a node that saves, beside Valkey and Redis with appendfsync everysec";
    }
    if asked.is_none_or(|durability| durability == Durability::None) {
        standalone(run, "a node", None)?;
    }
    if asked != Some(Durability::None) {
        standalone(run, "a node that saves", asked.or(Some(Durability::Interval)))?;
    }
    mirror(run)
}

/// The subjects with their further options, and Annulus once more without any.
fn subjects(run: &Run<'_>, options: &'static [&'static str]) -> Vec<(Peer, &'static [&'static str])> {
    let mut default = run.subjects[0].clone();
    default.name = DEFAULT.into();
    let mut subjects =
        Vec::from_iter(run.subjects.iter().cloned().chain([default]).map(|peer| (peer, &[][..])));
    subjects[0].1 = options;
    subjects
}

fn standalone(run: &mut Run<'_>, what: &str, durability: Option<Durability>) -> Fallible<()> {
    if !wants_any(run, what) {
        return Ok(());
    }
    let cores = Cores::choose(|note| run.findings.note(note));
    let mut subjects = subjects(run, &["--low-latency"]);
    subjects.retain(|(peer, _)| durability.is_none() || peer.is_configurable());
    let echo = |name| Peer::new(name, Software::Echo, beside_us("annulus-echo"));
    subjects.extend([(echo(SLEEPING_ECHO), &[][..]), (echo(POLLING_ECHO), &["--spin", "10000"])]);
    subjects.retain(|(peer, _)| {
        let is_missing = peer.software == Software::Echo && !peer.program.is_file();
        if is_missing {
            run.findings.note("NOT MEASURED: annulus-echo is not beside this program".into());
        }
        !is_missing && peer.software != Software::Memcached
    });
    let mut started = Vec::new();
    for (peer, options) in subjects {
        let setup = Setup { durability, under: pinned(cores.server), ..peer.setup(1) };
        let subject = start(run, what, peer, setup.with(options), KEYS)?;
        subject.servers.signal(0, Signal::STOP)?;
        started.push(subject);
    }
    let pin = cores.load.map(|core| format!("--pin {core}")).unwrap_or_default();
    let load = format!("{LOAD} {MIX} {pin} {}", run.lasting(2000));
    let phases = run.phases(what, &Vec::from_iter(&started), |subject| {
        subject.servers.signal(0, Signal::CONT)?;
        let phase = subject.measure(0, &load);
        subject.servers.signal(0, Signal::STOP)?;
        phase
    })?;
    record(run, what, &phases);
    Ok(())
}

/// Members that were stopped would choose another primary, so each measurement has new servers.
fn mirror(run: &mut Run<'_>) -> Fallible<()> {
    const WHAT: &str = "a mirror's writes";
    const MIRROR_KEYS: u64 = KEYS / 10;
    if !wants_any(run, WHAT) {
        return Ok(());
    }
    let mut subjects = subjects(run, &["--low-latency", "--machine-share", "{share}"]);
    subjects.retain(|(peer, _)| matches!(peer.software, Software::Annulus | Software::Redis));
    let mut phases: Phases = subjects.iter().map(|(peer, _)| (peer.name.clone(), Vec::new())).collect();
    let load = format!("{MIRROR_LOAD} --keys {} {}", run.scaled(MIRROR_KEYS), super::timed(run, 2000));
    for round in 0..run.rounds {
        for place in (0..subjects.len()).map(|place| (place + round) % subjects.len()) {
            let (peer, options) = &subjects[place];
            let setup = Setup { layout: ClusterLayout::Mirror, ..peer.setup(3) }.with(options);
            let subject = start(run, WHAT, peer.clone(), setup, MIRROR_KEYS)?;
            // A new replica of Redis may get its first write only a second after it has come online.
            subject.measure(0, &format!("{} --keys 1 --requests 100", subject.safe_writes()))?;
            phases[place].1.push(subject.measure(0, &format!("{} {load}", subject.safe_writes()))?);
        }
    }
    record(run, WHAT, &phases);
    Ok(())
}

/// Starts the servers of a subject with so many keys, and notes what `--low-latency` has left out.
fn start(run: &mut Run<'_>, what: &str, peer: Peer, setup: Setup, keys: u64) -> Fallible<Started> {
    let subject = Started { peer, servers: setup.start()? };
    if subject.peer.software != Software::Echo {
        subject.measure(0, &format!("--preload-only -P 64 --keys {}", run.scaled(keys)))?;
    }
    if subject.is_annulus() {
        let info = subject.servers.ask(0, &["INFO", "server"])?;
        let left_out = info.lines().find_map(|line| line.strip_prefix("low_latency_left_out:"));
        if let Some(measures) = left_out.filter(|measures| *measures != "none") {
            run.findings.note(format!("{what}: --low-latency has left out {measures}"));
        }
    }
    Ok(subject)
}

fn row_name(what: &str, percentile: &str, peer: Option<&str>) -> String {
    format!("{what}: {percentile}{}", peer.map(|name| format!(", judged by {name}")).unwrap_or_default())
}

fn wants_any(run: &Run<'_>, what: &str) -> bool {
    let rows = GOALS.iter().map(|(percentile, peer, _)| row_name(what, percentile, *peer));
    rows.chain([row_name(what, "CPU time", None)]).any(|name| run.wants(&name))
}

fn record(run: &mut Run<'_>, what: &str, phases: &Phases) {
    let has_peer = phases.get(1).is_some_and(|(name, _)| name != DEFAULT);
    for (percentile, peer, goal) in GOALS {
        let place = peer.map_or(Some(1), |peer| phases.iter().position(|(name, _)| name == peer));
        let Some(place) = place else { continue };
        let mut ordered = phases.clone();
        ordered[1..=place].rotate_right(1);
        let label = row_name(what, percentile, None);
        let heading = Heading { label, ..Heading::new(row_name(what, percentile, peer), "us") };
        let heading = if peer.is_some() || has_peer { heading.judged(goal) } else { heading };
        let lateness = |phase: &Phase| phase.discredited().contains(&percentile).then_some("the generator");
        run.record_phases(heading, &ordered, |phase| phase.latency_us.at(percentile), &lateness);
    }
    let heading = Heading::new(row_name(what, "CPU time", None), "% of a core");
    let busy = |phase: &Phase| Some(phase.server_cpu_us_per_operation? * phase.operations_per_second / 1e4);
    run.record_phases(heading, phases, busy, &|_| None);
}
