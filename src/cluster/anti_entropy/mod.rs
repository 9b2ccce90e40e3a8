//! Anti-entropy rounds: the replicas of a range compare their cells, repair what differs, and forget dead cells.
//!
//! Invariants: a round belongs to one epoch, in which nothing moves and every replica of the range is active, or a
//! majority is and the others are revoked. Its floor is older than any running operation, by the clock of each replica,
//! and all active replicas refuse clients' versions up to it before the first digest. The floor rises only after all of
//! them had the same cells up to it. So what is dropped below it is dead or absent on every replica that counts, and no
//! older value can return: a revoked replica drops all its cells before it counts again. Cells that a majority holds
//! are copied in bulk. Other keys that differ are repaired by reads of all active replicas, which promises bind like
//! any other read.
//!
//! ```text
//!          fence ─► digest ─► same on all replicas ────────────────────► raise the floor ─► next part
//!                     └─ differs: smaller slices ─► list ─► repair keys ─► list again ┘
//! ```
//! A replica that recovers or receives keys has no floor for them: the next round compares all their cells.

pub mod answer;
mod blame;
mod compared;
mod copying;
mod parts;
mod pass;
mod status;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::config::{SOON, STEP_TIMEOUT};
use crate::view::RoutingView;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, NodeNumber, Stamp, Timestamp};
use annulus_protocol::codec::peer::PeerMessage;
use annulus_protocol::message::peer::{CollectionFloor, OperationId, RangeRequest};

pub use answer::{ComparedCells, answer, answer_copy};
pub use status::{ReplicaSet, ReplicaSets};

use blame::Blame;
use compared::Heard;
use parts::{RingPart, driven_parts};
use pass::{Awaited, Pass, id_of};

/// What the machine asks for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RoundOrder {
    /// Send a step to a replica, perhaps the local one.
    Ask(NodeNumber, RangeRequest),
    /// Send this frame, a step of a copy, likewise.
    Copy(NodeNumber, Vec<u8>),
    /// Read a key from all replicas that are not revoked, which repairs it, and report the outcome with this number.
    Repair(u32, Box<[u8]>),
}

/// What has become of the rounds of this node.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct RoundCounts {
    /// Comparisons of all ranges that this node drives.
    pub completed: u64,
    /// Keys that differed and were repaired.
    pub repaired: u64,
    /// Parts that were left for the next time.
    pub postponed: u64,
}

/// The rounds that a node drives, one after another.
#[derive(Debug)]
pub struct AntiEntropy {
    epoch: Epoch,
    parts: Vec<RingPart>,
    part_bits: u32,
    /// The number of the last request.
    rounds: u32,
    /// When the next comparison of all parts begins.
    next_at: Timestamp,
    pass: Option<Pass>,
    /// Replicas that may have missed writes, or without which parts could not be compared.
    missing: BTreeSet<NodeNumber>,
    counts: RoundCounts,
    sets: ReplicaSets,
    blame: Blame,
}

impl AntiEntropy {
    /// Returns a machine that has compared nothing. The tokens of each part have `part_bits` top bits in common.
    #[must_use]
    pub fn new(part_bits: u32) -> Self {
        Self {
            epoch: Epoch::default(),
            parts: Vec::new(),
            part_bits,
            rounds: 0,
            next_at: Timestamp::default(),
            pass: None,
            missing: BTreeSet::new(),
            counts: RoundCounts::default(),
            sets: ReplicaSets::new(),
            blame: Blame::default(),
        }
    }

    /// What has become of the rounds so far.
    #[must_use]
    pub const fn counts(&self) -> RoundCounts {
        self.counts
    }

    /// What they have found for each set of replicas.
    #[must_use]
    pub const fn sets(&self) -> &ReplicaSets {
        &self.sets
    }

    /// The replicas that keep them from finishing, and the epoch in which they do.
    #[must_use]
    pub fn hindering(&self) -> (Epoch, BTreeSet<NodeNumber>) {
        (self.epoch, self.blame.hindering())
    }

    /// Has the next comparison begin no later than `at`.
    pub fn begin_by(&mut self, at: Timestamp) {
        self.next_at = self.next_at.min(at);
    }

    /// Records that no link to a replica is left. When it is back, the ranges that it owns too are compared at once,
    /// and before others.
    pub fn lost(&mut self, node: NodeNumber) {
        if self.parts.iter().any(|part| part.members.contains(&node)) {
            self.missing.insert(node);
        }
    }

    /// The replicas that may have missed writes since their ranges were compared.
    #[must_use]
    pub const fn missing(&self) -> &BTreeSet<NodeNumber> {
        &self.missing
    }

    /// The progress of the present comparison, from 0 to 1; `None` between two.
    #[must_use]
    pub fn share(&self) -> Option<f64> {
        self.pass.as_ref().map(|pass| pass.place as f64 / self.parts.len().max(1) as f64)
    }

    /// When [`resume`](Self::resume) must be called next, if no answer arrives before.
    #[must_use]
    pub fn next_timeout(&self) -> Timestamp {
        match &self.pass {
            None => self.next_at,
            // The local replica has answered a step that concerns no other, so no message will end the wait.
            Some(Pass { awaited: Some(awaited), .. }) if awaited.missing.is_empty() => Timestamp::default(),
            Some(Pass { awaited: Some(awaited), .. }) => awaited.since.after(STEP_TIMEOUT),
            // Repairs have timeouts of their own.
            Some(pass) if pass.work.repairing > 0 => Timestamp(u64::MAX),
            Some(_) => Timestamp::default(),
        }
    }

    /// Whether nothing is to be done at `now`, and [`resume`](Self::resume) need not be called.
    #[must_use]
    pub fn is_idle(&self, now: Timestamp, view: &RoutingView) -> bool {
        self.pass.is_none() && self.epoch == view.epoch && now < self.next_at && !self.is_anybody_back(view)
    }

    /// Whether a replica has come back without which parts could not be compared.
    fn is_anybody_back(&self, view: &RoutingView) -> bool {
        self.missing.iter().any(|node| view.is_reachable(*node) && view.in_quorum(*node))
    }

    /// Continues with the next step. `old` is the latest floor that the local clock allows, and `interval` the pause
    /// between two comparisons that find no difference.
    pub fn resume(
        &mut self,
        now: Timestamp,
        view: &RoutingView,
        old: CollectionFloor,
        interval: Duration,
        out: &mut Vec<RoundOrder>,
    ) {
        self.adopt(now, view);
        let is_possible = view.next_ring.is_none() && !self.parts.is_empty() && old.stamp > Stamp::default();
        if !is_possible && self.pass.is_none() {
            self.next_at = self.next_at.max(now.after(SOON));
            return;
        }
        if self.pass.is_none() {
            if now < self.next_at {
                return;
            }
            let missed = std::mem::take(&mut self.missing);
            self.parts.sort_by_key(|part| !part.members.iter().any(|node| missed.contains(node)));
            self.pass = Some(Pass::new(old));
            self.blame.record_begun(now);
            self.sets = status::renewed(&self.sets, &self.parts);
        }
        while self.pass.as_mut().is_some_and(|pass| {
            pass.conclude_step(now, view, &self.parts, &mut self.counts, &mut self.sets, &mut self.blame)
        }) {
            let Some(pass) = &mut self.pass else { return };
            let Some(part) = self.parts.get(pass.place) else {
                self.counts.completed += u64::from(!pass.again_soon);
                self.next_at = now.after(if pass.again_soon { SOON.min(interval) } else { interval });
                self.pass = None;
                return;
            };
            let serves = |node: &&NodeNumber| !view.in_quorum(**node) || !view.is_reachable(**node);
            let absent: Vec<NodeNumber> = part.members.iter().filter(serves).copied().collect();
            if !absent.is_empty() {
                // A replica that recovers is judged by its progress.
                let unreached = absent.iter().copied().filter(|node| view.in_quorum(*node)).collect();
                self.blame.record_failed(now, part, view.own, &unreached);
                self.missing.extend(absent);
                self.counts.postponed += 1;
                // Outcomes of its repairs do not concern the next part.
                self.rounds = self.rounds.wrapping_add(1);
                pass.leave_part(true);
                continue;
            }
            if pass.work.repairing == 0
                && let Some((step, nodes)) = pass.next_step(part)
            {
                self.rounds = self.rounds.wrapping_add(1);
                let awaited =
                    Awaited { round: self.rounds, since: now, step, missing: nodes, heard: Vec::new() };
                pass.ask(awaited, self.epoch, view.own, out);
                break;
            }
            if pass.order_repairs(self.rounds, out) {
                break;
            }
        }
        assert_invariants(self.first_violation(view));
    }

    /// Starts over in a new epoch, or early if a missing replica is back.
    fn adopt(&mut self, now: Timestamp, view: &RoutingView) {
        seeded_bug!(RoundOutlivesEpoch => if self.pass.is_some() { self.epoch = view.epoch });
        if self.epoch != view.epoch {
            self.epoch = view.epoch;
            self.parts = driven_parts(view, self.part_bits);
            self.sets = status::renewed(&self.sets, &self.parts);
            self.pass = None;
            self.blame = Blame::default();
            self.next_at = self.next_at.min(now.after(SOON));
        }
        if self.pass.is_none() && self.is_anybody_back(view) {
            self.next_at = now;
        }
    }

    /// Whether the answer to this request is expected.
    #[must_use]
    pub fn awaits(&self, from: NodeNumber, operation: OperationId) -> bool {
        let awaited = self.pass.as_ref().and_then(|pass| pass.awaited.as_ref());
        awaited
            .is_some_and(|awaited| operation == id_of(from, awaited.round) && awaited.missing.contains(&from))
    }

    /// Handles the answer of a replica; other messages are ignored.
    pub fn handle(&mut self, from: NodeNumber, message: &PeerMessage<'_>, cells: &impl ComparedCells) {
        let (operation, heard) = match message {
            PeerMessage::RangeDigests(digests) => (digests.operation, Some(Heard::digests(digests))),
            PeerMessage::RangeInventory(inventory) => {
                (inventory.operation, Some(Heard::inventory(inventory, cells)))
            }
            PeerMessage::RangeCopy(copy) => (copy.head.operation, Some(Heard::returned(copy.cells))),
            PeerMessage::ReplicaResponse(refused) => (refused.operation, None),
            _ => return,
        };
        if !self.awaits(from, operation) {
            return;
        }
        let Some(pass) = &mut self.pass else { return };
        let Some(awaited) = &mut pass.awaited else { return };
        awaited.missing.retain(|node| *node != from);
        match heard {
            Some(heard) => awaited.heard.push((from, heard)),
            None => {
                pass.work.culprits.insert(from);
                pass.work.failed = true;
            }
        }
    }

    /// Records the outcome of a repair: whether all replicas have confirmed the newest cell.
    pub fn repaired(&mut self, number: u32, done: bool) {
        let Some(pass) = self.pass.as_mut().filter(|_| number == self.rounds) else { return };
        pass.work.repairing = pass.work.repairing.saturating_sub(1);
        pass.work.failed |= !done;
        pass.work.repaired += u64::from(done);
        self.counts.repaired += u64::from(done);
    }

    /// Returns the first invariant that is violated.
    fn first_violation(&self, view: &RoutingView) -> Option<&'static str> {
        let pass = self.pass.as_ref();
        let awaited = pass.and_then(|pass| pass.awaited.as_ref());
        first_violation!([
            (self.epoch == view.epoch, "rounds belong to the present epoch"),
            (
                self.parts.iter().all(|part| part.members.first() == Some(&view.own)),
                "a node drives the rounds of ranges whose first replica it is"
            ),
            (pass.is_none_or(|pass| pass.place < self.parts.len()), "the present part exists"),
            (
                awaited.is_none() || pass.is_none_or(|pass| pass.work.repairing == 0),
                "nothing is compared during repairs"
            ),
        ])
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;
    use std::sync::Arc;

    use super::*;
    use annulus_core::types::{WallTime, Zone};
    use annulus_protocol::ring::{Member, Ring};

    #[test]
    fn what_a_node_may_have_missed_is_compared_first_when_it_is_back() {
        let numbers = || (1..=5).map(NodeNumber);
        let member = |node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 8 };
        let members: Vec<Member> = numbers().map(member).collect();
        let ring = Arc::new(Ring::new(&members, NonZeroUsize::new(3).unwrap(), 7));
        let mut view = RoutingView::new(Epoch(1), ring, NodeNumber(1), numbers());
        let mut rounds = AntiEntropy::new(6);
        let now = Timestamp(1);
        let interval = Duration::from_secs(60);
        // The clock allows no floor yet.
        rounds.resume(now, &view, CollectionFloor::default(), interval, &mut Vec::new());
        let away =
            numbers().find(|node| !rounds.parts[0].members.contains(node)).expect("it has three replicas");
        view.set_reachable(away, false);
        rounds.lost(away);
        assert!(rounds.is_idle(now, &view));
        view.set_reachable(away, true);
        assert!(!rounds.is_idle(now, &view));
        let mut orders = Vec::new();
        let floor = CollectionFloor { stamp: Stamp(1 << 20), expired: WallTime(1) };
        rounds.resume(now, &view, floor, interval, &mut orders);
        let asked = |order: &RoundOrder| matches!(order, RoundOrder::Ask(node, _) if *node == away);
        assert!(orders.iter().any(asked), "{orders:?}");
        assert!(rounds.missing().is_empty());
    }
}
