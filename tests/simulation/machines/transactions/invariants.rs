//! What the clients of transactions were told, and what must hold for it.
//!
//! Invariant: a flush removes each key at a moment of its own, and an expiry is a removal that may come at any later
//! time. Keys that are also written plainly, and reads at `one`, promise only values that were written.

use std::collections::BTreeSet;

use annulus::history::serializability::{self, Ending, KeyStep, ObservedTransaction, SerialVerdict};
use annulus::history::{ClientId, Key};

use super::plan::SERIAL;
use crate::machines::cluster::Verdict;

/// How many of the keys of the baton a script has found. If it has found none, it has made one.
#[derive(Debug)]
pub(super) struct Sighting {
    pub(super) began: u64,
    pub(super) ended: u64,
    pub(super) batons: i64,
}

#[derive(Default)]
pub(super) struct Observed {
    /// Transactions and linearizable commands.
    pub(super) ordered: Vec<ObservedTransaction>,
    /// Plain writes, and reads at `one`.
    pub(super) plain: Vec<ObservedTransaction>,
    pub(super) sightings: Vec<Sighting>,
    /// When each flush began that was not refused, and its outcome.
    pub(super) flushes: Vec<(u64, Ending)>,
    /// When a key was given an expiry time.
    pub(super) expiries: Vec<(u64, Key)>,
}

impl Observed {
    /// Returns the first violation, or else whether the history is too hard to judge.
    pub(super) fn judge(&self) -> Verdict<bool> {
        self.reads_were_written()?;
        self.there_is_one_baton()?;
        match serializability::check(&self.serial_history()) {
            SerialVerdict::Holds => Ok(false),
            SerialVerdict::Undecided(_) => Ok(true),
            SerialVerdict::Violation(anomaly) => Err(anomaly.to_string()),
        }
    }

    fn serial_history(&self) -> Vec<ObservedTransaction> {
        let removal = |began, ending, key| ObservedTransaction {
            client: ClientId(0),
            began,
            ending,
            steps: vec![KeyStep::Remove(key)],
        };
        let mut history = self.ordered.clone();
        history.extend(self.expiries.iter().map(|&(began, key)| removal(began, Ending::Unknown, key)));
        for &(began, ending) in &self.flushes {
            history.extend(SERIAL.map(|key| removal(began, ending, Key(key))));
        }
        history.iter_mut().for_each(|it| it.steps.retain(|step| SERIAL.contains(&step.key().0)));
        history.retain(|it| !it.steps.is_empty());
        history
    }

    fn reads_were_written(&self) -> Verdict {
        let possible = || self.ordered.iter().chain(&self.plain).filter(|it| it.ending != Ending::Refused);
        let token_of = |step: &KeyStep| match *step {
            KeyStep::Append(key, token) | KeyStep::Replace(key, token) => Some((key, token)),
            KeyStep::Read(..) | KeyStep::Remove(_) => None,
        };
        let written: BTreeSet<(Key, u64)> =
            possible().flat_map(|it| &it.steps).filter_map(token_of).collect();
        let is_invented = |step: &KeyStep| match step {
            KeyStep::Read(key, tokens) => tokens.iter().any(|token| !written.contains(&(*key, *token))),
            _ => false,
        };
        match possible().find(|it| it.steps.iter().any(is_invented)) {
            Some(reader) => Err(format!("a token is read that was refused or never written: {reader}")),
            None => Ok(()),
        }
    }

    /// `RENAME` neither doubles nor loses the value that it moves.
    fn there_is_one_baton(&self) -> Verdict {
        for sighting in self.sightings.iter().filter(|it| it.batons != 1) {
            let before =
                self.sightings.iter().filter(|it| it.ended < sighting.began).map(|it| it.began).max();
            let may_be_flushed = |since: u64| {
                self.flushes.iter().any(|&(began, ending)| {
                    began <= sighting.ended && !matches!(ending, Ending::Done(ended) if ended < since)
                })
            };
            if sighting.batons > 1 || before.is_some_and(|since| !may_be_flushed(since)) {
                return Err(format!("a value that is renamed is lost or doubled: {sighting:?}"));
            }
        }
        Ok(())
    }
}
