//! Runs the stages of a load in order, and creates the report.
//!
//! Invariant: a report is created even after an error, and contains it; a failed stage is the last one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::report::{Bound, Environment, Phase, Report, SearchReport, Step, Verdict};

use crate::load::cores::can_pin;
use crate::load::dialect::Dialect;
use crate::load::environment::Beginning;
use crate::load::inserts::Inserts;
use crate::load::mix::Mix;
use crate::load::plan::{Plan, Shared};
use crate::load::pool::{Failure, StagePlan, StageResult, WorkerPool};
use crate::load::search::{Objective, Search};
use crate::load::settings::{SearchSettings, Settings, Until};
use crate::load::stop::Stop;
use crate::load::watch::Watch;

/// Runs all stages of `settings`. Returns a report even if they fail.
pub(crate) fn run<D: Dialect>(
    settings: &Settings,
    dialect: &D,
    stop: &Stop,
    watch: &mut Watch<'_>,
) -> Report {
    let beginning = Beginning::now();
    let mut report = Report {
        label: settings.label.clone(),
        environment: Environment::default(),
        load: settings.load.clone(),
        preload: None,
        measured: None,
        search: None,
        losses: Vec::new(),
        interrupted: false,
        failure: None,
    };
    let shared = Shared { inserts: Inserts::from(settings.load.keys), budget: AtomicU64::new(0) };
    let gets = Mix::gets();
    let mut run = Run { settings, shared: &shared, watch, report: &mut report };
    let pool = can_pin(&settings.pins)
        .map_err(Failure::from)
        .and_then(|()| WorkerPool::connect(settings, dialect, &shared, &gets, stop));
    let outcome = pool.and_then(|mut pool| {
        let outcome = run.stages(&mut pool);
        run.report.losses = pool.losses();
        outcome
    });
    report.interrupted = stop.is_interrupted();
    report.failure = outcome.err().map(|failure| failure.to_string());
    report.environment = beginning.environment(settings, report.failure.is_none());
    report
}

struct Run<'a, 'w> {
    settings: &'a Settings,
    shared: &'a Shared,
    watch: &'a mut Watch<'w>,
    report: &'a mut Report,
}

impl Run<'_, '_> {
    fn stages<D: Dialect>(&mut self, pool: &mut WorkerPool<'_, D>) -> Result<(), Failure> {
        let Settings { warm_up, .. } = *self.settings;
        let stage_plan = StagePlan {
            plan: Plan::Mix,
            rate: self.settings.load.rate_per_second,
            warm_up: Duration::ZERO,
            length: None,
            objective: None,
        };
        if self.settings.preload {
            let staged = pool.run(&StagePlan { plan: Plan::Preload, rate: None, ..stage_plan }, self.watch);
            self.report.preload = staged.phase;
            staged.failure.map_or(Ok(()), Err)?;
        }
        if self.settings.preload_only {
            return Ok(());
        }
        if let Some(search) = &self.settings.search {
            return self.search(pool, search);
        }
        let stage_plan = match self.settings.until {
            Until::Elapsed(length) => StagePlan { warm_up, length: Some(length), ..stage_plan },
            Until::Answered(requests) => {
                if !warm_up.is_zero() {
                    // A separate stage without a measurement, so that replies during the warm-up do not count toward
                    // `--requests`.
                    let warm_up = StagePlan { warm_up, length: Some(Duration::ZERO), ..stage_plan };
                    pool.run(&warm_up, self.watch).failure.map_or(Ok(()), Err)?;
                }
                self.shared.budget.store(requests, Ordering::Relaxed);
                StagePlan { plan: Plan::MixOf, ..stage_plan }
            }
        };
        let staged = pool.run(&stage_plan, self.watch);
        self.report.measured = staged.phase;
        staged.failure.map_or(Ok(()), Err)
    }

    fn search<D: Dialect>(
        &mut self,
        pool: &mut WorkerPool<'_, D>,
        settings: &SearchSettings,
    ) -> Result<(), Failure> {
        let SearchSettings { objective, length, start_rate, precision } = *settings;
        let bounds = objective.bounds().map(|(_, percentile, bound)| Bound {
            percentile: percentile.to_owned(),
            latency_us: bound.as_secs_f64() * 1e6,
        });
        let report = self.report.search.insert(SearchReport {
            bounds: bounds.collect(),
            precision,
            steps: Vec::new(),
            found_per_second: None,
        });
        let mut search = Search::new(start_rate, objective.least_rate(length), precision);
        while let Some(rate) = search.next() {
            let stage_plan = StagePlan {
                plan: Plan::Mix,
                rate: Some(rate),
                warm_up: self.settings.warm_up,
                length: Some(length),
                objective: Some(objective),
            };
            let staged = pool.run(&stage_plan, self.watch);
            let verdict = verdict(&staged, &objective);
            if let Some(phase) = &staged.phase {
                report.steps.push(step(rate, phase, verdict, staged.cut_short));
            }
            if let Some(failure) = staged.failure {
                return Err(failure);
            }
            search.tell(verdict == Verdict::Met);
            report.found_per_second = search.found();
            if verdict == Verdict::Met {
                self.report.measured = staged.phase;
            }
        }
        Ok(())
    }
}

fn verdict(staged: &StageResult, objective: &Objective) -> Verdict {
    if staged.failure.is_some() {
        return Verdict::Unfinished;
    }
    let open = staged.phase.as_ref().and_then(|phase| phase.open_loop);
    let kept_up = open.is_some_and(|open| open.due > 0 && !open.short_of_rate) && !staged.cut_short;
    // The age of an unanswered request may be within the objective; its latency is not.
    let all = staged.sum.all();
    if kept_up && all.unanswered == 0 && objective.is_met(&all.latency_ns) {
        Verdict::Met
    } else {
        Verdict::Missed
    }
}

fn step(rate: f64, phase: &Phase, verdict: Verdict, cut_short: bool) -> Step {
    Step {
        rate_per_second: rate,
        verdict,
        operations_per_second: phase.operations_per_second,
        latency_us: phase.latency_us,
        unanswered: phase.unanswered,
        sent_late: phase.open_loop.map_or(0.0, |open| open.late_share()),
        cut_short,
    }
}
