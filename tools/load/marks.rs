//! The reasons why a result is not reliable, or not what the user has asked for.
//!
//! Invariant: a result has a mark if and only if its exit code is not 0, and the first mark is the line on standard
//! error.

use crate::readable::{count, latency, percent, printable, rate};
use crate::report::{
    Disturbed, ErrorObjective, Finding, LATE_MS, LatencyObjective, Objectives, Phase, Report, SearchReport,
    Verification,
};

/// The marks of a run. With `--against`, those are the marks of the comparison and of both sides.
pub(crate) fn all(report: &Report) -> Vec<String> {
    let Some(against) = &report.against else { return marks(report) };
    let mut all = against.differences.clone();
    if let Some(limit) = against.fail_above.filter(|_| against.exceeds_limit()) {
        let changes = against.changes(|figure| figure.fails);
        all.push(format!("B is worse than A by more than {}: {changes}", percent(limit)));
    }
    if against.verdict == Finding::Unknown {
        all.push(
            "too few samples to compare A with B: give a longer --duration or more --requests".to_owned(),
        );
    }
    for (name, side) in ['A', 'B'].into_iter().zip(report.sides()) {
        all.extend(marks(side).into_iter().map(|mark| format!("{name}: {mark}")));
    }
    all
}

/// Warnings about the reliability of a result.
pub(crate) fn marks(result: &Report) -> Vec<String> {
    let mut marks: Vec<String> = result.failure.iter().cloned().collect();
    marks.extend(of_data(result));
    marks.extend(of_parts(result));
    let objectives = result.objectives.as_ref();
    marks.extend(objectives.and_then(missed).map(|missed| format!("missed the objective: {missed}")));
    for loss in &result.losses {
        let preload = if loss.in_preload > 0 { "; the preload was under way, and may lack keys" } else { "" };
        marks.push(format!(
            "lost {} connections to {}, {} of which were made anew: {}{preload}",
            loss.connections, loss.target, loss.reconnected, loss.reason
        ));
    }
    marks.extend(result.search.as_ref().and_then(unmet));
    let disturbed = result.disturbed.iter().flat_map(|disturbed| self::marks(disturbed));
    marks.extend(disturbed.map(|mark| format!("with disturbances: {mark}")));
    let Some(phase) = &result.measured else { return marks };
    if phase.operations == 0 && phase.open_loop.is_none() {
        marks
            .push("nothing was measured: no request was both sent after the warm-up and answered".to_owned());
    }
    let failed = |it: &Disturbed| Some(format!("the disturbance {:?}: {}", it.name, it.failure.as_ref()?));
    marks.extend(phase.disturbances.iter().filter_map(failed));
    if let Some(delivery) = phase.delivery.as_ref().filter(|it| it.received < it.expected.max(it.produced)) {
        marks.push(format!(
            "consumers received only {} of {}",
            count(delivery.received),
            count(delivery.expected.max(delivery.produced))
        ));
    }
    let judges_errors = objectives.is_some_and(|objectives| objectives.errors.is_some());
    if let Some(probe) = phase.probe.as_ref().filter(|it| it.errors > 0 && !judges_errors) {
        marks.push(format!("the probe got {} error replies", count(probe.errors)));
    }
    if let Some(open) = phase.open_loop {
        if open.short_of_rate {
            let in_time = phase.operations_per_second * phase.duration_ms / 1e3;
            let share = 100.0 * in_time / open.due.max(1) as f64;
            marks.push(format!("short of its rate: {share:.1}% of what was due was answered in time"));
        }
        // Lateness only adds to latencies, so it casts no doubt on limits that were met, nor on a rate that was found.
        let is_judged = objectives.is_some_and(|objectives| !objectives.latencies.is_empty());
        if phase.is_late() && !is_judged && result.search.is_none() {
            let share = 100.0 * open.late_share();
            let discredited = discredited(phase);
            let advice = match result.load.reconnect_every {
                Some(_) => {
                    "give it more --connections if they are slow to open, or cores of its own with --pin"
                }
                None => "give it cores of its own with --pin",
            };
            marks.push(format!(
                "the generator sent {share:.1}% of what was due late, which discredits {discredited}: {advice}"
            ));
        }
    }
    marks
}

/// What shows that the servers have not kept their data.
pub(crate) fn of_data(result: &Report) -> Vec<String> {
    let gone = (result.unexplained_misses > 0).then(|| {
        format!(
            "{} reads missed keys that this run had set, and no server shows an eviction: --verify tells more, and \
             --allow-stale allows it for replicas that lag",
            count(result.unexplained_misses)
        )
    });
    result.verification.iter().flat_map(unverified).chain(gone).collect()
}

/// What `--verify` has found lost, wrong or stale, or could not check.
fn unverified(found: &Verification) -> impl Iterator<Item = String> {
    let [lost, once, rolled_back, wrong, unread] =
        [found.lost, found.written_once, found.rolled_back, found.wrong_values, found.unread].map(count);
    let reason = found.unread_reason.as_deref().unwrap_or_default();
    let marks = [
        (found.lost > 0, format!("lost {lost} of {once} acknowledged writes to keys that were written once")),
        (
            found.rolled_back > 0,
            format!("{rolled_back} keys that were written several times lost their last write"),
        ),
        (found.lost_preloaded > 0, format!("lost {} preloaded keys", count(found.lost_preloaded))),
        (found.wrong_values > 0, format!("{wrong} values were damaged, of another key, or never written")),
        (
            found.unread > 0,
            format!("{unread} keys could not be read after the run, and may be lost: {reason}"),
        ),
        (
            found.unexplained > 0,
            format!(
                "{} keys are gone without an eviction that a server has counted, and may be lost: verify servers that \
                 do not evict to tell",
                count(found.unexplained)
            ),
        ),
        (
            found.failed_reads() > 0,
            format!(
                "{} of {} reads missed a write that was acknowledged before them: if they went to replicas that may \
                 lag, give --allow-stale",
                count(found.failed_reads()),
                count(found.reads)
            ),
        ),
        (
            found.failed_copies() > 0,
            format!(
                "a target lacks the last write of {} keys, which another has: if it is a replica that may lag, give \
                 --allow-stale",
                count(found.failed_copies())
            ),
        ),
        (found.acknowledged == 0, "nothing was verified, because no write was acknowledged".to_owned()),
    ];
    marks.into_iter().filter_map(|(is_so, mark)| is_so.then_some(mark))
}

/// The parts of a run on several machines that are missing or were late.
pub(crate) fn of_parts(result: &Report) -> Vec<String> {
    let late = |number: usize, late_ms: f64, is_clock: bool| {
        let advice = if is_clock { "synchronize the machines' clocks" } else { "give a later --start-at" };
        (late_ms > LATE_MS).then(|| format!("part {number} began {} late: {advice}", latency(late_ms * 1e3)))
    };
    let mut marks = Vec::from_iter(result.part.as_ref().and_then(|it| late(it.number, it.late_ms, false)));
    let Some(merged) = &result.merged else { return marks };
    if !merged.missing.is_empty() {
        let numbers = merged.missing.iter().map(usize::to_string).collect::<Vec<_>>().join(", ");
        let (parts, are) = if merged.missing.len() == 1 { ("part", "is") } else { ("parts", "are") };
        marks.push(format!(
            "{parts} {numbers} of {} {are} missing, so these figures are not those of the whole load",
            merged.count()
        ));
    }
    let parts = merged.parts.iter();
    marks.extend(parts.filter_map(|it| late(it.number, it.late_ms, 2.0 * it.clock_behind_ms > it.late_ms)));
    marks
}

/// The percentiles with enough samples that the generator's lateness discredits.
pub(crate) fn discredited(phase: &Phase) -> String {
    let mut names = phase.discredited();
    names.retain(|name| phase.latency_us.at(name).is_some());
    if names.is_empty() { "the slowest latencies".to_owned() } else { names.join(", ") }
}

/// Why a search found no rate: the result of the lowest one.
fn unmet(search: &SearchReport) -> Option<String> {
    if search.found_per_second.is_some() {
        return None;
    }
    let lowest =
        search.steps.iter().min_by(|one, other| one.rate_per_second.total_cmp(&other.rate_per_second))?;
    let reason =
        lowest.fault.clone().or_else(|| lowest.objectives.as_ref().and_then(missed)).unwrap_or_else(|| {
            format!(
                "{} were answered in time, and {} never",
                rate(lowest.operations_per_second),
                count(lowest.unanswered)
            )
        });
    Some(format!(
        "no rate met the objective: at {}, the lowest tried, {reason}",
        rate(lowest.rate_per_second)
    ))
}

/// The objectives that were missed, if any.
fn missed(objectives: &Objectives) -> Option<String> {
    let latencies = objectives.latencies.iter().filter(|one| !one.met).map(latency_against_limit);
    let errors = objectives.errors.iter().filter(|errors| !errors.met).map(errors_against_limit);
    (!objectives.met).then(|| latencies.chain(errors).collect::<Vec<_>>().join("; "))
}

/// A percentile beside its limit.
pub(crate) fn latency_against_limit(objective: &LatencyObjective) -> String {
    let LatencyObjective { percentile, limit_us, latency_us, met, by_maximum, discredited } = objective;
    let limit = latency(*limit_us);
    let Some(measured) = latency_us.map(latency) else {
        return format!("{percentile} is unknown, because no request has succeeded");
    };
    let few = if *by_maximum { " (the slowest of too few requests)" } else { "" };
    let late = if *discredited && !met {
        ", but the generator was late itself: give it cores of its own with --pin"
    } else {
        ""
    };
    format!("{percentile} was {measured}{few} with a bound of {limit}{late}")
}

/// The errors beside their limit.
pub(crate) fn errors_against_limit(objective: &ErrorObjective) -> String {
    let ErrorObjective { limit, allowed, errors, first, .. } = objective;
    let share = if limit.ends_with('%') { format!(" ({limit})") } else { String::new() };
    let first = first.as_ref().map(|first| format!(", the first: {}", printable(first)));
    format!(
        "errors were {} with a bound of {}{share}{}",
        count(*errors),
        count(*allowed),
        first.unwrap_or_default()
    )
}
