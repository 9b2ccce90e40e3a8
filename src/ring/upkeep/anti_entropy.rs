//! Anti-entropy rounds on this node: the first worker drives them, every worker answers those of other nodes.
//!
//! Invariant: a turn contains at most one step for the local replica, which takes about a millisecond. Steps wait until
//! the budget for background work allows them, unless a replica is crowded.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::coordinating::operations::Operations;
use crate::operation::key_operation::KeyOperation;
use crate::operation::waiting::{OwnOperation, Waiting};
use crate::serving::requests::next_message;
use annulus_cluster::anti_entropy::{AntiEntropy, RoundOrder, answer, answer_copy};
use annulus_cluster::background::Job;
use annulus_cluster::config::{PART_BITS, SOON};
use annulus_cluster::coordinator::Action;
use annulus_cluster::expiry::ExpiryGrace;
use annulus_cluster::replica::Replica;
use annulus_cluster::view::RoutingView;
use annulus_core::types::{Epoch, Level, NodeNumber, RequestContext, Stamp, Timestamp, WallTime};
use annulus_machine::clock::Clock;
use annulus_protocol::codec::page::encode_range_request;
use annulus_protocol::codec::peer::PeerMessage;
use annulus_protocol::message::peer::CollectionFloor;
use annulus_shared::Shared;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::description::describe_rounds;
use annulus_shared::saving::until_saved::UntilSaved;
use annulus_store::Store;

/// Pause between two comparisons while a replica is crowded.
const CROWDED_INTERVAL: Duration = Duration::from_millis(500);

/// Interval at which the description of the sets of replicas is renewed; ten times as often during a comparison.
const DESCRIPTION_INTERVAL: Duration = Duration::from_secs(1);

/// The latest floor that the local clock allows: every operation with a version up to it has ended, and every value
/// that expired up to it is expired by all clocks.
pub(crate) fn floor_at(
    grace: &ExpiryGrace,
    replica: &Replica,
    now: Timestamp,
    wall: WallTime,
) -> CollectionFloor {
    if replica.epoch == Epoch(0) {
        return CollectionFloor::default();
    }
    let ended = grace.latest(now, wall);
    CollectionFloor { stamp: Stamp::last_of(ended), expired: grace.latest(now, ended) }
}

/// What a step needs to know of the local replica.
pub(crate) struct RoundContext<'r> {
    pub(crate) clock: Clock,
    pub(crate) wall: WallTime,
    pub(crate) grace: &'r ExpiryGrace,
    pub(crate) replica: &'r Replica,
    pub(crate) shared: &'r Shared,
}

/// The rounds that this worker drives, if it is the first.
#[derive(Default)]
pub(crate) struct Rounds {
    machine: Option<AntiEntropy>,
    /// Clients come first until then.
    rests_until: Timestamp,
    /// When a node was last linked to, or an epoch adopted, until a comparison has covered that time.
    returned_at: Option<Timestamp>,
    /// When their description for operators was renewed.
    described_at: Timestamp,
    /// The answers of the local replica that wait until a group of changes is saved.
    unsaved: UntilSaved<Vec<u8>>,
}

impl Rounds {
    pub(crate) fn new(index: u32) -> Self {
        Self { machine: (index == 0).then(|| AntiEntropy::new(PART_BITS)), ..Self::default() }
    }

    /// When there is something to do next.
    pub(crate) fn next_timeout(&self) -> Option<Timestamp> {
        self.machine.as_ref().map(|machine| machine.next_timeout().max(self.rests_until))
    }

    /// Their counters, which are 0 for other workers.
    pub(crate) fn counters(&self) -> [(&'static str, u64); 4] {
        let counts = self.machine.as_ref().map(AntiEntropy::counts).unwrap_or_default();
        let missing = self.machine.as_ref().map_or(0, |machine| machine.missing().len());
        [
            ("anti_entropy_missing_nodes", missing as u64),
            ("anti_entropy_rounds", counts.completed),
            ("anti_entropy_repairs", counts.repaired),
            ("anti_entropy_postponed", counts.postponed),
        ]
    }

    /// Describes them now and then, for operators and for the control thread.
    pub(crate) fn describe(
        &mut self,
        now: Timestamp,
        cluster: &ClusterHandle,
        view: &RoutingView,
        store: &Store,
    ) {
        let is_due = |machine: &&AntiEntropy| {
            machine.share().is_some() || now >= self.described_at.after(DESCRIPTION_INTERVAL)
        };
        if let Some(machine) = self.machine.as_ref().filter(is_due) {
            self.described_at = now;
            *cluster.hindering.lock() = machine.hindering();
            describe_rounds(cluster, now, machine.sets(), view, store);
        }
    }

    /// Whether an answer of the local replica waits until changes are saved.
    pub(crate) fn awaits_saving(&self) -> bool {
        !self.unsaved.is_empty()
    }

    /// Records that a replica may have missed writes until now.
    pub(crate) const fn record_return(&mut self, now: Timestamp) {
        self.returned_at = Some(now);
    }

    /// Handles a broken link.
    pub(crate) fn link_lost(&mut self, node: NodeNumber) {
        self.machine.iter_mut().for_each(|machine| machine.lost(node));
    }

    /// Handles the answer of another node.
    pub(crate) fn handle(&mut self, node: NodeNumber, message: &PeerMessage<'_>, store: &Store) {
        if let Some(machine) = &mut self.machine {
            machine.handle(node, message, store);
        }
    }

    /// Continues, if it is time to or something has arrived. Returns how long it took, in nanoseconds.
    pub(crate) fn poll(&mut self, context: &RoundContext<'_>, operations: &mut Operations) -> u64 {
        let Some(machine) = &mut self.machine else { return 0 };
        operations.outbox.ended.retain(|(operation, outcome)| {
            let OwnOperation::Repair { round } = *operation else { return true };
            machine.repaired(round, outcome.is_some());
            false
        });
        let store = &context.shared.store;
        let own = operations.view.own;
        while let Some((_, bytes)) = self.unsaved.pop_saved(store.journal()) {
            if let Some((message, _)) = next_message(&bytes, &operations.limits) {
                machine.handle(own, &message, store);
            }
        }
        let is_crowded = store.cache().is_crowded()
            || context
                .shared
                .cluster
                .as_ref()
                .is_some_and(|it| it.others_are_crowded.load(Ordering::Relaxed));
        let interval =
            if is_crowded { CROWDED_INTERVAL } else { context.shared.settings.anti_entropy_interval() };
        // The interval may have become shorter.
        machine.begin_by(operations.turn_at.after(interval));
        // A comparison leaves out the last seconds, so the one that begins at a return misses the last writes.
        let turn_at = operations.turn_at;
        let lag = context.grace.at(operations.turn_at) + context.replica.drift_max;
        if self
            .returned_at
            .take_if(|at| turn_at >= at.after(lag + SOON) && machine.share().is_none())
            .is_some()
        {
            machine.begin_by(turn_at);
        }
        if machine.is_idle(operations.turn_at, &operations.view) {
            return 0;
        }
        let RoundContext { clock, wall, grace, replica, shared } = *context;
        let now = clock.now();
        if now < self.rests_until {
            return 0;
        }
        let old = floor_at(grace, replica, now, wall);
        // Other clocks may be behind by this much.
        let behind_ms = replica.drift_max.as_millis() as u64;
        let next = floor_at(grace, replica, now, WallTime(wall.0.saturating_sub(behind_ms)));
        let mut orders = Vec::new();
        machine.resume(now, &operations.view, next, interval, &mut orders);
        if orders.is_empty() {
            return 0;
        }
        for order in orders {
            store.journal().take_awaited();
            let own_answer = carry_out(order, now, old, context, operations);
            let Some((message, _)) = next_message(&own_answer, &operations.limits) else { continue };
            match store.journal().take_awaited() {
                Some(group) => _ = self.unsaved.push(group, own_answer),
                None => machine.handle(own, &message, store),
            }
        }
        let ended = clock.now();
        let job = Job::AntiEntropy;
        let worked_ns = ended.nanos_since(now);
        self.rests_until = shared.background.spent(job, ended, worked_ns);
        if is_crowded {
            // Writes wait for the collection, so rounds get half of the time whatever the budget says.
            self.rests_until = self.rests_until.min(Timestamp(ended.0 + worked_ns));
        }
        worked_ns
    }
}

/// Carries out an order of the rounds. Returns the answer of the local replica, which is empty if it was not asked.
fn carry_out(
    order: RoundOrder,
    now: Timestamp,
    old: CollectionFloor,
    &RoundContext { replica, shared, .. }: &RoundContext<'_>,
    operations: &mut Operations,
) -> Vec<u8> {
    let store = &shared.store;
    let own = operations.view.own;
    let mut own_answer = Vec::new();
    match order {
        RoundOrder::Ask(node, request) if node == own => {
            answer(&request, replica, old, store, &mut own_answer);
        }
        RoundOrder::Copy(node, frame) if node == own => {
            if let Some((PeerMessage::RangeCopy(copy), _)) = next_message(&frame, &operations.limits) {
                answer_copy(&copy, replica, old, store, &mut own_answer);
            }
        }
        RoundOrder::Copy(node, frame) => {
            operations.outbox.messages.staged[usize::from(node.0)].urgent().extend_from_slice(&frame);
        }
        RoundOrder::Ask(node, request) => {
            let staged = &mut operations.outbox.messages.staged[usize::from(node.0)];
            encode_range_request(&request, staged.urgent());
        }
        RoundOrder::Repair(number, key) => {
            let waiting = Waiting::Own { operation: OwnOperation::Repair { round: number }, begun: now };
            let repair = KeyOperation::Write(Action::Repair);
            operations.begin(waiting, &key, store.hash(&key), RequestContext::at(Level::All), &repair);
        }
    }
    own_answer
}
