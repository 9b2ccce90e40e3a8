//! The messages of a worker's coordinator to nodes, until the turn sends them.
//!
//! Invariant: the bytes that wait for a node are bounded; a message beyond that is listed as unsendable. A long value
//! is shared, and is staged apart from the short messages so that they can overtake it. A collection may be longer than
//! that bound, so one huge value for each node does not count.

use crate::coordinating::replica_requests::ReplicaRequests;
use crate::coordinating::turn::Turn;
use annulus_cluster::link::{Long, Staged};
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::codec::peer::{encode_proposal, encode_replica_request};
use annulus_protocol::message::peer::{OperationId, Proposal, ReplicaRequest, ReplicaTask};

/// Pending output of a link above which further requests for it are refused, in addition to [`OUTPUT_VALUES_MAX`]
/// values of the maximum length.
const OUTPUT_BYTES_MAX: usize = 64 << 20;

/// See [`OUTPUT_BYTES_MAX`].
const OUTPUT_VALUES_MAX: usize = 16;

/// Messages that were not sent yet.
#[derive(Default)]
pub(crate) struct Messages {
    /// Encoded messages by node number. For the local node, these are proposals and messages with long values.
    pub(crate) staged: Vec<Staged>,
    /// Number of the local node.
    own: u16,
    /// Requests to the local replica.
    pub(crate) replica_requests: ReplicaRequests,
    /// Unsent bytes on each link, in addition to the staged messages.
    pub(crate) waiting_bytes: Vec<usize>,
    /// Maximum number of unsent bytes on a link.
    waiting_bytes_max: usize,
    /// Long messages that were not sent completely.
    pub(crate) unsent: Vec<(NodeNumber, OperationId)>,
    /// The last value for each node that took more than half of the bound: its operation and its bytes.
    huge: Vec<Option<(OperationId, usize)>>,
    /// The operation of the long message that is being received from each node.
    pub(crate) coming: Vec<Option<OperationId>>,
    /// Messages that were refused because too many bytes wait for the node.
    pub(crate) unsendable: Vec<(NodeNumber, OperationId)>,
}

impl Messages {
    pub(super) fn new(NodeNumber(own): NodeNumber, value_bytes_max: usize) -> Self {
        let mut messages = Self { own, ..Self::default() };
        messages.set_value_bytes_max(value_bytes_max);
        messages.make_room(usize::from(own) + 1);
        messages
    }

    pub(super) fn set_value_bytes_max(&mut self, value_bytes_max: usize) {
        self.waiting_bytes_max = OUTPUT_BYTES_MAX + OUTPUT_VALUES_MAX * value_bytes_max;
    }

    /// Whether a message is to be sent now.
    pub(super) fn has_more(&self) -> bool {
        !self.replica_requests.is_empty()
            || self.staged.iter().any(|staged| !staged.is_empty() && staged.waits_until().is_none())
    }

    pub(super) fn is_in_transfer(&self, node: NodeNumber, operation: OperationId) -> bool {
        self.unsent.contains(&(node, operation))
            || self.coming.get(usize::from(node.0)).is_some_and(|coming| *coming == Some(operation))
    }

    /// Makes room for messages to nodes with numbers below `nodes`.
    pub(crate) fn make_room(&mut self, nodes: usize) {
        if self.staged.len() < nodes {
            self.staged.resize_with(nodes, Staged::default);
            self.waiting_bytes.resize(nodes, 0);
            self.coming.resize(nodes, None);
            self.huge.resize(nodes, None);
        }
    }

    /// End of the earliest delay of a staged message.
    pub(crate) fn next_timeout(&self) -> Option<Timestamp> {
        self.staged.iter().filter_map(Staged::waits_until).min()
    }

    /// Whether there are requests or proposals for the local node.
    #[inline]
    pub(crate) fn asks_here(&self) -> bool {
        !self.replica_requests.is_empty() || !self.staged[usize::from(self.own)].is_empty()
    }

    /// Whether `bytes` more bytes may wait for a node.
    #[inline]
    fn has_room(&self, to: NodeNumber, bytes: usize) -> bool {
        let total = self.waiting_bytes[usize::from(to.0)] + self.staged[usize::from(to.0)].bytes() + bytes;
        let uncounted = || self.huge_bytes(to).or(self.is_huge(bytes).then_some(bytes)).unwrap_or(0);
        total <= self.waiting_bytes_max || total <= self.waiting_bytes_max + uncounted()
    }

    const fn is_huge(&self, bytes: usize) -> bool {
        bytes > self.waiting_bytes_max / 2
    }

    /// Bytes of the huge value that waits for a node.
    #[cold]
    fn huge_bytes(&self, to: NodeNumber) -> Option<usize> {
        let (operation, bytes) = self.huge[usize::from(to.0)]?;
        self.unsent.contains(&(to, operation)).then_some(bytes)
    }

    #[inline]
    pub(super) fn stage_request(
        &mut self,
        to: NodeNumber,
        request: &ReplicaRequest<'_>,
        may_wait: bool,
        turn: &Turn,
    ) {
        let node = usize::from(to.0);
        let value = request.task.value();
        if !self.has_room(to, value.len()) {
            return self.unsendable.push((to, request.operation));
        }
        // Patches keep their order: the local replica would lack the base of one that has overtaken another.
        let is_patch =
            || matches!(request.task, ReplicaTask::Patch { .. } | ReplicaTask::CatchUp { base: Some(_), .. });
        if to.0 == self.own && (value.len() < LONG_VALUE_BYTES_MIN || is_patch()) {
            return self.replica_requests.push(request);
        }
        if value.len() < LONG_VALUE_BYTES_MIN {
            let staged = &mut self.staged[node];
            let out = if may_wait { staged.patient(turn.now) } else { staged.urgent() };
            return encode_replica_request(request, out);
        }
        let value = turn.share(value);
        let mut frame = Vec::new();
        let short = ReplicaRequest { task: request.task.with_value(&[]), ..*request };
        encode_replica_request(&short, &mut frame);
        self.stage_long(to, Long { operation: request.operation, frame, value });
    }

    pub(super) fn stage_proposal(&mut self, to: NodeNumber, proposal: &Proposal<'_>, turn: &Turn) {
        let node = usize::from(to.0);
        let value = proposal.proposed.value();
        if !self.has_room(to, value.len()) {
            return self.unsendable.push((to, proposal.operation));
        }
        if value.len() < LONG_VALUE_BYTES_MIN {
            return encode_proposal(proposal, self.staged[node].urgent());
        }
        let value = turn.share(value);
        let mut frame = Vec::new();
        encode_proposal(&Proposal { proposed: proposal.proposed.with_value(&[]), ..*proposal }, &mut frame);
        self.stage_long(to, Long { operation: proposal.operation, frame, value });
    }

    fn stage_long(&mut self, to: NodeNumber, long: Long) {
        if self.is_huge(long.value.len()) && self.huge_bytes(to).is_none() {
            self.huge[usize::from(to.0)] = Some((long.operation, long.value.len()));
        }
        self.unsent.push((to, long.operation));
        self.staged[usize::from(to.0)].long.push(long);
    }

    /// Records which long messages a link has sent completely, and how many bytes are left.
    #[inline]
    pub(crate) fn record_sent(&mut self, node: NodeNumber, sent: &[OperationId], waiting_bytes: usize) {
        self.waiting_bytes[usize::from(node.0)] = waiting_bytes;
        if !sent.is_empty() {
            self.unsent.retain(|(to, operation)| *to != node || !sent.contains(operation));
        }
    }

    /// Forgets messages to and from a node.
    pub(crate) fn forget_node(&mut self, node: NodeNumber) {
        let number = usize::from(node.0);
        self.staged[number].clear();
        self.waiting_bytes[number] = 0;
        self.coming[number] = None;
        self.unsent.retain(|(to, _)| *to != node);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use annulus_core::types::Version;
    use annulus_protocol::message::peer::{Cell, Content};

    #[test]
    fn one_value_beyond_the_bound_may_wait_beside_short_messages() {
        let to = NodeNumber(1);
        let value = Bytes::from(vec![0; OUTPUT_BYTES_MAX + (1 << 20)]);
        let mut messages = Messages::new(NodeNumber(0), 1);
        let mut turn = Turn::default();
        messages.make_room(2);
        turn.announce_shareable(&value);
        let operation = |slot: u32| OperationId::Proposal { slot, round: 1 };
        let cell = Cell { version: Version::default(), content: Content::string(&value, None) };
        let huge = ReplicaTask::CatchUp { base: None, cell };
        for (slot, task) in (0..).zip([huge, ReplicaTask::Read, huge]) {
            messages.stage_request(to, &ReplicaRequest::example(operation(slot), task), false, &turn);
        }
        assert_eq!(messages.unsendable, [(to, operation(2))]);
    }

    #[test]
    fn a_link_takes_so_many_long_messages_and_knows_which_it_has_not_sent() {
        const BYTES: usize = 1 << 20;
        let to = NodeNumber(1);
        let value = Bytes::from(vec![b'v'; BYTES]);
        let mut messages = Messages::new(NodeNumber(0), 1);
        let mut turn = Turn::default();
        messages.make_room(2);
        turn.announce_shareable(&value);
        let operation = |slot: u32| OperationId::Operation { slot, round: 1 };
        let mut sent = 0;
        while messages.unsendable.is_empty() {
            let content = Content::string(&value, None);
            let task = ReplicaTask::Write(Cell { version: Version::default(), content });
            let request = ReplicaRequest::example(operation(sent), task);
            messages.stage_request(to, &request, true, &turn);
            sent += 1;
        }
        let last = sent - 1;
        assert_eq!(messages.unsendable, [(to, operation(last))]);
        let waiting = &messages.staged[1].long;
        assert_eq!(waiting.len(), OUTPUT_BYTES_MAX / BYTES - 1, "their frames take room too");
        assert!(waiting.iter().all(|long| long.value.as_ptr() == value.as_ptr()), "all share one buffer");
        assert!(
            messages.is_in_transfer(to, operation(0))
                && !messages.is_in_transfer(NodeNumber(0), operation(0))
        );
        assert!(!messages.is_in_transfer(to, operation(last)));
        messages.record_sent(to, &[operation(0)], BYTES);
        assert!(!messages.is_in_transfer(to, operation(0)) && messages.is_in_transfer(to, operation(1)));
    }
}
