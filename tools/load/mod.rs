//! The load generator: open and closed loops over many connections and several protocols.
//!
//! Reading order: `options` and `settings` define the command line; `mix`, `distribution`, `inserts`,
//! `keys`, `values`, `weighted` and `command` generate requests, `dialect` encodes them, and
//! [`Sending`](crate::Sending), `schedule` and `plan` decide when to send them. `greeting` opens
//! connections, `connection` tracks their requests, and `reconnect` replaces lost ones. A `worker` is a thread
//! with a share of the connections, pinned to one of the `cores`. `pool` runs a `stage` on all workers,
//! `run` defines the stages, `search` chooses rates, and `stop` handles signals. `counters` counts,
//! `collect`, `timeline` and `summary` combine the counters, `process` reads CPU times, `watch` shows the
//! progress, and `environment` records the circumstances. The [`report`](crate::report) is the result, and
//! its `marks` decide the exit code. Its `sections` are written on a `sheet`, for the terminal or for a `page`.
//! `against` compares two servers in one run, and `comparison` compares several results,
//! which `sides` has grouped; `outcomes` judges the replies for both.
//! `parts` divides a run between several machines, and merges their results.
//!
//! `run_file` adds the options of a TOML file, and `ignored` names those without an effect. `rates` describes ramps and
//! bursts, `replay` supplies recorded requests instead of generated ones, and `objective` judges a result. `primary`
//! follows a mirror or Sentinels, and `cluster` the `shards` of a Redis Cluster, for the `locator`; `routes` finds
//! the keys of commands there. `consumers` receive what the load produces. `disturb` does other things to the servers
//! meanwhile, and `verify` checks that they keep what was written. `safety` refuses a run that may destroy data.
//! `record` makes a recording.
//!
//! Invariant: each error is one line on standard error and a non-zero exit code; earlier results are printed
//! nevertheless.

// A load generator measures time, so it may read the clock.
#![allow(clippy::disallowed_methods)]

mod against;
mod background;
mod cluster;
mod collect;
mod command;
mod comparison;
mod connection;
mod consumers;
mod cores;
mod counters;
pub(crate) mod dialect;
mod distribution;
mod disturb;
mod environment;
mod explain;
mod greeting;
mod ignored;
mod inserts;
mod keys;
mod locator;
mod marks;
mod mix;
mod objective;
mod options;
mod outcomes;
mod page;
mod parts;
mod plan;
mod pool;
mod primary;
pub(crate) mod process;
mod protocols;
mod random;
mod rates;
mod reconnect;
mod record;
mod replay;
mod routes;
mod run;
mod run_file;
mod safety;
#[cfg(feature = "bench")]
pub(crate) mod sampled;
mod schedule;
mod search;
mod sections;
mod served;
mod settings;
mod shards;
mod sheet;
mod sides;
mod stage;
mod stop;
mod summary;
mod timeline;
mod values;
mod verify;
mod watch;
mod weighted;
mod worker;

use std::ffi::OsString;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::process::ExitCode;

use crate::report::{Against, Report};
use crate::targets::without_logins;
use clap::{CommandFactory, FromArgMatches, Parser};

pub use crate::load::background::Background;
pub use crate::load::command::words;
use crate::load::options::{Options, OutputOptions, RunOptions, Subcommand};
pub use crate::load::page::figures::{FigurePage, Series};
use crate::load::safety::Refusal;
use crate::load::settings::Settings;
use crate::load::sides::Side;
use crate::load::stop::Stop;
use crate::load::watch::{LogFile, Watch};

/// The command line is invalid, or the run might destroy data.
const WRONG_OPTIONS: u8 = 2;
/// An objective was missed, or an open loop did not reach its rate or was late.
const MISSED: u8 = 3;
/// Connections were lost, with `--keep-going`.
const LOST_CONNECTIONS: u8 = 4;
/// A signal ended the run: the code that shells use for SIGINT.
const INTERRUPTED: u8 = 128 + 2;

/// Runs `annulus-load` with the arguments of this process.
pub fn main() -> ExitCode {
    let mut notices = Vec::new();
    let arguments = match run_file::with_file(Options::command, std::env::args_os().collect(), &mut notices) {
        Ok(arguments) => arguments,
        Err(reason) => return fail(&reason, WRONG_OPTIONS),
    };
    let matches = Options::command().get_matches_from(&arguments);
    let Options { command, run: options } =
        Options::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    match command {
        Some(Subcommand::Compare { results, html, baseline, force }) => {
            return match comparison::compare(&results, baseline.as_deref(), html.as_deref(), force) {
                Ok(faults) => faults.first().map_or(ExitCode::SUCCESS, |fault| fail(fault, MISSED)),
                Err(error) => fail(&error, 1),
            };
        }
        Some(Subcommand::Merge { results, json, html }) => {
            return merge(&results, &OutputOptions { json, html, ..OutputOptions::default() }, &arguments);
        }
        Some(Subcommand::Record(options)) => return record::record(&options),
        None => {}
    }
    let settings = options.settings().map_err(|refused| refused.to_string());
    match settings.and_then(|settings| disturb::check_harmless(&settings).map(|()| settings)) {
        Ok(settings) => {
            notices.extend(ignored::notices(&Options::command(), &matches, &options));
            notices.extend(settings.replay.iter().flat_map(replay::Replay::notices));
            notices.iter().for_each(|notice| eprintln!("annulus-load: {notice}"));
            run(&options, &Settings { arguments: shown(&arguments), ..settings })
        }
        Err(refused) => fail(&refused, WRONG_OPTIONS),
    }
}

/// Why [`measure`] has no result to rely on.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The arguments are invalid, and nothing was sent.
    #[error("{0}")]
    Arguments(String),
    /// The run might destroy data that the generator has not made, and nothing was written.
    #[error("{0}")]
    Refused(String),
    /// The run ended early, or got error replies. The report has what was counted until then.
    #[error("{}", .0.first_failure().unwrap_or_default())]
    Failed(Box<Report>),
    /// A file that the arguments name could not be written.
    #[error("{0}")]
    Unwritable(String),
}

/// Runs a load with the `arguments` of `annulus-load`, and returns its report.
///
/// It prints nothing, takes over no signals and does not ask the servers for their versions. With `--requests` it sends
/// exactly so many, and the `duration_ms` of the measured phase does not include connecting.
///
/// # Errors
/// Those for which `annulus-load` exits with 1 or 2. A missed rate or objective is no error: the report shows it.
pub fn measure(arguments: &[&str]) -> Result<Report, Error> {
    measure_until(arguments, &Stop::default())
}

fn measure_until(arguments: &[&str], stop: &Stop) -> Result<Report, Error> {
    let invalid = |cause: &dyn Display| Error::Arguments(cause.to_string());
    let arguments = ["annulus-load"].iter().chain(arguments).map(OsString::from).collect();
    let arguments =
        run_file::with_file(Options::command, arguments, &mut Vec::new()).map_err(Error::Arguments)?;
    let parsed = Options::try_parse_from(&arguments);
    let Options { command: None, run: options } = parsed.map_err(|error| invalid(&error))? else {
        return Err(invalid(&"only a load can be measured: give no subcommand"));
    };
    let settings = options.settings().map_err(|error| invalid(&error))?;
    let settings = Settings { is_program: false, arguments: shown(&arguments), ..settings };
    let (report, logged) = watched(&settings, &options.output, stop)?;
    write_files(&report, &options.output).and(logged)?;
    if report.first_failure().is_some() { Err(Error::Failed(report.into())) } else { Ok(report) }
}

/// The arguments behind the program's name, as the report shows them.
fn shown(arguments: &[OsString]) -> Vec<String> {
    arguments.iter().skip(1).map(|argument| without_logins(&argument.to_string_lossy())).collect()
}

fn run(options: &RunOptions, settings: &Settings) -> ExitCode {
    let output = &options.output;
    let stop = match Stop::on_signals() {
        Ok(stop) => stop,
        Err(error) => return fail(&format_args!("cannot take over signals: {error}"), 1),
    };
    let reported = watched(settings, output, &stop).and_then(|(report, logged)| {
        write_files(&report, output).and(print(&report, output)).and(logged).map(|()| report)
    });
    match reported {
        Ok(report) => outcome(&report),
        Err(error @ Error::Refused(_)) => fail(&error, WRONG_OPTIONS),
        Err(error) => fail(&error, 1),
    }
}

fn merge(results: &[String], output: &OutputOptions, arguments: &[OsString]) -> ExitCode {
    let is_result = |path: &&String| {
        fs::canonicalize(path)
            .is_ok_and(|file| results.iter().flat_map(fs::canonicalize).any(|it| it == file))
    };
    if let Some(path) = output.json.iter().chain(&output.html).find(is_result) {
        return fail(
            &format_args!("{path} is among the results to merge; write to another file"),
            WRONG_OPTIONS,
        );
    }
    let report = match parts::merge::merge(results, shown(arguments)) {
        Ok(report) => report,
        Err(error) => return fail(&error, 1),
    };
    let written = write_files(&report, output).and(print(&report, output));
    written.map_or_else(|error| fail(&error, 1), |()| outcome(&report))
}

/// Runs the load. Returns its report, and whether its HdrHistogram log was written.
fn watched(
    settings: &Settings,
    output: &OutputOptions,
    stop: &Stop,
) -> Result<(Report, Result<(), Error>), Error> {
    let admitted = match safety::admit(settings, stop) {
        Ok(admitted) => admitted,
        Err(Refusal::Unwelcome(failure)) if let Some(against) = &settings.against => {
            return Ok((against::not_begun(settings, against, stop, &failure), Ok(())));
        }
        Err(failure @ (Refusal::Unwelcome(_) | Refusal::Interrupted)) => {
            return Ok((run::not_begun(settings, stop, failure.to_string()), Ok(())));
        }
        Err(refusal) => return Err(Error::Refused(refusal.to_string())),
    };
    for path in [&output.html, &output.json].into_iter().flatten().filter(|path| *path != "-") {
        // This keeps an earlier result until there is a new one.
        File::options().append(true).create(true).open(path).map_err(unwritable(path))?;
    }
    let log_path = output.hdr_log.as_deref().unwrap_or_default();
    let mut log = output.hdr_log.as_deref().map(LogFile::create).transpose().map_err(unwritable(log_path))?;
    let mut watch = Watch::new(settings, log.as_mut()).map_err(unwritable(log_path))?;
    let report = match &settings.against {
        Some(against) => against::run(settings, against, stop, &mut watch),
        None => run::run(settings, stop, &mut watch),
    };
    let failed = watch.end().or_else(|| log.and_then(|log| log.end().err()).map(|error| error.to_string()));
    for server in admitted {
        // Without its receipt, the next run is refused and says why.
        let _ = server.leave_receipt();
    }
    Ok((report, failed.map_or(Ok(()), Err).map_err(unwritable(log_path))))
}

/// Prints a line if the run did not go well, and returns the exit code.
fn outcome(report: &Report) -> ExitCode {
    if let Some(failure) = &report.first_failure() {
        return fail(failure, if report.interrupted { INTERRUPTED } else { 1 });
    }
    let misses = |side: &Report| side.objectives.as_ref().is_some_and(|objectives| !objectives.met);
    let is_missed = report.runs().any(misses)
        || report.against.as_ref().is_some_and(Against::fails)
        || report.runs().any(|side| !marks::of_data(side).is_empty())
        || !marks::of_parts(report).is_empty();
    let code =
        if is_missed || report.runs().all(|side| side.losses.is_empty()) { MISSED } else { LOST_CONNECTIONS };
    // The first warning about the result determines the line and the code.
    marks::all(report).first().map_or(ExitCode::SUCCESS, |mark| fail(mark, code))
}

/// Converts the reason why `what` could not be written.
fn unwritable<E: Display>(what: &str) -> impl FnOnce(E) -> Error {
    move |cause| Error::Unwritable(format!("cannot write {what}: {cause}"))
}

/// Writes the requested files. An error in one does not prevent the other.
fn write_files(report: &Report, output: &OutputOptions) -> Result<(), Error> {
    let page = output.html.as_deref().map_or(Ok(()), |path| {
        fs::write(path, page::page(&Side::all_of(report), None)).map_err(unwritable(path))
    });
    let json =
        output.json.as_deref().filter(|path| *path != "-").map_or(Ok(()), |path| {
            json(report).and_then(|text| fs::write(path, text)).map_err(unwritable(path))
        });
    page.and(json)
}

/// Prints the table, or the JSON with `--json -`.
fn print(report: &Report, output: &OutputOptions) -> Result<(), Error> {
    let text = if output.json.as_deref() == Some("-") { json(report) } else { Ok(sections::text(report)) };
    text.and_then(|text| io::stdout().write_all(text.as_bytes())).map_err(unwritable("the report"))
}

fn json(report: &Report) -> io::Result<String> {
    Ok(serde_json::to_string_pretty(report)? + "\n")
}

/// Takes a lock, even if a thread has panicked while holding it.
#[inline]
fn fail(cause: &dyn Display, code: u8) -> ExitCode {
    eprintln!("annulus-load: {cause}");
    ExitCode::from(code)
}
