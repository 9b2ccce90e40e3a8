//! Long runs on clusters of real processes, each of which prints its figures as lines.
//!
//! [`cutting`] cuts the power, [`lasting`] lets keys come and go, and [`moving`] changes the ring. All of them use a
//! [`cluster`].
//!
//! Invariant: a run fails at the first promise that is not kept, and then leaves the logs of its nodes behind.

mod cluster;
pub(crate) mod cutting;
pub(crate) mod lasting;
pub(crate) mod moving;
mod pushes;

use std::error::Error;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use annulus_protocol::message::topology::ClusterLayout;
use annulus_tools::servers::{Setup, beside_us};
use annulus_tools::{interrupt, quantities};
use clap::{Args, ValueEnum};

use crate::judge::Judgement;

type Fallible<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// A run of one of the `Scenario`s.
#[derive(Args, Debug)]
pub(crate) struct LongOptions<Scenario: ValueEnum + Clone + Send + Sync + 'static> {
    /// What to do.
    #[arg(value_enum)]
    scenario: Scenario,

    /// The size of the run; each scenario says what it counts.
    #[arg(value_parser = quantities::count(1..=1_000_000_000_u64))]
    count: Option<u64>,

    /// Program that runs a node [default: `annulus` in the directory of this program].
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

impl<Scenario: ValueEnum + Copy + Send + Sync> LongOptions<Scenario> {
    /// Calls `run` with the scenario, the setup of three nodes, and the count.
    pub(crate) fn check(
        &self,
        run: impl FnOnce(Scenario, Setup, Option<u64>) -> Fallible<()>,
    ) -> Result<Judgement, Box<dyn Error>> {
        interrupt::install()?;
        let setup = Setup::annulus(self.program.clone().unwrap_or_else(|| beside_us("annulus")), 3);
        let outcome = run(self.scenario, setup, self.count);
        interrupt::check()?;
        outcome.map(|()| Judgement::Kept).map_err(|error| error as _)
    }
}

/// A run of [`cutting`], which is for both layouts.
#[derive(Args, Debug)]
pub(crate) struct CuttingOptions {
    #[command(flatten)]
    run: LongOptions<cutting::Cutting>,

    /// Layout of the cluster.
    #[arg(long, value_name = "LAYOUT", default_value = "ring")]
    layout: ClusterLayout,
}

impl CuttingOptions {
    pub(crate) fn check(&self) -> Result<Judgement, Box<dyn Error>> {
        self.run.check(|scenario, setup, count| {
            cutting::run(scenario, Setup { layout: self.layout, ..setup }, count)
        })
    }
}

/// Fails with `what` unless a promise is kept.
fn require(is_kept: bool, what: impl FnOnce() -> String) -> Fallible<()> {
    if is_kept { Ok(()) } else { Err(what().into()) }
}

/// Lets so many seconds pass.
fn pause(seconds: f64) -> Fallible<()> {
    Ok(interrupt::pause(Duration::from_secs_f64(seconds.max(0.0)))?)
}

/// Waits until something holds, and returns how many seconds that took. Errors are those of nodes that still start.
fn wait(seconds: u64, what: &str, holds: impl FnMut() -> Fallible<bool>) -> Fallible<f64> {
    poll(0.25, seconds, what, holds)
}

/// The same with another pause between two looks.
fn poll(between: f64, seconds: u64, what: &str, mut holds: impl FnMut() -> Fallible<bool>) -> Fallible<f64> {
    let begun = Instant::now();
    let mut reason = String::new();
    loop {
        match holds() {
            Ok(true) => return Ok(begun.elapsed().as_secs_f64()),
            Ok(false) => {}
            Err(error) => reason = format!(" ({error})"),
        }
        require(begun.elapsed().as_secs() < seconds, || format!("not within {seconds} s: {what}{reason}"))?;
        pause(between)?;
    }
}
