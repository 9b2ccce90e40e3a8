//! Starts the servers of a case, and runs its load on them.
//!
//! Invariant: nothing is started before a case runs, and only the servers of one case exist at a time. If there are
//! several cores, the generator has the last one, and the servers share the others.

use std::time::Duration;
use std::{env, fs, io, process};

use annulus_tools::servers::{Servers, Setup};
use annulus_tools::{interrupt, load};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use super::cases::{Case, PASSWORD_FILE, SCRIPTS, Shape, USER};
use crate::arguments;

/// The number of keys, unless their values would take more than [`VALUES_BYTES_MAX`].
const KEYS: u64 = 100_000;
const VALUES_BYTES_MAX: u64 = 32 << 20;

/// The exit code that shells use for SIGINT.
const INTERRUPTED: i32 = 130;

/// What one operation has cost on average.
#[derive(Clone, Copy)]
pub(crate) struct Cost {
    pub(crate) wall_ns: f64,
    pub(crate) server_cpu_ns: f64,
}

/// The servers that run, and the cores.
pub(crate) struct Testbed {
    /// The servers, with their shape and the length of their values.
    running: Option<(Servers, (Shape, u64))>,
    /// The words in the options of cases, and what they stand for on these servers.
    words: Vec<(&'static str, String)>,
    server_cores: CpuSet,
    generator_core: CpuSet,
}

impl Testbed {
    pub(crate) fn new() -> Self {
        interrupt::install().expect("a process may handle signals");
        let mut server_cores = sched_getaffinity(None).expect("Linux");
        let mut generator_core = CpuSet::new();
        let last = (0..CpuSet::MAX_CPU).rfind(|core| server_cores.is_set(*core)).expect("this thread runs");
        generator_core.set(last);
        if server_cores.count() > 1 {
            server_cores.unset(last);
        }
        Self { running: None, words: Vec::new(), server_cores, generator_core }
    }

    /// Makes the servers of a case run, with a value for each key.
    pub(crate) fn prepare(&mut self, case: &Case) {
        let wanted = (case.shape, case.value_bytes);
        if self.running.as_ref().is_some_and(|(_, present)| *present == wanted) {
            return;
        }
        self.running = None;
        let Shape { nodes, durability, tls, layout, workers, delay } = case.shape;
        let mut setup = Setup {
            durability,
            tls,
            layout,
            workers,
            delay,
            ..Setup::annulus(env::current_exe().expect("Linux"), nodes)
        };
        if nodes > 1 {
            // A slow disk or a busy machine is to be measured, and not to cause errors.
            setup = setup.with(&["--operation-timeout-ms", "8000"]);
        }
        // New processes and threads inherit the cores of this thread.
        sched_setaffinity(None, &self.server_cores).expect("this process may use these cores");
        let servers = setup.start().unwrap_or_else(|error| self.fail(case, &error));
        sched_setaffinity(None, &self.generator_core).expect("this process may use this core");
        let words = equip(&servers);
        self.running = Some((servers, wanted));
        self.words = words.unwrap_or_else(|error| self.fail(case, &error));
        let level = if nodes > 1 { "--level=all" } else { "--protocol=resp" };
        self.measure(case, &["--preload-only".to_owned(), level.to_owned()]);
    }

    /// Sends the prepared servers of a case this number of operations, but at least enough to fill all pipelines twice.
    pub(crate) fn run(&mut self, case: &Case, operations: u64) -> Cost {
        let operations = operations.max(2 * case.connections * case.pipeline);
        // Another seed, because the keys of the last run may still be in the processor's cache.
        let own = [format!("--requests={operations}"), format!("--seed={}", fastrand::u32(..))];
        let measured = self.measure(case, &[&own[..], &case.options].concat()).measured.expect("it has run");
        assert_eq!((measured.operations, measured.misses), (operations, 0), "operations and misses");
        Cost {
            wall_ns: measured.duration_ms * 1e6 / operations as f64,
            server_cpu_ns: measured.server_cpu_us_per_operation.expect("the processes were named") * 1e3,
        }
    }

    /// Runs a case for about this time, if its operations cost as much as they did `before`.
    pub(crate) fn run_for(&mut self, case: &Case, time: Duration, before: Cost) -> Cost {
        self.run(case, (time.as_nanos() as f64 / before.wall_ns) as u64)
    }

    /// The p99 of an open loop at this rate, which runs for this time.
    pub(crate) fn p99(&mut self, case: &Case, rate: u64, time: Duration) -> Duration {
        let options = [format!("--rate={rate}"), format!("--duration={}ms", time.as_millis())];
        Duration::from_secs_f64(
            self.measure(case, &options).measured.expect("it has run").latency_us.p99 / 1e6,
        )
    }

    fn measure(&mut self, case: &Case, options: &[String]) -> annulus_tools::report::Report {
        let (servers, _) = self.running.as_ref().expect("the case was prepared");
        let Case { connections, pipeline, value_bytes, .. } = case;
        let keys = arguments::size(KEYS).min(VALUES_BYTES_MAX / value_bytes);
        let usual = format!(
            "--connections={connections} --pipeline={pipeline} --keys={keys} --value-bytes={value_bytes} \
             --reply-timeout=30s"
        );
        let targets = servers.load_arguments(0);
        let filled = |option: &String| {
            self.words.iter().fold(option.clone(), |it, (word, meant)| it.replace(word, meant))
        };
        let options: Vec<String> = options.iter().map(filled).collect();
        let all: Vec<&str> =
            targets.iter().chain(&options).map(String::as_str).chain(usual.split(' ')).collect();
        let report = load::measure(&all).unwrap_or_else(|error| self.fail(case, &error));
        interrupt::check().unwrap_or_else(|error| self.fail(case, &error));
        report
    }

    /// Stops the servers and exits: a case with errors has no result.
    fn fail(&mut self, case: &Case, error: &dyn std::error::Error) -> ! {
        let logs = self.running.take().map(|(servers, _)| servers.logs()).unwrap_or_default();
        if interrupt::check().is_err() {
            process::exit(INTERRUPTED);
        }
        eprintln!("\nthe case {}/{} has failed: {error}\n{logs}", case.line, case.parameter);
        process::exit(1);
    }
}

/// Gives new servers the user and the scripts of the cases, and returns what the words for them stand for.
fn equip(servers: &Servers) -> io::Result<Vec<(&'static str, String)>> {
    servers.ask(0, &["ACL", "SETUSER"].into_iter().chain(USER.split(' ')).collect::<Vec<_>>())?;
    // A push and a pop of an empty list cancel out, and nothing would be replicated.
    servers.ask(0, &["LPUSH", "jobs", "first", "second"])?;
    let path = servers.directory().join("password");
    fs::write(&path, USER.split(' ').find_map(|rule| rule.strip_prefix('>')).unwrap_or_default())?;
    let scripts = SCRIPTS.map(|(word, source)| Ok((word, servers.ask(0, &["SCRIPT", "LOAD", source])?)));
    scripts.into_iter().chain([Ok((PASSWORD_FILE, path.display().to_string()))]).collect()
}
