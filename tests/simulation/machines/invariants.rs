//! The keys that the clients use, and what must hold for the history of each kind.
//!
//! Invariant: only what clients were told is judged, never the inside of a node.

use std::collections::BTreeSet;
use std::ops::Range;

use annulus::history::linearizability::{self, SearchLimits};
use annulus::history::regularity::{self, one_value_a_version, reads_were_written};
use annulus::history::{
    self, Answer, History, Invocation, Key, KeyHistory, ObservedOutcome, Operation, VersionRank,
};
use annulus::types::Level;

use super::cluster::Verdict;

/// Numbers, and a list of tokens, that are changed only by consensus.
pub(crate) const AGREED: Range<u64> = 0..2;
pub(crate) const LIST: Range<u64> = 2..3;
/// A number that is both written plainly and incremented.
pub(crate) const MIXED: Range<u64> = 3..4;
/// Keys that are written plainly: with an expiry, by all clients at once, and seldom.
pub(crate) const EXPIRING: Range<u64> = 4..6;
pub(crate) const CONTENDED: Range<u64> = 6..8;
pub(crate) const WIDE: Range<u64> = 8..32;
pub(crate) const KEYS: Range<u64> = 0..32;

/// Written numbers are multiples of this, so that a sum tells which write it is based on.
pub(crate) const CHAIN: u64 = 10_000;

/// A scan that has come to its end.
pub(crate) struct Scan {
    pub(crate) began_at: u64,
    pub(crate) ended_at: u64,
    pub(crate) seen: BTreeSet<Key>,
}

pub(crate) fn is_agreed(key: Key) -> bool {
    AGREED.contains(&key.0) || LIST.contains(&key.0)
}

/// Returns the first violation, or else the number of keys whose histories are too long to judge.
pub(crate) fn judge(history: &History, scans: &[Scan]) -> Verdict<u64> {
    let mut undecided = 0;
    for key in history.keys() {
        let verdicts = if is_agreed(key.key) {
            vec![linearizability::check(&key, &SearchLimits::default())]
        } else if MIXED.contains(&key.key.0) {
            nothing_told_is_passed_over(&key)?;
            vec![one_value_a_version::check(&key)]
        } else if EXPIRING.contains(&key.key.0) {
            expired_stays_expired(&key)?;
            nothing_told_is_passed_over(&key)?;
            vec![reads_were_written::check(&key), one_value_a_version::check(&key)]
        } else {
            vec![regularity::check(&key)]
        };
        for verdict in verdicts {
            match verdict {
                history::Verdict::Holds => {}
                history::Verdict::Undecided(_) => undecided += 1,
                history::Verdict::Violation(violation) => return Err(violation.to_string()),
            }
        }
        if is_agreed(key.key) || WIDE.contains(&key.key.0) {
            scans.iter().try_for_each(|scan| scan_sees_what_is_there(&key, scan))?;
        }
    }
    Ok(undecided)
}

/// The operations that were told a version, each with that version and its number.
fn reported<'h>(key: &KeyHistory<'h>) -> Vec<(VersionRank, u64, &'h Operation)> {
    let of = |operation: &'h Operation| match (operation.ask, operation.outcome) {
        (_, ObservedOutcome::Done { answer: Answer::Holds(value), version }) => {
            Some((version?, key.values.as_number(value)?, operation))
        }
        (Invocation::Write { value, .. }, ObservedOutcome::Done { version, .. }) => {
            Some((version?, value, operation))
        }
        _ => None,
    };
    key.operations.iter().filter_map(of).collect()
}

/// No result has a lower version than one that was known before. Once a plain write was replaced by a version that a
/// client was told, nothing is built on that write any more. Values alone cannot show this, because a write may take
/// effect twice, before and after another one; the version that its client is told is the later one.
fn nothing_told_is_passed_over(key: &KeyHistory<'_>) -> Verdict {
    let reported = reported(key);
    for &(version, number, operation) in &reported {
        let is_later_and_lower = |other: &&(VersionRank, u64, &Operation)| {
            other.2.invoked_at > operation.returned_at && other.0 < version
        };
        if let Some((.., later)) = reported.iter().find(is_later_and_lower) {
            return Err(format!("{later:?} has a lower version than {operation:?}"));
        }
        let replacing =
            reported.iter().filter(|other| other.0 > version && other.1 / CHAIN != number / CHAIN);
        if let (Invocation::Write { .. }, Some(between)) =
            (operation.ask, replacing.min_by_key(|other| other.0))
            && let Some((.., built)) =
                reported.iter().find(|other| other.0 > between.0 && other.1 / CHAIN == number / CHAIN)
        {
            return Err(format!("{built:?} is built on {operation:?}, and passes over {:?}", between.2));
        }
    }
    Ok(())
}

/// A version that was known, and that a read has then found missing, does not come back.
fn expired_stays_expired(key: &KeyHistory<'_>) -> Verdict {
    let is_absent = |read: &&Operation| match read.outcome {
        ObservedOutcome::Done { answer: Answer::Holds(value), .. } => key.values.length(value) == 0,
        _ => false,
    };
    let reported = reported(key);
    for (version, _, known) in &reported {
        let after =
            key.operations.iter().filter(is_absent).filter(|read| read.invoked_at > known.returned_at);
        if let Some(gone) = after.min_by_key(|read| read.returned_at)
            && let Some((.., back)) =
                reported.iter().find(|other| other.0 == *version && other.2.invoked_at > gone.returned_at)
        {
            return Err(format!("{back:?} comes back after {gone:?}"));
        }
    }
    Ok(())
}

/// A scan returns a key that was present during all of it, and no key that was absent during all of it.
fn scan_sees_what_is_there(key: &KeyHistory<'_>, scan: &Scan) -> Verdict {
    let Scan { began_at, ended_at, .. } = *scan;
    let has_no_effect = |it: &Operation| {
        it.ask == Invocation::Read
            || matches!(
                it.outcome,
                ObservedOutcome::Refused | ObservedOutcome::Done { answer: Answer::NotMet, .. }
            )
    };
    let effects = || key.operations.iter().filter(|it| !has_no_effect(it) && it.invoked_at < ended_at);
    let is_sure = |it: &Operation| {
        matches!(it.outcome, ObservedOutcome::Done { .. })
            && it.level != Level::One
            && it.returned_at <= began_at
    };
    let stores = |it: &Operation| !matches!(it.ask, Invocation::Remove { .. });
    let Some(last) = effects().filter(|it| is_sure(it)).max_by_key(|it| it.invoked_at) else { return Ok(()) };
    let may_undo =
        |it: &Operation| stores(it) != stores(last) && !(is_sure(it) && it.returned_at < last.invoked_at);
    if effects().any(may_undo) || scan.seen.contains(&key.key) == stores(last) {
        return Ok(());
    }
    Err(format!("a scan from {began_at} to {ended_at} is wrong about {:?} after {last:?}", key.key))
}
