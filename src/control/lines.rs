//! The links of the control thread: its own to other nodes, and theirs to it.
//!
//! Invariant: a message to a node uses this node's link if it is up, otherwise the link that the other node has opened.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use mio::Token;

use crate::config::CONTROL_BYTES_MAX;
use crate::inbound_links::InboundLinks;
use annulus_cluster::link::{ReceivedMessage, Staged};
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_link::{Link, LinkError, LinkEvent, Wire};
use annulus_machine::sockets::{Event, Registry};
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::addresses::{NodeAddress, encode_address};
use annulus_protocol::codec::control::{decode_control, encode_control};
use annulus_protocol::codec::handshake::{Handshake, LinkRefusal, Purpose, encode_extended};
use annulus_protocol::message::control::ControlMessage;
use annulus_protocol::tls::Principal;
use annulus_shared::cluster::ClusterHandle;

/// The first token of links to other nodes; lower ones belong to inbound links.
const LINKS: usize = 1 << 32;

/// Where a message came from, and where the answer goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Source {
    Link(NodeNumber),
    InboundLink(usize),
}

/// All links.
pub(super) struct Lines {
    /// The number and peer address of this node.
    own: NodeAddress,
    /// The peer addresses of the others in the topology log.
    logged: BTreeMap<NodeNumber, SocketAddr>,
    links: BTreeMap<NodeNumber, Link>,
    pub(super) inbound_links: InboundLinks,
    /// Links that were established or broke, to be reported to membership.
    pub(super) changes: Vec<(NodeNumber, LinkEvent)>,
}

impl Lines {
    /// Returns the state of the node `own`, without links.
    pub(super) fn new(own: NodeAddress) -> Self {
        let inbound_links = InboundLinks::default();
        let changes = Vec::new();
        Self { own, logged: BTreeMap::new(), links: BTreeMap::new(), inbound_links, changes }
    }

    /// Opens links to these nodes, and closes those to others.
    pub(super) fn adopt(&mut self, addresses: &BTreeMap<NodeNumber, SocketAddr>) {
        let logged = std::mem::replace(&mut self.logged, addresses.clone());
        self.links.retain(|node, link| {
            let Some(&address) = addresses.get(node) else { return false };
            let is_there = link.is_up() && link.current_address() == address;
            // No attempt waits any longer for an address that the node has left.
            link.address = address;
            logged.get(node) == Some(&address) || is_there
        });
        for (&node, &address) in addresses {
            let token = Token(LINKS + usize::from(node.0));
            self.links.entry(node).or_insert_with(|| Link::new(address, token, false));
        }
        // The topology may have changed because a node is back.
        self.links.values_mut().for_each(Link::try_now);
    }

    /// The extension of a handshake: the known peer addresses, including this node's.
    pub(super) fn addresses(&self) -> Vec<u8> {
        let mut extension = Vec::new();
        let others = self.links.iter().map(|(&node, link)| (node, link.latest_address()));
        others.chain([self.own]).for_each(|address| encode_address(address, &mut extension));
        extension
    }

    /// Records a possible address of a node: it is tried too while the node is unreachable.
    pub(super) fn learn(&mut self, (node, address): NodeAddress) {
        if let Some(link) = self.links.get_mut(&node) {
            link.offer(address);
        }
    }

    /// Records an I/O event.
    pub(super) fn on_event(&mut self, token: usize, event: &Event) {
        if token < LINKS {
            return self.inbound_links.on_event(token, event);
        }
        let node = u16::try_from(token - LINKS).ok().map(NodeNumber);
        let link = node.and_then(|node| self.links.get_mut(&node));
        if let Some(link) = link {
            link.on_event(event);
        }
    }

    /// Whether a link has more to read than fits into a turn.
    pub(super) fn has_more(&self) -> bool {
        self.inbound_links.has_more() || self.links.values().any(Link::has_more)
    }

    /// Reads the messages of all links.
    pub(super) fn poll(
        &mut self,
        now: Timestamp,
        registry: &Registry,
        cluster: &ClusterHandle,
        messages: &mut Vec<(Source, ControlMessage)>,
    ) {
        self.inbound_links.poll(now, |slot, message| messages.push((Source::InboundLink(slot), message)));
        let own = Handshake { purpose: Purpose::Control, ..cluster.own };
        let down = self.links.values().any(|link| !link.is_up());
        let addresses = if down { self.addresses() } else { Vec::new() };
        let mut learnt = Vec::new();
        let limits = FrameLimits { frame_bytes_max: CONTROL_BYTES_MAX, ..FrameLimits::default() };
        for (&node, link) in &mut self.links {
            let expects = |theirs: &Handshake, principal: &Principal| match theirs.node == node {
                true => cluster.accept_control(theirs, principal),
                false => Err(LinkRefusal::Node),
            };
            let introduce = || encode_extended(&own, &addresses);
            let mut change = link.poll(now, registry, &cluster.identity, introduce, expects);
            learnt.extend(link.take_addresses());
            let understood = link.wire().map_or(Ok(()), |wire| {
                wire.messages(&limits, |ReceivedMessage { frame, .. }| {
                    messages.push((Source::Link(node), decode_control(frame)?));
                    Ok::<(), LinkError>(())
                })
            });
            if let Err(error) = understood {
                change = link.lose(now, &error);
            }
            self.changes.extend((change != LinkEvent::None).then_some((node, change)));
        }
        learnt.into_iter().for_each(|address| self.learn(address));
    }

    /// Lists the nodes without a link, with the addresses that are tried.
    pub(super) fn unreached(&self) -> String {
        let down = self.links.iter().filter(|(_, link)| !link.is_up());
        let down: Vec<String> =
            down.map(|(node, link)| format!("node {} at {}", node.0, link.current_address())).collect();
        if down.is_empty() {
            "the other nodes have not answered yet".into()
        } else {
            format!("cannot reach {}", down.join(", "))
        }
    }

    /// The link to a node.
    pub(super) fn link(&self, node: NodeNumber) -> Option<&Link> {
        self.links.get(&node)
    }

    /// All links with the numbers of their nodes.
    pub(super) fn links(&self) -> impl Iterator<Item = (NodeNumber, &Link)> {
        self.links.iter().map(|(&node, link)| (node, link))
    }

    /// Ends the pause before the next attempt: the node may be back.
    pub(super) fn try_now(&mut self, node: NodeNumber) {
        if let Some(link) = self.links.get_mut(&node) {
            link.try_now();
        }
    }

    /// Closes the link to a node, if it is up, because the process at its end is gone.
    pub(super) fn give_up(&mut self, node: NodeNumber, now: Timestamp) {
        if let Some(link) = self.links.get_mut(&node).filter(|link| link.is_up()) {
            self.changes.push((node, link.lose(now, &LinkError::Superseded)));
        }
    }

    /// Has the link to a node closed unless something arrives on it in time.
    pub(super) fn expect_answer(&mut self, node: NodeNumber, now: Timestamp) {
        if let Some(link) = self.links.get_mut(&node) {
            link.expect_answer(now);
        }
    }

    /// Whether a message can be sent to the node.
    pub(super) fn reaches(&mut self, node: NodeNumber) -> bool {
        self.links.get(&node).is_some_and(Link::is_up) || self.inbound_links.wire_of(node).is_some()
    }

    /// The node that has sent a message.
    pub(super) fn speaker(&self, source: Source) -> Option<NodeNumber> {
        match source {
            Source::Link(node) => Some(node),
            Source::InboundLink(slot) => self.inbound_links.node(slot),
        }
    }

    /// Who has proved to be there.
    pub(super) fn principal(&mut self, source: Source) -> Option<Principal> {
        self.wire(source).map(|wire| wire.principal())
    }

    fn wire(&mut self, source: Source) -> Option<&mut Wire> {
        match source {
            Source::Link(node) => self.links.get_mut(&node).and_then(Link::wire),
            Source::InboundLink(slot) => self.inbound_links.wire(slot),
        }
    }

    /// Sends a message to a node, on either link; returns `false` without a link.
    pub(super) fn send_to(&mut self, node: NodeNumber, message: &ControlMessage) -> bool {
        let wire = self.links.get_mut(&node).and_then(Link::wire);
        let Some(wire) = wire.or_else(|| self.inbound_links.wire_of(node)) else { return false };
        encode_control(message, wire.output());
        true
    }

    /// Answers on the link of a message.
    pub(super) fn send_message(&mut self, source: Source, message: &ControlMessage) {
        if let Some(wire) = self.wire(source) {
            encode_control(message, wire.output());
        }
    }

    /// Writes to the sockets, and closes links if their buffers exceed the limit. `thread` is the index of this thread
    /// in the account of buffers.
    pub(super) fn send(&mut self, now: Timestamp, cluster: &ClusterHandle, thread: usize) {
        let nothing = &mut Staged::default();
        for (&node, link) in &mut self.links {
            let change = link.send(nothing, now);
            self.changes.extend((change != LinkEvent::None).then_some((node, change)));
        }
        self.inbound_links.send();
        let account = &cluster.link_buffers;
        let own = self.links.values().map(Link::allocated_bytes).sum::<usize>();
        let exceeds = |inbound: usize| {
            account.report(thread, own + inbound);
            account.exceeds(thread)
        };
        if exceeds(self.inbound_links.allocated_bytes()) {
            self.inbound_links.cut(now, cluster, exceeds);
        }
    }
}
