//! The section with the steps and the result of a search for the highest rate.

use super::{LATENCIES, latency_cells, or_dash};
use crate::load::sheet::Sheet;
use crate::readable::{latency, rate, speed};
use crate::report::{Bound, ErrorObjective, Report, Step, Verdict};
use crate::table::Table;

/// A shorter step tells little about a rate that lasts.
const STEP_MS_MIN: f64 = 500.0;

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    let Some(search) = &report.search else { return };
    sheet.heading("Search for the highest rate");
    let mut table =
        Table::new([&["step", "speed", "rate", "answered"][..], &LATENCIES, &["objective"]].concat());
    for (number, step) in (1_usize..).zip(&search.steps) {
        let times =
            or_dash(search.recorded_per_second.map(|recorded| speed(step.rate_per_second / recorded)));
        let cells = [number.to_string(), times, rate(step.rate_per_second), rate(step.operations_per_second)];
        table.row(cells.into_iter().chain(latency_cells(&step.latency_us)).chain([verdict(step)]));
    }
    let bound = |bound: &Bound| format!("{} within {}", bound.percentile, latency(bound.latency_us));
    let errors = search.steps.first().and_then(errors).map(|errors| format!("errors up to {}", errors.limit));
    sheet.line("objective", search.bounds.iter().map(bound).chain(errors).collect::<Vec<_>>().join(", "));
    match search.found_per_second {
        Some(found) => sheet.line("highest rate", format_args!("{found:.0} a second")),
        None => sheet.warning("highest rate", "NONE met the objective"),
    }
    if let Some((times, recorded)) = search.found_speed.zip(search.recorded_per_second) {
        sheet.line(
            "highest speed",
            format_args!("{} of the recorded traffic, which has {}", speed(times), rate(recorded)),
        );
        if let Some(phase) = report.measured.as_ref().filter(|phase| phase.duration_ms < STEP_MS_MIN) {
            let length = latency(phase.duration_ms * 1e3);
            sheet.warning(
                "SHORT STEPS",
                format_args!("at that speed the recording lasts {length}; record for longer"),
            );
        }
    }
    sheet.table(&table.without_empty_columns());
}

fn errors(step: &Step) -> Option<&ErrorObjective> {
    step.objectives.as_ref()?.errors.as_ref()
}

fn verdict(step: &Step) -> String {
    let verdict = match step.verdict {
        Verdict::Met => "met",
        Verdict::Missed if let Some(fault) = &step.fault => return format!("missed: {fault}"),
        Verdict::Missed if step.unanswered > 0 => "missed, with unanswered requests",
        Verdict::Missed if errors(step).is_some_and(|errors| !errors.met && errors.errors > 0) => {
            "missed, with error replies"
        }
        Verdict::Missed if step.is_late() => "missed, and the generator was late",
        Verdict::Missed if !step.cut_short && step.objectives.as_ref().is_some_and(|limits| limits.met) => {
            "missed, short of its rate"
        }
        Verdict::Missed => "missed",
        Verdict::Unfinished => "unfinished",
    };
    format!("{verdict}{}", if step.cut_short { " (cut short)" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Objectives;

    #[test]
    fn a_step_that_keeps_its_limits_says_why_it_is_missed() {
        let report: Report = serde_json::from_str(include_str!("../page_example.json")).unwrap();
        let step =
            Step { verdict: Verdict::Missed, cut_short: false, ..report.search.unwrap().steps.remove(0) };
        let judged = |met| Some(Objectives { met, latencies: Vec::new(), errors: None });
        let verdicts = [true, false].map(|met| verdict(&Step { objectives: judged(met), ..step.clone() }));
        assert_eq!(verdicts, ["missed, short of its rate", "missed"]);
    }
}
