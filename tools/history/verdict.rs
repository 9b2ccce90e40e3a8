//! Results of checkers: the guarantee holds, it is violated, or this could not be decided.
//!
//! Invariant: a violation contains operations that prove it on their own, and a checker that reached its limit reports
//! that. A verdict is never a guess.

use std::fmt;

use crate::operation::{Key, Operation};
use crate::record::KeyHistory;
use crate::timeline;

/// A guarantee about a key's history.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Guarantee {
    /// Each operation took effect at one time between its invocation and its return.
    Linearizable,
    /// An operation that starts after a write was acknowledged sees that write or a newer one.
    AcknowledgedWritesStay,
    /// An operation that starts after a read has ended sees the same or something newer.
    ReadsNeverGoBack,
    /// A value is not seen again after a removal of it was acknowledged.
    RemovedStaysRemoved,
    /// Each value that was read was written, by a write that had started and was not refused.
    ReadsWereWritten,
    /// Each version is assigned only once and has one value.
    OneValueAVersion,
}

impl Guarantee {
    const fn breach(self) -> &'static str {
        match self {
            Self::Linearizable => "not linearizable: no order of these operations explains their answers",
            Self::AcknowledgedWritesStay => "an acknowledged write is lost",
            Self::ReadsNeverGoBack => "a read goes back in time",
            Self::RemovedStaysRemoved => "what was removed comes back",
            Self::ReadsWereWritten => "a value is read that no operation can have written",
            Self::OneValueAVersion => "one version stands for two values or two writes",
        }
    }
}

/// The result of a checker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The guarantee holds for the whole history.
    Holds,
    /// It is violated.
    Violation(Box<Violation>),
    /// The checker reached its limit before it had a result.
    Undecided(Undecided),
}

impl Verdict {
    /// The violation, if there is one.
    #[must_use]
    pub fn violation(&self) -> Option<&Violation> {
        match self {
            Self::Violation(violation) => Some(violation),
            Self::Holds | Self::Undecided(_) => None,
        }
    }
}

/// Why there is no result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Undecided {
    /// Too many states for the memory limit.
    Memory {
        /// The memory limit in bytes.
        bytes_max: usize,
    },
    /// Too many steps.
    Steps {
        /// The limit of steps.
        steps_max: u64,
    },
}

impl fmt::Display for Undecided {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory { bytes_max } => write!(formatter, "undecided within {bytes_max} bytes"),
            Self::Steps { steps_max } => write!(formatter, "undecided within {steps_max} steps"),
        }
    }
}

/// A violated guarantee, with proof.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The guarantee.
    pub promise: Guarantee,
    /// The key.
    pub key: Key,
    /// The operations that prove the violation, whatever other operations did, in order of invocation.
    pub operations: Vec<Operation>,
    /// Whether the proof is known to be minimal.
    pub is_minimal: bool,
    timeline: String,
}

impl Violation {
    /// The violation that the operations of `key` at these indexes prove.
    pub(crate) fn new(
        promise: Guarantee,
        key: &KeyHistory<'_>,
        mut places: Vec<usize>,
        is_minimal: bool,
    ) -> Self {
        places.sort_by_key(|&place| (key.operations[place].invoked_at, place));
        places.dedup();
        let timeline = timeline::draw(key, &places);
        let operations = places.iter().map(|&place| key.operations[place]).collect();
        Self { promise, key: key.key, operations, is_minimal, timeline }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let perhaps = if self.is_minimal { "" } else { " (fewer might do)" };
        write!(formatter, "key {}: {}{perhaps}\n{}", self.key.0, self.promise.breach(), self.timeline)
    }
}
