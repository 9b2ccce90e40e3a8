//! The links of this worker to other nodes.
//!
//! Invariant: a link with an invalid message is closed. The caller is told of every link that was established or broke,
//! and informs everything that waits for the node.

use std::time::Duration;

use mio::Token;

use crate::clients::scans::ClusterScans;
use crate::coordinating::operations::Operations;
use crate::upkeep::anti_entropy::Rounds;
use crate::upkeep::recovery::{ReceivedPage, Recoveries};
use annulus_cluster::config::{QUIET_PAGE_BYTES, TOGETHER_MAX};
use annulus_cluster::coordinator::Effects;
use annulus_cluster::link::{ReceivedMessage, Staged};
use annulus_cluster::view::RoutingView;
use annulus_command::codec::OVERHEAD_BYTES_MAX;
use annulus_core::config::VALUE_BYTES_MAX_BOUND;
use annulus_core::space::PREFIX_BYTES;
use annulus_core::types::{KeyHash, NodeNumber, Timestamp, WallTime};
use annulus_link::{LINKS, Link, LinkError, LinkEvent};
use annulus_machine::clock::Clock;
use annulus_machine::sockets::Registry;
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::handshake::{Handshake, LinkRefusal, encode_handshake};
use annulus_protocol::codec::peer::{
    Heartbeat, PEER_OVERHEAD_BYTES_MAX, PeerMessage, decode_peer, summarized_operation,
};
use annulus_protocol::codec::range_copy::CopyStep;
use annulus_protocol::message::peer::{OperationId, Receipt, Relayed, ReplicaResponse};
use annulus_protocol::node::Limits;
use annulus_protocol::tls::Principal;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::cluster::published_view::PublishedView;
use annulus_store::{Changes, KeyChange, Shareable, Store};
use annulus_value::budget::Budget;

/// Links that were established or broke.
pub(crate) type LinkEvents = Vec<(NodeNumber, LinkEvent)>;

/// The limits of messages from other nodes.
pub(crate) fn frame_limits(limits: &Limits) -> FrameLimits {
    let bounded = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX);
    FrameLimits {
        key_bytes_max: bounded(PREFIX_BYTES + limits.key_bytes_max),
        // The cluster's `value-max` may change while messages are in transfer.
        value_bytes_max: bounded(VALUE_BYTES_MAX_BOUND),
        // A page may exceed its size by its last cell.
        frame_bytes_max: bounded(
            PREFIX_BYTES + limits.key_bytes_max + VALUE_BYTES_MAX_BOUND + QUIET_PAGE_BYTES,
        )
        .saturating_add(PEER_OVERHEAD_BYTES_MAX + OVERHEAD_BYTES_MAX as u32),
        batch_count_max: 0,
    }
}

/// The links of one worker, indexed by node number; `None` for this node and for removed ones.
#[derive(Default)]
pub(crate) struct Links(Vec<Option<Link>>);

/// The receivers of other nodes' messages.
pub(crate) struct Listeners<'l> {
    pub(crate) operations: &'l mut Operations,
    pub(crate) scans: &'l mut ClusterScans,
    pub(crate) recoveries: &'l mut Recoveries,
    pub(crate) rounds: &'l mut Rounds,
    pub(crate) cluster: &'l ClusterHandle,
    pub(crate) store: &'l Store,
    pub(crate) clock: Clock,
    pub(crate) wall: WallTime,
    /// The rest of the turn's budget for long values.
    pub(crate) budget: &'l mut Budget,
    /// Number of received pages.
    pub(crate) pages: usize,
    /// Answers to the streams for subscribers.
    pub(crate) receipts: &'l mut Vec<(NodeNumber, Receipt)>,
    pub(crate) reported: &'l mut Changes,
}

impl Listeners<'_> {
    /// Prefetches the local cells that are read when these messages are handled. They would not stay in the cache for
    /// the time of a round trip.
    #[inline]
    fn prefetch_reads(&self, messages: &[Option<ReceivedMessage<'_>>]) {
        let mut hashes = [KeyHash(0); TOGETHER_MAX];
        let mut count = 0;
        let operations = messages.iter().flatten().filter_map(|it| summarized_operation(it.frame));
        for hash in operations.filter_map(|it| self.operations.coordinator.reads_at_answer(it)) {
            hashes[count] = hash;
            count += 1;
        }
        hashes[..count].iter().for_each(|hash| self.store.prefetch_slot(*hash));
        self.store.prefetch_cells(hashes[..count].iter().copied());
    }

    fn handle_message(&mut self, node: NodeNumber, incoming: ReceivedMessage<'_>) -> Result<(), LinkError> {
        let ReceivedMessage { frame, long } = incoming;
        let Operations { coordinator, outbox, limits, .. } = self.operations;
        outbox.turn.heard = Some(node);
        long.iter().for_each(|long| outbox.announce_shareable(long));
        match decode_peer(frame, limits)? {
            PeerMessage::ReplicaResponse(answer) if matches!(answer.operation, OperationId::Keys { .. }) => {
                self.scans.refused(node, answer.operation);
            }
            PeerMessage::Listing(listing) => self.scans.handle_listing(node, &listing, self.store),
            message @ (PeerMessage::RangeDigests(_)
            | PeerMessage::RangeInventory(_)
            | PeerMessage::ReplicaResponse(ReplicaResponse {
                operation: OperationId::Page { .. },
                ..
            })) => {
                self.rounds.handle(node, &message, self.store);
            }
            message @ PeerMessage::RangeCopy(copy) if copy.head.step == CopyStep::Response => {
                self.rounds.handle(node, &message, self.store);
            }
            PeerMessage::ReplicaResponse(answer) => coordinator.answer(node, &answer, outbox),
            PeerMessage::Acknowledgement(many) => {
                many.answers().for_each(|answer| coordinator.answer(node, &answer, outbox));
            }
            PeerMessage::LastAcceptance(operation, acceptance) => {
                coordinator.accept_last(node, operation, &acceptance, outbox);
            }
            PeerMessage::Relayed(Relayed::Receipt(receipt)) => self.receipts.push((node, receipt)),
            PeerMessage::Relayed(Relayed::Changed { name, version }) => {
                self.reported.push(KeyChange { name, version, author: None });
            }
            PeerMessage::Relayed(Relayed::AllChanged) => self.reported.push_everything(),
            // This only shows that the node is alive.
            PeerMessage::Heartbeat(Heartbeat::Response) => {}
            PeerMessage::Heartbeat(Heartbeat::Goodbye) => {
                self.operations.record_goodbye(node);
                self.cluster.record_goodbye(node);
            }
            PeerMessage::Page(page) => {
                self.pages += 1;
                if let Some(recovering) = self.recoveries.as_mut() {
                    let page = ReceivedPage { from: node, page: &page, long: Shareable(long) };
                    recovering.take(self.clock, page, self.cluster, self.store, self.wall);
                }
            }
            // Requests travel on the links that the other node has opened.
            _ => return Err(LinkError::Misplaced),
        }
        Ok(())
    }
}

impl Links {
    /// The link to a node.
    pub(crate) fn get_mut(&mut self, node: NodeNumber) -> Option<&mut Link> {
        self.0.get_mut(usize::from(node.0)).and_then(Option::as_mut)
    }

    /// All links.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Link> {
        self.0.iter_mut().flatten()
    }

    /// Whether a link has more to read than fits into a turn.
    pub(crate) fn has_more(&self) -> bool {
        self.0.iter().flatten().any(Link::has_more)
    }

    /// The first node whose silence has changed: it has not answered for `longest`, or answers again.
    #[inline]
    pub(crate) fn changed_silence(
        &self,
        now: Timestamp,
        longest: Duration,
        view: &RoutingView,
    ) -> Option<(NodeNumber, bool)> {
        let links = self.0.iter().enumerate();
        let mut silences = links.map(|(number, link)| {
            let silent = link.as_ref().is_some_and(|link| link.is_silent_for(now, longest));
            (NodeNumber(number as u16), silent)
        });
        silences.find(|&(node, silent)| silent != view.is_silent(node))
    }

    /// The nodes whose links are up.
    pub(crate) fn up(&self) -> impl Iterator<Item = NodeNumber> {
        let links = self.0.iter().enumerate();
        let up = links.filter(|(_, link)| link.as_ref().is_some_and(Link::is_up));
        up.map(|(number, _)| NodeNumber(number as u16))
    }

    /// Opens links to the nodes of `cluster_view` that have none, and closes the others; returns the number of node
    /// numbers in use.
    pub(crate) fn adopt(
        &mut self,
        cluster_view: &PublishedView,
        own: NodeNumber,
        changes: &mut LinkEvents,
    ) -> usize {
        let numbers = cluster_view.addresses.keys().chain([&own]).map(|number| usize::from(number.0) + 1);
        let numbers = numbers.max().unwrap_or(0).max(self.0.len());
        self.0.resize_with(numbers, || None);
        for (number, link) in self.0.iter_mut().enumerate() {
            let node = NodeNumber(number as u16);
            let address = cluster_view.addresses.get(&node).copied();
            if link.as_ref().map(|link| link.address) != address {
                let lost = link.take().is_some_and(|link| link.is_up());
                *link = address.map(|address| Link::new(address, Token(LINKS + number), true));
                changes.extend(lost.then_some((node, LinkEvent::Lost)));
            }
        }
        // The topology may have changed because a node is back.
        self.iter_mut().for_each(Link::try_now);
        numbers
    }

    /// Reads and handles messages, and notes which nodes do not answer.
    pub(crate) fn poll(
        &mut self,
        now: Timestamp,
        registry: &Registry,
        listeners: &mut Listeners<'_>,
        changes: &mut LinkEvents,
    ) {
        for (number, link) in self.0.iter_mut().enumerate() {
            let node = NodeNumber(number as u16);
            let cluster = listeners.cluster;
            let Some(link) = link else { continue };
            let expects = |theirs: &Handshake, principal: &Principal| match theirs.node == node {
                true => cluster.accept(theirs, principal),
                false => Err(LinkRefusal::Node),
            };
            let introduce = || encode_handshake(&cluster.own).to_vec();
            let change = link.poll(now, registry, &cluster.identity, introduce, expects);
            let understood = match link.wire() {
                None => Ok(()),
                Some(wire) => {
                    let limits = listeners.operations.limits;
                    let understood = wire.messages_together(&limits, |messages, _| {
                        if messages.len() > 1 {
                            listeners.prefetch_reads(messages);
                        }
                        for (place, incoming) in messages.iter().flatten().enumerate() {
                            listeners.handle_message(node, *incoming)?;
                            // An answer may cause work on a long value. At least one is handled in any case.
                            if listeners.operations.outbox.turn.charge(listeners.budget) {
                                return Ok(place + 1);
                            }
                        }
                        Ok(messages.len())
                    });
                    listeners.operations.outbox.messages.coming[number] = wire.coming();
                    match listeners.operations.has_parted_from(node) {
                        true => Err(LinkError::Kernel(std::io::ErrorKind::ConnectionAborted.into())),
                        false => understood,
                    }
                }
            };
            changes.extend((change != LinkEvent::None).then_some((node, change)));
            if let Err(error) = understood {
                let change = link.lose(now, &error);
                changes.extend((change != LinkEvent::None).then_some((node, change)));
            }
        }
        let longest = listeners.operations.coordinator.unanswered_max();
        while let Some((node, silent)) = self.changed_silence(now, longest, &listeners.operations.view) {
            listeners.operations.record_silence(node, silent, listeners.cluster);
        }
    }

    /// Sends staged messages; if `all`, also those that may still be delayed.
    pub(crate) fn send(
        &mut self,
        now: Timestamp,
        all: bool,
        operations: &mut Operations,
        changes: &mut LinkEvents,
    ) {
        let outbox = &mut operations.outbox;
        let nothing = &mut Staged::default();
        for (number, link) in self.0.iter_mut().enumerate() {
            let (node, Some(link)) = (NodeNumber(number as u16), link) else { continue };
            let staged = &mut outbox.messages.staged[number];
            let waits = !all && staged.waits_until().is_some_and(|until| now < until);
            let change = link.send(if waits { nothing } else { staged }, now);
            match link.wire() {
                Some(wire) => {
                    let sent = std::mem::take(&mut wire.outgoing().finished);
                    outbox.messages.record_sent(node, &sent, wire.waiting_bytes());
                }
                None => outbox.messages.forget_node(node),
            }
            changes.extend((change != LinkEvent::None).then_some((node, change)));
        }
    }

    /// Bytes of memory in their buffers, including values that wait to be sent. A value that waits on several links
    /// counts for each.
    #[inline]
    pub(crate) fn allocated_bytes(&self) -> usize {
        self.0.iter().flatten().map(Link::allocated_bytes).sum()
    }

    /// Bytes that [`allocated_bytes`](Self::allocated_bytes) counts more than once.
    #[cold]
    pub(crate) fn repeated_bytes(&mut self) -> usize {
        let wires = self.iter_mut().filter_map(Link::wire);
        let values = wires.flat_map(|wire| wire.outgoing().values());
        let mut values: Vec<_> = values.map(|value| (value.as_ptr().addr(), value.len())).collect();
        values.sort_unstable();
        let repeated = values.windows(2).filter(|pair| pair[0] == pair[1]);
        repeated.map(|pair| pair[0].1).sum()
    }

    /// Drops the last long message to a node, unless a part of it was sent.
    pub(crate) fn drop_last(&mut self, node: NodeNumber) -> Option<OperationId> {
        self.get_mut(node).and_then(Link::wire).and_then(|wire| wire.outgoing().drop_last())
    }

    /// The node whose link takes most memory, and how much.
    pub(crate) fn greatest(&self) -> Option<(NodeNumber, usize)> {
        let links = self.0.iter().enumerate();
        let links = links.filter_map(|(number, link)| Some((NodeNumber(number as u16), link.as_ref()?)));
        links.map(|(node, link)| (node, link.allocated_bytes())).max_by_key(|(_, bytes)| *bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_cluster::link::Long;
    use annulus_machine::sockets::TcpStream;
    use bytes::Bytes;

    #[test]
    fn values_that_wait_to_be_sent_are_held_and_one_that_waits_twice_is_known() {
        const BYTES: usize = 1 << 20;
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let connected = || TcpStream::from_std(std::net::TcpStream::connect(address).unwrap());
        let mut links = Links((0..2).map(|_| Some(Link::over(connected()))).collect());
        let before = links.allocated_bytes();
        let value = Bytes::from(vec![0; BYTES]);
        let operation = OperationId::Operation { slot: 1, round: 1 };
        for link in links.iter_mut() {
            let long = Long { operation, frame: vec![0; 20], value: value.clone() };
            link.wire().unwrap().outgoing().push(long);
        }
        assert!(links.allocated_bytes() - before >= 2 * BYTES);
        assert_eq!(links.repeated_bytes(), BYTES);
        assert_eq!(links.drop_last(NodeNumber(0)), Some(operation));
        assert_eq!(links.drop_last(NodeNumber(0)), None);
        assert!((BYTES..BYTES + 1000).contains(&(links.allocated_bytes() - before)));
        assert_eq!((links.repeated_bytes(), links.greatest().unwrap().0), (0, NodeNumber(1)));
    }
}
