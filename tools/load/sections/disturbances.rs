//! The section of `--disturb`: the latencies during each disturbance.

use super::{LATENCIES, latency_cells, or_dash};
use crate::load::sheet::Sheet;
use crate::readable::{count, latency};
use crate::report::Report;
use crate::table::Table;

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    let Some(phase) = report.measured.as_ref().filter(|phase| !phase.disturbances.is_empty()) else { return };
    sheet.heading("Disturbances");
    let mut table = Table::new([&["disturbance", "at", "took", "requests"][..], &LATENCIES].concat());
    for (number, it) in (1..).zip(&phase.disturbances) {
        let at = or_dash(it.at_ms.map(|ms| format!("{:.3} s", ms / 1e3)));
        let took = it.duration_ms.map(|ms| latency(ms * 1e3));
        let requests = it.latency_us.samples.map(count);
        let first = [format!("{number}. {}", it.name), at, or_dash(took), or_dash(requests)];
        table.row(first.into_iter().chain(latency_cells(&it.latency_us)));
    }
    sheet.table(&table.without_empty_columns());
    sheet.note(
        "The latencies are those of the measured requests that were due or under way during a disturbance.",
    );
}
