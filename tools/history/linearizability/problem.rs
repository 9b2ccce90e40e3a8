//! The input of the search: relevant operations in order of invocation, and precomputed properties.
//!
//! Invariant: these properties only exclude impossible orders. They make the search faster, but do not change its
//! result.

use std::collections::HashMap;

use crate::operation::{Answer, Invocation, ObservedOutcome, Operation, Precondition, VersionRank};
use crate::record::KeyHistory;
use crate::value::{Translation, Value, Values};

/// Whether an order must contain an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    /// It must.
    Must,
    /// It may.
    May,
    /// It must not.
    Out,
}

impl Role {
    /// Determined from the outcome alone.
    pub(super) fn of(_place: usize, operation: &Operation) -> Self {
        if operation.outcome == ObservedOutcome::Refused {
            Self::Out
        } else if operation.binding_answer().is_some() {
            Self::Must
        } else {
            Self::perhaps(operation)
        }
    }

    /// For an optional operation. It can be ignored if it has no effect.
    pub(super) fn perhaps(operation: &Operation) -> Self {
        if operation.is_effectless() { Self::Out } else { Self::May }
    }
}

/// An operation to be ordered.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) ask: Invocation,
    /// `None` if there is no result to check.
    pub(super) answer: Option<Answer>,
    pub(super) version: Option<VersionRank>,
    pub(super) invoked_at: u64,
    /// It takes effect before this time; the maximum if the time is unknown.
    pub(super) returned_at: u64,
    /// The value after a write or removal.
    pub(super) leaves: Value,
    pub(super) is_required: bool,
    pub(super) is_effectless: bool,
    /// The value that the key must have immediately before it, if there is only one.
    pub(super) needs: Option<Value>,
    /// An equal operation with an earlier invocation, if both are optional and may take effect at any time. An order
    /// that contains one of them is also valid with the other.
    pub(super) twin: Option<u32>,
}

/// The precomputed input of the search.
pub(super) struct Problem {
    /// Operations in order of invocation.
    pub(super) candidates: Vec<Candidate>,
    /// Indexes of required operations, in order of return.
    pub(super) by_return: Vec<u32>,
    /// Indexes of optional operations that can only take effect before a known time, in order of that time.
    pub(super) by_deadline: Vec<u32>,
    /// Versions reported by required operations, in ascending order. Operations must be ordered accordingly, because
    /// versions never decrease.
    pub(super) versions: Vec<VersionRank>,
    pub(super) values: Values,
    /// For each value, the number of required operations that need it immediately before them.
    pub(super) needed: Vec<u32>,
    /// For each value, whether it can be created at most once, so that it does not return after it is overwritten.
    pub(super) comes_once: Vec<bool>,
    /// The longest needed value, if values only grow: the key then grows to this value until no operation needs it.
    pub(super) grows_to: Option<Value>,
    /// For each value, whether it is that one or a prefix of it.
    pub(super) is_on_the_way: Vec<bool>,
    /// Whether a required operation needs a value that no operation creates.
    pub(super) is_hopeless: bool,
}

impl Problem {
    pub(super) fn new(key: &KeyHistory<'_>, role: impl Fn(usize, &Operation) -> Role) -> Self {
        let mut values = Values::default();
        let mut translation = Translation::from(key.values);
        let mut candidates: Vec<Candidate> = key
            .operations
            .iter()
            .enumerate()
            .map(|(place, operation)| (role(place, operation), operation))
            .filter(|&(role, _)| role != Role::Out)
            .map(|(role, operation)| {
                let mut candidate = Candidate::new(operation, role, &mut values);
                if let Some(Answer::Holds(value)) = &mut candidate.answer {
                    *value = translation.of(*value, &mut values);
                }
                candidate
            })
            .collect();
        candidates.sort_by_key(|candidate| (candidate.invoked_at, candidate.returned_at));
        find_twins(&mut candidates);
        find_needs(&mut candidates, &mut values);
        let by_return = places_by_return(&candidates, |candidate| candidate.is_required);
        let by_deadline = places_by_return(&candidates, |candidate| {
            !candidate.is_required && candidate.returned_at != u64::MAX
        });
        let told = |&place: &u32| candidates[place as usize].version;
        let mut versions: Vec<VersionRank> = by_return.iter().filter_map(told).collect();
        versions.sort_unstable();
        let mut needed = vec![0; values.count()];
        let needs = candidates.iter().filter(|candidate| candidate.is_required);
        for value in needs.clone().filter_map(|candidate| candidate.needs) {
            needed[value.index()] += 1;
        }
        let sources = sources(&candidates, &values);
        let comes_once = sources.iter().map(|&sources| sources <= 1).collect();
        let is_hopeless = needed.iter().zip(&sources).any(|(&needed, &sources)| needed > 0 && sources == 0);
        let only_grows = candidates
            .iter()
            .all(|candidate| candidate.is_effectless || matches!(candidate.ask, Invocation::Append(_)));
        let longest = needs.filter_map(|candidate| candidate.needs);
        let grows_to = longest.max_by_key(|&value| values.length(value)).filter(|_| only_grows);
        let is_on_the_way = beginnings(grows_to, &values);
        Self {
            candidates,
            by_return,
            by_deadline,
            versions,
            values,
            needed,
            comes_once,
            grows_to,
            is_on_the_way,
            is_hopeless,
        }
    }
}

impl Candidate {
    fn new(operation: &Operation, role: Role, values: &mut Values) -> Self {
        let binding = operation.binding_answer();
        let leaves = match operation.ask {
            Invocation::Write { value, .. } => values.number(value),
            Invocation::Read
            | Invocation::Remove { .. }
            | Invocation::Increment(_)
            | Invocation::Append(_) => Value::ABSENT,
        };
        Self {
            ask: operation.ask,
            answer: binding.map(|(answer, _)| answer),
            version: binding.and_then(|(_, version)| version),
            invoked_at: operation.invoked_at,
            returned_at: binding.map_or(u64::MAX, |_| operation.returned_at),
            leaves,
            is_required: role == Role::Must,
            is_effectless: operation.is_effectless(),
            needs: None,
            twin: None,
        }
    }

    /// The value immediately after the operation, if it was reported.
    fn shows(&self) -> Option<Value> {
        match (self.ask, self.answer?) {
            (_, Answer::Holds(value)) => Some(value),
            (Invocation::Write { .. } | Invocation::Remove { .. }, Answer::Applied) => Some(self.leaves),
            _ => None,
        }
    }

    /// The value that the key must have immediately before the operation, where the versions in `told` have these
    /// values.
    fn needs(&self, told: &HashMap<VersionRank, Value>, values: &mut Values) -> Option<Value> {
        match (self.ask, self.answer) {
            (Invocation::Read, Some(Answer::Holds(value))) => Some(value),
            (Invocation::Increment(delta), Some(Answer::Holds(value))) => {
                let before = values.as_number(value)?.wrapping_sub(delta.cast_unsigned());
                // A missing key also counts as 0.
                (before != 0).then(|| values.number(before))
            }
            (Invocation::Append(_), Some(Answer::Holds(value))) => {
                values.pop(value).map(|(before, _)| before)
            }
            (ask, Some(Answer::NotMet)) => {
                (ask.condition() == Precondition::Present).then_some(Value::ABSENT)
            }
            (ask, _) => match ask.condition() {
                Precondition::Absent => Some(Value::ABSENT),
                Precondition::ValueIs(expected) => Some(values.number(expected)),
                Precondition::VersionIs(expected) => told.get(&expected).copied(),
                Precondition::Always | Precondition::Present => None,
            },
        }
    }
}

/// Versions increase with every change, so a version reported by a required operation has exactly the value reported
/// with it.
fn find_needs(candidates: &mut [Candidate], values: &mut Values) {
    let required = candidates.iter().filter(|candidate| candidate.is_required);
    let told: HashMap<VersionRank, Value> =
        required.filter_map(|candidate| Some((candidate.version?, candidate.shows()?))).collect();
    for candidate in candidates {
        candidate.needs = candidate.needs(&told, values);
    }
}

fn places_by_return(candidates: &[Candidate], filter: impl Fn(&Candidate) -> bool) -> Vec<u32> {
    let mut places: Vec<u32> =
        (0..).zip(candidates).filter(|(_, candidate)| filter(candidate)).map(|(place, _)| place).collect();
    places.sort_by_key(|&place| candidates[place as usize].returned_at);
    places
}

fn find_twins(candidates: &mut [Candidate]) {
    let mut latest: HashMap<Invocation, u32> = HashMap::new();
    for (place, candidate) in (0..).zip(candidates) {
        if !candidate.is_required && candidate.returned_at == u64::MAX {
            candidate.twin = latest.insert(candidate.ask, place);
        }
    }
}

/// For each value, whether it is `whole` or a prefix of it.
fn beginnings(whole: Option<Value>, values: &Values) -> Vec<bool> {
    let mut is_beginning = vec![false; values.count()];
    let mut rest = whole;
    while let Some(value) = rest {
        is_beginning[value.index()] = true;
        rest = values.pop(value).map(|(before, _)| before);
    }
    is_beginning
}

/// For each value, the maximum number of times it can be created; the initial state counts as one.
fn sources(candidates: &[Candidate], values: &Values) -> Vec<u32> {
    let mut sources = vec![0_u32; values.count()];
    sources[Value::ABSENT.index()] = 1;
    let mut unanswered_increments = 0;
    let mut unanswered_appends: HashMap<u64, u32> = HashMap::new();
    for candidate in candidates.iter().filter(|candidate| !candidate.is_effectless) {
        match (candidate.ask, candidate.answer) {
            (_, Some(Answer::Holds(value))) => sources[value.index()] += 1,
            (Invocation::Increment(_), _) => unanswered_increments += 1,
            (Invocation::Append(token), _) => *unanswered_appends.entry(token).or_default() += 1,
            _ => sources[candidate.leaves.index()] += 1,
        }
    }
    for value in values.all() {
        let Some((before, token)) = values.pop(value) else { continue };
        let increments = if before == Value::ABSENT { unanswered_increments } else { 0 };
        sources[value.index()] += increments + unanswered_appends.get(&token).copied().unwrap_or(0);
    }
    sources
}
