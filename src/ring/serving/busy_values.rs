//! Keeps the sources of a node from each sending it a long value that never rests. Digests do not help, because no two
//! sources find the same version.
//!
//! Invariant: a source leaves such a value out only if the requester holds at least the version that the source had
//! when it could first have sent it. That is as good as having sent it then. The page ends before the value at that
//! time, so that all sources note their versions before the first one sends its own.

use std::time::Duration;

use annulus_cluster::config::{BUSY_FOR, BUSY_VALUE_BYTES_MIN};
use annulus_cluster::view::RoutingView;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, NodeNumber, Timestamp, Token, Version, WallTime};
use annulus_protocol::config::CoordinatorConfig;
use annulus_protocol::message::peer::{Cell, Fetch};

/// The busy value before which the last page for a requester has ended.
#[derive(Clone, Copy)]
pub(super) struct Noted {
    pub(super) token: Token,
    epoch: Epoch,
    version: Version,
    /// Until then, another source is expected to send it.
    waits_until: Timestamp,
    /// Whether the requester takes the patches that would bring an older version up to date.
    takes_patches: bool,
}

impl Noted {
    /// The note for a cell that is about to go to `requester`, if it is long and busy.
    #[inline]
    pub(super) fn of(
        (token, cell): (Token, &Cell<'_>),
        requester: NodeNumber,
        view: &RoutingView,
        (now, wall): (Timestamp, WallTime),
    ) -> Option<Self> {
        let bytes = cell.value().len();
        let version = cell.version;
        seeded_bug!(BusyValuesFromAllSources => return None);
        if bytes < BUSY_VALUE_BYTES_MIN || version.stamp.wall().after(BUSY_FOR) < wall {
            return None;
        }
        // The copy holds up its source, and every round needs the owners that stay until the new one has the value.
        let staying = view.next_list(token);
        seeded_bug!(ProposerSendsBusyValue => let staying = &[]);
        let mut sources = view.ring.preference_list(token).to_vec();
        sources.sort_by_key(|node| staying.contains(node));
        let earlier = sources.iter().take_while(|node| **node != view.own);
        let earlier =
            earlier.filter(|node| **node != requester && view.is_reachable(**node) && view.in_quorum(**node));
        let time: Duration = 4 * CoordinatorConfig::default().timeout_for(bytes) * earlier.count() as u32;
        let takes_patches = view.in_quorum(requester);
        Some(Self { token, epoch: view.epoch, version, waits_until: now.after(time), takes_patches })
    }

    /// Whether a request goes on with this value.
    pub(super) fn is_next(&self, fetch: &Fetch) -> bool {
        (self.token, self.epoch) == (fetch.from, fetch.epoch)
    }

    /// Whether a requester that holds this version of the value needs none from here.
    pub(super) fn is_covered(&self, held: Option<Version>) -> bool {
        seeded_bug!(BusyValueLeftOut => return true);
        held >= Some(self.version)
    }

    /// Whether the request of such a requester is left unanswered for now. It will ask again.
    pub(super) fn waits(&self, held: Option<Version>, now: Timestamp) -> bool {
        !self.is_covered(held) && now < self.waits_until && (held.is_none() || self.takes_patches)
    }
}
