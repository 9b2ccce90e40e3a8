//! The section with each objective beside what was measured.

use crate::load::marks::{errors_against_limit, latency_against_limit};
use crate::load::sheet::Sheet;
use crate::report::Report;

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    // A search has a section of its own.
    let Some(objectives) = report.objectives.as_ref().filter(|_| report.search.is_none()) else { return };
    sheet.heading("Objectives");
    let latencies = objectives.latencies.iter().map(|one| (one.met, latency_against_limit(one)));
    for (met, text) in
        latencies.chain(objectives.errors.iter().map(|one| (one.met, errors_against_limit(one))))
    {
        if met {
            sheet.line("objective met", text);
        } else {
            sheet.warning("OBJECTIVE MISSED", text);
        }
    }
}
