//! Turns the outcome of a write to the local store into the answer of a replica.

use crate::message::peer::{ReplicaRefusal, ReplicaResult, Supersession};
use annulus_core::cells::{Accepted, Full, Superseded};
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::types::Version;

impl ReplicaResult<'_> {
    /// The answer for a cell of `version` and the next ballot.
    pub fn of_accepted(accepted: Accepted, version: Version, next: Option<Version>) -> Self {
        match accepted {
            Accepted::Stored { promises_next } => {
                assert_invariants(first_violation!([(
                    !promises_next || next.is_some(),
                    "a replica promises the next ballot only if asked"
                )]));
                Self::Accepted { promises_next }
            }
            Accepted::Superseded(by) => Self::of_superseded(by, version),
            Accepted::NotPromised => Self::Refused(ReplicaRefusal::NotPromised),
            Accepted::OtherBase => Self::Refused(ReplicaRefusal::NeedsWhole),
            Accepted::Holds(cell) => Self::Summary(cell),
        }
    }

    /// The refusal of a store that is full.
    pub const fn of_full(full: Full) -> Self {
        Self::Refused(match full {
            Full::Values => ReplicaRefusal::OutOfMemory,
            Full::DeadCells => ReplicaRefusal::DeadCells,
        })
    }

    /// The answer to a write or a ballot of `version`.
    pub fn of_superseded(superseded: Superseded, version: Version) -> Self {
        // An unused promise also holds off plain writes above it for a while.
        let is_above = superseded.by >= version || superseded.what == Supersession::Promise;
        assert_invariants(first_violation!([(
            is_above,
            "a superseding version is not below the refused one"
        )]));
        Self::Superseded { by: superseded.by, what: superseded.what }
    }
}
