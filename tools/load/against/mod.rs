//! A against B: sends the same requests to two sides in alternating slices, and compares the slices in pairs.
//!
//! `judgement` compares their times, `replies` what they answer to a recording, and `verdict` draws the conclusion.
//!
//! Invariant: only one side is under load at a time, and each keeps its connections for the whole run. Both draw their
//! requests from the same seeds. The first failure of either side ends the run, and its slice is not compared.
//! In an open loop, a slice overruns until its server has caught up, in all for at most the length of a side.

mod disturbed;
mod explanations;
mod judgement;
mod options;
mod recording;
mod replies;
mod total;
mod verdict;

use std::sync::atomic::Ordering;
use std::time::Duration;

use fastrand::Rng;

use crate::load::environment::Beginning;
use crate::load::greeting::Unwelcome;
use crate::load::plan::{Plan, Shared};
use crate::load::pool::{Failure, Pool, StagePlan, StageResult};
use crate::load::protocols::connect;
use crate::load::replay::ReplaySlice;
use crate::load::run::conclude_replay;
use crate::load::settings::{Settings, Until};
use crate::load::stop::Stop;
use crate::load::verify::unexplained_misses;
use crate::load::watch::Watch;
use crate::report::{Environment, Report};
use judgement::Sample;
pub(crate) use options::{AgainstOptions, AgainstSettings};
use recording::Cutting;
use total::Total;

/// A or B, and its results so far.
struct Contender<'a> {
    name: char,
    settings: &'a Settings,
    shared: &'a Shared,
    pool: Option<Box<dyn Pool + 'a>>,
    total: Total,
    report: Report,
    /// The requests of `--requests` that it has not sent, and the time for which its slices may still overrun.
    requests_left: u64,
    overrun_left: Duration,
    /// How its recording is cut, and the time of the slices that it has replayed.
    cutting: Option<Cutting>,
    replayed: Duration,
}

/// A failure, and the index of its side if it has one.
type SideFailure = (Option<usize>, Failure);

/// Runs both sides. Returns the report of A with that of B in it, even if they fail.
pub(crate) fn run(a: &Settings, against: &AgainstSettings, stop: &Stop, watch: &mut Watch<'_>) -> Report {
    let beginning = Beginning::now();
    let shared = [a, &against.b].map(Shared::new);
    let mut sides = [('A', a, &shared[0]), ('B', &against.b, &shared[1])]
        .map(|(name, settings, shared)| Contender::new(name, settings, shared, against.cutting));
    let mut pairs = Vec::new();
    let mut replies = None;
    let outcome = prepare(&mut sides, stop, watch).and_then(|()| {
        let compare = |it: Cutting| replies::compare([a, &against.b], it.requests(), stop);
        replies = against.cutting.map(compare).transpose()?;
        alternate(&mut sides, against.slices, &mut pairs, watch)
    });
    let mut reports = sides.map(|side| {
        let settings = side.settings;
        let environment = beginning.clone().environment(settings, outcome.is_ok() && a.is_program);
        let mut report = side.report(Environment { arguments: a.arguments.clone(), ..environment });
        report.unexplained_misses = unexplained_misses(settings, &report);
        let replayed = conclude_replay(settings, &mut report);
        report.failure = replayed.err().filter(|_| outcome.is_ok()).map(|failure| failure.to_string());
        report
    });
    match outcome {
        Err((side, failure)) => {
            let side = side.filter(|_| !stop.is_interrupted()).unwrap_or(0);
            reports[side].failure = Some(failure.to_string());
        }
        Ok(()) => {
            if let Some(sides) = against.disturbed.as_ref().filter(|_| reports[0].failure.is_none()) {
                disturbed::run_both(sides, reports.each_mut(), stop, watch);
            }
        }
    }
    verdict::report(reports, &pairs, replies, against.fail_above, stop.is_interrupted())
}

/// The report of a comparison in which a server has turned away the examination before the run.
pub(crate) fn not_begun(a: &Settings, against: &AgainstSettings, stop: &Stop, failure: &Unwelcome) -> Report {
    let mut reports = [a, &against.b]
        .map(|side| Report { failure: None, ..crate::load::run::not_begun(side, stop, String::new()) });
    let is_of = |side: &Settings| side.targets.iter().any(|it| Some(&*it.name) == failure.target());
    reports[usize::from(is_of(&against.b) && !is_of(a))].failure = Some(failure.to_string());
    verdict::report(reports, &[], None, against.fail_above, stop.is_interrupted())
}

/// Does the same with A and then with B, until it fails.
fn for_both<'a>(
    sides: &mut [Contender<'a>; 2],
    mut act: impl FnMut(&mut Contender<'a>) -> Result<(), Failure>,
) -> Result<(), SideFailure> {
    sides.iter_mut().enumerate().try_for_each(|(place, side)| act(side).map_err(|it| (Some(place), it)))
}

/// Connects and preloads both sides.
fn prepare<'a>(
    sides: &mut [Contender<'a>; 2],
    stop: &'a Stop,
    watch: &mut Watch<'_>,
) -> Result<(), SideFailure> {
    for_both(sides, |side| side.connect(stop))?;
    if !sides[0].settings.preload {
        return Ok(());
    }
    for_both(sides, |side| {
        let staged = side.run("preloading", &StagePlan::new(Plan::Preload, None), watch);
        side.report.preload = staged.phase;
        side.shared.verifier.iter().for_each(|verifier| verifier.ledger.end_preload());
        staged.failure.map_or(Ok(()), Err)
    })
}

/// Warms up both sides, then adds so many `slices` of each to `pairs`.
fn alternate(
    sides: &mut [Contender<'_>; 2],
    slices: u32,
    pairs: &mut Vec<[Sample; 2]>,
    watch: &mut Watch<'_>,
) -> Result<(), SideFailure> {
    let Settings { warm_up, load, .. } = sides[0].settings;
    if !warm_up.is_zero() {
        let mut stage_plan = StagePlan::warming_up(*warm_up, load.rate_per_second);
        if sides[0].cutting.is_some() {
            stage_plan.plan = Plan::Replay;
            stage_plan.replay_slice = Some(ReplaySlice { from: Duration::ZERO, is_last: false });
        }
        for_both(sides, |side| side.run("warming up", &stage_plan, watch).failure.map_or(Ok(()), Err))?;
    }
    for (number, order) in (0..slices).zip(orders(load.seed)) {
        let mut pair = [None, None];
        for place in order {
            let side = &mut sides[place];
            let Some(staged) = side.run_slice(number, slices, watch) else { continue };
            pair[place] = staged.phase.map(|phase| side.total.add(&phase, staged.sum, side.settings));
            staged.failure.map_or(Ok(()), |failure| Err((Some(place), failure)))?;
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
    fn new(name: char, settings: &'a Settings, shared: &'a Shared, cutting: Option<Cutting>) -> Self {
        let report =
            Report { label: settings.label.clone(), load: settings.load.clone(), ..Report::default() };
        let (requests_left, overrun_left) = match (settings.until, settings.load.rate_per_second) {
            (Until::Answered(requests), rate) => {
                let length = rate.and_then(|rate| Duration::try_from_secs_f64(requests as f64 / rate).ok());
                (requests, length.unwrap_or_default())
            }
            (Until::Elapsed(length), Some(_)) => (0, length),
            _ if let Some(Cutting::ByTime { length, .. }) = cutting => (0, length),
            _ => (0, Duration::ZERO),
        };
        Self {
            name,
            settings,
            shared,
            pool: None,
            total: Total::default(),
            report,
            requests_left,
            overrun_left,
            cutting,
            replayed: Duration::ZERO,
        }
    }

    fn connect(&mut self, stop: &'a Stop) -> Result<(), Failure> {
        self.pool = Some(connect(self.settings, self.shared, stop)?);
        Ok(())
    }

    /// Runs a slice, unless an earlier one has overrun its part of a recording.
    fn run_slice(&mut self, number: u32, slices: u32, watch: &mut Watch<'_>) -> Option<StageResult> {
        let Some(cutting) = self.cutting else { return Some(self.generate_slice(number, slices, watch)) };
        let stage_plan = cutting.stage(number, slices, self.settings.warm_up, self.replayed)?;
        let stage_plan = StagePlan { overrun: self.overrun_left, ..stage_plan };
        let staged = self.run(&format!("{}/{slices}", number + 1), &stage_plan, watch);
        let took =
            Duration::from_secs_f64(staged.phase.as_ref().map_or(0.0, |phase| phase.duration_ms / 1e3));
        // An overrun takes its time from the next slices, so the recording bounds all overruns.
        self.replayed += took.max(stage_plan.length.unwrap_or_default());
        Some(staged)
    }

    fn generate_slice(&mut self, number: u32, slices: u32, watch: &mut Watch<'_>) -> StageResult {
        let rate = self.settings.load.rate_per_second;
        let after = u64::from(slices - number - 1);
        let requests = self.requests_left.div_ceil(after + 1);
        let lent = (self.requests_left - requests).saturating_sub(after);
        self.shared.budget.store(requests, Ordering::Relaxed);
        self.shared.later.store(lent, Ordering::Relaxed);
        let (plan, length) = match self.settings.until {
            Until::Elapsed(length) => (Plan::Mix, Some(length / slices)),
            _ => (Plan::MixOf, None),
        };
        let stage_plan = StagePlan { length, overrun: self.overrun_left, ..StagePlan::new(plan, rate) };
        let staged = self.run(&format!("{}/{slices}", number + 1), &stage_plan, watch);
        self.requests_left -= requests + lent - self.shared.later.load(Ordering::Relaxed);
        // Every slice overruns by about one latency, which says nothing of a backlog.
        let usual_s = length.map_or(requests as f64 / rate.unwrap_or(1.0), |length| length.as_secs_f64())
            + 2e-9 * staged.sum.all().latency_ns.min() as f64;
        let beyond_s = staged.phase.as_ref().map_or(0.0, |phase| phase.duration_ms / 1e3 - usual_s);
        self.overrun_left = self.overrun_left.saturating_sub(Duration::from_secs_f64(beyond_s.max(0.0)));
        staged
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
            verification: self.shared.verifier.as_ref().map(|it| it.conclude(self.settings)),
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
