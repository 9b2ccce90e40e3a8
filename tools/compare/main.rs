//! Measures Annulus and other servers under the same loads, in turns.
//!
//! `run` and `machine` measure named [`scenarios`], and [`instructions`] is the guard of the gate. [`cores`] says where
//! servers and loads run, and [`memory`] reads resident sets.
//!
//! Invariant: every process started is ended by its id, on errors and on Ctrl-C too; all traffic stays on the loopback.

// Waits for children and settles memory: a tool, which may read the clock and sleep.
#![allow(clippy::disallowed_methods)]

mod cores;
mod instructions;
mod memory;
mod scenarios;

use std::error::Error;
use std::process::ExitCode;

use annulus_tools::interrupt;
use clap::Parser;

use crate::instructions::GuardOptions;
use crate::scenarios::{RunOptions, ScenarioOptions};

/// The exit code when everything was measured, but a goal was missed or a count of instructions has risen.
const TARGET_MISSED: u8 = 3;

type Fallible<T> = Result<T, Box<dyn Error>>;

/// Compares the CPU time, the latency and the memory of Annulus and other servers.
#[derive(Parser)]
#[command(name = "annulus-compare", version)]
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

fn main() -> ExitCode {
    annulus_core::panics::abort_on_panic();
    run(Command::parse()).unwrap_or_else(|error| {
        eprintln!("annulus-compare: {error}");
        ExitCode::FAILURE
    })
}

fn run(command: Command) -> Fallible<ExitCode> {
    interrupt::install().map_err(|error| format!("cannot handle signals: {error}"))?;
    match command {
        Command::Machine(options) => scenarios::run(&ScenarioOptions::machine(*options)),
        Command::Run(asked) => scenarios::run(&asked),
        Command::List => scenarios::list(),
        Command::Instructions(options) => instructions::guard(&options),
    }
}
