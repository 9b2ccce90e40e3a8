//! Benches for [criterion](https://docs.rs/criterion): run files on servers, and the engine's loads on stores.
//!
//! A bench of another project calls [`run_files`] or [`stores`] with [`criterion!`]. Annulus' own benches add further
//! cases through [`LoadBench`] and [`StoreBench`], which those two functions use.
//!
//! `harness` is the way to criterion. In `loads`, a case is a [`Work`] on a `server`; the `testbed` runs it, and
//! `standings` is the table of results. In `stores`, a case is a [`Workload`] with `draws` of keys on a `store`, and
//! `shares` is the table.
//!
//! Invariant: a case in which a server or a store has answered wrongly gets no time, and the exit code is not 0. The
//! other cases are measured nevertheless.

#![expect(clippy::disallowed_methods, reason = "a bench measures time")]

mod draws;
mod harness;
mod loads;
mod server;
mod shares;
mod standings;
mod store;
mod stores;
mod testbed;

use std::env;
use std::path::Path;
use std::process::ExitCode;

pub use self::draws::{Draws, Key, key, keys};
#[doc(hidden)]
pub use self::harness::{Bencher, Group, Label, Sampling};
pub use self::harness::{Harness, Iteration};
pub use self::loads::{Case, LoadBench};
pub use self::server::{Server, is_node};
pub use self::store::{Operation, Runner, Store, Subject, VALUE};
pub use self::stores::{BATCH, StoreBench, Workload};
#[doc(inline)]
pub use crate::__criterion as criterion;
pub use crate::load::sampled::Work;

/// The exit code for a run file or a peer that cannot be used.
const WRONG_INPUT: u8 = 2;

/// Measures each run file in `folder` on each of the `peers`, which have the form that [`Server::named`] describes.
/// `folder` may also be one file.
///
/// The exit code is 1 if a case has failed, and 2 if a file or a peer cannot be used. Nothing is measured then.
pub fn run_files(harness: Harness, folder: impl AsRef<Path>, peers: &[&str]) -> ExitCode {
    let mut bench = LoadBench::new(harness);
    match bench.run_files(folder.as_ref(), peers) {
        Ok(()) => bench.finish(),
        Err(reason) => {
            eprintln!("error: {}", crate::readable::printable(&reason));
            ExitCode::from(WRONG_INPUT)
        }
    }
}

/// Puts the `subjects` through the engine's loads, and compares the first with the others.
///
/// The exit code is 1 if a store has lost a key or returned a wrong value.
pub fn stores(harness: Harness, subjects: &[Subject]) -> ExitCode {
    let mut bench = StoreBench::new(harness);
    bench.compare_all(subjects);
    bench.finish()
}

/// Whether the cases are measured. Under `cargo test` and with `--test` they only run once, to show that they work.
#[must_use]
pub fn measures() -> bool {
    let has = |switch: &str| env::args_os().any(|argument| argument == switch);
    has("--bench") && !has("--test")
}

/// A size of data: `full` if it is measured, and otherwise one that takes no time.
#[must_use]
pub fn size(full: u64) -> u64 {
    if measures() { full } else { full.min(10_000) }
}
