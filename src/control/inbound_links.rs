//! Control links that other nodes have opened to this one.
//!
//! Invariant: each link has completed its handshake before it gets here. A link with an invalid message is closed.

use std::cmp::Reverse;
use std::time::Duration;

use mio::{Interest, Token};
use slab::Slab;

use crate::config::CONTROL_BYTES_MAX;
use annulus_cluster::link::ReceivedMessage;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_link::{LinkError, Wire};
use annulus_machine::sockets::{Event, Registry};
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::addresses::encode_layout;
use annulus_protocol::codec::control::decode_control;
use annulus_protocol::codec::handshake::{Handshake, Purpose};
use annulus_protocol::message::control::ControlMessage;
use annulus_reactor::net::limited_log::LimitedLog;
use annulus_reactor::net::stream::Stream;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::cluster::events::ClusterEvent;

/// Maximum number of control links from other nodes.
const INBOUND_MAX: usize = 1024;

/// How many of those may belong to joining processes.
const JOINERS_MAX: usize = 64;

/// Maximum duration of a joining process's link.
const JOINER_TIME_MAX: Duration = Duration::from_secs(10);

/// Maximum length of a frame from a joining process, in bytes.
const JOINER_FRAME_BYTES_MAX: u32 = 4 << 10;

/// The token of the inbound link in slot 0.
const FIRST: usize = 1;

struct InboundLink {
    wire: Wire,
    /// The node at the other end; `None` for a process that wants to join.
    node: Option<NodeNumber>,
    since: Timestamp,
    /// When a message last arrived.
    received_at: Timestamp,
}

/// All inbound control links.
#[derive(Default)]
pub(super) struct InboundLinks {
    inbound_links: Slab<InboundLink>,
    limited_log: LimitedLog,
}

/// How log lines call the process at the other end.
fn peer_label(node: Option<NodeNumber>) -> String {
    match node {
        Some(node) => format!("a process that claims to be node {}", node.0),
        None => "a joining process".to_owned(),
    }
}

impl InboundLinks {
    /// Answers a handshake, and keeps the link if it is accepted; returns whether it belongs to a node.
    pub(super) fn welcome(
        &mut self,
        now: Timestamp,
        cluster: &ClusterHandle,
        registry: &Registry,
        mut stream: Stream,
        theirs: &Handshake,
        addresses: &[u8],
    ) -> bool {
        let judged = cluster.accept_control(theirs, &stream.principal());
        let node = (theirs.purpose == Purpose::Control).then_some(theirs.node);
        let joiners =
            || self.inbound_links.iter().filter(|(_, inbound_link)| inbound_link.node.is_none()).count();
        if node.is_none() && joiners() >= JOINERS_MAX {
            self.close_silent(now, true, JOINERS_MAX);
        }
        if self.inbound_links.len() >= INBOUND_MAX {
            self.close_silent(now, false, INBOUND_MAX);
        }
        let entry = self.inbound_links.vacant_entry();
        let interest = Interest::READABLE | Interest::WRITABLE;
        if entry.key() >= INBOUND_MAX {
            self.limited_log.log(
                now,
                &peer_label(None),
                stream.socket().peer_addr().ok(),
                &LinkError::TooMany(INBOUND_MAX),
            );
            return false;
        }
        if let Err(error) = registry.register(stream.socket(), Token(FIRST + entry.key()), interest) {
            self.limited_log.log(now, &peer_label(None), stream.socket().peer_addr().ok(), &error);
            return false;
        }
        let mut wire = Wire::new(stream);
        // Only nodes get the addresses of the others.
        let extension = match judged {
            Ok(()) if node.is_some() => addresses,
            Ok(()) => encode_layout(cluster.snapshot().topology.layout()),
            Err(_) => &[],
        };
        let sent = cluster.answer_caller(&mut wire, judged.err(), extension);
        if let Err(refusal) = judged {
            // A node calls itself if its own address is among those of `--join`.
            if theirs.process_id != cluster.own.process_id {
                self.limited_log.log(now, &peer_label(Some(theirs.node)), wire.peer(), &refusal);
            }
            return false;
        }
        if sent.is_ok() {
            entry.insert(InboundLink { wire, node, since: now, received_at: now });
        }
        node.is_some()
    }

    /// Closes the link that has been silent for longest, among those of joining processes if `joins`. Active ones send
    /// several messages per second.
    #[cold]
    fn close_silent(&mut self, now: Timestamp, joins: bool, limit: usize) {
        let links =
            self.inbound_links.iter().filter(|(_, inbound_link)| !joins || inbound_link.node.is_none());
        if let Some((slot, _)) = links.min_by_key(|(_, inbound_link)| inbound_link.received_at) {
            let InboundLink { node, wire, .. } = self.inbound_links.remove(slot);
            self.limited_log.log(now, &peer_label(node), wire.peer(), &LinkError::TooMany(limit));
        }
    }

    pub(super) fn on_event(&mut self, token: usize, event: &Event) {
        if let Some(inbound_link) = self.inbound_links.get_mut(token - FIRST) {
            inbound_link.wire.on_event(event);
        }
    }

    pub(super) fn has_more(&self) -> bool {
        self.inbound_links.iter().any(|(_, inbound_link)| inbound_link.wire.has_more())
    }

    /// Reads the messages of all links.
    pub(super) fn poll(&mut self, now: Timestamp, mut receive: impl FnMut(usize, ControlMessage)) {
        let of_nodes = FrameLimits { frame_bytes_max: CONTROL_BYTES_MAX, ..FrameLimits::default() };
        let of_joiners = FrameLimits { frame_bytes_max: JOINER_FRAME_BYTES_MAX, ..FrameLimits::default() };
        let limited_log = &mut self.limited_log;
        self.inbound_links.retain(|slot, inbound_link| {
            let received = inbound_link.wire.receive();
            let limits = if inbound_link.node.is_some() { &of_nodes } else { &of_joiners };
            let understood = inbound_link.wire.messages(limits, |ReceivedMessage { frame, .. }| {
                receive(slot, decode_control(frame)?);
                inbound_link.received_at = now;
                Ok::<(), LinkError>(())
            });
            let is_late = inbound_link.node.is_none() && now > inbound_link.since.after(JOINER_TIME_MAX);
            let why = match understood.and(received.map_err(LinkError::from)) {
                Err(error) => error,
                Ok(_) if inbound_link.wire.is_late(now) => LinkError::Slow,
                Ok(_) if is_late => LinkError::NotJoining,
                Ok(_) => return true,
            };
            if !why.is_goodbye() {
                limited_log.log(now, &peer_label(inbound_link.node), inbound_link.wire.peer(), &why);
            }
            false
        });
    }

    /// Closes the link of a joining process that has sent an invalid message.
    pub(super) fn dismiss(&mut self, now: Timestamp, slot: usize) {
        if let Some(inbound_link) = self.inbound_links.try_remove(slot) {
            let peer = inbound_link.wire.peer();
            self.limited_log.log(now, &peer_label(None), peer, &LinkError::NotANode);
        }
    }

    pub(super) fn wire(&mut self, slot: usize) -> Option<&mut Wire> {
        self.inbound_links.get_mut(slot).map(|inbound_link| &mut inbound_link.wire)
    }

    /// The node at the other end of a link; `None` for a process that wants to join.
    pub(super) fn node(&self, slot: usize) -> Option<NodeNumber> {
        self.inbound_links.get(slot).and_then(|inbound_link| inbound_link.node)
    }

    /// The link from this node; the newest one if there are several.
    pub(super) fn wire_of(&mut self, node: NodeNumber) -> Option<&mut Wire> {
        let found = self.inbound_links.iter_mut().filter(|(_, inbound_link)| inbound_link.node == Some(node));
        found
            .max_by_key(|(_, inbound_link)| inbound_link.since)
            .map(|(_, inbound_link)| &mut inbound_link.wire)
    }

    /// Bytes of memory in the buffers of all links.
    pub(super) fn allocated_bytes(&self) -> usize {
        self.inbound_links.iter().map(|(_, inbound_link)| inbound_link.wire.allocated_bytes()).sum()
    }

    /// Closes links while `exceeds` returns `true` for the memory of the others: the largest first, of equal ones the
    /// oldest.
    #[cold]
    pub(super) fn cut(&mut self, now: Timestamp, cluster: &ClusterHandle, exceeds: impl Fn(usize) -> bool) {
        self.inbound_links.iter_mut().for_each(|(_, inbound_link)| inbound_link.wire.give_back());
        while exceeds(self.allocated_bytes()) {
            let held = |inbound_link: &InboundLink| inbound_link.wire.allocated_bytes();
            let greatest = self
                .inbound_links
                .iter()
                .max_by_key(|(_, inbound_link)| (held(inbound_link), Reverse(inbound_link.since)));
            let Some((slot, _)) = greatest else { return };
            let inbound_link = self.inbound_links.remove(slot);
            let why =
                LinkError::Greatest { held: held(&inbound_link), limit: cluster.link_buffers.bytes_max() };
            self.limited_log.log(now, &peer_label(inbound_link.node), inbound_link.wire.peer(), &why);
            cluster.events.record(ClusterEvent::LinkCut);
        }
    }

    pub(super) fn send(&mut self) {
        self.inbound_links.retain(|_, inbound_link| inbound_link.wire.flush().is_ok());
    }
}
