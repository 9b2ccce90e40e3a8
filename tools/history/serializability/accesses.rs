//! Derives from the lists that were read which version of each key a transaction found, and which one it left.
//!
//! Invariant: all reads agree on the token before each token, so the last token of a list stands for the whole list.
//! This file reports the anomalies that do not depend on an order, and leaves the order to `search`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::anomaly::{AnomalyKind, Finding};
use super::transaction::{Ending, KeyStep, ObservedCount, ObservedTransaction};
use crate::operation::Key;

/// What a key holds.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum State {
    Absent,
    /// The list that ends with the token of this write, which is an index into [`Derived::writes`].
    Version(usize),
}

/// The write of one token.
pub(super) struct TokenWrite {
    /// An index into the history.
    pub(super) writer: usize,
    token: u64,
    replaces: bool,
    /// What stands before the token in lists, and the first transaction that read such a list.
    follows: Option<(State, usize)>,
}

impl TokenWrite {
    pub(super) const fn is_read(&self) -> bool {
        self.follows.is_some()
    }
}

/// All steps of a transaction on one key.
pub(super) struct Access {
    /// An index into [`Derived::keys`].
    pub(super) key: usize,
    /// What the key held before, if any read tells that.
    pub(super) found: Option<State>,
    /// What the key held afterwards, if the transaction wrote it.
    pub(super) left: Option<State>,
}

/// An [`ObservedCount`] whose keys are indexes into [`Derived::keys`].
pub(super) struct Count {
    things: Vec<Vec<usize>>,
    pub(super) existing: RangeInclusive<usize>,
}

impl Count {
    pub(super) fn keys(&self) -> impl Iterator<Item = usize> {
        self.things.iter().flatten().copied()
    }

    /// The number of its things that exist in these states.
    pub(super) fn among(&self, states: &[State]) -> usize {
        self.things.iter().filter(|keys| keys.iter().any(|key| states[*key] != State::Absent)).count()
    }

    pub(super) fn fits(&self, states: &[State]) -> bool {
        self.existing.contains(&self.among(states))
    }
}

/// A transaction that has a place in the order, or may have one.
pub(super) struct Candidate {
    /// An index into the history.
    pub(super) index: usize,
    pub(super) began: u64,
    /// `u64::MAX` if the outcome is unknown.
    pub(super) ended: u64,
    /// Whether it was done, or one of its tokens was read.
    pub(super) is_certain: bool,
    pub(super) accesses: Vec<Access>,
    pub(super) counts: Vec<Count>,
}

impl Candidate {
    pub(super) fn counted_keys(&self) -> impl Iterator<Item = usize> {
        self.counts.iter().flat_map(Count::keys)
    }
}

/// A history in the form that the search needs.
pub(super) struct Derived {
    pub(super) keys: Vec<Key>,
    pub(super) writes: Vec<TokenWrite>,
    /// In the order in which they began.
    pub(super) candidates: Vec<Candidate>,
}

impl Derived {
    /// Forgets all keys but those of these transactions.
    pub(super) fn keep_keys_of(&mut self, transactions: &[usize]) {
        let named = self.candidates.iter().filter(|candidate| transactions.contains(&candidate.index));
        let kept: BTreeSet<usize> = named
            .flat_map(|named| named.accesses.iter().map(|access| access.key).chain(named.counted_keys()))
            .collect();
        for candidate in &mut self.candidates {
            candidate.accesses.retain(|access| kept.contains(&access.key));
            candidate.counts.retain(|count| count.keys().all(|key| kept.contains(&key)));
        }
        self.candidates.retain(|candidate| !candidate.accesses.is_empty() || !candidate.counts.is_empty());
    }
}

pub(super) fn derive(history: &[ObservedTransaction], counts: &[ObservedCount]) -> Result<Derived, Finding> {
    let mut tokens = Tokens::of(history);
    let possible = || history.iter().enumerate().filter(|(_, observed)| observed.ending != Ending::Refused);
    let mut was_read = vec![false; history.len()];
    for (reader, observed) in possible() {
        for step in &observed.steps {
            if let KeyStep::Read(key, list) = step {
                tokens.link(history, reader, *key, list, &mut was_read)?;
            }
        }
    }
    let mut counts = tokens.counts(counts);
    let counted: BTreeSet<usize> = counts.values().flatten().flat_map(Count::keys).collect();
    let mut candidates = Vec::new();
    for (index, observed) in possible() {
        let ended = if let Ending::Done(at) = observed.ending { at } else { u64::MAX };
        let is_certain = observed.ending != Ending::Unknown || was_read[index];
        let accesses = match tokens.accesses(index, observed) {
            Ok(accesses) => accesses,
            Err(finding) if is_certain => return Err(finding),
            Err(_) => continue,
        };
        // A transaction that left no trace can explain a read only by having removed a key, and a count also by having
        // made one.
        let explains = |access: &Access| {
            access.left.is_some_and(|left| left == State::Absent || counted.contains(&access.key))
        };
        if is_certain || accesses.iter().any(explains) {
            let counts = counts.remove(&index).unwrap_or_default();
            candidates.push(Candidate { index, began: observed.began, ended, is_certain, accesses, counts });
        }
    }
    candidates.sort_by_key(|candidate| candidate.began);
    let derived = Derived { keys: tokens.keys, writes: tokens.writes, candidates };
    check_versions(&derived)?;
    Ok(derived)
}

/// Checks that each version that a transaction found was left by another one, and was changed by at most one.
fn check_versions(derived: &Derived) -> Result<(), Finding> {
    let certain = || {
        let candidates = derived.candidates.iter().filter(|candidate| candidate.is_certain);
        candidates.flat_map(|candidate| candidate.accesses.iter().map(|access| (candidate.index, access)))
    };
    let mut was_left = vec![false; derived.writes.len()];
    for (_, access) in certain() {
        if let Some(State::Version(version)) = access.left {
            was_left[version] = true;
        }
    }
    let mut changed_by = vec![None; derived.writes.len()];
    for (index, access) in certain() {
        let Some(State::Version(version)) = access.found else { continue };
        let TokenWrite { writer, token, .. } = &derived.writes[version];
        let key = derived.keys[access.key].0;
        if *writer == index {
            let reason = format!("T{index} found token {token} in key {key} before it wrote that token.");
            return Err(Finding::new(AnomalyKind::NotIsolated, &[index], reason));
        }
        if !was_left[version] {
            let reason =
                format!("T{index} found key {key} ending in {token}, but T{writer} went on to change it.");
            return Err(Finding::new(AnomalyKind::IntermediateRead, &[index, *writer], reason));
        }
        if let Some(other) = access.left.and_then(|_| changed_by[version].replace(index)) {
            let reason = format!("T{other} and T{index} both changed key {key} when it ended in {token}.");
            return Err(Finding::new(AnomalyKind::LostUpdate, &[other, index], reason));
        }
    }
    Ok(())
}

/// All tokens of a history.
#[derive(Default)]
struct Tokens {
    keys: Vec<Key>,
    key_numbers: BTreeMap<Key, usize>,
    /// For each key, the index in `writes` of each token.
    versions: Vec<BTreeMap<u64, usize>>,
    writes: Vec<TokenWrite>,
}

impl Tokens {
    fn of(history: &[ObservedTransaction]) -> Self {
        let mut tokens = Self::default();
        for (writer, observed) in history.iter().enumerate() {
            for step in &observed.steps {
                let key = *tokens.key_numbers.entry(step.key()).or_insert(tokens.keys.len());
                if key == tokens.keys.len() {
                    tokens.keys.push(step.key());
                    tokens.versions.push(BTreeMap::new());
                }
                let (KeyStep::Append(_, token) | KeyStep::Replace(_, token)) = *step else { continue };
                let earlier = tokens.versions[key].insert(token, tokens.writes.len());
                assert!(earlier.is_none(), "token {token} is written to key {} twice", step.key().0);
                let replaces = matches!(step, KeyStep::Replace(..));
                tokens.writes.push(TokenWrite { writer, token, replaces, follows: None });
            }
        }
        tokens
    }

    /// The counts of each transaction. A key that no step names never exists, and is left out.
    fn counts(&self, observed: &[ObservedCount]) -> BTreeMap<usize, Vec<Count>> {
        let numbers =
            |keys: &Vec<Key>| keys.iter().filter_map(|key| self.key_numbers.get(key)).copied().collect();
        let mut counts: BTreeMap<usize, Vec<Count>> = BTreeMap::new();
        for ObservedCount { transaction, things, existing } in observed {
            let count = Count { things: things.iter().map(numbers).collect(), existing: existing.clone() };
            counts.entry(*transaction).or_default().push(count);
        }
        counts
    }

    /// Notes the order of the tokens in a list that was read, and that their writers took effect.
    fn link(
        &mut self,
        history: &[ObservedTransaction],
        reader: usize,
        key: Key,
        list: &[u64],
        was_read: &mut [bool],
    ) -> Result<(), Finding> {
        let versions = &self.versions[self.key_numbers[&key]];
        let mut before = State::Absent;
        for (place, token) in list.iter().enumerate() {
            let found = |kind, involved: &[usize], rest: &str| {
                Err(Finding::new(
                    kind,
                    involved,
                    format!("T{reader} read token {token} in key {}{rest}.", key.0),
                ))
            };
            let Some(&version) = versions.get(token) else {
                return found(AnomalyKind::Invented, &[reader], ", but nothing wrote it there");
            };
            let write = &mut self.writes[version];
            let writer = write.writer;
            if history[writer].ending == Ending::Refused {
                let rest = format!(", but its writer T{writer} was refused");
                return found(AnomalyKind::RefusedEffect, &[reader, writer], &rest);
            }
            let (follows, witness) = *write.follows.get_or_insert((before, reader));
            if follows != before && list[..place].contains(token) {
                let rest = format!(" twice, but T{writer} wrote it once");
                return found(AnomalyKind::Doubled, &[reader, writer], &rest);
            }
            if follows != before {
                let rest = format!(", but T{witness} read other tokens before it");
                return found(AnomalyKind::Diverged, &[reader, witness, writer], &rest);
            }
            if write.replaces && place > 0 {
                let rest = format!(" after other tokens, but T{writer} made it the whole value");
                return found(AnomalyKind::Diverged, &[reader, writer], &rest);
            }
            was_read[writer] = true;
            before = State::Version(version);
        }
        Ok(())
    }

    /// Sums up the steps of a transaction for each of its keys.
    fn accesses(&self, index: usize, observed: &ObservedTransaction) -> Result<Vec<Access>, Finding> {
        let mut accesses: BTreeMap<usize, Access> = BTreeMap::new();
        for step in &observed.steps {
            let key = self.key_numbers[&step.key()];
            let version = |token: &u64| self.versions[key][token];
            let state = |token: &u64| State::Version(version(token));
            let (found, left) = match step {
                KeyStep::Read(_, list) => (Some((list.last().map_or(State::Absent, state), index)), None),
                KeyStep::Append(_, token) => (self.writes[version(token)].follows, Some(state(token))),
                KeyStep::Replace(_, token) => (None, Some(state(token))),
                KeyStep::Remove(_) => (None, Some(State::Absent)),
            };
            let access = accesses.entry(key).or_insert(Access { key, found: None, left: None });
            match (access.left.or(access.found), found) {
                (None, _) => access.found = found.map(|(state, _)| state),
                (Some(expected), Some((found, witness))) if expected != found => {
                    let reason = format!(
                        "The step \"{step}\" of T{index} did not find what its earlier steps read or wrote, as the \
                         read of T{witness} shows."
                    );
                    return Err(Finding::new(AnomalyKind::NotIsolated, &[index, witness], reason));
                }
                (Some(_), _) => {}
            }
            access.left = left.or(access.left);
        }
        Ok(accesses.into_values().collect())
    }
}
