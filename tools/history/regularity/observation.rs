//! Observations of a key: what successful operations with at least level quorum reveal about its content.
//!
//! Invariant: results with level one are excluded, because they prove nothing.

use crate::operation::{Answer, Invocation, ObservedOutcome, Operation, VersionRank};
use crate::record::KeyHistory;
use crate::value::{Value, Values};

/// The content of a key. Numbers that were never reported have no [`Value`] and are stored directly.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Content {
    Absent,
    Number(u64),
    List(Value),
}

impl Content {
    pub(super) fn of(value: Value, values: &Values) -> Self {
        match values.as_number(value) {
            Some(number) => Self::Number(number),
            None if value == Value::ABSENT => Self::Absent,
            None => Self::List(value),
        }
    }

    /// The content that `operation` saw or created; `None` if it was not reported.
    pub(super) fn after(operation: &Operation, values: &Values) -> Option<Self> {
        let ObservedOutcome::Done { answer, .. } = operation.outcome else { return None };
        match (operation.ask, answer) {
            (_, Answer::Holds(value)) => Some(Self::of(value, values)),
            (Invocation::Write { value, .. }, Answer::Applied) => Some(Self::Number(value)),
            (Invocation::Remove { .. }, Answer::Applied) => Some(Self::Absent),
            _ => None,
        }
    }
}

/// The kind of evidence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Write,
    Removal,
    /// A read, or an unmet condition.
    Read,
}

/// An observation at some time between invocation and return.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    pub(super) place: usize,
    pub(super) kind: Kind,
    pub(super) invoked_at: u64,
    pub(super) returned_at: u64,
    pub(super) content: Option<Content>,
    pub(super) version: Option<VersionRank>,
}

/// The observations of `key`, in order of invocation.
pub(super) fn observations(key: &KeyHistory<'_>) -> Vec<Observation> {
    let mut observations: Vec<Observation> = key
        .operations
        .iter()
        .enumerate()
        .filter_map(|(place, operation)| {
            let (_, version) = operation.binding_answer()?;
            let kind = match operation.ask {
                _ if operation.is_effectless() => Kind::Read,
                Invocation::Remove { .. } => Kind::Removal,
                Invocation::Read
                | Invocation::Write { .. }
                | Invocation::Increment(_)
                | Invocation::Append(_) => Kind::Write,
            };
            let content = Content::after(operation, key.values);
            let Operation { invoked_at, returned_at, .. } = *operation;
            Some(Observation { place, kind, invoked_at, returned_at, content, version })
        })
        .collect();
    observations.sort_by_key(|observation| observation.invoked_at);
    observations
}
