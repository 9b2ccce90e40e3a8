//! The section with a row for each operation, each server and the probe.

use super::{LATENCIES, latency_cells, unless_zero};
use crate::load::sheet::Sheet;
use crate::readable::{count, rate};
use crate::report::{Latency, Report};
use crate::table::Table;

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    let Some(phase) = &report.measured else { return };
    let mut table =
        Table::new([&["", "count", "rate"][..], &LATENCIES, &["misses", "errors", "unanswered"]].concat());
    let mut row = |name: String, operations: u64, per_second: f64, latency: &Latency, failures: [u64; 3]| {
        let cells = [name, count(operations), rate(per_second)].into_iter();
        table.row(cells.chain(latency_cells(latency)).chain(failures.map(unless_zero)));
    };
    // A single operation would repeat the totals.
    let operations = if phase.by_operation.len() > 1 { &phase.by_operation[..] } else { &[] };
    let mut subjects = Vec::new();
    for (subject, prefix, parts) in [("operation", "", operations), ("target", "at ", &phase.by_target)] {
        subjects.extend((!parts.is_empty()).then_some(subject));
        for part in parts {
            let name = format!("{prefix}{}", part.name);
            let failures = [part.misses, part.errors, part.unanswered];
            row(name, part.operations, part.operations_per_second, &part.latency_us, failures);
        }
    }
    if let Some(probe) = &phase.probe {
        subjects.push("probe");
        let per_second = probe.operations as f64 / (phase.duration_ms / 1e3).max(1e-9);
        let failures = [0, probe.errors, probe.unanswered];
        row("probe".to_owned(), probe.operations, per_second, &probe.latency_us, failures);
    }
    if !table.is_empty() {
        sheet.heading(&format!("By {}", subjects.join(" and ")));
        sheet.table(&table.without_empty_columns());
    }
}
