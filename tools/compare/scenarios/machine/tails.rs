//! The slowest requests of a node and of a mirror: by the rate, under disturbances, and when the primary changes.
//!
//! Invariant: every latency comes from an open loop, at a share of the highest rate of the first peer. The servers
//! have half of the cores. A mirror gets only writes, and its peer waits for one replica.

use std::fs;

use annulus_tools::load::{Background, words};
use annulus_tools::report::Phase;
use annulus_tools::servers::Software;
use annulus_tools::{interrupt, readable};
use std::time::Duration;

use super::{MIRROR, NODE, cores};
use crate::Fallible;
use crate::scenarios::findings::{Curve, Heading};
use crate::scenarios::tables::KEYS;
use crate::scenarios::{Run, Started};

pub(in crate::scenarios) const LONGEST_WAIT: &str = "us of the longest wait";
const SHARES: [f64; 4] = [0.1, 1.0 / 3.0, 0.6, 0.8];
const DISTURBANCES: &str = include_str!("../../../runs/disturbances.toml");
/// Those that follow them, and are only for servers of our own.
const HARMFUL: &str = r#"
[[disturb]]
name = "lowering the memory limit to 48 MB"
send = "CONFIG SET maxmemory-policy allkeys-lru ; CONFIG SET maxmemory 48mb"
lasts = "500ms"
[[disturb]]
name = "100,000 SETs that evict keys"
load = "--mix set=1 --first-key 1M --value-bytes 500 --requests 100k --connections 1 -P 100"
[[disturb]]
name = "FLUSHALL ASYNC"
send = "FLUSHALL ASYNC"
lasts = "300ms"
"#;

/// The servers of one layout, with their load.
struct Loaded {
    name: &'static str,
    started: Vec<Started>,
    /// The highest rate of the first peer, or without one that of Annulus.
    highest: f64,
}

fn mix(subject: &Started) -> &'static str {
    if subject.servers.count() > 1 { subject.safe_writes() } else { "--read-ratio 0.9" }
}

fn lateness(phase: &Phase) -> Option<&'static str> {
    phase.discredited().contains(&"p99.9").then_some("the generator")
}

impl Loaded {
    fn start(run: &mut Run<'_>, is_mirror: bool) -> Fallible<Self> {
        let started = run.start_with_keys(if is_mirror { MIRROR } else { NODE }, cores().div_ceil(2))?;
        let peer = started.get(1).unwrap_or(&started[0]);
        let highest = peer.measure(0, &format!("{} {}", mix(peer), run.lasting(1500)))?.operations_per_second;
        let name = if is_mirror { "a mirror's writes" } else { "a node" };
        let rate = readable::rate(highest);
        let peer = &peer.peer.name;
        run.findings.note(format!(
            "the rates of {name} are shares of {rate}, which {peer} reaches without pipelines"
        ));
        Ok(Self { name, started, highest })
    }

    fn rate(&self, share: f64) -> f64 {
        (self.highest * share).ceil()
    }
}

pub(in crate::scenarios) fn by_rate(run: &mut Run<'_>) -> Fallible<()> {
    for (is_mirror, curve) in [(false, "p99.9 of a node"), (true, "p99.9 of a mirror's writes")] {
        let loaded = Loaded::start(run, is_mirror)?;
        for share in SHARES {
            let mut heading = Heading::new(format!("{curve} at {:.0}%", 100.0 * share), "us");
            heading.curve = Some(Curve { name: curve, unit: "requests a second", at: loaded.rate(share) });
            if run.wants(&heading.name) {
                let load = format!("--rate {} --arrivals poisson {}", loaded.rate(share), run.lasting(1200));
                let measure = |it: &Started| it.measure(0, &format!("{} {load}", mix(it)));
                let phases = run.phases(&heading.name, &Vec::from_iter(&loaded.started), measure)?;
                run.record_phases(heading, &phases, |phase| phase.latency_us.at("p99.9"), &lateness);
            }
        }
    }
    Ok(())
}

pub(in crate::scenarios) fn disturbed(run: &mut Run<'_>, is_mirror: bool) -> Fallible<()> {
    run.subjects.retain(|it| matches!(it.software, Software::Annulus | Software::Redis));
    // Further peers would take minutes.
    run.subjects.truncate(2);
    let mut loaded = Loaded::start(run, is_mirror)?;
    let rate = loaded.rate(SHARES[1]);
    let keys = run.scaled(KEYS);
    let heading =
        Heading::new("p99.9 of the whole run", "us").judged(if is_mirror { [1.0, 0.5] } else { [0.5, 0.1] });
    let phases = run.phases(loaded.name, &Vec::from_iter(&loaded.started), |subject| {
        let file = subject.servers.directory().join("run.toml");
        fs::write(&file, [DISTURBANCES, HARMFUL].concat())?;
        subject.servers.ask(0, &["CONFIG", "SET", "maxmemory", "4gb", "maxmemory-policy", "noeviction"])?;
        // A server may refuse writes at its lowered limit, which is a result.
        let load = format!("--rate {rate} --keys {keys} --preload --errors-max 100% {}", mix(subject));
        let phase = subject.measure(0, &format!("--config '{}' {load}", file.display()))?;
        let failure =
            phase.disturbances.iter().find_map(|it| Some(format!("{}: {}", it.name, it.failure.as_ref()?)));
        failure.map_or(Ok(phase), |failure| Err(failure.into()))
    })?;
    run.record_phases(heading, &phases, |phase| phase.latency_us.at("p99.9"), &lateness);
    let heading = Heading { goal: Some(0.0), is_absolute: true, ..Heading::new("error replies", "requests") };
    run.record_phases(heading, &phases, |phase| Some(phase.errors as f64), &|_| None);
    for (place, disturbance) in phases[0].1[0].disturbances.iter().enumerate() {
        let heading = Heading::new(&disturbance.name, LONGEST_WAIT);
        run.record_phases(heading, &phases, |it| it.disturbances[place].latency_us.at("max"), &|_| None);
    }
    loaded.started.truncate(1);
    if is_mirror { change_primary(run, &mut loaded.started, rate) } else { Ok(()) }
}

/// The longest time without a reply while the primary hands over, and when it is killed.
fn change_primary(run: &mut Run<'_>, mirror: &mut [Started], rate: f64) -> Fallible<()> {
    for (name, kills) in [("a switch-over of the primary", false), ("kill -9 of the primary", true)] {
        run.in_turns([Heading::new(name, LONGEST_WAIT)], mirror, |Started { servers, .. }| {
            let targets =
                Vec::from_iter((0..servers.count()).map(|node| servers.target(node).to_string())).join(",");
            let length = if kills { "4s" } else { "2s" };
            let load = format!(
                "--target {targets} --primary --keep-going --errors-max 100% --read-ratio 0 --keys 1000"
            );
            let load = Background::start(words(&format!(
                "{load} --rate {rate} --duration {length} --allow-data-loss"
            )));
            interrupt::pause(Duration::from_millis(700))?;
            if kills {
                servers.kill(0)?;
            } else {
                servers.ask(0, &["CLUSTER", "SWITCH-OVER", &servers.name(1)])?;
            }
            let phase = load.report()?.measured.ok_or("nothing was measured")?;
            servers.start_all()?;
            Ok([phase.longest_gap_ms * 1e3])
        })?;
    }
    Ok(())
}
