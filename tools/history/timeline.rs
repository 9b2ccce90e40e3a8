//! Draws operations on a key as a text timeline.
//!
//! Invariant: the bars show the order of events, not durations: events are evenly spaced. For context, writes of the
//! values involved and the last changes before the end are added and marked.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use crate::operation::{Answer, Invocation, ObservedOutcome, Operation, Precondition};
use crate::record::KeyHistory;
use crate::value::{Value, Values};

/// Maximum width of the bars.
const COLUMNS_MAX: usize = 48;

/// Maximum number of writes that are added for context.
const WRITERS_MAX: usize = 8;

/// Maximum number of last changes that are added for context.
const CHANGES_MAX: usize = 4;

/// Draws one line for each of the operations at `places` and for their context.
pub(crate) fn draw(key: &KeyHistory<'_>, places: &[usize]) -> String {
    let mut shown = context(key, places);
    shown.extend(places);
    shown.sort_by_key(|&place| (key.operations[place].invoked_at, place));
    let moments: BTreeSet<u64> = shown
        .iter()
        .map(|&place| &key.operations[place])
        .flat_map(|operation| [operation.invoked_at, operation.returned_at])
        .collect();
    let column = |at: u64| {
        let before = moments.range(..at).count();
        if 2 * moments.len() <= COLUMNS_MAX { 2 * before } else { before * COLUMNS_MAX / moments.len() }
    };
    let width = moments.last().map_or(0, |&last| column(last)) + 2;
    let mut text = String::new();
    for &place in &shown {
        let operation = &key.operations[place];
        let bar = bar(operation, column(operation.invoked_at), column(operation.returned_at));
        let role = if places.contains(&place) { ' ' } else { '.' };
        let client = operation.client.0;
        let what = describe(operation, key.values);
        let from = operation.invoked_at;
        let to = ending(operation);
        let _ = writeln!(text, "{role} client {client:<4} {bar:<width$} {what}   [{from}, {to}]");
    }
    if shown.len() > places.len() {
        text.push_str(". marks what is shown for context\n");
    }
    text
}

/// Indexes of context operations: writes of the values that the operations at `places` saw or created, and the last
/// changes.
fn context(key: &KeyHistory<'_>, places: &[usize]) -> Vec<usize> {
    let tokens: BTreeSet<u64> = places
        .iter()
        .flat_map(|&place| match key.operations[place].outcome {
            ObservedOutcome::Done { answer: Answer::Holds(value), .. } => key.values.tokens(value),
            _ => Vec::new(),
        })
        .collect();
    let wrote = |operation: &Operation| match operation.ask {
        Invocation::Write { value, .. } => tokens.contains(&value),
        Invocation::Append(token) => tokens.contains(&token),
        Invocation::Read | Invocation::Remove { .. } | Invocation::Increment(_) => false,
    };
    let others = (0..key.operations.len()).filter(|place| !places.contains(place));
    let mut shown: BTreeSet<usize> =
        others.clone().filter(|&place| wrote(&key.operations[place])).take(WRITERS_MAX).collect();
    let end = places.iter().map(|&place| key.operations[place].returned_at).max().unwrap_or_default();
    let is_change = |operation: &Operation| !operation.is_effectless() && operation.invoked_at <= end;
    let mut changes: Vec<usize> = others.filter(|&place| is_change(&key.operations[place])).collect();
    changes.sort_by_key(|&place| key.operations[place].invoked_at);
    shown.extend(changes.into_iter().rev().take(CHANGES_MAX));
    shown.into_iter().collect()
}

fn is_open(operation: &Operation) -> bool {
    matches!(operation.outcome, ObservedOutcome::Unknown | ObservedOutcome::Pending)
}

fn ending(operation: &Operation) -> String {
    match operation.outcome {
        ObservedOutcome::Pending => "never".to_owned(),
        _ => operation.returned_at.to_string(),
    }
}

fn bar(operation: &Operation, from: usize, to: usize) -> String {
    let end = if is_open(operation) { '>' } else { '|' };
    let dashes = "-".repeat((to - from).saturating_sub(1));
    format!("{}|{dashes}{end}", " ".repeat(from))
}

fn describe(operation: &Operation, values: &Values) -> String {
    let asked = match operation.ask {
        Invocation::Read => "read".to_owned(),
        Invocation::Write { value, when } => format!("write {value}{}", condition(when)),
        Invocation::Remove { when } => format!("remove{}", condition(when)),
        Invocation::Increment(delta) => format!("increment by {delta}"),
        Invocation::Append(token) => format!("append {token}"),
    };
    let told = match operation.outcome {
        ObservedOutcome::Refused => "refused".to_owned(),
        ObservedOutcome::Unknown => "unknown".to_owned(),
        ObservedOutcome::Pending => "pending".to_owned(),
        ObservedOutcome::Done { answer, version } => {
            let answer = match answer {
                Answer::Applied => "applied".to_owned(),
                Answer::NotMet => "condition not met".to_owned(),
                Answer::Holds(Value::ABSENT) => "absent".to_owned(),
                Answer::Holds(value) => values.text(value),
                Answer::Length(tokens) => format!("{tokens} tokens now"),
            };
            version.map_or(answer.clone(), |version| format!("{answer} {version}"))
        }
    };
    let level = format!("{:?}", operation.level).to_lowercase();
    format!("{asked} -> {told}, {level}")
}

fn condition(when: Precondition) -> String {
    match when {
        Precondition::Always => String::new(),
        Precondition::Absent => " if absent".to_owned(),
        Precondition::Present => " if present".to_owned(),
        Precondition::VersionIs(version) => format!(" if {version}"),
        Precondition::ValueIs(value) => format!(" if it is {value}"),
    }
}
