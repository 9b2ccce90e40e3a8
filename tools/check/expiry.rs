//! Expiry in a history: a value that expires may be removed at any time from then on.
//!
//! Invariant: what is added never raises a false alarm. From the moment at which a value expires at the earliest, a
//! removal of exactly that value may take effect at any time, or never; whether it is there too long is judged where it
//! is read.

use std::collections::BTreeMap;

use annulus_core::types::Level;
use annulus_history::{Answer, ClientId, History, Invocation, Key, ObservedOutcome, Precondition};

/// A number that was written to expire.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expiring {
    pub(crate) key: Key,
    pub(crate) level: Level,
    pub(crate) number: u64,
    /// When it expires at the earliest.
    pub(crate) at_ns: u64,
}

/// Numbers that changes make of one that is written are below the next that is written.
pub(crate) const STEP: u64 = 1000;

/// Adds the removals that expiry may cause. They belong to clients of their own, from `first_client` on.
pub(crate) fn add_removals(history: &mut History, expiring: &[Expiring], first_client: u32) {
    let highest = highest(history);
    let mut client = first_client;
    for Expiring { key, level, number, at_ns } in expiring.iter().copied() {
        for number in number..=highest.get(&(key, number / STEP)).copied().unwrap_or(number).max(number) {
            let when = Precondition::ValueIs(number);
            let removal = history.invoke(ClientId(client), key, level, Invocation::Remove { when }, at_ns);
            history.unknown(removal, at_ns);
            client += 1;
        }
    }
}

/// The highest number that may have become of each that was written: what was seen, and an addition more for each of
/// which nothing is known.
fn highest(history: &History) -> BTreeMap<(Key, u64), u64> {
    let mut highest = BTreeMap::new();
    for key in history.keys() {
        let mut unknown = 0;
        let mut bases: BTreeMap<u64, u64> = BTreeMap::new();
        for operation in key.operations {
            if let ObservedOutcome::Done { answer: Answer::Holds(value), .. } = operation.outcome
                && let Some(number) = key.values.as_number(value)
            {
                let seen = bases.entry(number / STEP).or_default();
                *seen = (*seen).max(number);
            }
            if let Invocation::Write { value, .. } = operation.ask {
                bases.entry(value / STEP).or_insert(value);
            }
            let adds = matches!(operation.ask, Invocation::Increment(_));
            unknown += u64::from(adds && operation.outcome == ObservedOutcome::Unknown);
        }
        highest.extend(bases.into_iter().map(|(base, seen)| ((key.key, base), seen + unknown)));
    }
    highest
}
