//! The replica of this node, as this worker's coordinator uses it.
//!
//! Invariant: it gets the same messages as replicas on other nodes, and answers each exactly once. [`serve_request`]
//! serves them.

use bytes::Bytes;

use crate::coordinating::operations::Operations;
use crate::operation::waiting::OwnAnswer;
use crate::serving::lookahead::Lookahead;
use crate::serving::requests::{LocalReplica, next_message, serve_request};
use annulus_cluster::coordinator::Effects;
use annulus_cluster::forwarding::OwnedProposal;
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::types::NodeNumber;
use annulus_machine::clock::Clock;
use annulus_protocol::codec::peer::PeerMessage;
use annulus_protocol::message::peer::{
    Proposal, ReplicaRefusal, ReplicaRequest, ReplicaResponse, ReplicaResult, ReplicaTask,
};
use annulus_store::{Shareable, Store};
use annulus_value::budget::Budget;

impl LocalReplica<'_> {
    /// Serves requests until there are none or the budget is spent; an answer may lead to further requests. Returns
    /// proposals.
    pub(crate) fn answer_all(
        &self,
        operations: &mut Operations,
        time: Clock,
        budget: &mut Budget,
    ) -> Vec<OwnedProposal> {
        let mut proposals = Vec::new();
        if !operations.outbox.messages.asks_here() {
            return proposals;
        }
        let before = operations.outbox.replies.finished.len();
        let begun = time.now();
        while self.answer_inquiries(operations, budget)
            && self.answer_long(operations, &mut proposals, budget)
        {}
        self.take_proposals(operations, &mut proposals);
        operations.outbox.turn.now = time.now();
        let local_ns = operations.outbox.turn.now.nanos_since(begun);
        operations.outbox.on_local(before, local_ns);
        proposals
    }

    /// Serves the queued requests. Returns `false` if the budget is spent.
    fn answer_inquiries(&self, operations: &mut Operations, budget: &mut Budget) -> bool {
        let mut spent = false;
        while !operations.outbox.messages.replica_requests.is_empty() && !spent {
            let asked = std::mem::take(&mut operations.outbox.messages.replica_requests);
            let mut served = 0;
            while served < asked.len() && !spent {
                let mut ahead = Lookahead::default();
                while !ahead.is_full()
                    && let Some(request) = asked.get(served + ahead.len())
                {
                    ahead.add(PeerMessage::ReplicaRequest(request), self.store);
                }
                for message in ahead.messages(self.store) {
                    served += 1;
                    self.answer(message, Shareable(None), operations);
                    spent = operations.outbox.turn.charge(budget);
                    if spent {
                        break;
                    }
                }
            }
            operations.outbox.messages.replica_requests.follow(asked, served);
        }
        !spent
    }

    /// Takes the staged proposals, even if the budget is spent.
    fn take_proposals(&self, operations: &mut Operations, proposals: &mut Vec<OwnedProposal>) {
        let limits = operations.limits;
        let staged = &mut operations.outbox.messages.staged[usize::from(self.cluster.own.node.0)];
        let mut rest = staged.short.as_slice();
        while let Some((message, bytes)) = next_message(rest, &limits) {
            rest = &rest[bytes..];
            if let PeerMessage::Proposal(proposal) = message {
                proposals.push(OwnedProposal::of(&proposal));
            }
        }
        staged.short.clear();
    }

    /// Serves the first message with a long value. Returns `false` if there is no such message or the budget is spent.
    fn answer_long(
        &self,
        operations: &mut Operations,
        proposals: &mut Vec<OwnedProposal>,
        budget: &mut Budget,
    ) -> bool {
        let own = self.cluster.own.node;
        let limits = operations.limits;
        let staged = &mut operations.outbox.messages.staged[usize::from(own.0)];
        if staged.long.is_empty() {
            return false;
        }
        let long = staged.long.remove(0);
        operations.outbox.messages.unsent.retain(|unsent| *unsent != (own, long.operation));
        operations.outbox.announce_shareable(&long.value);
        match next_message(&long.frame, &limits) {
            Some((PeerMessage::ReplicaRequest(request), _)) => {
                let request = ReplicaRequest { task: request.task.with_value(&long.value), ..request };
                self.answer(&PeerMessage::ReplicaRequest(request), Shareable(Some(&long.value)), operations);
            }
            Some((PeerMessage::Proposal(proposal), _)) => {
                let proposed = proposal.proposed.with_value(&long.value);
                proposals.push(OwnedProposal::of(&Proposal { proposed, ..proposal }));
            }
            _ => {}
        }
        !operations.outbox.turn.charge(budget)
    }

    /// Passes the answers whose changes are saved to the coordinator.
    pub(crate) fn release(own: NodeNumber, store: &Store, operations: &mut Operations) {
        while let Some((_, OwnAnswer { answer, value, client, since })) =
            operations.unsaved.pop_saved(store.journal())
        {
            if let Some(client) = client {
                let now = operations.outbox.turn.now;
                operations.outbox.for_each_part(client, |reply_to| reply_to.end_disk_wait(since, now));
            }
            operations.outbox.announce_shareable(&value);
            let answer = ReplicaResponse { result: answer.result.with_value(&value), ..answer };
            operations.coordinator.answer(own, &answer, &mut operations.outbox);
        }
    }

    fn answer(&self, message: &PeerMessage<'_>, shareable: Shareable<'_>, operations: &mut Operations) {
        let PeerMessage::ReplicaRequest(request) = message else { return };
        // What other parts of this turn depend on is no reason to wait.
        self.store.journal().take_awaited();
        let Operations { coordinator, outbox, view, value: short, .. } = operations;
        // A value that is still shared would have to be copied for its patch.
        if matches!(request.task, ReplicaTask::Patch { .. }) {
            outbox.turn.forget_shareable();
        }
        outbox.served.extend(coordinator.client_of(request.operation));
        let mut long = Bytes::new();
        let mut reported = None;
        // The value is copied, because the shard is locked and nothing may be sent meanwhile.
        let keep = |answer: &ReplicaResponse<'_>, found: Shareable<'_>| {
            short.clear();
            match answer.result.value() {
                value if value.len() < LONG_VALUE_BYTES_MIN => short.extend_from_slice(value),
                value => long = found.share(value),
            }
            reported = Some(answer.result.with_value(&[]));
        };
        serve_request(request, shareable, *self, view, keep);
        let Some(result) = reported else { return };
        if !long.is_empty() {
            outbox.announce_shareable(&long);
        }
        let awaited = self.store.journal().take_awaited();
        // A busy key always has unsaved changes, and a report of it is not worth a wait for the disk.
        if awaited.is_some()
            && matches!((request.task, result), (ReplicaTask::Offer { .. }, ReplicaResult::Summary(_)))
        {
            let result = ReplicaResult::Refused(ReplicaRefusal::NotServing);
            let answer = ReplicaResponse { operation: request.operation, result };
            return coordinator.answer(self.cluster.own.node, &answer, outbox);
        }
        if let Some(group) = awaited {
            let value = if long.is_empty() { Bytes::copy_from_slice(short) } else { long };
            let answer = ReplicaResponse { operation: request.operation, result };
            let client = coordinator.client_of(request.operation);
            let since = outbox.turn.now;
            if let Some(client) = client {
                outbox.for_each_part(client, |reply_to| reply_to.begin_disk_wait(since));
            }
            operations.unsaved.push(group, OwnAnswer { answer, value, client, since });
            return;
        }
        let value = if long.is_empty() { short.as_slice() } else { &long };
        let answer = ReplicaResponse { operation: request.operation, result: result.with_value(value) };
        coordinator.answer(self.cluster.own.node, &answer, outbox);
    }
}
