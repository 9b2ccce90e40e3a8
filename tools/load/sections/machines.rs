//! The section of a merged report with a row for each load machine.

use super::{LATENCIES, latency_cells, unless_zero};
use crate::load::sheet::Sheet;
use crate::readable::{count, latency, rate};
use crate::report::{LATE_MS, Report};
use crate::table::Table;

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    let Some(merged) = &report.merged else { return };
    sheet.heading("Load machines");
    let first = ["part", "host", "state", "began late by", "count", "rate"];
    let mut table = Table::new([&first[..], &LATENCIES, &["sent late", "longest without success"]].concat());
    for number in 1..=merged.count() {
        let name = format!("{number}/{}", merged.count());
        let Some(part) = merged.parts.iter().find(|part| part.number == number) else {
            table.row([&*name, "-", "MISSING"]);
            continue;
        };
        let state = match part.failure {
            Some(_) => "FAILED",
            None if part.late_ms > LATE_MS => "LATE",
            None => "on time",
        };
        let late = latency(part.late_ms * 1e3);
        let first = [
            name,
            part.host.clone(),
            state.to_owned(),
            late,
            count(part.operations),
            rate(part.operations_per_second),
        ];
        let last = [unless_zero(part.sent_late), latency(part.longest_gap_ms * 1e3)];
        table.row(first.into_iter().chain(latency_cells(&part.latency_us)).chain(last));
    }
    sheet.table(&table.without_empty_columns());
    sheet.note(&format!(
        "The parts were to begin at {}. All other figures are computed from the sum of their histograms.",
        merged.start_at
    ));
}
