//! Counts the copies of an acceptance that replicas were sent, to tell whether any of them can hold its cell.
//!
//! Invariant: a replica answers each copy at most once. So one that has declined as many copies as it was sent has
//! stored none, and will not. A single refusal proves less, because the answer to another copy may have been lost.

use crate::config::PLACES_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_protocol::message::peer::{ReplicaResult, Supersession};

#[derive(Clone, Copy, Default)]
pub(super) struct Copies {
    /// By the places of the replicas, the copies that they have not declined.
    open: [u32; PLACES_MAX],
    /// Whether one of those will never be declined.
    is_in_doubt: bool,
}

impl Copies {
    pub(super) fn record_sent(&mut self, place: usize) {
        seeded_bug!(RepeatedRoundProvesNothing => self.is_in_doubt |= self.open[place] > 0);
        self.open[place] += 1;
        seeded_bug!(LaterCopyCountsAsFirst => self.open[place] = 1);
    }

    pub(super) fn record_answer(&mut self, place: usize, result: &ReplicaResult<'_>) {
        // A replica that holds the version below a promise may have accepted it.
        let is_held = matches!(result, ReplicaResult::Superseded { what: Supersession::Held, .. });
        seeded_bug!(HeldCountsAsRefused => let is_held = false);
        let is_unserved = matches!(result, ReplicaResult::Refused(_));
        seeded_bug!(UnservedMayAccept => let is_unserved = false);
        let is_beaten = matches!(result, ReplicaResult::Superseded { .. } | ReplicaResult::Summary(_));
        if is_unserved || is_beaten && !is_held {
            self.open[place] = self.open[place].saturating_sub(1);
        } else {
            self.is_in_doubt = true;
        }
    }

    /// Records that the answers of a replica will not arrive.
    pub(super) const fn record_link_lost(&mut self, place: usize) {
        self.is_in_doubt |= self.open[place] > 0;
    }

    /// Whether no replica has stored the cell, or will.
    pub(super) fn are_all_declined(&self) -> bool {
        !self.is_in_doubt && self.open.iter().all(|open| *open == 0)
    }

    /// Whether further answers can show that.
    pub(super) const fn may_all_be_declined(&self) -> bool {
        !self.is_in_doubt
    }
}
