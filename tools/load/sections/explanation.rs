//! The sections of `--explain`: the causes, where the time went, the slowest requests, the hottest keys and the events.

use super::or_dash;
use crate::load::sheet::Sheet;
use crate::readable::{count, latency, percent};
use crate::report::{CauseGroup, Explanation, HeldBy, HotKey, NodeEvent, Report, SlowRequest, Stages};
use crate::table::Table;

/// Maximum number of events in a terminal.
const EVENTS_SHOWN: usize = 12;

/// Maximum number of causes in a table.
const CAUSES_SHOWN: usize = 8;

const CAUSES: &str = "A cause is named only if a node has recorded that the request waited for it, or that its worker \
    ran it while the request lay unread, and only if it took half of the longest stage. A server without a trace has \
    only inferred causes.";

const STAGES: &str = "Mean times. Generator: it sent late, or did not read the reply. Socket: the kernels and the \
    network. Queue: the node served other connections, or did not run. Execution: the request, or a long command that \
    it waited for. Contention, replicas and disk: the waits for transactions on the same key, for other nodes and for \
    the commit log. Reply: writing it.";

fn explanation(report: &Report) -> Option<&Explanation> {
    report.measured.as_ref()?.explanation.as_ref()
}

/// A table with a column for each stage between these.
fn table_with(before: &[&str], after: &[&str]) -> Table {
    Table::new([before, &Stages::default().named().map(|(name, _)| name), after].concat())
}

fn cells(stages: &Stages) -> [String; 9] {
    stages.named().map(|(_, us)| or_dash((us >= 0.05).then(|| latency(us))))
}

fn seconds(at_ms: f64) -> String {
    format!("{:.3} s", at_ms / 1e3)
}

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    let Some(explanation) = explanation(report) else { return };
    sheet.heading("Where the time went");
    explanation.obstacles.iter().for_each(|obstacle| sheet.warning("NOT EXPLAINED", obstacle));
    let mut table = table_with(&["requests", "count", "mean"], &[]);
    for group in &explanation.groups {
        let first = [group.name.clone(), count(group.requests), latency(group.latency_us)];
        table.row(first.into_iter().chain(cells(&group.stages_us)));
    }
    sheet.table(&table.without_empty_columns());
    sheet.note(STAGES);
    crate::load::page::explained::stages(explanation, sheet);
    write_slowest(&explanation.slowest, report.load.target.contains(','), sheet);
    write_hottest(&explanation.hottest_keys, sheet);
    write_events(explanation, sheet);
}

/// The longest stage of a request, with its key or command.
fn blame(request: &SlowRequest) -> String {
    match (&*request.blamed, &request.command) {
        ("execution", Some(command)) => format!("execution of {}", command.to_uppercase()),
        ("contention", _) if let Some(key) = &request.key => format!("contention for {key:?}"),
        (stage, _) => stage.to_owned(),
    }
}

fn write_slowest(slowest: &[SlowRequest], has_targets: bool, sheet: &mut Sheet) {
    if slowest.is_empty() {
        return;
    }
    sheet.heading("The slowest requests");
    let mut table =
        table_with(&["due at", "operation", "target", "latency"], &["waited for", "blamed", "held by"]);
    for request in slowest {
        let target = or_dash(has_targets.then(|| request.target.clone()));
        let first = [seconds(request.at_ms), request.operation.clone(), target, latency(request.latency_us)];
        let held_by = HeldBy::text_of(request.held_by.as_ref()).to_owned();
        let last = [or_dash(request.replica.clone()), blame(request), held_by];
        table.row(first.into_iter().chain(cells(&request.stages_us)).chain(last));
    }
    sheet.table(&table.without_empty_columns());
}

fn write_hottest(keys: &[HotKey], sheet: &mut Sheet) {
    if keys.is_empty() {
        return;
    }
    sheet.heading("The hottest keys");
    let mut table = Table::new(["key", "database", "share of requests"]);
    for HotKey { key, database, share } in keys {
        table.row([format!("{key:?}"), database.to_string(), percent(*share)]);
    }
    sheet.table(&table);
}

fn write_events(explanation: &Explanation, sheet: &mut Sheet) {
    let mut events: Vec<&NodeEvent> = explanation.events.iter().collect();
    if events.is_empty() {
        return;
    }
    if !sheet.is_page() {
        let weight = |event: &NodeEvent| event.duration_ms.unwrap_or(f64::MAX);
        events.sort_by(|one, other| weight(other).total_cmp(&weight(one)));
        events.truncate(EVENTS_SHOWN);
        events.sort_by(|one, other| one.at_ms.total_cmp(&other.at_ms));
    }
    sheet.heading("Events on the nodes");
    let mut table = Table::new(["at", "took", "target", "event"]);
    for event in &events {
        let took = or_dash(event.duration_ms.map(|ms| latency(ms * 1e3)));
        table.row([seconds(event.at_ms), took, event.target.clone(), event.text.clone()]);
    }
    sheet.table(&table.without_empty_columns());
    let left_out = explanation.events_left_out + (explanation.events.len() - events.len()) as u64;
    if left_out > 0 {
        sheet.line("events not shown", count(left_out));
    }
}

/// Lists the causes of the slowest requests, and names their longest stage.
pub(super) fn write_verdict(report: &Report, sheet: &mut Sheet) {
    let Some(explanation) = explanation(report) else { return };
    write_causes(&explanation.causes, report.load.target.contains(','), sheet);
    write_longest_stage(explanation, sheet);
}

fn write_causes(causes: &[CauseGroup], has_targets: bool, sheet: &mut Sheet) {
    let requests = |causes: &[CauseGroup]| causes.iter().map(|it| it.requests).sum::<u64>();
    match requests(causes) {
        0 => return,
        1 => sheet.heading("What held the slowest request"),
        all => sheet.heading(&format!("What held the {} slowest requests", count(all))),
    }
    let (shown, others) = causes.split_at(causes.len().min(CAUSES_SHOWN));
    let mut table =
        Table::new(["cause", "stage", "target", "requests", "mean", "max", "first due", "last due"]);
    for group in shown {
        table.row([
            group.cause().to_owned(),
            group.blamed.clone(),
            or_dash(has_targets.then(|| group.target.clone())),
            count(group.requests),
            latency(group.latency_us),
            latency(group.longest_us),
            seconds(group.first_at_ms),
            seconds(group.last_at_ms),
        ]);
    }
    sheet.table(&table.without_empty_columns());
    if !others.is_empty() {
        sheet.line("with other causes", count(requests(others)));
    }
    sheet.note(CAUSES);
}

/// Names the longest stage of the slowest share that has ten requests, or else of all.
fn write_longest_stage(Explanation { groups, obstacles, .. }: &Explanation, sheet: &mut Sheet) {
    let Some(group) = groups.iter().rfind(|group| group.requests >= 10).or(groups.first()) else { return };
    let (stage, us) = group.stages_us.longest();
    let who = if group.name == "all" {
        "The requests".to_owned()
    } else {
        format!("The {} of requests", group.name)
    };
    let mean = latency(group.latency_us);
    let share = percent(us / group.latency_us.max(1e-9));
    let spent = if stage == "unexplained" {
        "is unexplained".to_owned()
    } else {
        format!("in the stage \"{stage}\"")
    };
    sheet.verdict(obstacles.is_empty(), &format!("{who} took {mean} on average, {share} of it {spent}."));
}
