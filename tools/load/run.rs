//! Runs the stages of a load in order, and creates the report.
//!
//! Invariant: a report is created even after an error, and contains it; a failed stage is the last one.

use std::sync::atomic::Ordering;

use crate::report::{Objectives, Report};

use crate::load::environment::Beginning;
use crate::load::parts::clock_behind_ms;
use crate::load::plan::{Plan, Shared};
use crate::load::pool::{Failure, Pool, StagePlan, StageResult};
use crate::load::protocols::connect;
use crate::load::replay::restore;
use crate::load::search;
use crate::load::settings::{Settings, Until};
use crate::load::stop::Stop;
use crate::load::verify::unexplained_misses;
use crate::load::watch::Watch;

/// Runs all stages of `settings`. Returns a report even if they fail.
pub(crate) fn run(settings: &Settings, stop: &Stop, watch: &mut Watch<'_>) -> Report {
    let beginning = Beginning::now();
    let mut report =
        Report { label: settings.label.clone(), load: settings.load.clone(), ..Report::default() };
    let shared = Shared::new(settings);
    report.part = settings.part.map(|part| part.report(settings));
    let mut run = Run { settings, shared: &shared, stop, watch, report: &mut report };
    let outcome = connect(settings, &shared, stop).and_then(|mut pool| {
        let outcome = run.stages(&mut *pool);
        run.report.losses = pool.losses();
        outcome
    });
    let outcome = outcome.and_then(|()| search::of_speeds(settings, &shared, stop, watch, &mut report));
    report.verification = shared.verifier.as_ref().map(|verifier| verifier.conclude(settings));
    report.unexplained_misses = unexplained_misses(settings, &report);
    report.interrupted = stop.is_interrupted();
    report.failure = outcome.err().map(|failure| failure.to_string());
    report.environment = beginning.environment(settings, report.failure.is_none());
    if let Some(part) = report.part.as_mut().filter(|_| report.measured.is_some()) {
        part.clock_behind_ms = clock_behind_ms(settings);
    }
    report
}

/// The report of a run that has failed before its first stage.
pub(crate) fn not_begun(settings: &Settings, stop: &Stop, failure: String) -> Report {
    Report {
        label: settings.label.clone(),
        load: settings.load.clone(),
        part: settings.part.map(|part| part.report(settings)),
        environment: Beginning::now().environment(settings, false),
        interrupted: stop.is_interrupted(),
        failure: Some(failure),
        ..Report::default()
    }
}

struct Run<'a, 'w> {
    settings: &'a Settings,
    shared: &'a Shared,
    stop: &'a Stop,
    watch: &'a mut Watch<'w>,
    report: &'a mut Report,
}

impl Run<'_, '_> {
    fn stages(&mut self, pool: &mut dyn Pool) -> Result<(), Failure> {
        let Settings { warm_up, .. } = *self.settings;
        let stage_plan = StagePlan::new(Plan::Mix, self.settings.load.rate_per_second);
        if self.settings.search.is_none() {
            restore(self.settings, self.stop)?;
        }
        if self.settings.preload {
            let staged = pool.run(&StagePlan::new(Plan::Preload, None), self.watch);
            self.report.preload = staged.phase;
            self.shared.verifier.iter().for_each(|verifier| verifier.ledger.end_preload());
            staged.failure.map_or(Ok(()), Err)?;
        }
        if self.settings.preload_only {
            return Ok(());
        }
        match self.settings.search {
            // Each step of a recording has connections of its own.
            Some(_) if self.settings.replay.is_some() => return Ok(()),
            Some(search) => return search::of_rates(self.settings, search, pool, self.watch, self.report),
            None => {}
        }
        if let Some((part, report)) = self.settings.part.zip(self.report.part.as_mut()) {
            report.late_ms = part.wait(self.stop)?.as_secs_f64() * 1e3;
        }
        let stage_plan = match self.settings.until {
            Until::Elapsed(length) => StagePlan { warm_up, length: Some(length), ..stage_plan },
            Until::Answered(requests) => {
                if !warm_up.is_zero() {
                    // A separate stage without a measurement, so that replies during the warm-up do not count toward
                    // `--requests`.
                    let warm_up = StagePlan::warming_up(warm_up, stage_plan.rate);
                    pool.run(&warm_up, self.watch).failure.map_or(Ok(()), Err)?;
                }
                self.shared.budget.store(self.settings.share().of(requests), Ordering::Relaxed);
                StagePlan { plan: Plan::MixOf, ..stage_plan }
            }
            Until::Disturbed if self.settings.replay.is_some() => {
                StagePlan { plan: Plan::Replay, warm_up, ..stage_plan }
            }
            Until::Disturbed => StagePlan { warm_up, ..stage_plan },
            Until::Replayed(length) => StagePlan { plan: Plan::Replay, warm_up, length, ..stage_plan },
        };
        let staged = pool.run(&stage_plan, self.watch);
        self.report.objectives = self.judge(&staged);
        if let Some(part) = self.report.part.as_mut().filter(|_| staged.phase.is_some()) {
            part.counters = Some(staged.sum.saved(self.settings.mix.names()));
        }
        self.report.measured = staged.phase;
        let replayed = conclude_replay(self.settings, self.report);
        staged.failure.map_or(replayed, Err)
    }

    /// Compares a stage with the objectives, if there are any.
    fn judge(&self, staged: &StageResult) -> Option<Objectives> {
        let first_error = staged.sum.first_error.as_ref().map(|(_, first)| first.as_str());
        self.settings.objective.judge(staged.phase.as_ref()?, first_error)
    }
}

/// Adds what is known about the recording to the report, if there is one.
pub(crate) fn conclude_replay(settings: &Settings, report: &mut Report) -> Result<(), Failure> {
    let Some(replay) = &settings.replay else { return Ok(()) };
    let (facts, failure) = replay.report();
    report.replay = Some(facts);
    if let Some(measured) = &mut report.measured {
        measured.by_operation.retain(|part| part.operations + part.unanswered > 0);
    }
    let is_empty = report.measured.is_none() && report.search.is_none();
    let too_short =
        || is_empty.then(|| "the recording has ended within --warm-up; give a shorter one".to_owned());
    failure.or_else(too_short).map(Failure::Recording).map_or(Ok(()), Err)
}
