//! One comparison of all the parts that a node drives: which step comes next, and what the answers to it mean.
//!
//! Invariant: one step or one set of repairs is in progress at a time. A part that fails is left for the next
//! comparison, and its floor stays.

use std::collections::{BTreeMap, BTreeSet};

use super::blame::Blame;
use super::compared::{self, Heard, conclude};
use super::copying::Copying;
use super::parts::RingPart;
use super::{ReplicaSets, RoundCounts, RoundOrder};
use crate::config::{REPAIRS_MAX, STEP_TIMEOUT};
use crate::view::RoutingView;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, NodeNumber, Stamp, Timestamp};
use annulus_protocol::codec::range_copy::{CopyHead, CopyStep};
use annulus_protocol::config::DIGEST_BITS;
use annulus_protocol::message::peer::{CollectionFloor, OperationId, RangeRequest, RangeStep};

/// Keys that wait for their repair before further ones are looked for, approximately.
const KEYS_MAX: usize = 1024;

/// How often the differing slices of a part are compared before it is left for the next time.
const TRIES_MAX: u32 = 4;

/// A comparison of all parts.
#[derive(Debug)]
pub(super) struct Pass {
    pub(super) floor: CollectionFloor,
    /// Replicas that refuse versions up to the floor.
    pub(super) fenced: BTreeSet<NodeNumber>,
    /// Index of the present part.
    pub(super) place: usize,
    pub(super) work: PartWork,
    pub(super) awaited: Option<Awaited>,
    /// Whether the next comparison should begin soon.
    pub(super) again_soon: bool,
}

/// The comparison of one part.
#[derive(Debug, Default)]
pub(super) struct PartWork {
    /// What remains to be done, the next step last.
    pub(super) steps: Vec<RangeStep>,
    /// Whether the first digests were requested.
    pub(super) begun: bool,
    /// Cells that are copied before the next step, the present ones last.
    pub(super) copies: Vec<Copying>,
    /// Keys that differ and wait for their repair.
    pub(super) keys: Vec<Box<[u8]>>,
    pub(super) repairing: usize,
    /// Repairs that were not counted for the set of replicas yet.
    pub(super) repaired: u64,
    /// Steps to repeat after the repairs.
    pub(super) again: Vec<RangeStep>,
    pub(super) tries: u32,
    /// The number of differing keys that each replica lacks.
    pub(super) lacking: BTreeMap<NodeNumber, u64>,
    /// The replicas that have refused a step, or have not answered.
    pub(super) culprits: BTreeSet<NodeNumber>,
    pub(super) failed: bool,
    pub(super) raised: bool,
}

/// What replicas are asked to do.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Range(RangeStep),
    Copy(CopyStep),
}

/// A step that replicas carry out.
#[derive(Debug)]
pub(super) struct Awaited {
    pub(super) round: u32,
    pub(super) since: Timestamp,
    pub(super) step: Step,
    pub(super) missing: Vec<NodeNumber>,
    pub(super) heard: Vec<(NodeNumber, Heard)>,
}

impl Pass {
    pub(super) fn new(floor: CollectionFloor) -> Self {
        Self {
            floor,
            fenced: BTreeSet::new(),
            place: 0,
            work: PartWork::default(),
            awaited: None,
            again_soon: false,
        }
    }

    /// Uses the answers to the present step. Returns `false` if some are missing, or repairs are in progress.
    pub(super) fn conclude_step(
        &mut self,
        now: Timestamp,
        view: &RoutingView,
        parts: &[RingPart],
        counts: &mut RoundCounts,
        sets: &mut ReplicaSets,
        blame: &mut Blame,
    ) -> bool {
        let Some(part) = parts.get(self.place) else { return true };
        let set = sets.get_mut(&part.members).expect("each part has its set");
        set.repaired += std::mem::take(&mut self.work.repaired);
        if let Some(awaited) = &mut self.awaited {
            let late = now >= awaited.since.after(STEP_TIMEOUT);
            seeded_bug!(ComparedWithoutOne => if awaited.missing.len() == 1 && awaited.heard.len() > 1 {
                awaited.missing.clear();
            });
            let lost = awaited.missing.iter().any(|node| !view.is_reachable(*node));
            if !awaited.missing.is_empty() && !late && !lost && !self.work.failed {
                return false;
            }
            let is_culprit = |node: &&NodeNumber| late || !view.is_reachable(**node);
            self.work.culprits.extend(awaited.missing.iter().filter(is_culprit));
            self.work.failed |= !awaited.missing.is_empty();
            let Awaited { step, mut heard, .. } = self.awaited.take().expect("it was there");
            match step {
                _ if self.work.failed => {}
                Step::Copy(step) => {
                    let (_, heard) = heard.pop().expect("the one replica that was asked has answered");
                    let repaired = compared::conclude_copy(step, heard, &mut self.work);
                    set.repaired += repaired;
                    counts.repaired += repaired;
                }
                Step::Range(RangeStep::Fence) => self.fenced.extend(heard.iter().map(|(node, _)| *node)),
                Step::Range(RangeStep::Raise { .. }) => {
                    self.work.raised = true;
                    set.record_agreed(now, part.span);
                    blame.record_agreed(part);
                }
                Step::Range(step @ (RangeStep::Digest { .. } | RangeStep::List { .. })) => {
                    compared::record(step, &heard, set);
                    conclude(step, heard, self.floor.stamp, view, &mut self.work);
                }
            }
        }
        if self.work.failed {
            self.work.keys.clear();
        }
        if self.work.repairing > 0 {
            return self.work.repairing < REPAIRS_MAX && !self.work.keys.is_empty();
        }
        if self.work.failed {
            blame.record_failed(now, part, view.own, &self.work.take_culprits());
        }
        if self.work.failed || self.work.raised {
            blame.record_lacking(now, &self.work.lacking);
            set.is_postponed |= self.work.failed;
            counts.postponed += u64::from(self.work.failed);
            self.leave_part(self.work.failed);
        }
        true
    }

    pub(super) fn leave_part(&mut self, again_soon: bool) {
        self.again_soon |= again_soon || self.work.tries > 0;
        self.place += 1;
        self.work = PartWork::default();
    }

    /// The next step of the present part, and the replicas that must carry it out. `None`: repair keys.
    pub(super) fn next_step(&mut self, part: &RingPart) -> Option<(Step, Vec<NodeNumber>)> {
        let RingPart { span, members } = part;
        let unfenced: Vec<NodeNumber> =
            members.iter().copied().filter(|node| !self.fenced.contains(node)).collect();
        seeded_bug!(ComparedBeforeFenced => let unfenced = Vec::new());
        if !unfenced.is_empty() {
            return Some((Step::Range(RangeStep::Fence), unfenced));
        }
        let work = &mut self.work;
        if !work.begun {
            work.begun = true;
            // The highest possible: the replicas answer with their own floors.
            let above = Stamp(u64::MAX);
            work.steps.push(RangeStep::Digest { span: *span, above, bits: DIGEST_BITS });
            seeded_bug!(FloorWithoutComparison => work.steps.pop());
        }
        if let Some((step, node)) = work.copies.last().map(Copying::next_step) {
            return Some((Step::Copy(step), vec![node]));
        }
        if work.keys.len() >= KEYS_MAX || work.steps.is_empty() && !work.keys.is_empty() {
            return None;
        }
        if let Some(step) = work.steps.pop() {
            return Some((Step::Range(step), members.clone()));
        }
        if !work.again.is_empty() {
            work.tries += 1;
            work.failed = work.tries > TRIES_MAX;
            work.steps = std::mem::take(&mut work.again);
            return work.steps.pop().map(|step| (Step::Range(step), members.clone()));
        }
        Some((Step::Range(RangeStep::Raise { span: *span }), members.clone()))
    }

    pub(super) fn ask(&mut self, awaited: Awaited, epoch: Epoch, own: NodeNumber, out: &mut Vec<RoundOrder>) {
        let Awaited { round, step, missing: ref nodes, .. } = awaited;
        // The local replica is asked last, because its answer may arrive at once.
        for node in nodes.iter().filter(|node| **node != own).chain(nodes.iter().filter(|node| **node == own))
        {
            let operation = id_of(*node, round);
            let floor = self.floor;
            out.push(match step {
                Step::Range(step) => RoundOrder::Ask(*node, RangeRequest { operation, epoch, floor, step }),
                Step::Copy(step) => {
                    let copying = self.work.copies.last().expect("the step is of this copy");
                    RoundOrder::Copy(
                        *node,
                        copying.frame(CopyHead { step, operation, epoch, floor: floor.stamp }),
                    )
                }
            });
        }
        self.awaited = Some(awaited);
    }

    /// Orders repairs, as many as are possible at the same time. Returns whether any is in progress.
    pub(super) fn order_repairs(&mut self, number: u32, out: &mut Vec<RoundOrder>) -> bool {
        let work = &mut self.work;
        while work.repairing < REPAIRS_MAX
            && let Some(key) = work.keys.pop()
        {
            work.repairing += 1;
            out.push(RoundOrder::Repair(number, key));
        }
        work.repairing > 0
    }
}

impl PartWork {
    /// The replicas because of which the part has failed. If all have answered, repairs have failed or not helped: that
    /// is put down to the replica that lacks most, whose memory or disk may be full.
    fn take_culprits(&mut self) -> BTreeSet<NodeNumber> {
        seeded_bug!(FullReplicaNotBlamed => return std::mem::take(&mut self.culprits));
        if self.culprits.is_empty() {
            self.culprits.extend(self.lacking.iter().max_by_key(|(_, keys)| **keys).map(|(node, _)| *node));
        }
        std::mem::take(&mut self.culprits)
    }
}

/// The id of a request.
pub(super) fn id_of(node: NodeNumber, round: u32) -> OperationId {
    OperationId::Page { slot: u32::from(node.0), round }
}
