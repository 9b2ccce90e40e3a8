//! The programs that other workers have sent to this one as their home.
//!
//! Invariant: each gets one answer. Its sender waits for that as for any change, and is told to wait longer while the
//! program has not ended.

use std::time::Duration;

use slab::Slab;

use crate::coordinating::outbox::Outbox;
use crate::operation::waiting::Waiting;
use annulus_cluster::config::EXTENSION_MAX;
use annulus_cluster::coordinator::Coordinator;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, NodeNumber, Timestamp};
use annulus_link::config::TICK_INTERVAL;
use annulus_program::transaction::{Placement, ProgramTag};
use annulus_protocol::message::peer::{ProposalOutcome, ReplicaResult};

/// A home takes no further program while it has so many of other workers, or so many bytes of them.
const VISITORS_MAX: usize = 16 << 10;

/// See [`VISITORS_MAX`].
const VISITOR_BYTES_MAX: usize = 16 << 20;

struct Visitor {
    sender: Waiting,
    /// When the sender is next told to wait.
    due_at: Timestamp,
    bytes: usize,
}

#[derive(Default)]
pub(crate) struct Visitors {
    all: Slab<Visitor>,
    bytes: usize,
    /// Whether the node stops.
    pub(crate) are_turned_away: bool,
}

impl Visitors {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether a further program is taken. One that is not runs at its sender.
    pub(super) fn have_room(&self) -> bool {
        !self.are_turned_away && self.all.len() < VISITORS_MAX && self.bytes < VISITOR_BYTES_MAX
    }

    pub(super) fn add(
        &mut self,
        (sender, bytes): (Waiting, usize),
        remaining_ms: u16,
        now: Timestamp,
        outbox: &mut Outbox,
    ) -> ProgramTag {
        let time = (Duration::from_millis(remaining_ms.into()) / 2).saturating_sub(TICK_INTERVAL);
        let place = self.all.insert(Visitor { sender, due_at: now.after(time), bytes });
        self.bytes += bytes;
        extend_if_due(&mut self.all[place], now, outbox);
        ProgramTag(place)
    }

    pub(super) fn tick(&mut self, now: Timestamp, outbox: &mut Outbox) {
        self.all.iter_mut().for_each(|(_, visitor)| extend_if_due(visitor, now, outbox));
    }

    /// Sends an answer; without one the outcome is unknown.
    pub(super) fn answer(&mut self, tag: ProgramTag, answer: Option<&[u8]>, outbox: &mut Outbox) {
        let outcome = answer.map_or(ProposalOutcome::Unknown, ProposalOutcome::Done);
        let Visitor { sender, bytes, .. } = self.all.remove(tag.0);
        self.bytes -= bytes;
        outbox.conclude(sender, &ReplicaResult::Proposal(outcome));
    }
}

fn extend_if_due(Visitor { sender, due_at, .. }: &mut Visitor, now: Timestamp, outbox: &mut Outbox) {
    seeded_bug!(VisitsNotExtended => return);
    // A program of this node waits without a deadline.
    if *due_at <= now && matches!(sender, Waiting::Requester(_)) {
        *due_at = now.after(EXTENSION_MAX / 2);
        let remaining_ms = EXTENSION_MAX.as_millis() as u16;
        outbox.conclude(*sender, &ReplicaResult::Proposal(ProposalOutcome::Extended { remaining_ms }));
    }
}

/// The places of keys in the view of a coordinator.
pub(super) struct RingPlacement<'a>(pub(super) &'a Coordinator);

impl Placement for RingPlacement<'_> {
    fn own(&self) -> NodeNumber {
        self.0.view().own
    }

    fn replicas(&self, hash: KeyHash) -> Vec<NodeNumber> {
        let view = self.0.view();
        let owners = self.0.view().ring.preference_list(hash.token());
        owners.iter().copied().filter(|node| view.is_reachable(*node) && view.in_quorum(*node)).collect()
    }

    fn is_local(&self, hash: KeyHash) -> bool {
        self.0.view().ring.preference_list(hash.token()).contains(&self.own())
    }

    fn proposer(&self, hash: KeyHash) -> Option<NodeNumber> {
        self.0.proposer_of(hash)
    }
}
