//! The sequential specification of a key.
//!
//! Invariant: functions are pure. The state contains a lower bound of the version, which may increase without a change
//! of the value. A change increases it by an unknown amount, unless the version was reported.

use crate::linearizability::problem::Candidate;
use crate::operation::{Answer, Invocation, Precondition, VersionRank};
use crate::value::{Value, Values};

/// The state of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct State {
    pub(super) value: Value,
    /// Lower bound of the version.
    pub(super) version_min: u128,
}

impl State {
    /// The state before the first write.
    pub(super) const NEW: Self = Self { value: Value::ABSENT, version_min: 0 };
}

/// The state after `operation`, if it is possible in this state with the reported result.
pub(super) fn step(before: State, operation: &Candidate, values: &mut Values) -> Option<State> {
    let version = operation.version.map(VersionRank::number);
    if operation.answer == Some(Answer::NotMet) {
        may_fail(before, operation.ask.condition(), version, values).then_some(())?;
        return observed(before, version);
    }
    let version_min = met(before, operation.ask.condition(), values)?;
    let before = State { version_min, ..before };
    let value = match operation.ask {
        Invocation::Read => {
            (operation.answer == Some(Answer::Holds(before.value))).then_some(())?;
            return observed(before, version);
        }
        Invocation::Remove { .. } if before.value == Value::ABSENT => return observed(before, version),
        Invocation::Remove { .. } | Invocation::Write { .. } => operation.leaves,
        Invocation::Increment(delta) => incremented(before.value, delta, operation.answer, values)?,
        Invocation::Append(token) => appended(before.value, token, operation.answer, values)?,
    };
    let above = before.version_min.saturating_add(1);
    let version_min = version.map_or(Some(above), |told| (told >= above).then_some(told))?;
    Some(State { value, version_min })
}

/// The state after an operation that saw `version` and changed nothing.
fn observed(before: State, version: Option<u128>) -> Option<State> {
    let version_min = version.unwrap_or(before.version_min);
    (version_min >= before.version_min).then_some(State { version_min, ..before })
}

/// The lowest possible version if `when` is met; `None` if it cannot be met.
fn met(state: State, when: Precondition, values: &Values) -> Option<u128> {
    let present = state.value != Value::ABSENT;
    match when {
        Precondition::Always => true,
        Precondition::Absent => !present,
        Precondition::Present => present,
        Precondition::VersionIs(expected) => {
            return (present && expected.number() >= state.version_min).then_some(expected.number());
        }
        Precondition::ValueIs(expected) => values.as_number(state.value) == Some(expected),
    }
    .then_some(state.version_min)
}

/// Whether `when` can be unmet in this state, for a key that was seen with `version`.
fn may_fail(state: State, when: Precondition, version: Option<u128>, values: &Values) -> bool {
    let present = state.value != Value::ABSENT;
    match when {
        Precondition::Always => false,
        Precondition::Absent => present,
        Precondition::Present => !present,
        Precondition::VersionIs(expected) => !present || version != Some(expected.number()),
        Precondition::ValueIs(expected) => values.as_number(state.value) != Some(expected),
    }
}

fn incremented(before: Value, delta: i64, answer: Option<Answer>, values: &mut Values) -> Option<Value> {
    let now = if before == Value::ABSENT { 0 } else { values.as_number(before)? };
    let sum = now.wrapping_add_signed(delta);
    match answer {
        Some(Answer::Holds(value)) => (values.as_number(value) == Some(sum)).then_some(value),
        _ => Some(values.number(sum)),
    }
}

fn appended(before: Value, token: u64, answer: Option<Answer>, values: &mut Values) -> Option<Value> {
    match answer {
        Some(Answer::Holds(value)) => (values.pop(value) == Some((before, token))).then_some(value),
        Some(Answer::Length(length)) if length != values.length(before) + 1 => None,
        _ => Some(values.push(before, token)),
    }
}
