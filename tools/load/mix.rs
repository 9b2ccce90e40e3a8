//! Mixes of operations, including the core workloads of YCSB.
//!
//! Invariant: an operation has a fixed position in its mix, under which it is counted. Keys and times are chosen
//! elsewhere.
//!
//! Source of the workloads: Cooper et al., "Benchmarking Cloud Serving Systems with YCSB" (2010), section 4.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use clap::ValueEnum;
use fastrand::Rng;
use thiserror::Error;

use crate::load::weighted::Weighted;

/// An operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Operation {
    /// Reads a key.
    Get,
    /// Writes an existing key.
    Set,
    /// Writes a new key.
    Insert,
    /// Reads a key and then writes it, as one operation.
    ReadModifyWrite,
    /// Deletes a key.
    Delete,
    /// Increments a counter. Counters have keys of their own.
    Increment,
    /// The `--command` with this number, or a kind of request in a recording.
    Command(usize),
}

impl Operation {
    const ALL: [Self; 6] =
        [Self::Get, Self::Set, Self::Insert, Self::ReadModifyWrite, Self::Delete, Self::Increment];

    /// The name in mixes and reports.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set => "set",
            Self::Insert => "insert",
            Self::ReadModifyWrite => "rmw",
            Self::Delete => "del",
            Self::Increment => "incr",
            Self::Command(_) => "command",
        }
    }
}

/// Operations with their weights.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Mix {
    weighted: Weighted<Operation>,
    /// The names of their results.
    names: Vec<String>,
}

impl Mix {
    fn of(weighted: Weighted<Operation>) -> Self {
        let names = weighted.things().iter().map(|operation| operation.name().to_owned()).collect();
        Self { weighted, names }
    }

    /// Only gets.
    pub(crate) fn gets() -> Self {
        Self::reads(1.0)
    }

    /// Commands with their names and weights; `None` if none has weight.
    pub(crate) fn commands(commands: &[(String, f64)]) -> Option<Self> {
        let weights =
            commands.iter().enumerate().map(|(number, (_, weight))| (Operation::Command(number), *weight));
        let weighted = Weighted::new(weights)?;
        let is_drawn = |number: &usize| weighted.things().contains(&Operation::Command(*number));
        let names = (0..commands.len()).filter(is_drawn).map(|number| commands[number].0.clone()).collect();
        Some(Self { weighted, names })
    }

    /// Gets with a fraction of `ratio`, 0 to 1, and sets.
    pub(crate) fn reads(ratio: f64) -> Self {
        let weighted = Weighted::new([(Operation::Get, ratio), (Operation::Set, 1.0 - ratio)]);
        Self::of(weighted.expect("one of two shares of 1 is above 0"))
    }

    /// Draws the next operation, as a position in [`operations`](Self::operations).
    #[inline]
    pub(crate) fn draw(&self, rng: &mut Rng) -> usize {
        self.weighted.draw(rng)
    }

    pub(crate) fn operations(&self) -> &[Operation] {
        self.weighted.things()
    }

    /// The names of the operations, in the same order.
    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    /// Whether it sets keys that may have been set before.
    pub(crate) fn overwrites(&self) -> bool {
        self.has(Operation::Set) || self.has(Operation::ReadModifyWrite)
    }

    pub(crate) fn has(&self, operation: Operation) -> bool {
        self.operations().contains(&operation)
    }
}

impl Display for Mix {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        self.weighted.write(&self.names, '=', formatter)
    }
}

/// The text is not a valid mix.
#[derive(Debug, PartialEq, Eq, Error)]
#[error(
    "expected operations with their weights, as in get=80,set=15,del=5; operations are get, set, insert, rmw, del \
     and incr, each at most once"
)]
pub(crate) struct NoMix;

impl FromStr for Mix {
    type Err = NoMix;

    fn from_str(text: &str) -> Result<Self, NoMix> {
        let mut unused = Operation::ALL.to_vec();
        let operation = |name: &str| unused.extract_if(.., |operation| operation.name() == name).next();
        Weighted::parse(text, '=', operation).map(Self::of).ok_or(NoMix)
    }
}

/// The core workloads of YCSB except E, which scans; few of the servers support that.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Workload {
    /// 50% reads, 50% updates; zipfian.
    A,
    /// 95% reads, 5% updates; zipfian.
    B,
    /// Only reads; zipfian.
    C,
    /// 95% reads of the newest keys, 5% inserts.
    D,
    /// 50% reads, 50% read-modify-writes; zipfian.
    F,
}

impl Workload {
    /// Length of a record: ten fields of 100 bytes.
    pub(crate) const VALUE_BYTES: &'static str = "1000";

    /// The operations in the format of [`Mix`].
    pub(crate) const fn mix(self) -> &'static str {
        match self {
            Self::A => "get=50,set=50",
            Self::B => "get=95,set=5",
            Self::C => "get=100",
            Self::D => "get=95,insert=5",
            Self::F => "get=50,rmw=50",
        }
    }

    /// The distribution of keys.
    pub(crate) const fn distribution(self) -> &'static str {
        match self {
            Self::A | Self::B | Self::C | Self::F => "zipfian",
            Self::D => "latest",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mixes_are_read_and_written() {
        let mix: Mix = "get=8,set=1.5,del=0,incr=0.5".parse().unwrap();
        assert_eq!(mix.operations(), [Operation::Get, Operation::Set, Operation::Increment]);
        assert_eq!(mix.to_string(), "get=80,set=15,incr=5");
        assert_eq!(mix.to_string().parse(), Ok(mix));
        assert_eq!(Mix::reads(0.9).to_string(), "get=90,set=10");
        assert_eq!(Mix::gets().operations(), [Operation::Get]);
        for text in ["", "get", "get=", "get=x", "get=-1,set=2", "get=0", "get=1,get=2", "fetch=1", "get=1,"]
        {
            assert_eq!(text.parse::<Mix>(), Err(NoMix), "{text}");
        }
    }

    #[test]
    fn workloads_are_mixes() {
        for workload in Workload::value_variants() {
            let mix: Mix = workload.mix().parse().unwrap();
            assert_eq!(mix.to_string(), workload.mix());
            assert!(workload.distribution().parse::<crate::load::distribution::Shape>().is_ok());
        }
    }

    #[test]
    fn operations_come_in_their_proportion() {
        let mix: Mix = Workload::D.mix().parse().unwrap();
        let mut rng = Rng::with_seed(3);
        let inserts =
            (0..100_000).filter(|_| mix.operations()[mix.draw(&mut rng)] == Operation::Insert).count();
        // Expected value 5000, standard deviation 69.
        assert!((4700..5300).contains(&inserts), "{inserts}");
    }
}
