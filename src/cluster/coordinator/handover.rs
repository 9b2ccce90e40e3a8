//! Keeps two proposers of a key apart after a new epoch has given it to another node. If their rounds met, the outcome
//! of one would often be unknown.
//!
//! Invariant: this only prevents errors; safety never depends on who proposes. The former proposer ends the round in
//! progress, and passes on the requests that have had no effect. The new one waits a moment before its first round.

use std::sync::Arc;
use std::time::Duration;

use crate::config::HANDOVER_PAUSE;
use crate::coordinator::replicas::Replicas;
use crate::view::RoutingView;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Timestamp};

/// For so long after a node has stood still or was cut off, other nodes may go on proposing in its place.
const RIVALS_EXPECTED_FOR: Duration = Duration::from_secs(3);

/// For so long after such an epoch of a key, its former proposer passes requests on to the new one.
const HANDOVER_LASTS: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Handover {
    /// The view of the epoch before, and when that ended.
    pub(super) before: Option<(Arc<RoutingView>, Timestamp)>,
    /// Until when keys may have two proposers within an epoch, because a node has not answered.
    rivals_until: Timestamp,
}

impl Handover {
    /// Records that nodes may have disagreed until `now` on who proposes.
    pub(super) fn expect_rivals(&mut self, now: Timestamp) {
        self.rivals_until = now.after(RIVALS_EXPECTED_FOR);
    }

    /// Whether nodes may disagree on who proposes.
    #[inline]
    pub(super) fn expects_rivals(&self, view: &RoutingView, now: Timestamp) -> bool {
        now < self.rivals_until || !view.is_connected()
    }

    /// Whether the epoch has only just begun.
    #[inline]
    pub(super) fn is_recent(&self, now: Timestamp) -> bool {
        self.before.as_ref().is_some_and(|(_, since)| now < since.after(HANDOVER_LASTS))
    }

    /// Whether another node may still be in a round for a key that this one has taken over.
    pub(super) fn is_awaited(&self, hash: KeyHash, view: &RoutingView, now: Timestamp) -> bool {
        seeded_bug!(NewProposerHurries => return false);
        self.before.as_ref().is_some_and(|(before, since)| {
            let former = Replicas::of(before, hash.token()).proposer(before);
            now < since.after(HANDOVER_PAUSE)
                && former.is_none_or(|node| node != view.own && view.is_reachable(node))
        })
    }
}
