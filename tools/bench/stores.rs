//! Measures stores in this process under the engine's loads, with a million keys of 16 bytes and values of 64.
//!
//! A case is called `WORKLOAD/DRAWS/THREADS/STORE`, and its time is that of one operation of all threads together.

use std::collections::HashSet;
use std::process::ExitCode;
use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use super::harness::{Failures, Label, Routine, Sampling, attempt};
use super::shares::Shares;
use super::{Draws, Harness, Iteration, Operation, Subject, key, measures};

/// The number of operations that a thread hands to a store at once.
pub const BATCH: usize = 32;

const SAMPLING: Sampling = Sampling {
    warm_up: Duration::from_millis(300),
    time: Duration::from_millis(600),
    noise: 0.01,
    is_flat: false,
};

const LOST: &str = "keys are lost: a read has not found the value that was written";

/// What a load does with the keys, all of which exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Workload {
    /// Only reads.
    Reads,
    /// Only overwrites.
    Overwrites,
    /// 95 reads to 5 overwrites.
    MostlyReads,
    /// Reads and overwrites in turn.
    Even,
    /// A key is removed, and stored again a little later.
    Churn,
}

impl Workload {
    /// The part of a case's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Reads => "reads",
            Self::Overwrites => "overwrites",
            Self::MostlyReads => "95:5",
            Self::Even => "50:50",
            Self::Churn => "churn",
        }
    }

    /// The operations on the keys with these numbers.
    fn operations(self, numbers: &[u32; BATCH]) -> [Operation; BATCH] {
        std::array::from_fn(|place| {
            let own = || key(numbers[place].into());
            match self {
                Self::Reads => Operation::Read(own()),
                Self::MostlyReads if !(numbers[0] as usize + place).is_multiple_of(20) => {
                    Operation::Read(own())
                }
                Self::Even if place.is_multiple_of(2) => Operation::Read(own()),
                Self::Churn if place < BATCH / 2 => Operation::Remove(own()),
                Self::Churn => Operation::Write(key(numbers[place - BATCH / 2].into())),
                _ => Operation::Write(own()),
            }
        })
    }
}

/// Runs the operations for a batch of drawn numbers, and returns whether the store has answered rightly.
type Batch<'a> = Box<dyn Fn(&[u32; BATCH]) -> bool + Sync + 'a>;

/// A bench of stores in this process.
pub struct StoreBench {
    harness: Harness,
    shares: Shares,
    failures: Failures,
}

impl StoreBench {
    /// A bench without any case yet.
    #[must_use]
    pub fn new(harness: Harness) -> Self {
        Self { harness, shares: Shares::default(), failures: Failures::default() }
    }

    /// Measures the subjects under each workload.
    pub fn compare_all(&mut self, subjects: &[Subject]) {
        use Workload::{Churn, Even, MostlyReads, Overwrites, Reads};
        self.compare("", Reads, Draws::OneKey, subjects);
        for workload in [Reads, Overwrites, MostlyReads, Even, Churn] {
            for draws in [Draws::Uniform, Draws::Zipfian] {
                self.compare("", workload, draws, subjects);
            }
        }
    }

    /// Measures the subjects under one workload, whose name is followed by `suffix` in the names of the cases.
    pub fn compare(&mut self, suffix: &str, workload: Workload, draws: Draws, subjects: &[Subject]) {
        let names = Vec::from_iter(subjects.iter().map(Subject::name));
        self.measure(&format!("{}{suffix}", workload.name()), draws, &names, |place| {
            let run = subjects[place].runner()?;
            // This notices what an earlier sample has lost, if the workload itself reads nothing.
            let (all, _) = draws.numbers().as_chunks();
            if run(&Workload::Reads.operations(&all[fastrand::usize(..all.len())])) != BATCH {
                return Err(LOST.to_owned());
            }
            Ok(move |numbers: &[u32; BATCH]| {
                let operations = workload.operations(numbers);
                run(&operations) == operations.iter().filter(|it| matches!(it, Operation::Read(_))).count()
            })
        });
    }

    /// Measures a load of the bench's own, with one thread and then twice as many up to all cores.
    ///
    /// Before each sample, `prepare` gets the place of a store among `names`. It returns the function that runs the
    /// operations for a batch of drawn numbers, and that says whether the store has answered rightly.
    pub fn measure<F: Fn(&[u32; BATCH]) -> bool + Sync>(
        &mut self,
        load: &str,
        draws: Draws,
        names: &[&str],
        mut prepare: impl FnMut(usize) -> Result<F, String>,
    ) {
        let Self { harness, shares, failures } = self;
        assert!(
            HashSet::<_>::from_iter(names).len() == names.len(),
            "two stores have the same name: {names:?}"
        );
        let cores = thread::available_parallelism().map_or(1, usize::from);
        for threads in (0..).map(|power| 1 << power).take_while(|count| *count < cores).chain([cores]) {
            let case = format!("{load}/{}/{threads}", draws.name());
            harness.group(&case, &SAMPLING, |group| {
                for (place, &name) in names.iter().enumerate() {
                    let prepare = &mut || prepare(place).map(|batch| Box::new(batch) as Batch<'_>);
                    let mut sampler =
                        Sampler { threads, draws, prepare, batch: None, nanoseconds: Vec::new() };
                    let label =
                        Label { line: name, parameter: None, iteration: Some(Iteration::Operations(1)) };
                    match attempt(group, &label, &mut sampler) {
                        Ok(()) => shares.add(&case, name, names[0], &sampler.nanoseconds),
                        Err(reason) => failures.add(&format!("{case}/{name}"), &reason),
                    }
                }
            });
        }
    }

    /// A line for each case that has failed so far.
    #[must_use]
    pub fn failures(&self) -> &[String] {
        &self.failures.0
    }

    /// Prints the table of results, and returns the exit code.
    pub fn finish(self) -> ExitCode {
        if measures() {
            print!("{}", self.shares.text());
        }
        self.failures.conclude()
    }
}

/// Takes the samples of one store in one case.
struct Sampler<'p, 'b> {
    threads: usize,
    draws: Draws,
    prepare: &'p mut dyn FnMut() -> Result<Batch<'b>, String>,
    batch: Option<Batch<'b>>,
    /// The time of an operation in each sample.
    nanoseconds: Vec<f64>,
}

impl Routine for Sampler<'_, '_> {
    fn prepare(&mut self) -> Result<(), String> {
        // The first call draws them.
        let _ = self.draws.numbers();
        self.batch = Some((self.prepare)()?);
        Ok(())
    }

    fn time(&mut self, operations: u64) -> Result<Duration, String> {
        let run = self.batch.as_ref().expect("the sample was prepared");
        let (all, _) = self.draws.numbers().as_chunks();
        let batches = operations.div_ceil((self.threads * BATCH) as u64) as usize;
        let begin = Barrier::new(self.threads);
        let work = || {
            let mut own = all[fastrand::usize(..all.len())..].iter().chain(all.iter().cycle()).take(batches);
            begin.wait();
            let begun = Instant::now();
            own.all(run).then(|| begun.elapsed())
        };
        let times: Result<Vec<Duration>, &str> = thread::scope(|scope| {
            let threads = Vec::from_iter((0..self.threads).map(|_| scope.spawn(work)));
            // A scope panics itself if a thread that has panicked was not joined.
            let ended = Vec::from_iter(threads.into_iter().map(thread::ScopedJoinHandle::join));
            ended.into_iter().map(|it| it.map_err(|_| "the store has panicked")?.ok_or(LOST)).collect()
        });
        let longest = times?.into_iter().max().unwrap_or_default();
        let nanoseconds = longest.as_nanos() as f64 / (batches * self.threads * BATCH) as f64;
        self.nanoseconds.push(nanoseconds);
        Ok(Duration::from_secs_f64(nanoseconds * operations as f64 / 1e9))
    }
}
