//! Carries out the effects of a worker's coordinator: messages to nodes and replies to clients.
//!
//! Invariant: an effect is encoded while the values that it borrows are valid; nothing is sent here. Each reply goes to
//! the part of the request that it belongs to, or is dropped if the client is gone.

use bytes::Bytes;
use slab::Slab;

use crate::cluster::coordinator::{CellAction, ChangeInput, ClientTag, Effect, Effects, Evaluated};
use crate::cluster::link::{Long, Staged};
use crate::command::budget::Budget;
use crate::command::codec::{ChangeReply, Unknown, replies};
use crate::command::decide::decide;
use crate::command::mutation::Current;
use crate::command::{CommandError, Dialect, Read, Reply};
use crate::config::link::{LONG_VALUE_BYTES_MIN, OUTPUT_BYTES_MAX, OUTPUT_VALUES_MAX};
use crate::config::work;
use crate::message;
use crate::message::failure::{Doubt, Failure};
use crate::message::peer::{
    OperationId, Proposal, ProposalOutcome, ReplicaRequest, ReplicaResponse, ReplicaResult,
};
use crate::protocol::peer::{encode_answer, encode_last_acceptance, encode_proposal, encode_replica_request};
use crate::server::replication::clients::reply_to::{Finished, KeptReply, ReplyTo};
use crate::server::replication::coordinating::replica_requests::ReplicaRequests;
use crate::server::replication::coordinating::waiting::{
    Destination, OwnOperation, ProposalRequester, Waiting,
};
use crate::store::{Shareable, is_long};
use crate::types::{NodeNumber, Timestamp, Version, WallTime};

/// Messages and replies that were not sent yet.
pub(crate) struct Outbox {
    /// Encoded messages by node number. For the local node, these are proposals and messages with long values.
    pub(crate) staged: Vec<Staged>,
    /// Number of the local node.
    own: NodeNumber,
    /// Requests to the local replica.
    pub(crate) replica_requests: ReplicaRequests,
    /// Unsent bytes on each link, in addition to the staged messages.
    pub(crate) waiting_bytes: Vec<usize>,
    /// Maximum number of unsent bytes on a link.
    waiting_bytes_max: usize,
    /// Long messages that were not sent completely.
    pub(crate) unsent: Vec<(NodeNumber, OperationId)>,
    /// The operation of the long message that is being received from each node.
    pub(crate) coming: Vec<Option<OperationId>>,
    /// Messages that were refused because too many bytes wait for the node.
    pub(crate) unsendable: Vec<(NodeNumber, OperationId)>,
    /// Shared bytes that contain the long values of effects.
    shareable: Vec<Bytes>,
    pub(crate) waiting: Slab<Waiting>,
    /// The clients of combined changes: the first one, and the others.
    pub(crate) combined: Slab<(ReplyTo, Vec<ReplyTo>)>,
    /// Answers to proposals of other nodes and workers.
    pub(crate) answers: Vec<(Destination, Vec<u8>)>,
    /// Maximum length of a value.
    value_bytes_max: usize,
    /// Replies to clients.
    pub(crate) finished: Vec<Finished>,
    /// Their short values.
    pub(crate) bytes: Vec<u8>,
    /// Ended operations of the worker itself, and whether each has removed its key; `None` if it has failed.
    pub(crate) ended: Vec<(OwnOperation, Option<bool>)>,
    /// Operations for which the local replica was asked in this batch.
    pub(crate) served: Vec<ClientTag>,
    /// Bytes of long values that were processed and not charged yet.
    worked_bytes: usize,
    /// The time for replies.
    pub(crate) now: Timestamp,
    /// The wall time, for replies with relative times.
    pub(crate) wall_ms: u64,
}

impl Outbox {
    pub(crate) fn new(own: NodeNumber, value_bytes_max: usize) -> Self {
        let nodes = usize::from(own.0) + 1;
        let staged = (0..nodes).map(|_| Staged::default()).collect();
        let (waiting_bytes, coming) = (vec![0; nodes], vec![None; nodes]);
        let (unsent, unsendable, shareable) = (Vec::new(), Vec::new(), Vec::new());
        let (finished, bytes) = (Vec::new(), Vec::new());
        let (waiting, combined) = (Slab::new(), Slab::new());
        let (answers, ended, served) = (Vec::new(), Vec::new(), Vec::new());
        let now = Timestamp::default();
        Self {
            staged,
            own,
            replica_requests: ReplicaRequests::default(),
            waiting_bytes,
            waiting_bytes_max: OUTPUT_BYTES_MAX + OUTPUT_VALUES_MAX * value_bytes_max,
            unsent,
            coming,
            unsendable,
            shareable,
            waiting,
            combined,
            answers,
            value_bytes_max,
            finished,
            bytes,
            ended,
            served,
            worked_bytes: 0,
            now,
            wall_ms: 0,
        }
    }

    /// Sets the maximum length of values.
    pub(crate) fn set_value_bytes_max(&mut self, value_bytes_max: usize) {
        self.waiting_bytes_max = OUTPUT_BYTES_MAX + OUTPUT_VALUES_MAX * value_bytes_max;
        self.value_bytes_max = value_bytes_max;
    }

    /// Makes room for messages to nodes with numbers below `nodes`.
    pub(crate) fn make_room(&mut self, nodes: usize) {
        if self.staged.len() < nodes {
            self.staged.resize_with(nodes, Staged::default);
            self.waiting_bytes.resize(nodes, 0);
            self.coming.resize(nodes, None);
        }
    }

    /// Whether there is something to send.
    pub(crate) fn has_more(&self) -> bool {
        !self.answers.is_empty()
            || !self.replica_requests.is_empty()
            || !self.finished.is_empty()
            || !self.ended.is_empty()
            || self.staged.iter().any(|staged| !staged.is_empty() && staged.waits_until().is_none())
    }

    /// End of the earliest delay of a staged message.
    pub(crate) fn next_timeout(&self) -> Option<Timestamp> {
        self.staged.iter().filter_map(Staged::waits_until).min()
    }

    /// Whether there are requests or proposals for the local node.
    #[inline]
    pub(crate) fn asks_here(&self) -> bool {
        !self.replica_requests.is_empty() || !self.staged[usize::from(self.own.0)].is_empty()
    }

    /// Records work on a long value.
    #[inline]
    pub(crate) fn note_work(&mut self, bytes: usize) {
        self.worked_bytes += bytes;
    }

    /// Charges the recorded work; returns `true` if the budget is spent.
    #[inline]
    pub(crate) fn charge(&mut self, budget: &mut Budget) -> bool {
        if self.worked_bytes == 0 {
            return false;
        }
        budget.charge(std::mem::take(&mut self.worked_bytes) / work::BYTES_PER_STEP);
        budget.is_spent()
    }

    /// Records who waits for a reply; returns the tag of the reply.
    pub(crate) fn expect(&mut self, waiting: Waiting) -> ClientTag {
        ClientTag(self.waiting.insert(waiting) as u64)
    }

    /// Reports the outcome of a forwarded proposal to the client or node that waits for it.
    pub(crate) fn conclude(&mut self, waiting: Waiting, result: &ReplicaResult<'_>) {
        match waiting {
            Waiting::Requester(requester) => {
                self.answers.push((requester.destination, answer_to(&requester, *result)));
            }
            Waiting::Own { operation, .. } => match *result {
                ReplicaResult::Proposal(ProposalOutcome::Done(reply)) => {
                    self.ended.push((operation, Some(has_removed(reply))));
                }
                _ => self.ended.push((operation, None)),
            },
            Waiting::Comparison => {}
            Waiting::Client(_) | Waiting::Clients { .. } => match *result {
                ReplicaResult::Proposal(ProposalOutcome::Done(reply)) => self.reply_to_all(waiting, reply),
                ReplicaResult::Proposal(ProposalOutcome::Refused(reason)) => {
                    self.fail(waiting, Failure::Refused(reason.into()));
                }
                _ => self.fail(waiting, Failure::Unknown(Doubt::Untold)),
            },
        }
    }

    /// The slice of announced bytes that `value` is.
    fn shared(&self, value: &[u8]) -> Option<Bytes> {
        self.shareable.iter().find_map(|bytes| Shareable(Some(bytes)).slice(value))
    }

    /// Releases the shared bytes.
    pub(crate) fn forget_shareable(&mut self) {
        self.shareable.clear();
    }

    /// Whether `bytes` more bytes may wait for a node.
    #[inline]
    fn has_room(&self, node: usize, bytes: usize) -> bool {
        self.waiting_bytes[node] + self.staged[node].bytes() + bytes <= self.waiting_bytes_max
    }

    #[inline]
    fn stage_inquiry(&mut self, to: NodeNumber, request: &ReplicaRequest<'_>, may_wait: bool) {
        let (node, value) = (usize::from(to.0), request.task.value());
        if !self.has_room(node, value.len()) {
            return self.unsendable.push((to, request.operation));
        }
        if to == self.own && value.len() < LONG_VALUE_BYTES_MIN {
            return self.replica_requests.push(request);
        }
        if value.len() < LONG_VALUE_BYTES_MIN {
            let staged = &mut self.staged[node];
            let out = if may_wait { staged.patient(self.now) } else { staged.urgent() };
            return encode_replica_request(request, out);
        }
        let (value, mut frame) = (self.share_or_copy(value), Vec::new());
        let short = ReplicaRequest { task: request.task.with_value(&[]), ..*request };
        encode_replica_request(&short, &mut frame);
        self.stage_long(to, Long { operation: request.operation, frame, value });
    }

    fn stage_proposal(&mut self, to: NodeNumber, proposal: &Proposal<'_>) {
        let (node, value) = (usize::from(to.0), proposal.proposed.value());
        if !self.has_room(node, value.len()) {
            return self.unsendable.push((to, proposal.operation));
        }
        if value.len() < LONG_VALUE_BYTES_MIN {
            return encode_proposal(proposal, self.staged[node].urgent());
        }
        let (value, mut frame) = (self.share_or_copy(value), Vec::new());
        encode_proposal(&Proposal { proposed: proposal.proposed.with_value(&[]), ..*proposal }, &mut frame);
        self.stage_long(to, Long { operation: proposal.operation, frame, value });
    }

    fn stage_long(&mut self, to: NodeNumber, long: Long) {
        self.unsent.push((to, long.operation));
        self.staged[usize::from(to.0)].long.push(long);
    }

    /// Records which long messages a link has sent completely, and how many bytes are left.
    #[inline]
    pub(crate) fn note_sent(&mut self, node: NodeNumber, sent: &[OperationId], waiting_bytes: usize) {
        self.waiting_bytes[usize::from(node.0)] = waiting_bytes;
        if !sent.is_empty() {
            self.unsent.retain(|(to, operation)| *to != node || !sent.contains(operation));
        }
    }

    /// Forgets messages to and from a node.
    pub(crate) fn forget_node(&mut self, node: NodeNumber) {
        let number = usize::from(node.0);
        self.staged[number].clear();
        (self.waiting_bytes[number], self.coming[number]) = (0, None);
        self.unsent.retain(|(to, _)| *to != node);
    }

    /// The waiting requests.
    fn take_waiters(&mut self, waiting: Waiting) -> impl Iterator<Item = ReplyTo> + use<> {
        let (first, others) = match waiting {
            Waiting::Client(reply_to) => (Some(reply_to), Vec::new()),
            Waiting::Clients { place, .. } => {
                let (first, others) = self.combined.remove(place);
                (Some(first), others)
            }
            Waiting::Requester(_) | Waiting::Comparison | Waiting::Own { .. } => (None, Vec::new()),
        };
        first.into_iter().chain(others)
    }

    /// Replies to clients that their operation failed or has an unknown outcome.
    fn fail(&mut self, waiting: Waiting, failure: Failure) {
        for reply_to in self.take_waiters(waiting) {
            self.finish(reply_to, CommandError::Replicas(failure).into());
        }
    }

    /// Replies to the clients of a change.
    fn reply_to_all(&mut self, waiting: Waiting, reply: &[u8]) {
        let mut replies = replies(reply);
        for reply_to in self.take_waiters(waiting) {
            self.reply_to_change(reply_to, replies.next().unwrap_or(Err(Unknown)));
        }
    }

    /// Replies to the client of one update.
    fn reply_to_change(&mut self, reply_to: ReplyTo, decided: Result<ChangeReply<'_>, Unknown>) {
        let decided = decided.map_err(|_| CommandError::Unknown);
        match decided.and_then(|ChangeReply { version, reply }| Ok((version.unwrap_or_default(), reply?))) {
            Ok((_, Reply::NotMet { current })) if matches!(reply_to.dialect, Dialect::Native(_)) => {
                self.finish(reply_to, CommandError::ConditionFailed { current }.into());
            }
            Ok((version, reply)) => {
                let found = Some(matches!(reply, Reply::Value(_)));
                self.write_reply(reply_to, reply, version, None, found);
            }
            Err(error) => self.finish(reply_to, error.into()),
        }
    }

    /// Replies to a client with a value, or that its write was done.
    #[inline]
    fn reply(&mut self, reply_to: ReplyTo, done: &message::Reply<'_>) {
        let current = match *done {
            message::Reply::Value { version, expires_at, value } => {
                Some(Current { version, expires_at, value })
            }
            message::Reply::Written { version } => {
                return self.write_reply(reply_to, Reply::Done, version, None, None);
            }
            message::Reply::Removed { existed } => {
                return self.write_reply(reply_to, Reply::Removed(existed), Version::default(), None, None);
            }
            _ => None,
        };
        // A range of a missing key is empty in Redis, and absent in the native protocol.
        let is_absent = current.is_none() && matches!(reply_to.dialect, Dialect::Native(_));
        let read = reply_to.read.filter(|_| !is_absent).unwrap_or(Read::Value);
        if read.looks_at_all() {
            self.note_work(current.map_or(0, |current| current.value.len()));
        }
        let reply = read.evaluate(current, WallTime(self.wall_ms));
        let (version, expires_at) =
            current.map_or_else(Default::default, |current| (current.version, current.expires_at));
        self.write_reply(reply_to, reply, version, expires_at, Some(current.is_some()));
    }

    /// Replies to a client; `version` and expiry time are those of the key.
    #[inline]
    pub(crate) fn write_reply(
        &mut self,
        reply_to: ReplyTo,
        reply: Reply<'_>,
        version: Version,
        expires_at: Option<WallTime>,
        found: Option<bool>,
    ) {
        let start = self.bytes.len();
        let reply = match reply.detached() {
            Ok(reply) => KeptReply::Plain { reply, version },
            Err(value) if is_long(value) => {
                KeptReply::Value { version, expires_at, held: Some(self.share_or_copy(value)) }
            }
            Err(value) => {
                self.bytes.extend_from_slice(value);
                KeptReply::Value { version, expires_at, held: None }
            }
        };
        let (reply, short) = (Some(reply), start..self.bytes.len());
        self.finished.push(Finished { reply_to, reply, short, found, decided: self.now, answers: None });
    }

    /// Replies to a client with a value that borrows nothing.
    pub(crate) fn finish(&mut self, reply_to: ReplyTo, reply: KeptReply) {
        let (reply, decided) = (Some(reply), self.now);
        self.finished.push(Finished { reply_to, reply, short: 0..0, found: None, decided, answers: None });
    }

    /// Records the time that the local replica took for the operations since reply number `before`.
    pub(crate) fn note_local(&mut self, before: usize, local_ns: u64) {
        for finished in &mut self.finished[before..] {
            finished.reply_to.local_ns += local_ns;
            finished.decided = self.now;
        }
        while let Some(client) = self.served.pop() {
            self.for_each_part(client, |reply_to| reply_to.local_ns += local_ns);
        }
    }

    /// Visits the parts of clients' requests that wait for an operation.
    #[inline]
    pub(crate) fn for_each_part(&mut self, ClientTag(tag): ClientTag, mut visit: impl FnMut(&mut ReplyTo)) {
        match self.waiting.get_mut(tag as usize) {
            Some(Waiting::Client(reply_to)) => visit(reply_to),
            Some(Waiting::Clients { place, .. }) => {
                let (first, others) = &mut self.combined[*place];
                [first].into_iter().chain(others).for_each(visit);
            }
            _ => {}
        }
    }
}

impl Effects for Outbox {
    #[inline]
    fn emit(&mut self, effect: Effect<'_>) {
        let client = match effect {
            Effect::Send { to, request, may_wait } => {
                return self.stage_inquiry(to, &request, may_wait);
            }
            Effect::Propose { to, proposal } => return self.stage_proposal(to, &proposal),
            Effect::Respond { to, answer } => {
                return encode_answer(&answer, self.staged[usize::from(to.0)].patient(self.now));
            }
            Effect::Leave { client, acceptance } => {
                if let Some(Waiting::Requester(requester)) = self.waiting.get(client.0 as usize) {
                    let mut bytes = Vec::new();
                    encode_last_acceptance(requester.operation, &acceptance, &mut bytes);
                    self.answers.push((requester.destination, bytes));
                }
                return;
            }
            Effect::Forget { client } => {
                self.waiting.remove(client.0 as usize);
                return;
            }
            Effect::ChangeDone { client, .. } | Effect::Reply { client, .. } => client,
        };
        match (self.waiting.remove(client.0 as usize), &effect) {
            (Waiting::Client(to), Effect::Reply { outcome: Ok(reply), .. }) => self.reply(to, reply),
            (
                waiting @ (Waiting::Client(_) | Waiting::Clients { .. }),
                Effect::Reply { outcome: Err(failure), .. },
            ) => self.fail(waiting, *failure),
            (waiting @ (Waiting::Client(_) | Waiting::Clients { .. }), Effect::ChangeDone { reply, .. }) => {
                self.reply_to_all(waiting, reply);
            }
            (Waiting::Requester(requester), effect) => {
                let answer = effect.as_answer().map(|(_, result)| answer_to(&requester, result));
                self.answers.extend(answer.map(|answer| (requester.destination, answer)));
            }
            (Waiting::Own { operation, .. }, effect) => {
                let removed = match effect {
                    Effect::ChangeDone { reply, .. } => Some(has_removed(reply)),
                    Effect::Reply { outcome: Ok(_), .. } => Some(false),
                    _ => None,
                };
                self.ended.push((operation, removed));
            }
            (Waiting::Client(_) | Waiting::Clients { .. } | Waiting::Comparison, _) => {}
        }
    }

    fn announce_shareable(&mut self, bytes: &Bytes) {
        if self.shared(bytes).is_none() {
            self.shareable.push(bytes.clone());
        }
    }

    fn share_or_copy(&mut self, value: &[u8]) -> Bytes {
        self.shared(value).unwrap_or_else(|| Bytes::copy_from_slice(value))
    }

    fn extend(&mut self, client: ClientTag, remaining_ms: u16) {
        if let Some(Waiting::Requester(requester)) = self.waiting.get(client.0 as usize) {
            let answer =
                answer_to(requester, ReplicaResult::Proposal(ProposalOutcome::Extended { remaining_ms }));
            self.answers.push((requester.destination, answer));
        }
    }

    fn is_in_transfer(&self, node: NodeNumber, operation: OperationId) -> bool {
        self.unsent.contains(&(node, operation))
            || self.coming.get(usize::from(node.0)).is_some_and(|coming| *coming == Some(operation))
    }

    fn decide(&mut self, input: &ChangeInput<'_>, evaluated: &mut Evaluated) -> CellAction {
        self.note_work(
            input.current.map(|cell| cell.value()).filter(|it| is_long(it)).map_or(0, <[u8]>::len),
        );
        let share = |value: &[u8]| self.shared(value).unwrap_or_else(|| Bytes::copy_from_slice(value));
        decide(input, self.value_bytes_max, share, evaluated)
    }
}

/// Whether the reply to a change says that it has removed its key.
fn has_removed(reply: &[u8]) -> bool {
    matches!(replies(reply).next(), Some(Ok(ChangeReply { reply: Ok(Reply::Removed(true)), .. })))
}

/// Encodes an answer to `requester`.
fn answer_to(requester: &ProposalRequester, result: ReplicaResult<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_answer(&ReplicaResponse { operation: requester.operation, result }, &mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::peer::{Cell, Content, ReplicaTask};
    use crate::types::{Epoch, Version};

    #[test]
    fn a_link_takes_so_many_long_messages_and_knows_which_it_has_not_sent() {
        const BYTES: usize = 1 << 20;
        let (to, value) = (NodeNumber(1), Bytes::from(vec![b'v'; BYTES]));
        let mut outbox = Outbox::new(NodeNumber(0), 1);
        outbox.make_room(2);
        outbox.announce_shareable(&value);
        let operation = |slot: u32| OperationId::Operation { slot, round: 1 };
        let mut sent = 0;
        while outbox.unsendable.is_empty() {
            let content = Content::Value { value: &value, expires_at: None };
            let task = ReplicaTask::Write(Cell { version: Version::default(), content });
            let request = ReplicaRequest {
                operation: operation(sent),
                epoch: Epoch(1),
                remaining_ms: 1000,
                key: b"k",
                task,
                durable: false,
            };
            outbox.emit(Effect::Send { to, request, may_wait: true });
            sent += 1;
        }
        let last = sent - 1;
        assert_eq!(outbox.unsendable, [(to, operation(last))]);
        let waiting = &outbox.staged[1].long;
        assert_eq!(waiting.len(), OUTPUT_BYTES_MAX / BYTES - 1, "their frames take room too");
        assert!(waiting.iter().all(|long| long.value.as_ptr() == value.as_ptr()), "all share one buffer");
        assert!(
            outbox.is_in_transfer(to, operation(0)) && !outbox.is_in_transfer(NodeNumber(0), operation(0))
        );
        assert!(!outbox.is_in_transfer(to, operation(last)));
        outbox.note_sent(to, &[operation(0)], BYTES);
        assert!(!outbox.is_in_transfer(to, operation(0)) && outbox.is_in_transfer(to, operation(1)));
    }
}
