//! Annulus, the baseline and whatever other servers are installed, under one load, interleaved.
//!
//! Without a command it makes a [`comparison`] of standalone servers: [`server`] lists them, a [`Peer`] is one that the
//! user names, [`cores`] says where they run, [`memory`] reads resident sets, [`summary`] makes the table and
//! [`targets`] judges it. `run` measures named [`scenarios`], and [`instructions`] is the guard of the gate.
//!
//! Invariant: every process started is ended by its id, on errors and on Ctrl-C too; all traffic stays on the loopback.

// Waits for children and settles memory: a tool, which may read the clock and sleep.
#![allow(clippy::disallowed_methods)]

mod comparison;
mod cores;
mod instructions;
mod memory;
mod scenarios;
mod server;
mod summary;
mod targets;

use std::error::Error;
use std::fs;
use std::io::{self, Write};
use std::process::ExitCode;

use annulus_tools::interrupt;
use annulus_tools::servers::peer::{Peer, durability_text};
use clap::{Parser, Subcommand};
use serde::Serialize;

use crate::comparison::{Comparison, Settings};
use crate::instructions::GuardOptions;
use crate::scenarios::{RunOptions, ScenarioOptions};
use crate::server::Kind;
use crate::summary::{Cell, RowSummary, baseline_line, markdown};
use crate::targets::{Verdict, verdicts};

/// Exit code of `--check` when everything was measured and a target was missed.
const TARGET_MISSED: u8 = 3;

type Fallible<T> = Result<T, Box<dyn Error>>;

/// Compares the CPU time per operation and the memory per entry of Annulus and other servers.
#[derive(Parser)]
#[command(name = "annulus-compare", version, args_conflicts_with_subcommands = true)]
struct Options {
    #[command(subcommand)]
    command: Option<Command>,
    /// Servers to compare; those that are not installed are left out.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "echo,redis,valkey,memcached,annulus")]
    servers: Vec<Kind>,
    /// Servers to leave out.
    #[arg(long, value_enum, value_delimiter = ',')]
    without: Vec<Kind>,
    /// Another server of RESP; may be repeated. PROGRAM gets the options of redis-server, unless its OPTIONs contain
    /// {port}, as in 'mine=my-server -p {port}'.
    #[arg(long = "peer", value_name = "[NAME=]PROGRAM [OPTION...]")]
    peers: Vec<Peer>,
    #[command(flatten)]
    settings: Settings,
    /// Write everything measured as JSON to this file; - for standard output, instead of the table.
    #[arg(long, value_name = "FILE")]
    json: Option<String>,
    /// For contributors: show the project's targets, and exit with code 3 if one is missed or could not be judged.
    #[arg(long)]
    check: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Measures a node and a mirror beside the Valkey, Redis and memcached on PATH in about twelve minutes, and writes
    /// one page.
    Machine(Box<RunOptions>),
    /// Measures named scenarios, and prints a table for each.
    Run(Box<ScenarioOptions>),
    /// Describes the scenarios.
    List,
    /// Counts the instructions of requests, and exits with code 3 if one takes over 2% more than a file records.
    Instructions(GuardOptions),
}

/// What is printed, and the format of `--json`. After a failure it has what was measured until then.
#[derive(Serialize)]
struct Results<'a> {
    settings: &'a Settings,
    durability: &'a str,
    notes: &'a [String],
    rows: &'a [RowSummary],
    cells: &'a [Cell],
    verdicts: &'a [Verdict],
    failure: Option<String>,
}

fn main() -> ExitCode {
    annulus_core::panics::abort_on_panic();
    let mut options = Options::parse();
    if let Err(error) = interrupt::install() {
        return fail(&format_args!("cannot handle signals: {error}"));
    }
    let outcome = match options.command.take() {
        None => return compare(options),
        Some(Command::Machine(options)) => scenarios::run(&ScenarioOptions::machine(*options)),
        Some(Command::Run(asked)) => scenarios::run(&asked),
        Some(Command::List) => scenarios::list(),
        Some(Command::Instructions(options)) => instructions::guard(&options),
    };
    outcome.unwrap_or_else(|error| fail(&error))
}

fn compare(options: Options) -> ExitCode {
    let mut kinds = options.servers;
    kinds.retain(|kind| !options.without.contains(kind));
    kinds.extend(options.peers.into_iter().map(Kind::of));
    let mut comparison = Comparison::new(options.settings, &kinds);
    let outcome = comparison.run();
    let rows = comparison.summary();
    // The targets are for servers that keep everything in memory only.
    let verdicts = match comparison.settings.durability {
        Some(_) => Vec::new(),
        None => verdicts(&rows, !comparison.settings.skip_memory),
    };
    let Comparison { settings, notes, cells, .. } = &comparison;
    let failure = outcome.as_ref().err().map(ToString::to_string);
    let durability = durability_text(settings.durability);
    let results = Results { settings, durability, notes, rows: &rows, cells, verdicts: &verdicts, failure };
    if let Err(error) = results.print(options.json.as_deref(), options.check) {
        return fail(&format_args!("cannot write the results: {error}"));
    }
    let all_reached = !verdicts.is_empty() && verdicts.iter().all(|verdict| verdict.reached);
    match outcome {
        Err(failure) => fail(&failure),
        Ok(()) if options.check && !all_reached => ExitCode::from(TARGET_MISSED),
        Ok(()) => ExitCode::SUCCESS,
    }
}

impl Results<'_> {
    fn print(&self, json: Option<&str>, with_targets: bool) -> io::Result<()> {
        let Self { settings, durability, notes, rows, cells, verdicts, .. } = *self;
        if let Some(path) = json {
            let text = serde_json::to_string_pretty(self)?;
            if path == "-" {
                return writeln!(io::stdout(), "{text}");
            }
            fs::write(path, text + "\n")?;
        }
        let mut output = io::stdout().lock();
        if !cells.is_empty() || rows.iter().any(|row| row.memory.is_some()) {
            writeln!(output, "{}", markdown(rows, &settings.pipelines))?;
        }
        if let Some(line) = baseline_line(rows) {
            writeln!(output, "{line}")?;
        }
        writeln!(output, "Durability: {durability}.")?;
        for note in notes {
            writeln!(output, "Note: {note}.")?;
        }
        for verdict in verdicts.iter().filter(|_| with_targets) {
            writeln!(output, "Target {verdict}.")?;
        }
        Ok(())
    }
}

fn fail(cause: &dyn std::fmt::Display) -> ExitCode {
    eprintln!("annulus-compare: {cause}");
    ExitCode::FAILURE
}
