//! The section of `--against --explain`: the commands and the stages in which one side takes longer.
//!
//! Invariant: it splits the difference of the mean latencies, because only means add up. It names a slower side only
//! if the comparison has found one.

use super::or_dash;
use crate::load::sheet::Sheet;
use crate::readable::{count, latency, percent};
use crate::report::{Finding, Part, Phase, Report, Stages};
use crate::table::Table;

/// Maximum number of commands in the table.
const COMMANDS_SHOWN: usize = 10;

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    let Some(against) = &report.against else { return };
    let [Some(a), Some(b)] = [report, &against.b].map(|side| side.measured.as_ref()) else { return };
    let [Some(of_a), Some(of_b)] =
        [a, b].map(|phase| Some(phase.explanation.as_ref()?.groups.first()?.stages_us))
    else {
        return;
    };
    let is_b_slower = match against.verdict {
        Finding::Worse => true,
        Finding::Better => false,
        Finding::Mixed => b.latency_us.mean > a.latency_us.mean,
        Finding::NoDifference | Finding::Unknown | Finding::Incomparable => return,
    };
    let (names, phases, stages) =
        if is_b_slower { (["B", "A"], [b, a], [of_b, of_a]) } else { (["A", "B"], [a, b], [of_a, of_b]) };
    sheet.heading(&format!("Why {} is slower", names[0]));
    let commands = commands(phases);
    write_commands(&commands, names, sheet);
    let mut table = Table::new(["stage", names[0], names[1]]);
    for ((stage, slow), (_, quick)) in stages[0].named().into_iter().zip(stages[1].named()) {
        if slow.max(quick) >= 0.05 {
            let [slow, quick] = [slow, quick].map(|us| or_dash((us >= 0.05).then(|| latency(us))));
            table.row([stage.to_owned(), slow, quick]);
        }
    }
    sheet.table(&table);
    let [slow, quick] = phases.map(|phase| phase.latency_us.mean);
    let sentence = match commands.first().filter(|_| slow > quick) {
        Some(most) => format!(
            "A request takes {} longer on {} on average, and {} has {} of the added time. {}",
            latency(slow - quick),
            names[0],
            most.slow.name,
            percent(most.share),
            stage(stages, names)
        ),
        None => format!("The mean latency of {} is no higher, so no command or stage stands out.", names[0]),
    };
    sheet.verdict(false, &sentence);
}

/// The results of one command on both sides, and its share of the time that the commands of the slower side add.
struct Compared<'a> {
    slow: &'a Part,
    quick: &'a Part,
    share: f64,
}

/// The commands, beginning with the one that adds most.
fn commands([slower, quicker]: [&Phase; 2]) -> Vec<Compared<'_>> {
    let mut commands = Vec::new();
    for slow in &slower.by_operation {
        let samples = slow.latency_us.samples.unwrap_or(slow.operations);
        if let Some(quick) = quicker.by_operation.iter().find(|it| it.name == slow.name && samples > 0) {
            let added_us = (slow.latency_us.mean - quick.latency_us.mean).max(0.0) * samples as f64;
            commands.push(Compared { slow, quick, share: added_us });
        }
    }
    let sum: f64 = commands.iter().map(|it| it.share).sum();
    commands.iter_mut().for_each(|it| it.share /= sum.max(f64::MIN_POSITIVE));
    commands.sort_by(|one, other| other.share.total_cmp(&one.share));
    commands
}

fn write_commands(commands: &[Compared<'_>], names: [&str; 2], sheet: &mut Sheet) {
    let figures =
        ["mean", "p50", "p99"].map(|figure| names.map(|name| format!("{figure} of {name}"))).concat();
    let mut table =
        Table::new(["command", "count", "added time"].map(String::from).into_iter().chain(figures));
    for Compared { slow, quick, share } in commands.iter().take(COMMANDS_SHOWN) {
        let sides = [slow.latency_us, quick.latency_us];
        let at = |name| sides.map(|it| or_dash(it.at(name).map(latency)));
        let figures = [sides.map(|it| latency(it.mean)), at("p50"), at("p99")].concat();
        table.row([slow.name.clone(), count(slow.operations), percent(*share)].into_iter().chain(figures));
    }
    sheet.table(&table.without_empty_columns());
}

/// A sentence about the stage that has grown most. Stages can be compared only if both sides have a trace.
fn stage([slow, quick]: [Stages; 2], [slower, quicker]: [&str; 2]) -> String {
    let is_traced = |stages: Stages| 2.0 * stages.unexplained < stages.named().iter().map(|(_, us)| us).sum();
    if !is_traced(slow) {
        return format!(
            "{slower} has no trace that tells the stage; see the causes that were inferred for it."
        );
    }
    if !is_traced(quick) {
        let (stage, us) = slow.longest();
        return format!(
            "The longest stage of {slower} is \"{stage}\", with {}; {quicker} has no trace.",
            latency(us)
        );
    }
    let grown =
        slow.named().into_iter().zip(quick.named()).map(|((stage, slow), (_, quick))| (stage, slow - quick));
    let (stage, us) = grown.max_by(|one, other| one.1.total_cmp(&other.1)).unwrap_or_default();
    format!("The stage \"{stage}\" has grown most, by {}.", latency(us))
}
