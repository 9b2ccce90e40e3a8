//! The sections of a report, each of which is written once for both the terminal and the page.
//!
//! To add a section, add a file here and a line to one of the two lists. Invariant: a section that has nothing to say
//! writes nothing, and no percentile is shown without enough samples. Nothing is measured here.

mod against;
mod circumstances;
mod disturbances;
mod explanation;
mod losses;
mod machines;
mod objectives;
mod parts;
mod replay;
mod replies;
mod search;
mod slower;
mod totals;
mod verification;

use crate::load::sheet::Sheet;
use crate::readable;
use crate::report::{Latency, Report};

pub(crate) type Section = fn(&Report, &mut Sheet);

/// The details of a run, in order.
pub(crate) const SECTIONS: &[Section] = &[
    totals::write,
    parts::write,
    disturbances::write,
    losses::write,
    replay::write,
    explanation::write,
    // Add a section above this line.
];

/// The answers to what the user has asked: the last lines in a terminal, and the first ones on a page.
pub(crate) const VERDICTS: &[Section] = &[
    machines::write,
    verification::write,
    objectives::write,
    explanation::write_verdict,
    search::write,
    // Add a verdict above this line.
];

pub(crate) use against::write as against;
pub(crate) use circumstances::write as circumstances;

/// The report as text for a terminal.
pub(crate) fn text(report: &Report) -> String {
    let mut sheet = Sheet::terminal();
    circumstances(report, &mut sheet);
    for (name, side) in ["A", "B"].into_iter().zip(report.sides()) {
        sheet.set_subject(report.against.is_some().then_some(name));
        SECTIONS.iter().chain(VERDICTS).for_each(|section| section(side, &mut sheet));
        if let Some(disturbed) = &side.disturbed {
            sheet.set_subject(Some(&format!("{name}, disturbed")));
            SECTIONS.iter().chain(VERDICTS).for_each(|section| section(disturbed, &mut sheet));
        }
    }
    sheet.set_subject(None);
    against(report, &mut sheet);
    sheet.text()
}

/// The columns of latencies in a table.
pub(crate) const LATENCIES: [&str; 5] = ["p50", "p99", "p99.9", "p99.99", "max"];

/// The cells of the [`LATENCIES`]: each with its unit, or a dash if there are too few samples for it.
pub(crate) fn latency_cells(latency: &Latency) -> [String; 5] {
    LATENCIES.map(|name| or_dash(latency.at(name).map(readable::latency)))
}

/// The text of a cell that may have no value.
pub(crate) fn or_dash(cell: Option<String>) -> String {
    cell.unwrap_or_else(|| "-".to_owned())
}

/// A count that is worth a column only if it is not zero in some row.
pub(crate) fn unless_zero(count: u64) -> String {
    or_dash((count > 0).then(|| readable::count(count)))
}

/// The percentiles `names` as a list, without those that have too few samples.
pub(crate) fn percentiles(latency: &Latency, names: &[&str]) -> String {
    let named = |name: &&str| Some(format!("{name} {}", readable::latency(latency.at(name)?)));
    names.iter().filter_map(named).collect::<Vec<_>>().join(", ")
}
