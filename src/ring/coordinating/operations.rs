//! Operations in progress: those of this worker's clients, and proposals for clients of other workers and nodes.
//!
//! Invariant: each operation gets one reply, which is dropped if the client is gone. One worker of a node proposes all
//! changes of a key, so that its ballots do not compete. A connection has at most as many operations in progress as are
//! free, and never more than a fixed bound (the dynamic thresholds of Choudhury and Hahne, "Dynamic Queue Length
//! Thresholds for Shared-Memory Packet Switches", 1998). So however many connections send long pipelines, there is room
//! for those that send little.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::coordinating::cache::{Cache, ClientWrite, ClusterSize};
use crate::coordinating::outbox::Outbox;
use crate::operation::combining::CombinedWrites;
use crate::operation::key_operation::{KeyOperation, Part};
use crate::operation::multi_key::Unstarted;
use crate::operation::pending_replies::PendingReplies;
use crate::operation::reply_to::{Owner, Recipient, ReplyTo};
use crate::operation::waiting::{Destination, OwnAnswer, ProposalRequester, Waiting};
use crate::serving::inbound_links::InboundLinks;
use crate::serving::requests::next_message;
use annulus_cluster::coordinator::{Action, Ask, ClientTag, Coordinator};
use annulus_cluster::forwarding::{Forwarded, Forwarding, OwnedProposal, split_worker};
use annulus_cluster::link::Long;
use annulus_cluster::replica::{Replica, ReplicaRole};
use annulus_cluster::view::RoutingView;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Level, NodeNumber, RequestContext, Timestamp};
use annulus_program::transaction::step::Step;
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::peer::PeerMessage;
use annulus_protocol::message::Refusal;
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_protocol::message::peer::{
    OperationId, Proposal, ProposalOutcome, Proposed, ReplicaRefusal, ReplicaResponse, ReplicaResult,
};
use annulus_shared::Shared;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::messages::{ToLayout, ToWorker};
use annulus_shared::saving::until_saved::UntilSaved;
use annulus_store::{Store, is_long};
use annulus_value::budget::Budget;

/// Maximum number of requests that share one read.
const READERS_MAX: usize = 256;

/// The operations of one worker.
pub(crate) struct Operations {
    /// Index of the worker.
    index: usize,
    pub(crate) coordinator: Coordinator,
    pub(crate) outbox: Outbox,
    pub(crate) view: RoutingView,
    /// Writes that were not started yet.
    combined: CombinedWrites,
    /// Evictions, and writes that wait for them.
    pub(crate) cache: Cache,
    /// Proposals that were forwarded to other workers, and who waits for them.
    pub(crate) forwarding: Forwarding<Waiting>,
    /// Requests that look for their next key in the next turn; they may have no operation in progress.
    pub(crate) unscanned: Vec<Owner>,
    /// Maximum number of operations per connection.
    connection_operations_max: usize,
    pub(crate) limits: FrameLimits,
    /// Whether the last turn left requests for the local replica, or it has yet to be flushed. It may then lack a
    /// change that was already acknowledged.
    pub(crate) local_is_behind: bool,
    /// The node stops, so other nodes must ask the next proposer.
    pub(crate) takes_no_proposals: bool,
    /// The nodes that have said goodbye on links that are still open.
    pub(crate) parting: Vec<NodeNumber>,
    /// Answers of the local replica that wait until changes are saved.
    pub(crate) unsaved: UntilSaved<OwnAnswer>,
    /// A buffer for the value in an answer of the local replica.
    pub(crate) value: Vec<u8>,
    /// The start of this turn.
    pub(crate) turn_at: Timestamp,
}

impl Operations {
    pub(crate) fn new(
        index: usize,
        coordinator: Coordinator,
        outbox: Outbox,
        view: RoutingView,
        connection_operations_max: usize,
        limits: FrameLimits,
    ) -> Self {
        Self {
            index,
            coordinator,
            outbox,
            view,
            combined: CombinedWrites::default(),
            cache: Cache::default(),
            forwarding: Forwarding::new(index),
            unscanned: Vec::new(),
            connection_operations_max,
            limits,
            local_is_behind: false,
            takes_no_proposals: false,
            parting: Vec::new(),
            unsaved: UntilSaved::default(),
            value: Vec::new(),
            turn_at: Timestamp::default(),
        }
    }

    /// Passes the present view to the coordinator.
    pub(crate) fn adopt_view(&mut self) {
        let timeout = Duration::from_millis(self.coordinator.timeout_ms().into());
        self.outbox.evaluation.adopt(&self.view, timeout);
        // The first view of a new node has no epoch before it.
        let before = self.coordinator.view();
        let store = self.outbox.evaluation.store();
        let has_past = before.ring.replicas() > 0 || store.is_some_and(|store| !store.is_empty());
        if before.epoch != self.view.epoch && has_past {
            self.coordinator.expect_handover(self.turn_at);
        }
        self.coordinator.adopt(Arc::new(self.view.clone()), &mut self.outbox);
    }

    /// Handles a node that does not answer, or does again. Others propose in the place of a silent node.
    pub(crate) fn record_silence(&mut self, node: NodeNumber, silent: bool, cluster: &ClusterHandle) {
        cluster.record_silence(node, self.index, silent);
        self.view.set_silent(node, silent);
        self.adopt_view();
        if silent {
            self.coordinator.node_silent(node, &mut self.outbox);
        }
    }

    /// Handles a node that stops. It takes part in no new operation or round, but still answers those in progress.
    pub(crate) fn record_goodbye(&mut self, node: NodeNumber) {
        if !self.parting.contains(&node) {
            self.parting.push(node);
        }
        self.coordinator.node_stops(node);
        self.view.set_reachable(node, false);
        self.adopt_view();
    }

    /// Whether a node has said goodbye, and its link can be closed. A round that the other replicas have refused can
    /// be repeated only if this node's answer is known too.
    #[inline]
    pub(crate) fn has_parted_from(&self, node: NodeNumber) -> bool {
        seeded_bug!(GoodbyeCutsOffAnswers => return self.parting.contains(&node));
        self.parting.contains(&node) && !self.coordinator.has_round_with(node)
    }

    /// Whether another node or worker waits for the outcome of a proposal.
    pub(crate) fn owes_outcomes(&self) -> bool {
        self.outbox.waiting.iter().any(|(_, waiting)| matches!(waiting, Waiting::Requester(_)))
            || !self.outbox.answers.is_empty()
            || !self.outbox.visits.is_empty()
            || self.forwarding.under_way() > 0
            || self.forwarding.has_unsent()
    }

    /// Whether there is something to do without an event.
    pub(crate) fn has_more(&self) -> bool {
        self.outbox.has_more()
            || self.forwarding.has_unsent()
            || !self.unscanned.is_empty()
            || self.combined.len() > 0
    }

    /// How many operations a connection may start now.
    #[inline]
    pub(crate) fn share(&self, pending_replies: &PendingReplies) -> usize {
        let max = self.coordinator.operations_max();
        let under_way = self.coordinator.under_way() + self.forwarding.under_way() + self.combined.len();
        let free = max.saturating_sub(under_way + self.cache.len());
        share(pending_replies.under_way(), free, self.connection_operations_max.min(pending_replies.window()))
    }

    /// Whether a connection has the maximum number of requests in progress, including those that only wait for others.
    #[inline]
    pub(crate) fn is_full(&self, pending_replies: &PendingReplies) -> bool {
        pending_replies.len() >= self.connection_operations_max.min(pending_replies.window())
    }

    /// Whether this is a change for which this node proposes.
    #[inline]
    pub(crate) fn proposes(&self, hash: KeyHash, key_operation: &KeyOperation<'_>) -> bool {
        matches!(key_operation, KeyOperation::Change { .. })
            && self.coordinator.proposer_of(hash) == Some(self.view.own)
    }

    /// Whether a part would share the operation of its connection's earlier requests about its key.
    pub(crate) fn combines(&self, owner: &Owner, part: &Part<'_>) -> bool {
        match part.key_operation {
            KeyOperation::Read(_) => {
                self.shared_read(part).is_some_and(|(_, last)| last == owner.client.session)
            }
            _ => part.is_combinable() && self.combined.place_of(owner.client.session, part).is_some(),
        }
    }

    /// Records that a part waits for earlier requests about its key. Plain writes before a change would probably meet
    /// its last ballot, and then take a round each, whereas changes share their rounds.
    pub(crate) fn record_waiting(&mut self, owner: &Owner, part: &Part<'_>) {
        if let KeyOperation::Change { .. } = part.key_operation
            && let Some(place) = self.combined.place_of(owner.client.session, part)
        {
            self.combined.make_change(place);
        }
    }

    /// The read of this turn that a part can share, with the session of its last reader.
    #[inline]
    fn shared_read(&self, part: &Part<'_>) -> Option<(ClientTag, u64)> {
        let client = self.coordinator.unsent_read(part.key, part.hash, part.context)?;
        let (last, count) = self.outbox.last_waiter(client)?;
        (count < READERS_MAX).then_some((client, last.client.session))
    }

    /// Starts the writes that clients have requested in this turn.
    #[inline]
    pub(crate) fn begin_combined(&mut self, store: &Store) {
        self.combined.has_room = store.replica().has_ample_room();
        if self.combined.len() == 0 {
            return;
        }
        let mut combined = std::mem::take(&mut self.combined);
        combined.drain(|(first, others), key, hash, context, key_operation| {
            let waiting = if others.is_empty() {
                Waiting::Client(first)
            } else {
                Waiting::Clients { place: self.outbox.combined.insert((first, others)), begun: first.begun }
            };
            self.begin_or_postpone(store, waiting, key, hash, context, key_operation);
        });
        self.combined = combined;
    }

    /// Starts an operation of clients, unless it must wait for room.
    #[inline]
    pub(crate) fn begin_or_postpone(
        &mut self,
        store: &Store,
        waiting: Waiting,
        key: &[u8],
        hash: KeyHash,
        context: RequestContext,
        key_operation: &KeyOperation<'_>,
    ) {
        if self.cache.is_on() && matches!(key_operation, KeyOperation::Read(_)) {
            self.coordinator.draw_repair_for_next_read(|random| match context.level {
                Level::One => store.cache().shows_read(hash, key, random),
                Level::Quorum | Level::Linearizable => store.cache().shows_read_of_majority(hash, key),
                Level::All => false,
            });
        }
        let write = ClientWrite { key, hash, context, operation: key_operation };
        if !self.cache.is_on() || !self.cache.postpones(waiting, write, store, &mut self.outbox) {
            self.begin(waiting, key, hash, context, key_operation);
        }
    }

    /// In cache mode, has keys evicted for a write that was refused and is tried again.
    pub(crate) fn want_room(&mut self, bytes: usize) {
        self.cache.want(bytes, self.turn_at);
    }

    /// Starts evictions, and the writes that have waited for room, which are not admitted again.
    /// `role` is that of the local replica.
    #[inline]
    pub(crate) fn make_room(&mut self, store: &Store, role: ReplicaRole, grace: Duration) {
        let workers = self.coordinator.share().workers as usize;
        let ring = &self.view.ring;
        let size = ClusterSize { workers, replicas: ring.replicas(), nodes: ring.owners() };
        let under_way = self.coordinator.under_way() + self.forwarding.under_way();
        self.cache.observe(store, role, size, grace, under_way, &mut self.outbox);
        for count in 0.. {
            let Some(mut next) = self.cache.next(self.turn_at, store, count) else { break };
            if let Some(value) = next.shared().filter(|value| is_long(value)) {
                self.outbox.turn.announce_shareable(value);
            }
            let waiting = next.waiting.begun_at(self.turn_at);
            let hash = next.hash;
            let context = next.context;
            let (key, key_operation) = next.operation();
            self.begin(waiting, key, hash, context, &key_operation);
        }
        self.coordinator.set_evicted_bytes_max(self.cache.write_bytes_max());
    }

    /// Starts an operation on a key.
    pub(crate) fn begin(
        &mut self,
        waiting: Waiting,
        key: &[u8],
        hash: KeyHash,
        context: RequestContext,
        key_operation: &KeyOperation<'_>,
    ) {
        if let KeyOperation::Change { .. } = key_operation {
            self.coordinator.on_change(hash);
        }
        let action = match key_operation {
            KeyOperation::Read(_) => Action::Get,
            KeyOperation::Write(action) => *action,
            KeyOperation::Change { change, .. } if self.proposes(hash, key_operation) => {
                let operation = OperationId::Operation { slot: 0, round: 0 };
                let remaining_ms = self.coordinator.timeout_ms();
                let epoch = self.view.epoch;
                let proposed = Proposed::Change(change);
                let durable = context.durable;
                let proposal =
                    Proposal { operation, epoch, remaining_ms, key, report: None, proposed, durable };
                return self.propose_here(waiting, hash, &proposal);
            }
            KeyOperation::Change { change, .. } => Action::Change { change },
        };
        let begun = match &waiting {
            Waiting::Client(reply_to) => reply_to.begun,
            Waiting::Clients { begun, .. } | Waiting::Own { begun, .. } => *begun,
            Waiting::Requester(_) | Waiting::Nobody | Waiting::LocalRead { .. } | Waiting::Step(_) => {
                self.turn_at
            }
        };
        let client = self.outbox.expect(waiting);
        let ask = Ask { client, key, hash, context, action };
        self.coordinator.begin(begun, &ask, &mut self.outbox);
    }

    /// Starts a part of a client's request.
    #[inline]
    pub(crate) fn begin_part(
        &mut self,
        shared: &Shared,
        pending_replies: &mut PendingReplies,
        owner: Owner,
        sequence: u64,
        mut part: Part<'_>,
    ) {
        if shared.store.listeners().announcements().are_on() {
            self.give_to_proposer(&owner, &mut part);
        }
        let reply_to = record_begun(pending_replies, owner, sequence, &part);
        if let KeyOperation::Read(_) = part.key_operation {
            if let Some((client, _)) = self.shared_read(&part) {
                return self.outbox.add_waiter(client, reply_to);
            }
        } else if pending_replies.may_repeat() && part.is_combinable() {
            return self.combined.add(reply_to, part);
        }
        let waiting = Waiting::Client(reply_to);
        let Part { key, hash, context, key_operation, .. } = part;
        self.begin_or_postpone(&shared.store, waiting, key, hash, context, &key_operation);
    }

    /// Turns a plain write into a change, because only the proposer of a key can tell its events in their order.
    #[cold]
    fn give_to_proposer(&mut self, owner: &Owner, part: &mut Part<'_>) {
        seeded_bug!(PlainWriteUnannounced => return);
        // Notifications may have been switched on after the plain writes with which this one was to be combined.
        if let (KeyOperation::Write(_), Some(place)) =
            (&part.key_operation, self.combined.place_of(owner.client.session, part))
        {
            self.combined.make_change(place);
        }
        part.make_change();
    }

    /// Starts as many parts of a request as the connection's share allows; returns `true` if none are left.
    pub(crate) fn begin_parts(
        &mut self,
        shared: &Shared,
        budget: &mut Budget,
        pending_replies: &mut PendingReplies,
        owner: Owner,
        sequence: u64,
        mut unstarted: Unstarted<'_>,
    ) -> bool {
        while self.share(pending_replies) > 0 {
            let part = match &mut unstarted {
                Unstarted::Keys(parts, arguments) => {
                    pending_replies.leave_out(sequence, parts.look_ahead(arguments, &shared.store, budget));
                    if parts.is_searching() {
                        self.unscanned.push(owner);
                        return false;
                    }
                    parts.take(arguments)
                }
                Unstarted::Batch(parts, frames) => parts.take(frames, &shared.store),
            };
            let Some(part) = part else { break };
            // A change waits for a majority until its deadline, and a long request would do so for each of its windows.
            if matches!(part.key_operation, KeyOperation::Change { .. })
                && pending_replies.has_failed(sequence)
                && !self.coordinator.reaches_majority(part.hash)
            {
                let waiting = Waiting::Client(record_begun(pending_replies, owner, sequence, &part));
                self.outbox.fail(waiting, Failure::Refused(Cause::TooFewReachable));
            } else {
                self.begin_part(shared, pending_replies, owner, sequence, part);
            }
        }
        match unstarted {
            Unstarted::Keys(parts, _) => parts.left() == 0,
            Unstarted::Batch(parts, _) => parts.left() == 0,
        }
    }

    /// Proposes a change of this worker's client, here or on the worker that proposes for the key.
    fn propose_here(&mut self, waiting: Waiting, hash: KeyHash, proposal: &Proposal<'_>) {
        let owner = self.coordinator.share().owner(hash) as usize;
        if owner == self.index {
            return self.propose(waiting, hash, proposal);
        }
        let requester = waiting.node();
        seeded_bug!(OtherWorkersAcceptLast => let requester = None);
        self.forwarding.propose_for(requester, self.turn_at, owner, waiting, proposal);
    }

    fn propose(&mut self, waiting: Waiting, hash: KeyHash, proposal: &Proposal<'_>) {
        if let Proposed::Change(change) = proposal.proposed
            && Step::is_visit(change)
        {
            return self.outbox.visits.push((waiting, OwnedProposal::of(proposal)));
        }
        let client = self.outbox.expect(waiting);
        self.coordinator.propose(client, waiting.node(), hash, proposal, &mut self.outbox);
    }

    /// Sends messages to other workers, as far as their mailboxes have room.
    pub(crate) fn send_forwarded(&mut self, shared: &Shared) {
        self.forwarding.send(|worker, forwarded| {
            shared.mailboxes[worker].send(ToWorker::Layout(ToLayout::Forwarded(forwarded))).map_err(
                |refused| match refused {
                    ToWorker::Layout(ToLayout::Forwarded(forwarded)) => forwarded,
                    _ => unreachable!("what is given back is what was sent"),
                },
            )
        });
    }

    /// Handles a proposal that another worker has forwarded, or the outcome of one that was forwarded to it.
    pub(crate) fn handle_forwarded(&mut self, now: Timestamp, forwarded: &Forwarded, store: &Store) {
        match forwarded {
            Forwarded::Proposal(forwarded) => {
                let destination = Destination::Worker {
                    index: forwarded.from,
                    ticket: forwarded.ticket,
                    node: forwarded.requester,
                };
                let waiting =
                    Waiting::Requester(ProposalRequester { destination, operation: forwarded.operation() });
                match forwarded.at(now) {
                    Some(proposal) => self.propose(waiting, store.hash(proposal.key), &proposal),
                    None => {
                        let refused = ReplicaResult::Proposal(ProposalOutcome::Refused(Refusal::Unavailable));
                        self.outbox.conclude(waiting, &refused);
                    }
                }
            }
            Forwarded::Reported { ticket } => self.forwarding.forget(*ticket),
            Forwarded::Accepted(node, answer) => self.coordinator.answer(*node, answer, &mut self.outbox),
            Forwarded::Outcome { ticket, answer: frame, value } => {
                let Some(answer) = self.decode_answer(frame, value) else {
                    return self.pass_acceptance(*ticket, frame);
                };
                let extended =
                    matches!(answer.result, ReplicaResult::Proposal(ProposalOutcome::Extended { .. }));
                match self.forwarding.handle_answer(*ticket, &answer.result) {
                    // This worker's own coordinator had forwarded it.
                    Some(Waiting::Requester(ProposalRequester {
                        destination: Destination::Own,
                        operation,
                    })) => {
                        let answer = ReplicaResponse { operation, ..answer };
                        self.coordinator.answer(self.view.own, &answer, &mut self.outbox);
                    }
                    Some(waiting) if !extended || matches!(waiting, Waiting::Requester(_)) => {
                        self.outbox.conclude(waiting, &answer.result);
                    }
                    _ => {}
                }
            }
        }
    }

    /// Passes the last acceptance of another worker's proposer to the node that has forwarded the change.
    fn pass_acceptance(&mut self, ticket: usize, frame: &[u8]) {
        if let Some(Waiting::Requester(ProposalRequester { destination, operation })) =
            self.forwarding.waiting(ticket)
        {
            self.outbox
                .answers
                .push((destination, Long { operation, frame: frame.into(), value: Bytes::new() }));
        }
    }

    /// Handles the answer of another node to a last acceptance, or passes it to the worker of its proposer.
    pub(crate) fn take_acceptance(&mut self, node: NodeNumber, answer: ReplicaResponse<'static>) {
        match split_worker(answer.operation) {
            None => self.coordinator.answer(node, &answer, &mut self.outbox),
            Some((worker, operation)) => {
                let answer = ReplicaResponse { operation, ..answer };
                if worker == self.index {
                    self.coordinator.answer(node, &answer, &mut self.outbox);
                } else if worker < self.coordinator.share().workers as usize {
                    self.forwarding.push(worker, Forwarded::Accepted(node, Box::new(answer)));
                }
            }
        }
    }

    /// The answer of a proposer of this node, which has a long `value` outside its frame.
    fn decode_answer<'a>(&mut self, frame: &'a [u8], value: &'a Bytes) -> Option<ReplicaResponse<'a>> {
        let (PeerMessage::ReplicaResponse(answer), _) = next_message(frame, &self.limits)? else {
            return None;
        };
        if value.is_empty() {
            return Some(answer);
        }
        self.outbox.turn.announce_shareable(value);
        Some(ReplicaResponse { result: answer.result.with_value(value), ..answer })
    }

    /// Starts proposals of other nodes until the budget is spent; each outcome is sent to its destination.
    pub(crate) fn take_proposals(
        &mut self,
        shared: &Shared,
        replica: &Replica,
        proposals: &mut VecDeque<(Destination, OwnedProposal)>,
        budget: &mut Budget,
    ) {
        while let Some((destination, proposal)) = proposals.pop_front() {
            let proposal = proposal.lend();
            let waiting =
                Waiting::Requester(ProposalRequester { destination, operation: proposal.operation });
            let refusal = self.takes_no_proposals.then_some(ReplicaRefusal::NotServing);
            match refusal.or_else(|| replica.refuses(proposal.epoch, Some(proposal.remaining_ms))) {
                Some(refusal) => self.outbox.conclude(waiting, &ReplicaResult::Refused(refusal)),
                None => {
                    let hash = shared.store.hash(proposal.key);
                    self.propose_here(waiting, hash, &proposal);
                }
            }
            if self.outbox.turn.charge(budget) {
                return;
            }
        }
    }

    /// Passes proposals of this worker's coordinator to the workers that propose for the keys.
    pub(crate) fn pass_on(&mut self, shared: &Shared, proposals: &[OwnedProposal]) {
        for proposal in proposals {
            let proposal = proposal.lend();
            let requester =
                ProposalRequester { destination: Destination::Own, operation: proposal.operation };
            let hash = shared.store.hash(proposal.key);
            self.propose_here(Waiting::Requester(requester), hash, &proposal);
        }
    }

    /// Sends outcomes to other nodes and workers.
    pub(crate) fn send_answers(&mut self, now: Timestamp, shared: &Shared, inbound_links: &mut InboundLinks) {
        for (destination, answer) in std::mem::take(&mut self.outbox.answers) {
            match destination {
                Destination::Own => {
                    if let Some(answer) = self.decode_answer(&answer.frame, &answer.value) {
                        self.coordinator.answer(self.view.own, &answer, &mut self.outbox);
                    }
                }
                Destination::InboundLink { slot, serial, .. } => {
                    inbound_links.send_outcome(slot, serial, answer);
                }
                Destination::Worker { index, ticket, .. } => {
                    self.forwarding.send_answer(index, ticket, answer.frame.into(), answer.value);
                }
            }
        }
        self.outbox
            .reported
            .drain(..)
            .for_each(|(index, ticket)| self.forwarding.push(index, Forwarded::Reported { ticket }));
        inbound_links.send_answers(now);
        self.send_forwarded(shared);
    }

    /// Stops waiting for a node whose link broke.
    pub(crate) fn link_lost(&mut self, node: NodeNumber) {
        self.parting.retain(|other| *other != node);
        self.outbox.messages.forget_node(node);
        self.coordinator.link_lost(node, &mut self.outbox);
    }

    /// Handles a long message that was dropped before it was sent.
    pub(crate) fn refuse_unsent(&mut self, node: NodeNumber, operation: OperationId) {
        self.outbox.messages.unsent.retain(|unsent| *unsent != (node, operation));
        self.outbox.messages.unsendable.push((node, operation));
        self.refuse_unsendable();
    }

    /// Handles messages that were not sent because the link's buffers are full.
    pub(crate) fn refuse_unsendable(&mut self) {
        for (node, operation) in std::mem::take(&mut self.outbox.messages.unsendable) {
            let result = ReplicaResult::Refused(ReplicaRefusal::NotServing);
            self.coordinator.answer(node, &ReplicaResponse { operation, result }, &mut self.outbox);
        }
    }
}

/// Records that a part of a request is in progress, and returns where its reply goes.
#[inline]
fn record_begun(
    pending_replies: &mut PendingReplies,
    owner: Owner,
    sequence: u64,
    part: &Part<'_>,
) -> ReplyTo {
    pending_replies.record_begun(sequence, part.bytes());
    ReplyTo {
        recipient: Recipient::Part(part.number),
        level: Some(part.key_operation.level(part.context.level)),
        read: part.key_operation.read(),
        ..ReplyTo::new(owner, sequence, part.operation, part.dialect)
    }
}

/// How many operations a connection with `own` in progress may start, if `free` more are possible in total.
#[inline]
fn share(own: usize, free: usize, own_max: usize) -> usize {
    // A connection without operations may always start one; if there is no room, that is refused.
    own_max.min(free).saturating_sub(own).max(usize::from(own == 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asks_for_much_leaves_room_for_who_asks_for_little() {
        let max = 1000;
        let own_max = 500;
        for hogs in 1..100_usize {
            let mut own = vec![0_usize; hogs];
            loop {
                let before = own.iter().sum::<usize>();
                for hog in 0..hogs {
                    let free = max - own.iter().sum::<usize>();
                    own[hog] += share(own[hog], free, own_max).min(1);
                }
                if own.iter().sum::<usize>() == before {
                    break;
                }
            }
            let free = max - own.iter().sum::<usize>();
            assert!(free >= max / (hogs + 2), "{free} are free beside {hogs}");
            assert!(share(0, free, own_max) >= free.min(own_max), "a newcomer has room");
            let least = own.iter().min().unwrap();
            let most = own.iter().max().unwrap();
            assert!(most - least <= 1, "{least} to {most}: all that want much have the same");
        }
    }
}
