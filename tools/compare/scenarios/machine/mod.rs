//! The scenarios of `annulus-compare machine`: a node and a mirror beside the peers that are installed. Rings
//! get the same shapes of requests.
//!
//! Invariant: they need no program but the servers, and start every server that they load. A figure that the generator
//! or the machine has limited in most rounds is named as such.

pub(super) mod low_latency;
pub(super) mod shapes;
pub(super) mod tails;

use annulus_protocol::message::topology::ClusterLayout;
use annulus_tools::load::{Background, words};
use annulus_tools::report::Phase;
use annulus_tools::servers::{Setup, Software};

use super::findings::{Curve, Heading, Limit};
use super::load::fill_queue;
use super::rows::CPU;
use super::tables::{KEYS, timed};
use super::{Run, Started};
use crate::Fallible;

/// The share of its cores above which a closed loop is limited by them.
const BUSY: f64 = 0.9;

/// A layout and its number of nodes. More than one stand beside a primary with two asynchronous replicas.
pub(super) type Deployment = (ClusterLayout, usize);
pub(super) const NODE: Deployment = (ClusterLayout::Ring, 1);
pub(super) const MIRROR: Deployment = (ClusterLayout::Mirror, 3);

/// The name of each server, and what each round has measured of it.
type Phases = Vec<(String, Vec<Phase>)>;

/// What has limited a phase, if that is not the server.
type Limiting<'a> = &'a dyn Fn(&Phase) -> Option<&'static str>;

pub(super) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

impl Started {
    /// Runs a load against the server with this number.
    pub(super) fn measure(&self, server: usize, options: &str) -> Fallible<Phase> {
        let protocol = if self.peer.software == Software::Memcached { "--protocol=memcached" } else { "" };
        let arguments = [self.servers.load_arguments(server), words(protocol), words(options)].concat();
        let report = Background::start(arguments).report()?;
        Ok(report.measured.or(report.preload).ok_or("nothing was measured")?)
    }
}

impl Run<'_> {
    /// Starts these servers of each subject, and writes the keys of the loads.
    fn start_with_keys(&mut self, (layout, nodes): Deployment, workers: usize) -> Fallible<Vec<Started>> {
        let started = self.start(nodes, |setup| Setup { layout, workers, ..setup })?;
        let preload = format!("--preload-only -P 64 --keys {}", self.scaled(KEYS));
        started.iter().try_for_each(|subject| subject.measure(0, &preload).map(drop))?;
        Ok(started)
    }

    /// The options of a load on those keys that lasts so long.
    pub(super) fn lasting(&self, ms: u64) -> String {
        format!("--keys {} {}", self.scaled(KEYS), timed(self, ms))
    }

    /// Measures the servers in turns.
    fn phases(
        &self,
        what: &str,
        started: &[&Started],
        measure: impl Fn(&Started) -> Fallible<Phase>,
    ) -> Fallible<Phases> {
        let names: Vec<String> = started.iter().map(|it| it.peer.name.clone()).collect();
        let measured = self.turns(what, &names, |subject| measure(started[subject]))?;
        Ok(names.into_iter().zip(measured).collect())
    }

    /// Records a `figure` of each phase as a row.
    fn record_phases(
        &mut self,
        heading: Heading,
        phases: &Phases,
        figure: impl Fn(&Phase) -> Option<f64>,
        limit: Limiting<'_>,
    ) {
        for (server, rounds) in phases.iter().filter(|_| self.wants(&heading.name)).collect::<Vec<_>>() {
            let limits: Vec<_> = rounds.iter().filter_map(limit).collect();
            if 2 * limits.len() > rounds.len() {
                self.findings.limits.push(Limit {
                    row: heading.name.clone(),
                    server: server.clone(),
                    by: limits[0],
                });
            }
        }
        let figures = |rounds: &[Phase]| rounds.iter().map(|it| figure(it).unwrap_or(f64::NAN)).collect();
        self.record(heading, phases.iter().map(|(name, rounds)| (name.clone(), figures(rounds))).collect());
    }
}

/// The throughput from one worker to all cores.
pub(super) fn workers(run: &mut Run<'_>) -> Fallible<()> {
    let (cores, threads) = (cores(), cores().div_ceil(2));
    let limit = |phase: &Phase| {
        let busy = |cpu_us: f64| cpu_us * phase.operations_per_second / 1e6;
        let generator = busy(phase.generator_cpu_us_per_operation);
        let is_full = generator + busy(phase.server_cpu_us_per_operation?) >= BUSY * cores as f64;
        if is_full {
            Some("the machine")
        } else {
            (generator >= BUSY * threads as f64).then_some("the generator")
        }
    };
    let load =
        format!("-P 16 --threads {threads} --connections {} {}", 50.max(8 * threads), run.lasting(600));
    for workers in (0..).map(|power| 1 << power).take_while(|workers| *workers < cores).chain([cores]) {
        let mut heading = Heading::new(format!("{workers} of {cores} cores"), "requests a second");
        heading.curve = Some(Curve {
            name: "Throughput at pipeline 16",
            unit: "workers or I/O threads",
            at: workers as f64,
        });
        if run.wants(&heading.name) {
            let started = run.start_with_keys(NODE, workers)?;
            let phases = run.phases(&heading.name, &Vec::from_iter(&started), |it| it.measure(0, &load))?;
            run.record_phases(heading, &phases, |phase| Some(phase.operations_per_second), &limit);
        }
    }
    Ok(())
}

/// What a second worker costs.
pub(super) fn second_worker(run: &mut Run<'_>) -> Fallible<()> {
    let start = |(name, workers): (&str, usize)| -> Fallible<Started> {
        let mut peer = run.subjects[0].clone();
        peer.name = name.into();
        Ok(Started { servers: Setup { workers, ..peer.setup(1) }.start()?, peer })
    };
    let started = [start(("two workers", 2))?, start(("one worker", 1))?];
    started.iter().try_for_each(|subject| fill_queue(&subject.servers))?;
    for (name, options, goal) in [
        ("SET and GET of random keys", "--read-ratio 0.5", 1.15),
        ("one queue", "--command 'LPUSH key:queue {value} ; RPOP key:queue'", 1.5),
    ] {
        let heading = Heading::new(name, CPU).judged([goal, 1.0]);
        if run.wants(&heading.name) {
            let load = format!("-P 16 {options} {}", run.lasting(300));
            let phases = run.phases(&heading.name, &Vec::from_iter(&started), |it| it.measure(0, &load))?;
            run.record_phases(heading, &phases, |phase| phase.server_cpu_us_per_operation, &|_| None);
        }
    }
    Ok(())
}
