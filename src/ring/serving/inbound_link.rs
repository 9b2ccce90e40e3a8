//! A link that another node has opened to this worker: requests come in, answers go out.
//!
//! Invariant: no request is read before the handshake has identified a node of this cluster and its present process.
//! Each request then gets one answer, in order. But proposals are answered when they are decided, requests for pages
//! when the budget for background work allows it, and reads of bulky values if the link has room in their time.

use std::net::SocketAddr;

use bytes::Bytes;

use crate::serving::lookahead::Lookahead;
use crate::serving::pages::list_for;
use crate::serving::requests::{LocalReplica, serve_request};
use crate::serving::unsaved::{UnsavedAnswers, write_answer};
use annulus_cluster::anti_entropy::{answer, answer_copy};
use annulus_cluster::config::BULKY_VALUE_BYTES_MIN;
use annulus_cluster::forwarding::OwnedProposal;
use annulus_cluster::link::{Long, Outgoing, PostponedReads, ReceivedMessage};
use annulus_cluster::replica::Replica;
use annulus_cluster::view::RoutingView;
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp, Version, WallTime};
use annulus_link::config::HANDSHAKE_TIMEOUT;
use annulus_link::{LinkError, Wire};
use annulus_machine::sockets::Event;
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::acknowledgement::AnswerWriter;
use annulus_protocol::codec::chunk::operation_of;
use annulus_protocol::codec::handshake::{Handshake, Purpose};
use annulus_protocol::codec::peer::{Heartbeat, PeerMessage, decode_peer, encode_heartbeat, encode_relayed};
use annulus_protocol::codec::range_copy::CopyStep;
use annulus_protocol::message::peer::{
    CollectionFloor, Fetch, OperationId, ReplicaRefusal, ReplicaRequest, ReplicaResponse, ReplicaResult,
    ReplicaTask, SpanDigest,
};
use annulus_shared::cluster::ClusterHandle;
use annulus_store::{Journal, Shareable, Store};

/// Whether an inbound link belongs to this worker.
pub(crate) enum Welcome {
    /// It does.
    Stays,
    /// It belongs to the control thread, which must answer this handshake, or find a worker for a relayed client.
    ForControl(Handshake, Vec<u8>),
}

/// A link, on the accepting side.
pub(crate) struct InboundLink {
    wire: Wire,
    since: Timestamp,
    /// Bytes of memory charged for its buffers.
    pub(crate) charged_bytes: usize,
    /// Whether it is in the list of links with work.
    pub(crate) queued: bool,
    /// Distinguishes it from earlier links in the same slot.
    pub(crate) serial: u64,
    /// The node at the other end, after the handshake.
    node: Option<NodeNumber>,
    /// Answers that wait until changes are saved.
    unsaved: UnsavedAnswers,
    postponed: PostponedReads,
    /// The last proposal whose outcome was queued as a long message.
    long_outcome: Option<OperationId>,
}

/// Counters of requests from other nodes.
#[derive(Clone, Copy, Default)]
pub(crate) struct ReplicaRequests {
    /// All requests.
    pub(crate) served: u64,
    /// Refused requests, which changed nothing.
    pub(crate) refused: u64,
}

/// Messages of an inbound link for the coordinator.
#[derive(Default)]
pub(crate) struct Said {
    /// Proposals.
    pub(crate) proposals: Vec<OwnedProposal>,
    /// The latest request for a page.
    pub(crate) fetch: Option<(Fetch, Vec<SpanDigest>, Option<Version>)>,
    /// Answers of the other node's replica to last acceptances.
    pub(crate) answers: Vec<ReplicaResponse<'static>>,
    /// Frames of the stream for subscribers.
    pub(crate) relayed: Vec<u8>,
}

/// The state that is needed to serve an inbound link.
pub(crate) struct Host<'h> {
    pub(crate) cluster: &'h ClusterHandle,
    pub(crate) replica: &'h Replica,
    pub(crate) view: &'h RoutingView,
    pub(crate) store: &'h Store,
    pub(crate) now: Timestamp,
    pub(crate) wall: WallTime,
    pub(crate) limits: &'h FrameLimits,
    /// The latest floor of anti-entropy rounds that this replica accepts.
    pub(crate) old: CollectionFloor,
}

impl InboundLink {
    pub(crate) fn new(wire: Wire, now: Timestamp, serial: u64) -> Self {
        Self {
            wire,
            since: now,
            charged_bytes: 0,
            queued: false,
            serial,
            node: None,
            unsaved: UnsavedAnswers::default(),
            postponed: PostponedReads::default(),
            long_outcome: None,
        }
    }

    /// Records an I/O event.
    pub(crate) fn on_event(&mut self, event: &Event) {
        self.wire.on_event(event);
    }

    pub(crate) fn has_more(&self) -> bool {
        self.wire.has_more() || !self.postponed.is_empty() && !self.wire.is_busy() && !self.unsaved.is_busy()
    }

    /// The address of the other end.
    pub(crate) const fn peer(&self) -> Option<SocketAddr> {
        self.wire.peer()
    }

    /// The node at the other end, after the handshake.
    pub(crate) const fn node(&self) -> Option<NodeNumber> {
        self.node
    }

    /// Whether the handshake is overdue.
    pub(crate) fn is_late(&self, now: Timestamp) -> bool {
        self.node.is_none() && now > self.since.after(HANDSHAKE_TIMEOUT)
    }

    /// Whether a message, or the answers to it, make no progress.
    pub(crate) fn is_stalled(&mut self, now: Timestamp) -> bool {
        self.wire.is_late(now)
    }

    /// When it was accepted.
    pub(crate) const fn since(&self) -> Timestamp {
        self.since
    }

    #[inline]
    pub(crate) fn has_handshake_step(&self) -> bool {
        self.node.is_none() && self.wire.has_handshake_step()
    }

    /// Charges its buffers to the `total` of all links, in place of what they took before.
    #[inline]
    pub(crate) fn charge(&mut self, total: &mut usize) {
        let allocated_bytes = self.wire.allocated_bytes() + self.postponed.allocated_bytes();
        *total = *total + allocated_bytes - std::mem::replace(&mut self.charged_bytes, allocated_bytes);
    }

    /// Bytes of the longest message in its buffers.
    pub(crate) fn longest_bytes(&self) -> usize {
        self.wire.longest_bytes()
    }

    /// What waits to be sent.
    pub(crate) fn outgoing(&mut self) -> &mut Outgoing {
        self.wire.outgoing()
    }

    /// Frees unused capacity of its buffers.
    pub(crate) fn give_back(&mut self) {
        self.wire.give_back();
    }

    /// Whether answers wait until changes are saved.
    pub(crate) fn has_unsaved(&self) -> bool {
        !self.unsaved.is_empty()
    }

    /// Queues the answers whose changes are saved; returns whether there were any.
    pub(crate) fn release(&mut self, journal: &Journal) -> bool {
        self.unsaved.release(journal, self.wire.outgoing())
    }

    /// Queues the outcome of a proposal.
    pub(crate) fn add_outcome(&mut self, outcome: Long) {
        if outcome.value.is_empty() && outcome.frame.len() < LONG_VALUE_BYTES_MIN {
            return self.wire.output().extend_from_slice(&outcome.frame);
        }
        self.long_outcome = Some(outcome.operation);
        self.wire.outgoing().push(outcome);
    }

    /// Whether a long outcome is not sent completely, so that a short message would overtake it.
    pub(crate) fn holds_outcome(&mut self) -> bool {
        self.long_outcome.is_some_and(|operation| self.wire.outgoing().holds(operation))
    }

    /// Queues a delayed answer, which waits for the group `awaited` of changes.
    pub(crate) fn add(&mut self, awaited: Option<u64>, answer: Vec<u8>) {
        let long = |operation, frame| Long { operation, frame, value: Bytes::new() };
        match (operation_of(&answer).filter(|_| answer.len() >= LONG_VALUE_BYTES_MIN), awaited) {
            (Some(operation), Some(group)) => self.unsaved.add_long(group, long(operation, answer)),
            (Some(operation), None) => self.wire.outgoing().push(long(operation, answer)),
            (None, Some(group)) => self.unsaved.add_frame(group, &answer),
            (None, None) => self.wire.output().extend_from_slice(&answer),
        }
    }

    /// Writes to the socket.
    ///
    /// # Errors
    /// The link must be closed.
    pub(crate) fn send(&mut self) -> Result<(), LinkError> {
        self.wire.flush()?;
        Ok(())
    }

    /// Reads requests, serves them and sends the answers; adds messages for the coordinator to `said`. If there are
    /// proposals, [`Self::send`] sends the answers.
    ///
    /// # Errors
    /// The link must be closed.
    pub(crate) fn poll(
        &mut self,
        host: &Host<'_>,
        said: &mut Said,
        replica_requests: &mut ReplicaRequests,
    ) -> Result<Welcome, LinkError> {
        let Host { cluster, store, limits, .. } = *host;
        let ended = self.wire.receive();
        if self.node.is_none() {
            let Some((bytes, extension)) = self.wire.take_handshake() else {
                return Ok(ended.map(|_| Welcome::Stays)?);
            };
            let judge = |purpose| matches!(purpose, Purpose::Hello | Purpose::Pass).then_some(Ok(()));
            let theirs = cluster.greet_caller(&mut self.wire, &bytes, judge)?;
            if theirs.purpose != Purpose::Hello {
                return Ok(Welcome::ForControl(theirs, extension));
            }
            self.node = Some(theirs.node);
        }
        let writer = AnswerWriter::default();
        let unsaved = &mut self.unsaved;
        let journal = store.journal();
        let mut answers =
            Answers { writer, replica_requests, unsaved, postponed: &mut self.postponed, journal };
        // What other parts of this turn depend on is no reason to wait.
        journal.take_awaited();
        self.wire.messages_together(limits, |messages, output| {
            let mut ahead = Lookahead::default();
            let mut served = 0;
            if output.is_full() {
                return Ok(served);
            }
            if let [Some(ReceivedMessage { frame, long: Some(long) })] = messages {
                let message = decode_peer(*frame, limits)?;
                serve(&message, Shareable(Some(long)), host, said, &mut answers, output)?;
                return Ok(messages.len());
            }
            for message in messages.iter().flatten() {
                ahead.add(decode_peer(message.frame, limits)?, store);
            }
            for message in ahead.messages(store) {
                serve(message, Shareable(None), host, said, &mut answers, output)?;
                served += 1;
                if output.is_full() {
                    break;
                }
            }
            Ok::<_, LinkError>(served)
        })?;
        answers.serve_postponed(host, self.wire.outgoing());
        // Proposals are mostly answered in this turn too, so one write is enough for both.
        if said.proposals.is_empty() {
            self.wire.flush()?;
        }
        Ok(ended.map(|_| Welcome::Stays)?)
    }

    pub(crate) fn into_wire(self) -> Wire {
        self.wire
    }
}

/// The buffer for answers, and the counters.
struct Answers<'i> {
    writer: AnswerWriter,
    replica_requests: &'i mut ReplicaRequests,
    unsaved: &'i mut UnsavedAnswers,
    postponed: &'i mut PostponedReads,
    journal: &'i Journal,
}

impl Answers<'_> {
    #[inline]
    fn add(&mut self, answer: &ReplicaResponse<'_>, found: Shareable<'_>, output: &mut Outgoing) {
        self.replica_requests.served += 1;
        self.replica_requests.refused += u64::from(matches!(answer.result, ReplicaResult::Refused(_)));
        seeded_bug!(AnsweredBeforeSaved => self.journal.take_awaited());
        match self.journal.take_awaited() {
            Some(group) => self.unsaved.add(group, answer, found),
            None => write_answer(answer, found, &mut self.writer, output.short())
                .into_iter()
                .for_each(|long| output.push(long)),
        }
    }

    /// Serves a request, or postpones it if it reads a bulky value while the link is busy.
    #[inline]
    fn serve(
        &mut self,
        request: &ReplicaRequest<'_>,
        long: Shareable<'_>,
        host: &Host<'_>,
        output: &mut Outgoing,
    ) {
        let Host { cluster, replica, view, store, now, wall, .. } = *host;
        serve_request(
            request,
            long,
            LocalReplica { cluster, replica, store, wall },
            view,
            |answer, found| {
                let is_bulky = matches!(request.task, ReplicaTask::Read)
                    && answer.result.value().len() >= BULKY_VALUE_BYTES_MIN;
                if !is_bulky || self.postponed.is_empty() && !output.is_busy() && !self.unsaved.is_busy() {
                    self.add(answer, found, output);
                } else if !self.postponed.add(now, request) {
                    let result = ReplicaResult::Refused(ReplicaRefusal::NotServing);
                    self.add(&ReplicaResponse { result, ..*answer }, found, output);
                }
            },
        );
    }

    /// Serves postponed reads while the link has room.
    fn serve_postponed(&mut self, host: &Host<'_>, output: &mut Outgoing) {
        let Host { cluster, replica, view, store, now, wall, .. } = *host;
        while !output.is_busy()
            && !self.unsaved.is_busy()
            && let Some(read) = self.postponed.take(now)
        {
            let local = LocalReplica { cluster, replica, store, wall };
            serve_request(&read.request(now), Shareable(None), local, view, |answer, found| {
                self.add(answer, found, output);
            });
        }
    }

    /// Adds the frame that `write` appends to a buffer.
    fn add_frame(&mut self, output: &mut Outgoing, write: impl FnOnce(&mut Vec<u8>)) {
        if !self.journal.is_on() {
            return write(output.short());
        }
        let mut frame = Vec::new();
        write(&mut frame);
        match self.journal.take_awaited() {
            Some(group) => self.unsaved.add_frame(group, &frame),
            None => output.short().extend_from_slice(&frame),
        }
    }
}

/// Serves a message, and appends the answer to `output`.
fn serve(
    message: &PeerMessage<'_>,
    long: Shareable<'_>,
    host: &Host<'_>,
    said: &mut Said,
    answers: &mut Answers<'_>,
    output: &mut Outgoing,
) -> Result<(), LinkError> {
    let Host { cluster, replica, view, store, .. } = *host;
    match message {
        PeerMessage::ReplicaRequest(request) => {
            // The answer to the first copy of this request is still being sent.
            if output.holds(request.operation) {
                return Ok(());
            }
            answers.serve(request, long, host, output);
        }
        PeerMessage::Proposal(proposal) => said.proposals.push(OwnedProposal::of(proposal)),
        // The page for the first copy of this request is still being sent.
        PeerMessage::Fetch(fetch, _)
            if output.holds(fetch.operation) || answers.unsaved.holds(fetch.operation) => {}
        PeerMessage::Fetch(fetch, held) => said.fetch = Some((*fetch, held.iter().collect(), held.busy())),
        PeerMessage::List(list) => {
            answers
                .add_frame(output, |out| list_for(list, cluster.latest_epoch(), replica, view, store, out));
        }
        PeerMessage::RangeRequest(request) => {
            answers.add_frame(output, |out| answer(request, replica, host.old, store, out));
        }
        PeerMessage::RangeCopy(copy) if copy.head.step != CopyStep::Response => {
            answers.add_frame(output, |out| answer_copy(copy, replica, host.old, store, out));
        }
        PeerMessage::Relayed(relayed) => encode_relayed(relayed, &mut said.relayed),
        PeerMessage::Heartbeat(Heartbeat::Call) => {
            // Answers that wait for the disk are the next sign of life, so a node whose disk hangs looks silent.
            let awaits_disk = !answers.unsaved.is_empty();
            seeded_bug!(HeartbeatPassesDisk => let awaits_disk = false);
            if !awaits_disk {
                encode_heartbeat(Heartbeat::Response, output.short());
            }
        }
        PeerMessage::ReplicaResponse(ReplicaResponse {
            operation: operation @ OperationId::Proposal { .. },
            result,
        }) => {
            said.answers.push(ReplicaResponse { operation: *operation, result: result.with_value(&[]) });
        }
        // Answers travel on the links that this node has opened.
        _ => return Err(LinkError::Misplaced),
    }
    Ok(())
}
