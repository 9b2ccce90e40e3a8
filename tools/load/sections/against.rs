//! The section that compares A with B: each figure with its interval, and the verdict.

use super::circumstances::{self, target};
use super::{Section, replies, slower};
use crate::load::page::changes;
use crate::load::sheet::Sheet;
use crate::load::sides::is_labelled;
use crate::readable::{change, latency, percent, rate};
use crate::report::{Against, Finding, Paired, PairedFigure, Pooled, Report};
use crate::table::Table;

pub(crate) fn write(report: &Report, sheet: &mut Sheet) {
    let sections: [Section; 3] = [replies::write, slower::write, figures];
    if sheet.is_page() {
        sections.iter().rev().for_each(|section| section(report, sheet));
    } else {
        sections.iter().for_each(|section| section(report, sheet));
    }
}

fn figures(report: &Report, sheet: &mut Sheet) {
    let Some(against) = &report.against else { return };
    sheet.heading("A against B");
    for (name, side) in [("A", report), ("B", &against.b)] {
        let label = if is_labelled(side) { format!("{}, ", side.label) } else { String::new() };
        let servers = circumstances::against(&side.environment);
        sheet.line(name, format_args!("{label}{}{servers}", target(&side.load)));
        if let Some(failure) = side.failure.as_ref().filter(|_| !report.interrupted) {
            sheet.warning(&format!("{name} FAILED"), failure);
        }
    }
    against.differences.iter().for_each(|difference| sheet.warning("REPLIES DIFFER", difference));
    if against.slices == 0 {
        return;
    }
    let is_good = matches!(against.verdict, Finding::NoDifference | Finding::Better);
    if sheet.is_page() {
        sheet.verdict(is_good, &verdict(against));
    }
    let interval = format!("{:.0}% interval", against.confidence * 100.0);
    let mut table = Table::new(["", "verdict", "change", &interval, "A", "B", "pairs"]);
    against.figures.iter().for_each(|figure| table.row(row(figure)));
    sheet.table(&table.without_empty_columns());
    sheet.note(
        "A and B are the medians of their slices, and the change is the typical one within a pair of slices. Stalls \
         that hit few slices do not move it. If they recur, a percentile is given for all requests instead.",
    );
    changes::draw(against, sheet);
    if !sheet.is_page() {
        sheet.verdict(is_good, &verdict(against));
    }
}

fn row(figure: &PairedFigure) -> Vec<String> {
    let verdict = match figure.verdict {
        Finding::Worse if figure.fails => "WORSE, above the limit",
        Finding::Worse => "worse",
        Finding::Better => "better",
        Finding::NoDifference | Finding::Mixed => "within noise",
        Finding::Unknown => "too few samples",
        Finding::Incomparable => "not comparable",
    };
    let mut row = vec![figure.title().to_owned(), verdict.to_owned()];
    if let Some(Pooled { a, b, change: whole }) = figure.pooled {
        row.extend([change(whole), "of all requests".to_owned(), latency(a), latency(b)]);
    } else if let Some(Paired { a, b, change: middle, change_low, change_high, changes }) = &figure.paired {
        let shown = if figure.name == PairedFigure::RATE { rate } else { latency };
        let interval = format!("{} to {}", change(*change_low), change(*change_high));
        row.extend([change(*middle), interval, shown(*a), shown(*b), changes.len().to_string()]);
    }
    row
}

fn verdict(against: &Against) -> String {
    let that_are = |finding| against.changes(|figure| figure.verdict == finding);
    let better = that_are(Finding::Better);
    let worse = that_are(Finding::Worse);
    let found = match against.verdict {
        Finding::NoDifference => "No difference was found between A and B.".to_owned(),
        Finding::Better => format!("B is better than A: {better}."),
        Finding::Worse => format!("B is worse than A: {worse}."),
        Finding::Mixed => {
            format!("B is better than A in some figures ({better}) and worse in others ({worse}).")
        }
        Finding::Unknown => return "There are too few samples for a verdict.".to_owned(),
        Finding::Incomparable => {
            let why = if against.differences.is_empty() { "one has failed" } else { "their replies differ" };
            return format!("The times of A and B cannot be compared, because {why}.");
        }
    };
    let Some(limit) = against.fail_above else { return found };
    if against.exceeds_limit() {
        return format!("{found} That exceeds the limit of {}.", percent(limit));
    }
    let may_exceed = |figure: &&PairedFigure| {
        figure.paired.as_ref().is_some_and(|paired| {
            limit < if figure.name == PairedFigure::RATE { -paired.change_low } else { paired.change_high }
        })
    };
    let open: Vec<&str> = against.figures.iter().filter(may_exceed).map(PairedFigure::title).collect();
    if open.is_empty() {
        format!("{found} B is within the limit of {}.", percent(limit))
    } else {
        let limit = percent(limit);
        let open = open.join(", ");
        format!("{found} A longer run is needed to rule out that B exceeds the limit of {limit} in {open}.")
    }
}
