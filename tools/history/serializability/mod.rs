//! Checks that a history of transactions is strictly serializable: one order of all transactions explains every read,
//! and a transaction that ended before another began comes first in it.
//!
//! A value is a list of tokens, each written to its key only once, so a read tells which writes came before it and in
//! which order. This is the list-append method of Elle (Kingsbury and Alvaro, 2020). `accesses` derives from the lists
//! which version of each key a transaction found, and reports what no order can explain. Those versions fix most of
//! the order, but an absent key looks the same each time, a count of keys names no version, and a transaction without
//! a reply does not tell what it replaced. `search` therefore builds the order, and tries alternatives only in these
//! places. If there is no order, `dead_end` names the transactions that wait for each other.
//!
//! Invariant: the verdict is exact, or it is undecided. All keys are absent before the first transaction.

mod accesses;
mod anomaly;
mod dead_end;
mod search;
mod transaction;

pub use anomaly::{Anomaly, AnomalyKind};
pub use transaction::{Ending, KeyStep, ObservedCount, ObservedTransaction};

use search::{Found, Search};

/// The steps that any search may take, and the further steps for each transaction. A search needs little more than one
/// step for each transaction, and keeps at most a few dozen bytes for each step.
const STEPS_MIN: u64 = 100_000;
const STEPS_EACH: u64 = 10;

/// The result of [`check`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SerialVerdict {
    /// The history is strictly serializable.
    Holds,
    /// It is not.
    Violation(Anomaly),
    /// The search reached its limit. No order that it tried gets past this anomaly, but another order might.
    Undecided(Anomaly),
}

/// Judges a history, whose transactions may be in any order.
///
/// A lost write is found only if something reads its key afterwards, so a history should end with reads of all keys.
/// The search is quick if a transaction reads each key before it replaces or removes it. Many transactions that do not,
/// together with many unknown outcomes, can leave it undecided.
///
/// # Panics
/// If the history writes the same token to the same key twice.
#[must_use]
pub fn check(history: &[ObservedTransaction]) -> SerialVerdict {
    check_with_counts(history, &[])
}

/// The same for a history whose transactions have also counted keys.
///
/// # Panics
/// As [`check`] does.
#[must_use]
pub fn check_with_counts(history: &[ObservedTransaction], counts: &[ObservedCount]) -> SerialVerdict {
    check_within(history, counts, STEPS_MIN + STEPS_EACH * history.len() as u64)
}

/// The same with another limit for the steps of a search.
///
/// # Panics
/// As [`check`] does.
#[must_use]
pub fn check_within(
    history: &[ObservedTransaction],
    counts: &[ObservedCount],
    steps_max: u64,
) -> SerialVerdict {
    let mut derived = match accesses::derive(history, counts) {
        Ok(derived) => derived,
        Err(finding) => return SerialVerdict::Violation(finding.into_anomaly(history)),
    };
    let suspicion = match Search::new(&derived).run(steps_max) {
        Found::Order => return SerialVerdict::Holds,
        Found::NoOrder(finding) => return SerialVerdict::Violation(finding.into_anomaly(history)),
        Found::Limit(finding) => finding,
    };
    // The search may have spent its steps on alternatives that have nothing to do with the dead end. The second search
    // demands less and has fewer alternatives. If it finds no order, then the full history has none either.
    derived.keep_keys_of(&suspicion.transactions);
    match Search::new(&derived).repeating_optional().run(steps_max) {
        Found::NoOrder(finding) => SerialVerdict::Violation(finding.into_anomaly(history)),
        Found::Order | Found::Limit(_) => SerialVerdict::Undecided(suspicion.into_anomaly(history)),
    }
}
