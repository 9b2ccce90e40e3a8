//! Starts or examines the servers of a case, and runs its load on them.
//!
//! Invariant: nothing is started before a case runs, and only the servers of one case exist at a time. A server that
//! runs already gets no write before it has been examined. If there are several cores, the generator has the last one
//! for each of its threads, and the servers that the bench starts share the others, but at least one.

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use super::Server;
use crate::load::sampled::{self, Examined, Work};
use crate::readable::count;
use crate::report::{Part, Phase};
use crate::servers::{Servers, Setup, Software};

/// Canaries are the keys by which a loss is noticed, if the misses of a work say nothing about it. No work touches
/// them, their prefix is the generator's own, and they expire long after the bench.
const SET_CANARIES: [&str; 1] = ["--preload-command=SET annulus-load:canary:{key} {value} EX 86400"];
const GET_CANARIES: [&str; 2] = ["--command=GET annulus-load:canary:{key}", "--requests=512"];

/// Servers that hold the keys of a work.
struct Prepared {
    server: Server,
    preload: Option<Vec<String>>,
    /// The options with which the generator reaches them, and writes without a further examination.
    target: Vec<String>,
    /// The number of keys that the samples have inserted.
    inserted: u64,
    has_canaries: bool,
    /// Dropping these ends the processes, or leaves the receipt for the next examination.
    started: Option<Servers>,
    _examined: Option<Examined>,
}

/// The servers that are in use, and the cores.
pub(super) struct Testbed {
    prepared: Option<Prepared>,
    /// The cores of this thread before the bench.
    cores: CpuSet,
}

impl Testbed {
    pub(super) fn new() -> Self {
        Self { prepared: None, cores: sched_getaffinity(None).expect("a thread may read its own cores") }
    }

    /// Ends the use of the servers, so that the next case finds none of their keys.
    pub(super) fn clear(&mut self) {
        self.prepared = None;
        use_cores(&self.cores);
    }

    /// The last lines of the logs of the servers, if the bench has started them.
    pub(super) fn logs(&self) -> Option<String> {
        Some(self.prepared.as_ref()?.started.as_ref()?.logs())
    }

    /// Makes the servers ready for a work. Those of the last case are kept if they are the same, with the same keys.
    pub(super) fn prepare(&mut self, server: &Server, work: &Work) -> Result<(), String> {
        // An examination holds for one work only.
        let is_ours = matches!(server, Server::Started { .. });
        if is_ours
            && self.prepared.as_ref().is_some_and(|it| it.server == *server && it.preload == work.preload)
        {
            return Ok(());
        }
        self.clear();
        let (server_cores, generator_cores) = divided(&self.cores, work.threads);
        let (target, started, examined) = match server {
            Server::Started { setup, commands } => {
                // New processes and threads inherit the cores of this thread.
                use_cores(&server_cores);
                let servers = start(setup, commands)?;
                (servers.load_arguments(0), Some(servers), None)
            }
            Server::Running(options) => {
                let examined = Examined::new(options, work)?;
                (examined.options(), None, Some(examined))
            }
        };
        use_cores(&generator_cores);
        let prepared = Prepared {
            server: server.clone(),
            preload: work.preload.clone(),
            target,
            inserted: 0,
            has_canaries: false,
            started,
            _examined: examined,
        };
        self.prepared.insert(prepared).preload(work)
    }

    /// Sends the prepared servers so many operations of a work, with further options. A wrong reply is an error.
    pub(super) fn run(&mut self, work: &Work, operations: u64, options: &[String]) -> Result<Phase, String> {
        let prepared = self.prepared.as_mut().expect("the case was prepared");
        // The keys of the last run may still be in the processor's cache, and those that it has inserted exist.
        let keys = work.keys + prepared.inserted;
        let own = [format!("--requests={operations}"), format!("--keys={keys}"), another_seed()];
        let phase = sampled::run(&[&prepared.target, &work.options, options, &own].concat())?;
        let phase = phase.filter(|phase| phase.operations == operations).ok_or("the run has ended early")?;
        prepared.inserted += work.inserted(&phase);
        let is_loss = |part: &&Part| part.misses > 0 && !work.may_miss.contains(&part.name);
        if let Some(part) = phase.by_operation.iter().find(is_loss) {
            let [misses, all] = [part.misses, part.operations].map(count);
            return Err(format!(
                "keys are lost: {misses} of {all} operations called {:?} missed a preloaded key",
                part.name
            ));
        }
        prepared.check_canaries(work)?;
        Ok(phase)
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Prepared {
    fn preload(&mut self, work: &Work) -> Result<(), String> {
        let Some(options) = &work.preload else { return Ok(()) };
        let mut all = [&self.target[..], &["--preload-only".to_owned()]].concat();
        if matches!(&self.server, Server::Started { setup, .. } if is_cluster(setup)) {
            // A read at the level `one` must find its key on each replica.
            all.push("--level=all".to_owned());
        }
        if work.needs_canaries {
            match sampled::run(&[&all[..], &of_canaries(work, &SET_CANARIES)].concat()) {
                Ok(_) => self.has_canaries = true,
                Err(reason) if reason.contains("NOPERM") => {
                    eprintln!(
                        "\nnote: this user may not write annulus-load:*, so lost keys may go unnoticed"
                    );
                }
                Err(reason) => return Err(reason),
            }
        }
        sampled::run(&[&all[..], options].concat()).map(drop)
    }

    fn check_canaries(&self, work: &Work) -> Result<(), String> {
        if !self.has_canaries {
            return Ok(());
        }
        match sampled::run(&[&self.target[..], &of_canaries(work, &GET_CANARIES)].concat())? {
            Some(Phase { misses: 0, .. }) => Ok(()),
            _ => Err(
                "keys are lost: some that were set with the preload, and that no command removes, are gone"
                    .into(),
            ),
        }
    }
}

/// The options of a run with these `own` ones on the canaries, which are in the database of the work.
fn of_canaries(work: &Work, own: &[&str]) -> Vec<String> {
    let database = work.options.iter().map(String::as_str).filter(|option| option.starts_with("--database="));
    let all = own.iter().copied().chain(database).chain(["--keys=256", "--reply-timeout=30s"]);
    all.map(str::to_owned).chain([another_seed()]).collect()
}

fn another_seed() -> String {
    format!("--seed={}", fastrand::u32(..))
}

fn is_cluster(setup: &Setup) -> bool {
    setup.software == Software::Annulus && setup.count > 1
}

fn start(setup: &Setup, commands: &[Vec<String>]) -> Result<Servers, String> {
    const TIMEOUT: &str = "--operation-timeout-ms";
    let mut setup = setup.clone();
    if is_cluster(&setup) && !setup.options.iter().any(|option| option.starts_with(TIMEOUT)) {
        // A slow disk or a busy machine is to be measured, and not to cause errors.
        setup = setup.with(&[TIMEOUT, "8000"]);
    }
    let servers = setup.start().map_err(|error| error.to_string())?;
    for command in commands {
        let words = Vec::from_iter(command.iter().map(String::as_str));
        servers.ask(0, &words).map_err(|error| format!("{}: {error}", words.join(" ")))?;
    }
    Ok(servers)
}

/// The cores of the servers, and those of a generator with so many threads.
fn divided(cores: &CpuSet, threads: usize) -> (CpuSet, CpuSet) {
    let mut of_servers = *cores;
    let mut of_generator = CpuSet::new();
    let taken = threads.min(cores.count() as usize - 1);
    for core in (0..CpuSet::MAX_CPU).rev().filter(|core| cores.is_set(*core)).take(taken) {
        of_servers.unset(core);
        of_generator.set(core);
    }
    (of_servers, if taken == 0 { *cores } else { of_generator })
}

fn use_cores(cores: &CpuSet) {
    sched_setaffinity(None, cores).expect("this thread has had these cores");
}
