//! The reasons why a result is not reliable, or not what the user has asked for.
//!
//! Invariant: a result has a mark if and only if its exit code is not 0, and the first mark is the line on standard
//! error.

use std::fmt::Write;

use crate::readable::{latency, rate};
use crate::report::{Bound, Report, SearchReport};

/// Warnings about the reliability of a result.
pub(crate) fn marks(result: &Report) -> Vec<String> {
    let mut marks: Vec<String> = result.failure.iter().cloned().collect();
    for loss in &result.losses {
        marks.push(format!(
            "lost {} connections to {}, {} of which were made anew: {}",
            loss.connections, loss.target, loss.reconnected, loss.reason
        ));
    }
    marks.extend(result.search.as_ref().and_then(unmet));
    let Some(phase) = &result.measured else { return marks };
    if phase.operations == 0 && phase.open_loop.is_none() {
        marks
            .push("nothing was measured: no request was both sent after the warm-up and answered".to_owned());
    }
    if let Some(open) = phase.open_loop {
        if open.short_of_rate {
            let in_time = phase.operations_per_second * phase.duration_ms / 1e3;
            let share = 100.0 * in_time / open.due.max(1) as f64;
            marks.push(format!("short of its rate: {share:.1}% of what was due was answered in time"));
        }
        // With a search, the rate met its objective even though some requests were late.
        if open.is_late() && result.search.is_none() {
            let share = 100.0 * open.late_share();
            marks.push(format!(
                "the generator sent {share:.1}% of what was due late: latencies say little of the target"
            ));
        }
    }
    marks
}

/// Why a search found no rate: the result of the lowest one.
fn unmet(search: &SearchReport) -> Option<String> {
    if search.found_per_second.is_some() {
        return None;
    }
    let lowest =
        search.steps.iter().min_by(|one, other| one.rate_per_second.total_cmp(&other.rate_per_second))?;
    let mut text =
        format!("no rate met the objective: at {}, the lowest tried,", rate(lowest.rate_per_second));
    for (place, Bound { percentile, latency_us }) in search.bounds.iter().enumerate() {
        let comma = if place == 0 { "" } else { "," };
        let measured = lowest.latency_us.at(percentile).map_or_else(|| "unknown".to_owned(), latency);
        let _ = write!(text, "{comma} {percentile} was {measured} with a bound of {}", latency(*latency_us));
    }
    if lowest.is_late() {
        text.push_str("; the generator was late itself: give it cores of its own with --pin");
    }
    Some(text)
}
