//! Measures servers under load: their throughput, their CPU time for an operation, and their latency.
//!
//! A run of the generator opens its connections anew, which takes as long as thousands of operations. Criterion would
//! count that time when it plans its samples, and make them far too short. So an iteration is a [`SLICE`] of load
//! here, and its value is the mean cost of the operations in it.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use super::harness::{Failures, Group, Label, Routine, Sampling, attempt};
use super::standings::{Samples, Standings};
use super::testbed::Testbed;
use super::{Harness, Iteration, Server, Work, measures};
use crate::interrupt;
use crate::load::sampled::{RunFile, Unusable};
use crate::readable::printable;
use crate::report::Phase;

/// The time for which the load of one iteration runs.
const SLICE: Duration = Duration::from_millis(25);
/// The fewest requests of an iteration in an open loop. With fewer, its p99 would be its slowest request.
const OPEN_REQUESTS_MIN: u64 = 200;

/// With these settings, a figure of a case takes about a second.
const SAMPLING: Sampling =
    Sampling { warm_up: SLICE.saturating_mul(3), time: SLICE.saturating_mul(23), noise: 0.05, is_flat: true };

/// One work on one kind of servers.
pub struct Case {
    /// The name of the servers.
    pub servers: String,
    /// What follows that name in the line of the plot, if the same servers have several lines.
    pub variant: String,
    /// The place on that line.
    pub parameter: Option<String>,
    /// The servers.
    pub server: Server,
    /// What they are sent.
    pub work: Work,
    /// What the wall time of a closed loop stands for. Without it, only the open loop of the work is measured.
    pub iteration: Option<Iteration>,
}

#[derive(Clone, Copy)]
enum Figure {
    Throughput(Iteration),
    ServerCpu,
    /// The rate of the open loop.
    P99(f64),
}

/// A bench of servers under load.
pub struct LoadBench {
    harness: Harness,
    testbed: Testbed,
    standings: Standings,
    failures: Failures,
}

impl LoadBench {
    /// Takes over Ctrl-C, so that the servers and their files are removed after it.
    #[must_use]
    pub fn new(harness: Harness) -> Self {
        interrupt::install().expect("a process may handle signals");
        Self {
            harness,
            testbed: Testbed::new(),
            standings: Standings::default(),
            failures: Failures::default(),
        }
    }

    /// Measures the cases in the groups `throughput/NAME`, `server_cpu/NAME` and `p99/NAME`.
    pub fn compare(&mut self, name: &str, cases: &[Case]) {
        let Self { harness, testbed, standings, failures } = self;
        let group = |figure: &str| format!("{figure}/{name}").trim_end_matches('/').to_owned();
        // At a low rate, the iterations of an open loop take longer than a slice.
        let rates = cases.iter().filter_map(|case| case.work.rate);
        let slices =
            rates.map(|rate| open_requests(rate) as f64 / rate / SLICE.as_secs_f64()).fold(1.0, f64::max);
        let open = Sampling { time: SAMPLING.time.mul_f64(slices), ..SAMPLING };
        // The groups are open together, so that servers are started once for all three.
        harness.group(&group("throughput"), &SAMPLING, |throughput| {
            harness.group(&group("server_cpu"), &SAMPLING, |server_cpu| {
                harness.group(&group("p99"), &open, |p99| {
                    for case in cases {
                        let row = [name, case.parameter.as_deref().unwrap_or_default()].join("/");
                        let row = row.trim_matches('/').to_owned() + &case.variant;
                        match Sampler::measure(testbed, case, throughput, server_cpu, p99) {
                            Ok(samples) => standings.add(row, &case.servers, samples),
                            Err(reason) => {
                                let logs = testbed.logs().filter(|_| interrupt::check().is_ok());
                                logs.iter()
                                    .flat_map(|it| it.lines())
                                    .for_each(|it| eprintln!("{}", printable(it)));
                                testbed.clear();
                                failures.add(&format!("{row} on {}", case.servers), &reason);
                            }
                        }
                    }
                });
            });
        });
    }

    /// Measures each run file at `path` on each peer, as [`run_files`](super::run_files) does.
    ///
    /// # Errors
    /// A line that says which file or peer cannot be used. Nothing was started or sent then.
    pub fn run_files(&mut self, path: &Path, peers: &[&str]) -> Result<(), String> {
        let servers = servers_of(peers)?;
        for (name, work) in works_at(path)? {
            let case = |(servers, server): &(String, Server)| Case {
                servers: printable(servers),
                variant: String::new(),
                parameter: None,
                server: server.clone(),
                work: work.clone(),
                iteration: Some(Iteration::Operations(1)),
            };
            self.compare(&format!("runs/{name}"), &Vec::from_iter(servers.iter().map(case)));
            self.testbed.clear();
        }
        Ok(())
    }

    /// A line for each case that has failed so far.
    #[must_use]
    pub fn failures(&self) -> &[String] {
        &self.failures.0
    }

    /// Stops the servers, prints the table of results, and returns the exit code.
    pub fn finish(mut self) -> ExitCode {
        self.testbed.clear();
        if measures() {
            print!("{}", self.standings.text());
        }
        self.failures.conclude()
    }
}

/// The number of requests in an iteration of an open loop.
fn open_requests(rate: f64) -> u64 {
    ((rate * SLICE.as_secs_f64()) as u64).max(OPEN_REQUESTS_MIN)
}

fn servers_of(peers: &[&str]) -> Result<Vec<(String, Server)>, String> {
    // A peer is called by its place, because its text may hold a password.
    let parse = |(place, peer): (usize, &&str)| {
        Server::named(peer).map_err(|reason| format!("peer {place}: {reason}"))
    };
    let servers = (1..).zip(peers).map(parse).collect::<Result<Vec<_>, _>>()?;
    let mut names = HashSet::new();
    match servers.iter().find(|(name, _)| !names.insert(name)) {
        Some((name, _)) => {
            Err(format!("two peers are called {name}; give one another name, as in other={name}"))
        }
        None if servers.is_empty() => Err("there is no peer to measure".to_owned()),
        None => Ok(servers),
    }
}

/// The works of the run files at `path`, with their names. Prints what is left out of them.
fn works_at(path: &Path) -> Result<Vec<(String, Work)>, String> {
    let mut works = Vec::new();
    for file in files_at(path)? {
        let note = |text: String| eprintln!("{}", printable(&format!("{}: {text}", file.display())));
        match RunFile::read(&file) {
            Ok(RunFile { work, left_out }) => {
                if !left_out.is_empty() {
                    note(format!("a bench leaves out {}", left_out.join(", ")));
                }
                works.push((printable(&file.file_stem().unwrap_or_default().to_string_lossy()), work));
            }
            Err(Unusable::Indivisible(option)) => {
                note(format!(
                    "NOT MEASURED: a run with {option} cannot be cut into samples; give it to annulus-load"
                ));
            }
            Err(Unusable::Wrong(reason)) => return Err(reason),
        }
    }
    if works.is_empty() {
        return Err(format!("{} has no run file (*.toml) that a bench can measure", path.display()));
    }
    Ok(works)
}

fn files_at(path: &Path) -> Result<Vec<PathBuf>, String> {
    if path.is_file() {
        return Ok(vec![path.to_owned()]);
    }
    let listed = fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files: Vec<PathBuf> = listed.map_err(|error| {
        format!(
            "cannot read {}: {error}",
            std::path::absolute(path).unwrap_or_else(|_| path.into()).display()
        )
    })?;
    // Editors keep hidden files beside those that are open.
    let is_hidden =
        |file: &Path| file.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    files
        .retain(|file| file.extension().is_some_and(|it| it == "toml") && !is_hidden(file) && !file.is_dir());
    files.sort();
    Ok(files)
}

/// Takes the samples of one case.
struct Sampler<'a> {
    testbed: &'a mut Testbed,
    case: &'a Case,
    samples: Samples,
    is_prepared: bool,
    figure: Figure,
}

impl Sampler<'_> {
    /// Measures each figure of a case in its group, until one fails.
    fn measure(
        testbed: &mut Testbed,
        case: &Case,
        throughput: &mut Group<'_>,
        server_cpu: &mut Group<'_>,
        p99: &mut Group<'_>,
    ) -> Result<Samples, String> {
        let samples = Samples::default();
        let mut sampler = Sampler { testbed, case, samples, is_prepared: false, figure: Figure::ServerCpu };
        let line = format!("{}{}", case.servers, case.variant);
        let mut measure = |group: &mut Group<'_>, figure, iteration| {
            sampler.figure = figure;
            attempt(
                group,
                &Label { line: &line, parameter: case.parameter.as_deref(), iteration },
                &mut sampler,
            )
        };
        if let Some(iteration) = case.iteration {
            measure(throughput, Figure::Throughput(iteration), Some(iteration))?;
            if case.server.has_cpu_time() {
                measure(server_cpu, Figure::ServerCpu, None)?;
            }
        }
        if let Some(rate) = case.work.rate {
            measure(p99, Figure::P99(rate), None)?;
        }
        Ok(sampler.samples)
    }

    /// Sends so many operations in a closed loop, but at least those that the work needs.
    fn closed_loop(&mut self, operations: u64) -> Result<Phase, String> {
        let work = &self.case.work;
        let phase = self.testbed.run(work, operations.max(work.operations_min), &[])?;
        self.samples.add_closed(&phase);
        Ok(phase)
    }

    /// The same for the time of so many slices, if an operation takes as long as in the last run.
    fn slices(&mut self, slices: u64) -> Result<Phase, String> {
        let last_us = self.samples.wall_us.last().expect("the case was prepared");
        let operations = SLICE.as_secs_f64() * 1e6 * slices as f64 / last_us;
        self.closed_loop(if measures() { operations as u64 } else { 0 })
    }
}

impl Routine for Sampler<'_> {
    fn prepare(&mut self) -> Result<(), String> {
        if !std::mem::replace(&mut self.is_prepared, true) {
            self.testbed.prepare(&self.case.server, &self.case.work)?;
        }
        if self.samples.wall_us.is_empty() && !matches!(self.figure, Figure::P99(_)) {
            self.closed_loop(0)?;
        }
        Ok(())
    }

    fn time(&mut self, slices: u64) -> Result<Duration, String> {
        let microseconds = match self.figure {
            Figure::Throughput(iteration) => {
                let phase = self.slices(slices)?;
                let operations = if let Iteration::Operations(count) = iteration { count } else { 1 };
                phase.duration_ms * 1e3 * operations as f64 / phase.operations as f64
            }
            Figure::ServerCpu => {
                let read = self.slices(slices)?.server_cpu_us_per_operation;
                read.filter(|time| *time > 0.0)
                    .ok_or("the processes of --server-pid have taken no CPU time")?
            }
            Figure::P99(rate) => {
                let work = &self.case.work;
                let requests = open_requests(rate) * slices;
                let options = [&work.open_options[..], &[format!("--rate={rate}")]].concat();
                let phase = self.testbed.run(work, requests, &options)?;
                self.samples.add_open(&phase);
                phase.latency_us.p99
            }
        };
        Ok(Duration::from_secs_f64(microseconds * slices as f64 / 1e6))
    }
}
