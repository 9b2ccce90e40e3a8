//! Runs the steps of a search, and judges each by its latencies and by its replies.
//!
//! Invariant: a step in which the servers lose keys, connections or messages is missed, however fast it is. Each step
//! of a recording replays the same requests from the same keys, over new connections.

use std::time::Duration;

use super::Search;
use crate::load::mix::Operation;
use crate::load::outcomes::{Counted, may_remove};
use crate::load::plan::{Plan, Shared};
use crate::load::pool::{Failure, Pool, StagePlan, StageResult};
use crate::load::protocols::connect;
use crate::load::replay::{Speed, Start};
use crate::load::run::conclude_replay;
use crate::load::settings::{SearchSettings, Settings, Until};
use crate::load::stop::Stop;
use crate::load::watch::Watch;
use crate::readable::{count, speed};
use crate::report::{Bound, Phase, Report, SearchReport, Step, TargetLoss, Verdict};

/// The lowest speed of a recording that is tried, unless the search begins below it. Slower steps would take too long.
const SPEED_MIN: f64 = 0.125;

/// Searches for the highest rate of the generated load of `pool`.
pub(crate) fn of_rates(
    settings: &Settings,
    SearchSettings { length, start_rate, precision }: SearchSettings,
    pool: &mut dyn Pool,
    watch: &mut Watch<'_>,
    report: &mut Report,
) -> Result<(), Failure> {
    let search = Search::new(start_rate, settings.objective.least_rate(length), precision);
    run(settings, search, None, report, |rate| {
        let stage_plan = StagePlan {
            warm_up: settings.warm_up,
            length: Some(length),
            objective: Some(settings.objective),
            ..StagePlan::new(Plan::Mix, Some(rate))
        };
        let before = connections(&pool.losses());
        let staged = pool.run(&stage_plan, watch);
        Ok((staged, connections(&pool.losses()) - before))
    })
}

/// Searches for the highest speed of a recording, if the settings ask for that.
pub(crate) fn of_speeds(
    settings: &Settings,
    shared: &Shared,
    stop: &Stop,
    watch: &mut Watch<'_>,
    report: &mut Report,
) -> Result<(), Failure> {
    let Some((replay, search)) = settings.replay.as_ref().zip(settings.search) else { return Ok(()) };
    let Settings { protocol, warm_up, until, .. } = *settings;
    let limit = if let Until::Replayed(limit) = until { limit.map(|limit| limit + warm_up) } else { None };
    let as_recorded = replay.reopen(Speed::Times(1.0), protocol, Some(1));
    let (requests, span) =
        as_recorded.and_then(|it| it.extent(protocol, None, limit)).map_err(Failure::Recording)?;
    let span = span.filter(|span| *span > warm_up).ok_or_else(|| {
        Failure::Recording(
            "the recording takes no time behind --warm-up, so it has no speed to multiply".to_owned(),
        )
    })?;
    // The last request has as much time as the others.
    let whole = span + span.div_f64(requests as f64);
    let length = limit.map_or(whole, |limit| limit.min(whole)) - warm_up;
    let recorded = requests as f64 / whole.as_secs_f64();
    let first = if let Speed::Times(first) = replay.speed { first } else { 1.0 };
    let search = Search::new(first * recorded, SPEED_MIN.min(first) * recorded, search.precision);
    let start = Start::note(settings, requests, stop)?;
    let mut losses = std::mem::take(&mut report.losses);
    report.load.replay_speed = Some("the speeds of a search".to_owned());
    let outcome = run(settings, search, Some(recorded), report, |rate| {
        let times = rate / recorded;
        replay.restart(Speed::Times(times), protocol).map_err(Failure::Recording)?;
        let mut pool = connect(settings, shared, stop)?;
        start.rewind(stop)?;
        let stage_plan = StagePlan {
            warm_up: warm_up.div_f64(times),
            length: Some(length.div_f64(times).max(Duration::from_micros(1))),
            ..StagePlan::new(Plan::Replay, None)
        };
        watch.name_next(speed(times));
        let staged = pool.run(&stage_plan, watch);
        losses.extend(pool.losses());
        Ok((staged, connections(&pool.losses())))
    });
    report.losses = TargetLoss::summed(&losses);
    outcome.and(conclude_replay(settings, report))
}

fn connections(losses: &[TargetLoss]) -> usize {
    losses.iter().map(|loss| loss.connections).sum()
}

/// Carries out a `search` with `run_step`, which takes a rate and also returns the number of connections that it has
/// lost. A recording has the rate `recorded`.
fn run(
    settings: &Settings,
    mut search: Search,
    recorded: Option<f64>,
    report: &mut Report,
    mut run_step: impl FnMut(f64) -> Result<(StageResult, usize), Failure>,
) -> Result<(), Failure> {
    let bounds = settings.objective.bounds().map(|(_, percentile, bound)| Bound {
        percentile: percentile.to_owned(),
        latency_us: bound.as_secs_f64() * 1e6,
    });
    let found = report.search.insert(SearchReport {
        bounds: bounds.collect(),
        precision: search.precision,
        steps: Vec::new(),
        found_per_second: None,
        recorded_per_second: recorded,
        found_speed: None,
    });
    let mut first_met: Option<Phase> = None;
    while let Some(rate) = search.next() {
        let (staged, lost) = run_step(rate)?;
        let mut is_met = false;
        if let Some(phase) = staged.phase {
            let first_error = staged.sum.first_error.as_ref().map(|(_, first)| first.as_str());
            let objectives = settings.objective.judge(&phase, first_error);
            let fault = fault(settings, &phase, first_met.as_ref(), lost);
            let kept_up = phase.open_loop.is_some_and(|open| open.due > 0 && !open.short_of_rate);
            // The age of an unanswered request may be within the objective; its latency is not.
            is_met = kept_up
                && !staged.cut_short
                && phase.unanswered == 0
                && fault.is_none()
                && objectives.as_ref().is_some_and(|objectives| objectives.met);
            let verdict = match staged.failure {
                Some(_) => Verdict::Unfinished,
                None if is_met => Verdict::Met,
                None => Verdict::Missed,
            };
            let step = step(rate, &phase, verdict, staged.cut_short);
            found.steps.push(Step { objectives: objectives.clone(), fault, ..step });
            if verdict == Verdict::Met {
                first_met.get_or_insert_with(|| phase.clone());
                report.measured = Some(phase);
                report.objectives = objectives;
            }
        }
        staged.failure.map_or(Ok(()), Err)?;
        search.tell(is_met);
        found.found_per_second = search.found();
        found.found_speed = search.found().zip(recorded).map(|(rate, recorded)| rate / recorded);
    }
    Ok(())
}

/// What the servers have lost in a step, if anything. `first_met` is the step at the lowest rate that was met.
fn fault(settings: &Settings, phase: &Phase, first_met: Option<&Phase>, lost: usize) -> Option<String> {
    if lost > 0 {
        return Some(format!("{} connections broke", count(lost as u64)));
    }
    if let Some(delivery) = phase.delivery.as_ref().filter(|it| it.received < it.expected) {
        return Some(format!(
            "consumers received only {} of {}",
            count(delivery.received),
            count(delivery.expected)
        ));
    }
    let Settings { load, mix, preload_command, replay, .. } = settings;
    let is_removing = may_remove(&load.mix) || preload_command.iter().any(|it| may_remove(&it.to_string()));
    if is_removing && replay.is_none() {
        return None;
    }
    // Each server has all preloaded keys, and only its own inserted ones.
    let is_spread = mix.has(Operation::Insert) && settings.targets.len() > 1 && settings.cluster.is_none();
    let is_of_commands = !settings.commands.is_empty() || preload_command.is_some() || replay.is_some();
    if settings.preload && !settings.allows_stale && !is_of_commands && !is_spread && phase.misses > 0 {
        return Some(format!("{} reads missed keys that were preloaded", count(phase.misses)));
    }
    // A sequence of keys goes on from step to step, and may come to others that were never written.
    let first = first_met.filter(|_| replay.is_some() || load.distribution != "sequential")?;
    let counted = |name, phase| Counted { name, load, phase, is_preloaded: settings.preload };
    let [this, first] = [counted("this step", phase), counted("the first step that was met", first)];
    this.misses(first).next()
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
        objectives: None,
        fault: None,
    }
}
