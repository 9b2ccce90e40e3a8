//! An operation on a key: request, result, and their times.
//!
//! Invariant: an outcome is what the client knows. An unmet condition is a result ([`Answer::NotMet`]), not a refusal;
//! a refusal means that nothing was applied or read. Times are in any monotonic unit; operations with equal times are
//! concurrent.

use std::fmt;
use std::num::NonZero;

use crate::value::Value;
use annulus_core::types::{Level, Version};

/// The number of a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Key(pub u64);

/// The number of a client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ClientId(pub u32);

/// A version as a single number, which also orders an expiry directly above the value that has expired.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct VersionRank(NonZero<u128>);

impl VersionRank {
    /// The rank of a cell. `expired` marks an expired value, which keeps its version.
    #[must_use]
    pub fn of(version: Version, expired: bool) -> Self {
        let number = (u128::from(version.stamp.0) << 32) | u128::from(version.writer.0);
        Self(NonZero::<u128>::MIN.saturating_add((number << 1) | u128::from(expired)))
    }

    /// Converts a number; `None` for 0.
    #[must_use]
    pub const fn new(number: u128) -> Option<Self> {
        match NonZero::new(number) {
            Some(number) => Some(Self(number)),
            None => None,
        }
    }

    /// The number, which is at least 1.
    #[must_use]
    pub const fn number(self) -> u128 {
        self.0.get()
    }
}

impl fmt::Display for VersionRank {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "@{:x}", self.0)
    }
}

/// The condition of a write or removal.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Precondition {
    /// No condition.
    #[default]
    Always,
    /// The key must not exist.
    Absent,
    /// The key must exist.
    Present,
    /// The key must have exactly this version.
    VersionIs(VersionRank),
    /// The key must contain exactly this number.
    ValueIs(u64),
}

/// An operation without its result.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Invocation {
    /// Reads the key.
    Read,
    /// Stores a number. Checkers find most violations if each write stores a different number.
    Write {
        /// The number.
        value: u64,
        /// The condition.
        when: Precondition,
    },
    /// Removes the key. A removal that reports whether the key existed has [`Precondition::Present`].
    Remove {
        /// The condition.
        when: Precondition,
    },
    /// Adds to the number in the key, with wrap-around; a missing key counts as 0.
    Increment(i64),
    /// Appends a token to the list in the key; a missing key counts as empty.
    Append(u64),
}

impl Invocation {
    /// Stores `value` unconditionally.
    #[must_use]
    pub const fn write(value: u64) -> Self {
        Self::Write { value, when: Precondition::Always }
    }

    /// Stores `value` if the key does not exist.
    #[must_use]
    pub const fn put_if_absent(value: u64) -> Self {
        Self::Write { value, when: Precondition::Absent }
    }

    /// Stores `value` if the key has the version `expected`.
    #[must_use]
    pub const fn compare_version(expected: VersionRank, value: u64) -> Self {
        Self::Write { value, when: Precondition::VersionIs(expected) }
    }

    /// Stores `value` if the key contains `expected`.
    #[must_use]
    pub const fn compare_value(expected: u64, value: u64) -> Self {
        Self::Write { value, when: Precondition::ValueIs(expected) }
    }

    /// Removes the key unconditionally.
    #[must_use]
    pub const fn remove() -> Self {
        Self::Remove { when: Precondition::Always }
    }

    /// The condition; [`Precondition::Always`] for operations without one.
    #[must_use]
    pub const fn condition(self) -> Precondition {
        match self {
            Self::Write { when, .. } | Self::Remove { when } => when,
            Self::Read | Self::Increment(_) | Self::Append(_) => Precondition::Always,
        }
    }

    /// Whether the new value is independent of the previous one.
    pub(crate) fn overwrites(self) -> bool {
        matches!(self, Self::Write { .. } | Self::Remove { .. }) && self.condition() == Precondition::Always
    }

    /// Whether `answer` is a possible result of this operation.
    pub(crate) fn admits(self, answer: Answer) -> bool {
        match answer {
            Answer::Applied => self != Self::Read,
            Answer::NotMet => self.condition() != Precondition::Always,
            Answer::Holds(Value::ABSENT) => self == Self::Read,
            Answer::Holds(_) => matches!(self, Self::Read | Self::Increment(_) | Self::Append(_)),
            Answer::Length(_) => matches!(self, Self::Append(_)),
        }
    }
}

/// The result of a successful operation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Answer {
    /// It took effect, without a further result.
    Applied,
    /// The condition was not met, and nothing changed.
    NotMet,
    /// The value of the key: as read, or after an increment or append.
    Holds(Value),
    /// The number of tokens after an append.
    Length(u32),
}

/// The outcome of an operation, as its client knows it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ObservedOutcome {
    /// It succeeded.
    Done {
        /// The result.
        answer: Answer,
        /// The version that was written, or read if nothing was written; `None` if it was not reported.
        version: Option<VersionRank>,
    },
    /// Nothing was or will be applied.
    Refused,
    /// It may take effect at any time after its invocation, or never.
    Unknown,
    /// There was no response before the end of the history; checkers treat this like an unknown outcome.
    Pending,
}

/// An operation with its result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Operation {
    /// The client.
    pub client: ClientId,
    /// The consistency level.
    pub level: Level,
    /// When the client sent the request.
    pub invoked_at: u64,
    /// When the client got the outcome; the maximum while it is pending.
    pub returned_at: u64,
    /// The request.
    pub ask: Invocation,
    /// The outcome.
    pub outcome: ObservedOutcome,
}

impl Operation {
    /// Whether it certainly had no visible effect: it was refused, was a read, or its condition was not met.
    pub(crate) fn is_effectless(&self) -> bool {
        let not_met = matches!(self.outcome, ObservedOutcome::Done { answer: Answer::NotMet, .. });
        not_met || self.outcome == ObservedOutcome::Refused || self.ask == Invocation::Read
    }

    /// The result, if later operations must be consistent with it: with any level except [`Level::One`].
    pub(crate) fn binding_answer(&self) -> Option<(Answer, Option<VersionRank>)> {
        match self.outcome {
            ObservedOutcome::Done { answer, version } if self.level != Level::One => Some((answer, version)),
            _ => None,
        }
    }
}
