//! A against B: sends the same requests to two sides in alternating slices, and compares the slices in pairs.
//!
//! Invariant: only one side is under load at a time, and each keeps its connections for the whole run. Both draw their
//! requests from the same seeds. The first failure of either side ends the run, and its slice is not compared.

mod judgement;
mod options;
mod total;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fastrand::Rng;

use crate::Protocol;
use crate::load::cores::can_pin;
use crate::load::dialect::{Dialect, Memcached, Native, Resp};
use crate::load::environment::Beginning;
use crate::load::inserts::Inserts;
use crate::load::mix::Mix;
use crate::load::plan::{Plan, Shared};
use crate::load::pool::{Failure, StagePlan, StageResult, WorkerPool};
use crate::load::settings::{Settings, Until};
use crate::load::stop::Stop;
use crate::load::watch::Watch;
use crate::report::{Against, Environment, Report, TargetLoss};
use judgement::{CHANCE_MAX, Sample, judge};
pub(crate) use options::{AgainstOptions, AgainstSettings};
use total::Total;

/// The connections of a side, whatever its protocol.
trait Pool {
    fn run(&mut self, stage_plan: &StagePlan, watch: &mut Watch<'_>) -> StageResult;
    fn losses(&self) -> Vec<TargetLoss>;
}

impl<D: Dialect> Pool for WorkerPool<'_, D> {
    fn run(&mut self, stage_plan: &StagePlan, watch: &mut Watch<'_>) -> StageResult {
        Self::run(self, stage_plan, watch)
    }

    fn losses(&self) -> Vec<TargetLoss> {
        Self::losses(self)
    }
}

/// A or B, and its results so far.
struct Contender<'a> {
    name: char,
    settings: &'a Settings,
    shared: &'a Shared,
    pool: Option<Box<dyn Pool + 'a>>,
    total: Total,
    report: Report,
}

/// Runs both sides. Returns the report of A with that of B in it, even if they fail.
pub(crate) fn run(a: &Settings, against: &AgainstSettings, stop: &Stop, watch: &mut Watch<'_>) -> Report {
    let beginning = Beginning::now();
    let shared = [(); 2].map(|()| Shared { inserts: Inserts::from(a.load.keys), budget: AtomicU64::new(0) });
    let gets = Mix::gets();
    let mut sides = [Contender::new('A', a, &shared[0]), Contender::new('B', &against.b, &shared[1])];
    let mut pairs = Vec::new();
    let outcome = (can_pin(&a.pins).map_err(Failure::from))
        .and_then(|()| sides.iter_mut().try_for_each(|side| side.connect(&gets, stop)))
        .and_then(|()| alternate(&mut sides, against.slices, &mut pairs, watch));
    let [a, b] = sides.map(|side| {
        let environment = beginning.clone().environment(side.settings, outcome.is_ok() && a.is_program);
        side.report(Environment { arguments: a.arguments.clone(), ..environment })
    });
    let (verdict, figures) = judge(&pairs, against.fail_above);
    Report {
        interrupted: stop.is_interrupted(),
        failure: outcome.err().map(|failure| failure.to_string()),
        against: Some(Against {
            verdict,
            slices: pairs.len(),
            confidence: 1.0 - CHANCE_MAX,
            figures,
            fail_above: against.fail_above,
            b: Box::new(b),
        }),
        ..a
    }
}

/// Preloads and warms up both sides, then adds so many `slices` of each to `pairs`.
fn alternate(
    sides: &mut [Contender<'_>; 2],
    slices: u32,
    pairs: &mut Vec<[Sample; 2]>,
    watch: &mut Watch<'_>,
) -> Result<(), Failure> {
    let Settings { preload, warm_up, until, load, .. } = sides[0].settings;
    let stage_plan = |plan, length| StagePlan {
        plan,
        rate: load.rate_per_second,
        warm_up: Duration::ZERO,
        length,
        objective: None,
    };
    for side in sides.iter_mut().filter(|_| *preload) {
        let staged =
            side.run("preloading", &StagePlan { rate: None, ..stage_plan(Plan::Preload, None) }, watch);
        side.report.preload = staged.phase;
        staged.failure.map_or(Ok(()), Err)?;
    }
    for side in sides.iter_mut().filter(|_| !warm_up.is_zero()) {
        let stage_plan = StagePlan { warm_up: *warm_up, ..stage_plan(Plan::Mix, Some(Duration::ZERO)) };
        side.run("warming up", &stage_plan, watch).failure.map_or(Ok(()), Err)?;
    }
    for (number, order) in (0..u64::from(slices)).zip(orders(load.seed)) {
        let mut pair = [None, None];
        for place in order {
            let side = &mut sides[place];
            let stage_plan = match *until {
                Until::Answered(requests) => {
                    let is_larger = number < requests % u64::from(slices);
                    side.shared
                        .budget
                        .store(requests / u64::from(slices) + u64::from(is_larger), Ordering::Relaxed);
                    stage_plan(Plan::MixOf, None)
                }
                Until::Elapsed(length) => stage_plan(Plan::Mix, Some(length / slices)),
                Until::Replayed(_) => unreachable!("--against conflicts with --replay"),
            };
            let staged = side.run(&format!("{}/{slices}", number + 1), &stage_plan, watch);
            pair[place] = staged.phase.map(|phase| side.total.add(&phase, staged.sum));
            staged.failure.map_or(Ok(()), Err)?;
        }
        if let [Some(a), Some(b)] = pair {
            pairs.push([a, b]);
        }
    }
    Ok(())
}

/// The order of the sides in each pair. Each side goes first once in two pairs, so that a drift favours neither, and
/// chance decides when, so that a periodic disturbance cannot keep hitting the same side.
fn orders(seed: u64) -> impl Iterator<Item = [usize; 2]> {
    let mut rng = Rng::with_seed(seed);
    std::iter::repeat_with(move || if rng.bool() { [[0, 1], [1, 0]] } else { [[1, 0], [0, 1]] }).flatten()
}

impl<'a> Contender<'a> {
    fn new(name: char, settings: &'a Settings, shared: &'a Shared) -> Self {
        let report =
            Report { label: settings.label.clone(), load: settings.load.clone(), ..Report::default() };
        Self { name, settings, shared, pool: None, total: Total::default(), report }
    }

    fn connect(&mut self, gets: &'a Mix, stop: &'a Stop) -> Result<(), Failure> {
        let Self { settings, shared, .. } = *self;
        let (level, user) = (settings.level, settings.user.as_deref());
        self.pool = Some(match settings.protocol {
            Protocol::Resp => {
                let resp = Resp::new(level, settings.wait).of_user(user);
                Box::new(WorkerPool::connect(settings, &resp, shared, gets, stop)?)
            }
            Protocol::Memcached => Box::new(WorkerPool::connect(settings, &Memcached, shared, gets, stop)?),
            Protocol::Native => {
                Box::new(WorkerPool::connect(settings, &Native::new(level, user), shared, gets, stop)?)
            }
        });
        Ok(())
    }

    fn run(&mut self, title: &str, stage_plan: &StagePlan, watch: &mut Watch<'_>) -> StageResult {
        watch.name_next(format!("{} {title}", self.name));
        self.pool.as_mut().expect("both sides connect before either runs").run(stage_plan, watch)
    }

    fn report(self, environment: Environment) -> Report {
        let first_error = self.total.first_error();
        let measured = self.total.phase(self.settings);
        Report {
            environment,
            objectives: measured
                .as_ref()
                .and_then(|phase| self.settings.objective.judge(phase, first_error.as_deref())),
            measured,
            losses: self.pool.map(|pool| pool.losses()).unwrap_or_default(),
            ..self.report
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_side_goes_first_as_often_but_not_periodically() {
        let firsts: Vec<usize> = orders(1).take(40).map(|order| order[0]).collect();
        assert!(firsts.chunks(2).all(|two| two[0] != two[1]), "{firsts:?}");
        assert!((1..=10).all(|period| firsts[period..] != firsts[..40 - period]), "{firsts:?}");
    }
}
