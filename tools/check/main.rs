//! Checks that a cluster keeps its promises: loads it, records what each client was told, and judges that.
//!
//! In reading order: [`options`] say what can be asked for; a [`load`] is clients at work on keys of several [`kinds`],
//! with [`values`] of which some see their [`expiry`], [`judge`] what their history proves; [`cluster`] does both to a
//! cluster that runs already. [`faults`] runs one of its own, whose nodes reach each other through proxies, and
//! makes [`fault_injection`] meanwhile; [`results`] add up in a file. [`failover`] measures how long no client is
//! served, [`saturated`] whether a busy machine is taken for a dead one. [`transactions`] are another load, with
//! judges of their own. The [`long`] runs cut the power, let keys come and go, and change the ring.
//!
//! Invariant: a verdict is told of everything that was recorded; what could not be judged is told too. No key is
//! touched but those below the prefix. Exit codes: 0 if every promise was kept, 1 if one was not or nothing could be
//! checked, 2 for a wrong command line, 3 if something could not be judged.

// This program measures time and injects faults at given times, so it may read the clock.
#![allow(clippy::disallowed_methods)]

mod cluster;
mod expiry;
mod failover;
mod fault_injection;
mod faults;
mod judge;
mod kinds;
mod load;
mod long;
mod options;
mod results;
mod saturated;
mod transactions;
mod values;

use std::process::ExitCode;

use clap::Parser;

use crate::judge::Judgement;
use crate::options::{Command, Options};

fn main() -> ExitCode {
    annulus_core::panics::abort_on_panic();
    let options = Options::parse();
    let checked = match &options.command {
        Command::Cluster(options) => cluster::check(options),
        Command::Faults(options) => faults::check(options),
        Command::Failover(options) => failover::check(options),
        Command::Saturated(options) => saturated::check(options),
        Command::Cutting(options) => options.check(),
        Command::Lasting(options) => options.check(long::lasting::run),
        Command::Moving(options) => options.check(long::moving::run),
    };
    match checked {
        Ok(Judgement::Kept) => ExitCode::SUCCESS,
        Ok(Judgement::Broken) => ExitCode::FAILURE,
        Ok(Judgement::Undecided) => ExitCode::from(3),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
