//! The `merge` subcommand: joins the results of the parts of one run to one report.
//!
//! Invariant: counters and histograms are added, and every figure is computed from the sums; no percentile is averaged.
//! Results of different runs, and two of the same part, are refused. A missing part is named in the report.

use std::collections::BTreeSet;
use std::time::Duration;

use thiserror::Error;

use super::share::PARTS_MAX;
use super::timeline::{self, Shifted};
use crate::load::comparison::{Incomparable, read_report};
use crate::load::counters::{Counters, Shape};
use crate::load::objective::Objective;
use crate::load::summary;
use crate::readable::printable;
use crate::report::{
    Disturbed, Environment, LoadSettings, Merged, MergedPart, Phase, Report, RunPart, TargetLoss,
    Verification,
};

/// Why results cannot be merged; an error of the user.
#[derive(Debug, Error)]
pub(crate) enum Unmergeable {
    #[error(transparent)]
    Unreadable(#[from] Incomparable),
    #[error("{0} is not the result of a run with --part; annulus-load compare takes other results")]
    NoPart(String),
    #[error("{path} is of another run than {first}: its {what} is {own}, not {others}")]
    OtherRun { path: String, first: String, what: String, own: String, others: String },
    #[error(
        "{first} and {path} are both part {number}; give each generator a --part of its own, and each file once"
    )]
    Twice { path: String, first: String, number: usize },
    #[error("{0} is damaged; copy it again from its load machine")]
    Damaged(String),
}

/// The result of a part.
struct Input<'a> {
    path: &'a str,
    report: Report,
    part: RunPart,
}

/// Merges the results in `paths`, of which there is at least one.
pub(crate) fn merge(paths: &[String], arguments: Vec<String>) -> Result<Report, Unmergeable> {
    let mut inputs: Vec<Input<'_>> = Vec::new();
    for path in paths {
        let mut report = read_report(path)?;
        let part = report.part.take().ok_or_else(|| Unmergeable::NoPart(path.clone()))?;
        let input = Input { path, report, part };
        input.check(&inputs)?;
        inputs.push(input);
    }
    inputs.sort_by_key(|input| input.part.number);
    let parts = summaries(&inputs);
    let measured = measured(&inputs, &parts)?;
    let Input { report: first, part, .. } = &inputs[0];
    let reports = || inputs.iter().map(|input| &input.report);
    let objectives = reports().find_map(|report| report.objectives.as_ref()).zip(measured.as_ref());
    let first_error = reports().find_map(|it| it.objectives.as_ref()?.errors.as_ref()?.first.as_deref());
    let failure =
        |part: &MergedPart| Some(format!("part {}: {}", part.number, printable(part.failure.as_ref()?)));
    let verified: Vec<_> = reports().filter_map(|report| report.verification.clone()).collect();
    Ok(Report {
        label: first.label.clone(),
        environment: Environment { arguments, ..environment(&inputs) },
        load: LoadSettings { threads: reports().map(|it| it.load.threads).sum(), ..first.load.clone() },
        objectives: objectives.and_then(|(limits, phase)| Objective::of(limits).judge(phase, first_error)),
        measured,
        verification: (!verified.is_empty()).then(|| Verification::summed(&verified)),
        replay: first.replay.clone(),
        losses: TargetLoss::summed(reports().flat_map(|report| &report.losses)),
        interrupted: reports().any(|report| report.interrupted),
        failure: parts.iter().find_map(failure),
        merged: Some(Merged {
            start_at: part.start_at.clone(),
            missing: (1..=part.count).filter(|number| parts.iter().all(|it| it.number != *number)).collect(),
            parts,
        }),
        ..Report::default()
    })
}

impl Input<'_> {
    /// Refuses a result that does not belong with the `earlier` ones.
    fn check(&self, earlier: &[Self]) -> Result<(), Unmergeable> {
        let RunPart { number, count, interval_ms, .. } = self.part;
        let path = self.path.to_owned();
        if !(1..=count).contains(&number) || count > PARTS_MAX || interval_ms < 1.0 {
            return Err(Unmergeable::Damaged(path));
        }
        let Some(first) = earlier.first() else { return Ok(()) };
        // A setting that only a newer generator knows differs from the end of the list.
        let traits = |input: &Self| input.traits().into_iter().chain([Default::default()]);
        if let Some(((what, own), (_, others))) =
            traits(self).zip(traits(first)).find(|(one, other)| one != other)
        {
            let [what, own, others] = [what, own, others].map(|text| printable(&text));
            return Err(Unmergeable::OtherRun { path, first: first.path.to_owned(), what, own, others });
        }
        match earlier.iter().find(|other| other.part.number == number) {
            Some(same) => Err(Unmergeable::Twice { path, first: same.path.to_owned(), number }),
            None => Ok(()),
        }
    }

    /// What the parts of a run have in common, by name.
    fn traits(&self) -> Vec<(String, String)> {
        let RunPart { start_at, count, interval_ms, settings, .. } = &self.part;
        let own = [
            ("--start-at", start_at.clone()),
            ("number of parts", count.to_string()),
            ("generator", self.report.environment.generator.clone()),
        ];
        let own = own.into_iter().map(|(name, value)| (name.to_owned(), value));
        let settings = settings.iter().map(|(name, value)| (name.replace('_', " "), value.clone()));
        own.chain(settings).chain([("interval".to_owned(), format!("{interval_ms} ms"))]).collect()
    }
}

fn summaries(inputs: &[Input<'_>]) -> Vec<MergedPart> {
    let ahead_ms = inputs.iter().filter_map(|input| input.part.clock_behind_ms).reduce(f64::min);
    let nothing = Phase::default();
    let summary = |Input { report, part, .. }: &Input<'_>| {
        let phase = report.measured.as_ref().unwrap_or(&nothing);
        let clock_behind_ms = part.clock_behind_ms.zip(ahead_ms).map_or(0.0, |(own, ahead)| own - ahead);
        MergedPart {
            number: part.number,
            host: report.environment.host.clone(),
            late_ms: part.late_ms + clock_behind_ms,
            clock_behind_ms,
            operations: phase.operations,
            operations_per_second: phase.operations_per_second,
            latency_us: phase.latency_us,
            sent_late: phase.open_loop.map_or(0, |open| open.sent_late),
            longest_gap_ms: phase.longest_gap_ms,
            failure: report.failure.clone(),
        }
    };
    inputs.iter().map(summary).collect()
}

/// The phase of all parts, from the start of the first to the end of the last; `None` if none has measured.
fn measured(inputs: &[Input<'_>], parts: &[MergedPart]) -> Result<Option<Phase>, Unmergeable> {
    let have_measured = || inputs.iter().zip(parts).filter(|(input, _)| input.report.measured.is_some());
    let Some((first, _)) = have_measured().next() else { return Ok(None) };
    let damaged = |input: &Input<'_>| Unmergeable::Damaged(input.path.to_owned());
    let saved = first.part.counters.as_ref().ok_or_else(|| damaged(first))?;
    let mut targets: Vec<String> = first.report.load.target.split(',').map(String::from).collect();
    let shape =
        Shape { targets: targets.len(), operations: saved.operations.len(), open: saved.service.is_some() };
    let earliest_ms = have_measured().map(|(_, part)| part.late_ms).fold(f64::INFINITY, f64::min);
    let mut sum: Option<Counters> = None;
    let mut shifted = Vec::new();
    let mut duration = Duration::ZERO;
    for (input, part) in have_measured() {
        let Some(phase) = &input.report.measured else { continue };
        let own = input.part.counters.as_ref().filter(|own| own.operations == saved.operations);
        // Each part has met the new primaries of a Redis Cluster in its own order.
        let mut places = Vec::from_iter(0..shape.targets);
        for joined in phase.by_target.iter().skip(shape.targets) {
            places.push(targets.iter().position(|name| *name == joined.name).unwrap_or(targets.len()));
            targets.extend((!targets.contains(&joined.name)).then(|| joined.name.clone()));
        }
        let own = own.and_then(|own| Counters::restored(own, Shape { targets: places.len(), ..shape }));
        let own = own.ok_or_else(|| damaged(input))?.rearranged(&places);
        sum.get_or_insert_with(|| Counters::new(shape)).add(&own);
        let by_ms = part.late_ms - earliest_ms;
        let end = Duration::try_from_secs_f64((by_ms + phase.duration_ms) / 1e3);
        duration = duration.max(end.map_err(|_| damaged(input))?);
        shifted.push(Shifted { phase, by_ms });
    }
    let Some(sum) = sum else { return Ok(None) };
    let series = timeline::series(&shifted, first.part.interval_ms).ok_or_else(|| {
        let is_damaged = |part: &Shifted<'_>| timeline::series(std::slice::from_ref(part), 1e9).is_none();
        let place = shifted.iter().position(is_damaged).unwrap_or_default();
        damaged(have_measured().nth(place).map_or(first, |(input, _)| input))
    })?;
    let mut phase = summary::counted(&sum, duration, &saved.operations, &targets);
    phase.by_operation.retain(|it| first.report.replay.is_none() || it.operations + it.unanswered > 0);
    let phases = || shifted.iter().map(|part| part.phase);
    let cpu_us: f64 = phases().map(|it| it.generator_cpu_us_per_operation * it.operations as f64).sum();
    Ok(Some(Phase {
        series,
        outages: timeline::common(&shifted, |phase| phase.outages.clone(), shifted.len()),
        shard_outages: targets.iter().flat_map(|target| timeline::of_shard(&shifted, target)).collect(),
        generator_pauses: timeline::common(&shifted, |phase| phase.generator_pauses.clone(), 1),
        longest_gap_ms: phases().map(|phase| phase.longest_gap_ms).fold(f64::INFINITY, f64::min),
        generator_cpu_us_per_operation: cpu_us / phase.operations.max(1) as f64,
        // Only the first part has these.
        probe: shifted[0].phase.probe.clone(),
        disturbances: (shifted[0].phase.disturbances.iter().cloned())
            .map(|it| Disturbed { at_ms: it.at_ms.map(|at_ms| at_ms + shifted[0].by_ms), ..it })
            .collect(),
        ..phase
    }))
}

/// The machines of all parts.
fn environment(inputs: &[Input<'_>]) -> Environment {
    let all = || inputs.iter().map(|input| &input.report.environment);
    let listed =
        |of: fn(&Environment) -> &str| Vec::from_iter(all().map(of).collect::<BTreeSet<_>>()).join(", ");
    let machines: BTreeSet<(&str, usize)> = all().map(|it| (&*it.host, it.cores)).collect();
    Environment {
        began_at: all().map(|it| it.began_at.clone()).min().unwrap_or_default(),
        seconds: all().map(|it| it.seconds).fold(0.0, f64::max),
        host: listed(|it| &it.host),
        kernel: listed(|it| &it.kernel),
        cores: machines.iter().map(|(_, cores)| cores).sum(),
        generator: listed(|it| &it.generator),
        servers: all().map(|it| it.servers.clone()).find(|it| !it.is_empty()).unwrap_or_default(),
        durability: all().map(|it| it.durability.clone()).find(|it| !it.is_empty()).unwrap_or_default(),
        arguments: Vec::new(),
    }
}
