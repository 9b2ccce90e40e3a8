//! Turns the outcome of a write to the local store into the answer of a replica.

use super::{Accepted, Full, Superseded};
use crate::invariant::{assert_invariants, first_violation};
use crate::message::peer::{ReplicaRefusal, ReplicaResult, Supersession};
use crate::types::Version;

impl Accepted {
    /// Converts the result for a cell of `version` and the next ballot into an answer.
    pub fn result<'a>(self, version: Version, next: Option<Version>) -> ReplicaResult<'a> {
        match self {
            Self::Stored { promises_next } => {
                assert_invariants(first_violation!([(
                    !promises_next || next.is_some(),
                    "a replica promises the next ballot only if asked"
                )]));
                ReplicaResult::Accepted { promises_next }
            }
            Self::Superseded(by) => by.result(version),
            Self::NotPromised => ReplicaResult::Refused(ReplicaRefusal::NotPromised),
            Self::OtherBase => ReplicaResult::Refused(ReplicaRefusal::NeedsWhole),
            Self::Holds(cell) => ReplicaResult::Summary(cell),
        }
    }
}

impl Full {
    /// Converts it into a refusal.
    pub const fn result<'a>(self) -> ReplicaResult<'a> {
        ReplicaResult::Refused(match self {
            Self::Values => ReplicaRefusal::OutOfMemory,
            Self::DeadCells => ReplicaRefusal::DeadCells,
        })
    }
}

impl Superseded {
    /// Converts it into the answer to a write or a ballot of `version`.
    pub fn result<'a>(self, version: Version) -> ReplicaResult<'a> {
        // An unused promise also holds off plain writes above it for a while.
        let is_above = self.by >= version || self.what == Supersession::Promise;
        assert_invariants(first_violation!([(
            is_above,
            "a superseding version is not below the refused one"
        )]));
        ReplicaResult::Superseded { by: self.by, what: self.what }
    }
}
