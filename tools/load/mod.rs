//! The load generator: open and closed loops over many connections and several protocols.
//!
//! Reading order: `options` and `settings` define the command line; `mix`, `distribution`, `inserts`,
//! `keys`, `values`, `weighted` and `command` generate requests, `dialect` encodes them, and
//! [`Sending`](crate::Sending), `schedule` and `plan` decide when to send them. `greeting` opens
//! connections, `connection` tracks their requests, and `reconnect` replaces lost ones. A `worker` is a thread
//! with a share of the connections, pinned to one of the `cores`. `pool` runs a `stage` on all workers,
//! `run` defines the stages, `search` chooses rates, and `stop` handles signals. `counters` counts,
//! `collect`, `timeline` and `summary` combine the counters, `process` reads CPU times, `watch` shows the
//! progress, and `environment` records the circumstances. [`report`](crate::report) and `table` format the
//! result; `comparison` and `page` compare several.
//!
//! Invariant: each error is one line on standard error and a non-zero exit code; earlier results are printed
//! nevertheless.

// A load generator measures time, so it may read the clock.
#![allow(clippy::disallowed_methods)]

mod collect;
mod command;
mod comparison;
mod connection;
mod cores;
mod counters;
mod dialect;
mod distribution;
mod environment;
mod greeting;
mod inserts;
mod keys;
mod mix;
mod options;
mod page;
mod plan;
mod pool;
mod process;
mod rank_test;
mod reconnect;
mod run;
mod schedule;
mod search;
mod served;
mod settings;
mod stage;
mod stop;
mod summary;
mod table;
mod timeline;
mod values;
mod watch;
mod weighted;
mod worker;

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::process::ExitCode;

use crate::Protocol;
use crate::report::Report;
use clap::Parser;

use crate::load::dialect::{Memcached, Native, Resp};
use crate::load::options::{Options, OutputOptions, RunOptions, Subcommand};
use crate::load::settings::Settings;
use crate::load::stop::Stop;
use crate::load::table::Table;
use crate::load::watch::{LogFile, Watch};

/// The command line is invalid.
const WRONG_OPTIONS: u8 = 2;
/// An open loop did not reach its rate or was late, or no rate met the objective.
const MISSED: u8 = 3;
/// Connections were lost, with `--keep-going`.
const LOST_CONNECTIONS: u8 = 4;
/// A signal ended the run: the code that shells use for SIGINT.
const INTERRUPTED: u8 = 128 + 2;

/// Runs `annulus-load` with the arguments of this process.
#[must_use]
pub fn main() -> ExitCode {
    let Options { command, run: options } = Options::parse();
    if let Some(Subcommand::Compare { results, html, baseline, force }) = command {
        return match comparison::compare(&results, baseline.as_deref(), html.as_deref(), force) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(&error, 1),
        };
    }
    match options.settings() {
        Ok(settings) => run(&options, &settings),
        Err(refused) => fail(&refused, WRONG_OPTIONS),
    }
}

fn run(options: &RunOptions, settings: &Settings) -> ExitCode {
    let output = &options.output;
    for path in [&output.html, &output.json].into_iter().flatten().filter(|path| *path != "-") {
        // This keeps an earlier result until there is a new one.
        if let Err(error) = File::options().append(true).create(true).open(path) {
            return fail(&Unwritable(Some(path), error), 1);
        }
    }
    let stop = match Stop::on_signals() {
        Ok(stop) => stop,
        Err(error) => return fail(&format_args!("cannot take over signals: {error}"), 1),
    };
    let mut log = match output.hdr_log.as_deref().map(LogFile::create).transpose() {
        Ok(log) => log,
        Err(error) => return fail(&Unwritable(output.hdr_log.as_deref(), &error), 1),
    };
    let mut watch = match Watch::new(settings, log.as_mut()) {
        Ok(watch) => watch,
        Err(error) => return fail(&Unwritable(output.hdr_log.as_deref(), &error), 1),
    };
    let user = settings.user.as_deref();
    let report = match settings.protocol {
        Protocol::Resp => {
            run::run(settings, &Resp::new(settings.level, settings.wait).of_user(user), &stop, &mut watch)
        }
        Protocol::Memcached => run::run(settings, &Memcached, &stop, &mut watch),
        Protocol::Native => run::run(settings, &Native::new(settings.level, user), &stop, &mut watch),
    };
    let log_failed = watch.end();
    if let Err(unwritable) = write(&report, output) {
        return fail(&unwritable, 1);
    }
    if let Some(error) =
        log_failed.or_else(|| log.and_then(|log| log.end().err()).map(|error| error.to_string()))
    {
        return fail(&Unwritable(output.hdr_log.as_deref(), &error), 1);
    }
    outcome(&report)
}

/// Prints a line if the run did not go well, and returns the exit code.
fn outcome(report: &Report) -> ExitCode {
    if let Some(failure) = &report.failure {
        return fail(failure, if report.interrupted { INTERRUPTED } else { 1 });
    }
    let code = if report.losses.is_empty() { MISSED } else { LOST_CONNECTIONS };
    // The first warning about the result determines the line and the code.
    page::marks(report).first().map_or(ExitCode::SUCCESS, |mark| fail(mark, code))
}

/// A file could not be written.
struct Unwritable<'a, E>(Option<&'a str>, E);

impl<E: Display> Display for Unwritable<'_, E> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "cannot write {}: {}", self.0.unwrap_or("the report"), self.1)
    }
}

/// Prints the report and writes the requested files. An error in one does not prevent the others.
fn write<'a>(report: &Report, output: &'a OutputOptions) -> Result<(), Unwritable<'a, io::Error>> {
    let page = output.html.as_deref().map_or(Ok(()), |path| {
        let page = page::page(std::slice::from_ref(report), None);
        fs::write(path, page).map_err(|error| Unwritable(Some(path), error))
    });
    let json = output
        .json
        .as_deref()
        .map_or(Ok(()), |path| json(report, path).map_err(|error| Unwritable(Some(path), error)));
    let table =
        if output.json.as_deref() == Some("-") { Ok(()) } else { write!(io::stdout(), "{}", Table(report)) };
    page.and(json).and(table.map_err(|error| Unwritable(None, error)))
}

fn json(report: &Report, path: &str) -> io::Result<()> {
    let text = serde_json::to_string_pretty(report)? + "\n";
    if path == "-" { io::stdout().write_all(text.as_bytes()) } else { fs::write(path, text) }
}

fn fail(cause: &dyn Display, code: u8) -> ExitCode {
    eprintln!("annulus-load: {cause}");
    ExitCode::from(code)
}
