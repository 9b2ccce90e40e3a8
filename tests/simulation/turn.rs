//! The turn of a worker: received messages, timeouts, and the effects of its coordinator.
//!
//! Invariant: requests that arrive together are answered together, and each response is sent on the connection of its
//! request.

use annulus::cluster::coordinator::ClientTag;
use annulus::history::Key;
use annulus::message::peer::{
    OperationId, Proposal, ReplicaRefusal, ReplicaRequest, ReplicaResponse, ReplicaResult,
};
use annulus::protocol::acknowledgement::AnswerWriter;
use annulus::protocol::peer::{Heartbeat, PeerMessage, decode_peer, encode_heartbeat};
use annulus::protocol::range_copy::CopyStep;
use annulus::protocol::{FrameLimits, ProtocolError};
use annulus::types::{Timestamp, Version};

use crate::agenda::Event;
use crate::batches::FIRST_BATCHER;
use crate::comparisons::FIRST_COMPARER;
use crate::links::{Origin, Packet, next_message};
use crate::node::{OperationResult, Sent};
use crate::worker::Worker;
use crate::worker::{Destination, Requester};
use crate::world::{MS, World};

impl World {
    /// Bytes arrive; a worker of the node processes the complete messages.
    pub(crate) fn deliver(&mut self, to: usize, arrives_ns: u64, packet: &Packet) {
        let (from, origin) = (packet.from, packet.origin);
        let bytes = self.readable(to, arrives_ns, packet);
        self.trace.note_bytes(bytes);
        let mut incoming = self.links.take_incoming(to, packet);
        incoming.room().extend_from_slice(bytes);
        // The worker that accepted the connection.
        let accepted = (origin.node + origin.worker) % self.nodes[to].workers.len();
        let worker = if packet.answers { origin.worker } else { accepted };
        let (mut writer, mut answers) = (AnswerWriter::default(), Vec::new());
        let (limits, mut awaited) = (FrameLimits::default(), None);
        let understood = incoming.messages(&limits, |messages| {
            for received in messages.iter().flatten() {
                let message = decode_peer(received.frame, &limits)?;
                self.trace.note(self.now_ns, &[3, from as u64, to as u64], || {
                    format!("{from}.{} -> {to}.{worker}  {message:?}", origin.worker)
                });
                self.take_message(to, worker, arrives_ns, (from, origin), message, &mut |answer| {
                    writer.write(answer, &mut answers);
                });
                // The next message may have an answer of its own, which is sent at once.
                awaited = awaited.max(self.nodes[to].store.journal().take_awaited());
            }
            Ok::<_, ProtocolError>(messages.len())
        });
        understood.expect("all was encoded");
        self.links.keep_incoming(to, packet, incoming);
        if !answers.is_empty() {
            self.nodes[to].store.journal().wait_for(awaited.unwrap_or(0));
            // The responses go to the process that sent the requests, not to a later one.
            self.send_answer(to, origin, &answers);
        }
    }

    fn take_message(
        &mut self,
        to: usize,
        worker: usize,
        arrives_ns: u64,
        (from, origin): (usize, Origin),
        message: PeerMessage<'_>,
        reply: &mut dyn FnMut(&ReplicaResponse<'_>),
    ) {
        self.nodes[to].observe(self.now_ns);
        self.sweep(to);
        match message {
            PeerMessage::ReplicaRequest(request) => {
                self.serve(to, worker, arrives_ns, &request, reply);
            }
            PeerMessage::ReplicaResponse(answer) if matches!(answer.operation, OperationId::Keys { .. }) => {
                self.handle_listing(to, from, answer.operation, None);
            }
            PeerMessage::RangeRequest(request) => self.take_range_request(to, worker, origin, &request),
            PeerMessage::RangeCopy(copy) if copy.head.step != CopyStep::Response => {
                self.take_copy(to, worker, origin, &copy);
            }
            PeerMessage::RangeDigests(_) | PeerMessage::RangeInventory(_) | PeerMessage::RangeCopy(_) => {
                self.take_comparison(to, from, &message);
            }
            PeerMessage::ReplicaResponse(answer) if matches!(answer.operation, OperationId::Page { .. }) => {
                self.take_comparison(to, from, &message);
            }
            PeerMessage::ReplicaResponse(answer) => self.answer(to, worker, from, &answer),
            PeerMessage::Acknowledgement(many) => {
                self.count.acknowledged += 1;
                many.answers().for_each(|answer| self.answer(to, worker, from, &answer));
            }
            PeerMessage::Proposal(proposal) => {
                self.take_proposal(to, worker, origin, arrives_ns, &proposal);
            }
            PeerMessage::LastAcceptance(operation, acceptance) => {
                let from = self.nodes[from].number;
                let coordinator = &mut self.nodes[to].workers[worker].coordinator;
                coordinator.accept_last(from, operation, &acceptance, &mut self.sink);
                self.carry_out(to, worker);
            }
            PeerMessage::Fetch(fetch, held) => self.hand_over(to, worker, origin, &fetch, held),
            PeerMessage::Page(page) => self.take_page(to, from, &page),
            PeerMessage::List(list) => self.list(to, worker, origin, &list),
            PeerMessage::Listing(listing) => {
                self.handle_listing(to, from, listing.operation, Some(&listing));
            }
            PeerMessage::Heartbeat(Heartbeat::Call) => {
                let mut response = Vec::new();
                encode_heartbeat(Heartbeat::Response, &mut response);
                self.send_answer(to, origin, &response);
            }
            // Received bytes were already recorded.
            PeerMessage::Heartbeat(Heartbeat::Response) => {}
        }
    }

    /// A worker receives the response of a replica.
    fn answer(&mut self, number: usize, worker: usize, from: usize, answer: &ReplicaResponse<'_>) {
        let from = self.nodes[from].number;
        self.nodes[number].workers[worker].coordinator.answer(from, answer, &mut self.sink);
        self.carry_out(number, worker);
    }

    /// A replica serves a request.
    fn serve(
        &mut self,
        number: usize,
        worker: usize,
        arrives_ns: u64,
        request: &ReplicaRequest<'_>,
        reply: &mut dyn FnMut(&ReplicaResponse<'_>),
    ) {
        let node = &mut self.nodes[number];
        let version = request.task.version();
        node.wanted = version.map_or(node.wanted, |version| node.wanted.max(version.stamp.wall()));
        let (clock_bound, wall, mut applied) = (node.clock_bound, node.wall, false);
        let Worker { replica, view, .. } = &node.workers[worker];
        // Without collections no leftover is harmful.
        if self.bias.compares && view.may_show_leftover(request, node.cleaned, &node.store) {
            let result = ReplicaResult::Refused(ReplicaRefusal::Epoch(replica.epoch));
            return reply(&ReplicaResponse { operation: request.operation, result });
        }
        replica.serve(request, &node.store, wall, |said| {
            applied = matches!(said.result, ReplicaResult::Applied { .. } | ReplicaResult::Accepted { .. });
            reply(&said);
        });
        if applied && version.is_some_and(|version| version.stamp.wall() > clock_bound) {
            self.beyond_clock_bound
                .get_or_insert(format!("node {number} stored {version:?} beyond {clock_bound:?}"));
        }
        let waited_ms = (self.now_ns - arrives_ns) / MS;
        if applied && waited_ms > u64::from(request.remaining_ms) {
            self.overdue.get_or_insert(format!("node {number} did {request:?} after {waited_ms} ms"));
        }
    }

    /// A node receives a proposal for another node's client.
    fn take_proposal(
        &mut self,
        to: usize,
        worker: usize,
        origin: Origin,
        arrives_ns: u64,
        proposal: &Proposal<'_>,
    ) {
        let requester = Requester { destination: Destination::Link(origin), operation: proposal.operation };
        let replica = &self.nodes[to].workers[worker].replica;
        if let Some(refusal) = replica.refuses(proposal.epoch, Some(proposal.remaining_ms)) {
            return self.reply_to_requester(to, worker, requester, &ReplicaResult::Refused(refusal));
        }
        let waited_ms = (self.now_ns - arrives_ns) / MS;
        if waited_ms > u64::from(proposal.remaining_ms) {
            self.overdue.get_or_insert(format!("node {to} proposes {proposal:?} after {waited_ms} ms"));
        }
        self.propose(to, worker, requester, proposal);
    }

    /// Handles the timeouts of a worker.
    pub(crate) fn look_after(&mut self, number: usize, worker: usize) {
        let node = &mut self.nodes[number];
        node.workers[worker].timer_ns = None;
        node.observe(self.now_ns);
        node.workers[worker].coordinator.handle_timeout(Timestamp(self.now_ns), &mut self.sink);
        self.forward(number, worker);
        self.carry_out(number, worker);
    }

    /// Schedules the timeout of a worker, unless there is an earlier one.
    pub(crate) fn look_at(&mut self, number: usize, worker: usize, at_ns: u64) {
        let node = &mut self.nodes[number];
        let (restarts, own) = (node.restarts, &mut node.workers[worker]);
        if own.timer_ns.is_none_or(|planned_ns| at_ns < planned_ns) {
            own.timer_ns = Some(at_ns);
            self.plan(at_ns, Event::Timer { node: number, worker, restarts, at_ns });
        }
    }

    /// Carries out the effects of a worker's coordinator.
    pub(crate) fn carry_out(&mut self, number: usize, worker: usize) {
        let mut unsendable = Vec::new();
        for Sent { to, operation, bytes, proposes, may_wait } in std::mem::take(&mut self.sink.sent) {
            let node = self.index_of(to).expect("it is in the topology");
            if node == number && proposes {
                let Some((PeerMessage::Proposal(proposal), _)) = next_message(&bytes) else {
                    panic!("it was encoded as one")
                };
                let requester = Requester { destination: Destination::Own, operation };
                self.propose(number, worker, requester, &proposal);
            } else if may_wait
                && self.links.ordered
                && self.nodes[number].workers[worker].view.is_reachable(to)
            {
                self.send_later(number, worker, node, &bytes);
            } else if self.links.has_room((number, worker, node)) {
                self.send_request(number, worker, node, &bytes, (!proposes).then_some(0));
            } else {
                unsendable.push((to, operation));
            }
        }
        for (key, base, version) in std::mem::take(&mut self.sink.built) {
            let key = Key(u64::from_le_bytes(key.try_into().expect("keys have eight bytes")));
            // The last cell may have been collected: then its version is not known, but it is below a floor.
            let base = base.max(
                (self.collected != Version::default()).then_some(self.collected).filter(|_| base.is_none()),
            );
            self.mixed.build(key, base, version);
        }
        for (requester, bytes) in std::mem::take(&mut self.sink.answers) {
            match (next_message(&bytes), requester.destination) {
                (Some((PeerMessage::ReplicaResponse(answer), _)), _) => {
                    self.reply_to_requester(number, worker, requester, &answer.result);
                }
                (Some((PeerMessage::LastAcceptance(..), _)), Destination::Link(origin)) => {
                    self.count.left += 1;
                    self.send_answer(number, origin, &bytes);
                }
                _ => panic!("it was encoded as one"),
            }
        }
        for (tag, told) in std::mem::take(&mut self.sink.replies) {
            self.reply_to_client(tag, told);
        }
        for (to, operation) in unsendable {
            self.count.unsendable += 1;
            let result = ReplicaResult::Refused(ReplicaRefusal::NotServing);
            let coordinator = &mut self.nodes[number].workers[worker].coordinator;
            coordinator.answer(to, &ReplicaResponse { operation, result }, &mut self.sink);
            self.carry_out(number, worker);
        }
        let next = self.nodes[number].workers[worker].coordinator.next_timeout();
        if let Some(Timestamp(at_ns)) = next {
            self.look_at(number, worker, at_ns.max(self.now_ns));
        }
    }

    /// Returns the result of an operation to its client.
    pub(crate) fn reply_to_client(&mut self, ClientTag(tag): ClientTag, told: OperationResult) {
        let (client, begun) = ((tag >> 32) as usize, tag & 0xFFFF_FFFF);
        if client >= FIRST_COMPARER {
            return self.repaired(client - FIRST_COMPARER, begun, &told);
        }
        if client >= FIRST_BATCHER {
            return self.handle_part(client - FIRST_BATCHER, begun, told);
        }
        self.reply(client, begun, told);
    }
}
