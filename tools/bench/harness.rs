//! Hands cases to criterion, and abandons those that fail.
//!
//! This crate does not depend on criterion. Cargo gives a package the same features throughout a workspace, so even an
//! optional dependency would be compiled by every `cargo build` and `cargo test` here. A macro makes the few calls in
//! the bench's own crate instead, with the criterion of that crate.
//!
//! Invariant: criterion neither prints nor saves a time for a case with a failed sample.

use std::panic::{self, AssertUnwindSafe};
use std::process::ExitCode;
use std::time::Duration;

use crate::interrupt;
use crate::readable::printable;

/// The exit code that shells use for SIGINT.
const INTERRUPTED: u8 = 130;

/// Makes the [`Harness`](crate::bench::Harness) that measures with criterion, on which the calling crate must depend.
/// Criterion's arguments on the command line choose the cases, and override the number and the length of samples.
#[doc(hidden)]
#[macro_export]
macro_rules! __criterion {
    () => {
        $crate::bench::Harness::new(|name, sampling, fill| {
            let mut criterion = ::criterion::Criterion::default()
                .sample_size(10)
                .warm_up_time(sampling.warm_up)
                .measurement_time(sampling.time)
                .nresamples(2000)
                .noise_threshold(sampling.noise)
                .configure_from_args();
            let mut group = criterion.benchmark_group(name);
            if sampling.is_flat {
                group.sampling_mode(::criterion::SamplingMode::Flat);
            }
            let mut has_run = false;
            fill(&mut |label, sample| {
                if let Some(iteration) = label.iteration {
                    group.throughput(match iteration {
                        $crate::bench::Iteration::Operations(count) => {
                            ::criterion::Throughput::Elements(count)
                        }
                        $crate::bench::Iteration::Bytes(count) => ::criterion::Throughput::Bytes(count),
                    });
                }
                let routine = |bencher: &mut ::criterion::Bencher<'_>| {
                    has_run = true;
                    sample(&mut |time| bencher.iter_custom(time));
                };
                match label.parameter {
                    Some(at) => group.bench_function(::criterion::BenchmarkId::new(label.line, at), routine),
                    None => group.bench_function(label.line, routine),
                };
            });
            group.finish();
            if has_run {
                criterion.final_summary();
            }
        })
    };
}

/// What the time of a case stands for. Criterion plots the cases of a line over this number.
#[derive(Clone, Copy, Debug)]
pub enum Iteration {
    /// So many operations.
    Operations(u64),
    /// One operation with a value of so many bytes.
    Bytes(u64),
}

/// How the cases of a group are sampled, unless the command line says otherwise.
pub struct Sampling {
    /// The time of the warm-up of a case.
    pub warm_up: Duration,
    /// The time of all its samples.
    pub time: Duration,
    /// The share below which a change is called noise.
    pub noise: f64,
    /// Whether all samples have the same length.
    pub is_flat: bool,
}

/// The name of a case in its group.
pub struct Label<'a> {
    /// The line of the plot.
    pub line: &'a str,
    /// The place on that line.
    pub parameter: Option<&'a str>,
    /// What its time stands for, if criterion is to show a rate.
    pub iteration: Option<Iteration>,
}

/// Criterion's `iter_custom`, whose argument returns the time of so many iterations.
pub type Bencher<'a> = dyn FnMut(&mut dyn FnMut(u64) -> Duration) + 'a;
/// Criterion's `bench_function`, which calls its last argument for each sample, and never if the case is not chosen.
pub type Group<'a> = dyn FnMut(&Label<'_>, &mut dyn FnMut(&mut Bencher<'_>)) + 'a;
/// Criterion's `benchmark_group`, which passes the group to its last argument.
type Grouping = dyn Fn(&str, &Sampling, &mut dyn FnMut(&mut Group<'_>));

/// Takes the samples of a bench and reports them. [`criterion!`](super::criterion) makes one.
pub struct Harness(Box<Grouping>);

impl Harness {
    #[doc(hidden)]
    pub fn new(grouping: impl Fn(&str, &Sampling, &mut dyn FnMut(&mut Group<'_>)) + 'static) -> Self {
        Self(Box::new(grouping))
    }

    pub(super) fn group(&self, name: &str, sampling: &Sampling, mut fill: impl FnMut(&mut Group<'_>)) {
        (self.0)(name, sampling, &mut fill);
    }
}

/// A case whose samples can fail.
pub(super) trait Routine {
    /// Does what must not count as the time of a sample, by which criterion plans the others. It precedes each one.
    fn prepare(&mut self) -> Result<(), String>;

    /// The value of so many iterations.
    fn time(&mut self, iterations: u64) -> Result<Duration, String>;
}

/// The reason of a failure, on its way through criterion's stack.
struct Abandoned(String);

/// Has criterion measure a case, if the command line chooses it.
pub(super) fn attempt(
    group: &mut Group<'_>,
    label: &Label<'_>,
    routine: &mut dyn Routine,
) -> Result<(), String> {
    // Criterion expects a time from each sample, so only unwinding ends a case without one.
    fn or_abandon<T>(result: Result<T, String>) -> T {
        let result = interrupt::check().map_err(|signal| signal.to_string()).and(result);
        result.unwrap_or_else(|reason| panic::resume_unwind(Box::new(Abandoned(reason))))
    }
    if interrupt::check().is_err() {
        return Ok(());
    }
    let mut sample = |bencher: &mut Bencher<'_>| {
        or_abandon(routine.prepare());
        bencher(&mut |iterations| or_abandon(routine.time(iterations)));
    };
    panic::catch_unwind(AssertUnwindSafe(|| group(label, &mut sample))).map_err(|payload| {
        payload.downcast().map_or_else(|other| panic::resume_unwind(other), |it: Box<Abandoned>| it.0)
    })
}

/// The cases that have failed, each as a line with its reason.
#[derive(Default)]
pub(super) struct Failures(pub(super) Vec<String>);

impl Failures {
    pub(super) fn add(&mut self, case: &str, reason: &str) {
        if interrupt::check().is_ok() {
            let line = printable(&format!("FAILED: {case}: {reason}"));
            eprintln!("\n{line}\n");
            self.0.push(line);
        }
    }

    /// Repeats the failures, which criterion's output has buried, and returns the exit code of the bench.
    pub(super) fn conclude(&self) -> ExitCode {
        self.0.iter().for_each(|line| eprintln!("{line}"));
        match interrupt::check() {
            Err(_) => ExitCode::from(INTERRUPTED),
            Ok(()) if self.0.is_empty() => ExitCode::SUCCESS,
            Ok(()) => ExitCode::FAILURE,
        }
    }
}
