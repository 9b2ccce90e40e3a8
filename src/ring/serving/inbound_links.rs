//! The links that other nodes have opened to this worker.
//!
//! Invariant: the number of links is bounded, and a link that has completed its handshake is never closed because of
//! this bound. Refused links are logged with the reason. Each link is charged for its buffers. [`InboundLink`] serves
//! the requests.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io;

use mio::{Interest, Token};
use slab::Slab;

use crate::operation::waiting::Destination;
use crate::serving::inbound_link::{Host, InboundLink, ReplicaRequests, Said, Welcome};
use crate::serving::pages::{WantedPage, WantedPages};
use annulus_cluster::forwarding::OwnedProposal;
use annulus_cluster::link::Long;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_link::config::INBOUND_MAX;
use annulus_link::{INBOUND, LinkError, PEER_LISTENER};
use annulus_machine::process::spares_files;
use annulus_machine::sockets::{Event, Registry, TcpListener};
use annulus_protocol::codec::handshake::LinkRefusal;
use annulus_protocol::codec::peer::{Heartbeat, encode_heartbeat};
use annulus_protocol::message::peer::ReplicaResponse;
use annulus_reactor::net::handshakes::HandshakeBudget;
use annulus_reactor::net::limited_log::LimitedLog;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::cluster::callers::{PEER, detach};
use annulus_store::Journal;

/// An inbound link that carries a stream.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Carrier {
    pub(crate) serial: u64,
    pub(crate) slot: usize,
    pub(crate) node: NodeNumber,
}

/// The inbound links of one worker.
pub(crate) struct InboundLinks {
    listener: TcpListener,
    /// Whether the kernel may have links to accept.
    accepting: bool,
    has_said_goodbye: bool,
    inbound_links: Slab<InboundLink>,
    /// Bytes charged for all of them.
    allocated_bytes: usize,
    /// Number of links that were ever accepted.
    seen: u64,
    /// Links with work.
    queued: Vec<usize>,
    /// Links with new answers to send.
    reported: Vec<usize>,
    /// Links with answers that wait until changes are saved.
    unsaved: Vec<usize>,
    limited_log: LimitedLog,
    /// Counters of their requests.
    pub(crate) replica_requests: ReplicaRequests,
    /// Whether a link has ended since the streams for subscribers last asked.
    pub(crate) has_closed_any: bool,
}

/// Messages of inbound links for other parts of the worker.
#[derive(Default)]
pub(crate) struct InboundMessages {
    /// Proposals, with the destinations of their outcomes.
    pub(crate) proposals: VecDeque<(Destination, OwnedProposal)>,
    /// Answers of other nodes' replicas to last acceptances.
    pub(crate) answers: Vec<(NodeNumber, ReplicaResponse<'static>)>,
    /// Nodes that have just connected.
    pub(crate) newcomers: Vec<NodeNumber>,
    /// Requests for pages.
    pub(crate) wanted_pages: WantedPages,
    /// Frames of the streams for subscribers.
    pub(crate) relayed: Vec<(Carrier, Vec<u8>)>,
}

impl InboundLinks {
    pub(crate) fn new(listener: TcpListener) -> Self {
        Self {
            listener,
            accepting: false,
            has_said_goodbye: false,
            inbound_links: Slab::new(),
            allocated_bytes: 0,
            seen: 0,
            queued: Vec::new(),
            reported: Vec::new(),
            unsaved: Vec::new(),
            limited_log: LimitedLog::default(),
            replica_requests: ReplicaRequests::default(),
            has_closed_any: false,
        }
    }

    /// Starts to listen.
    ///
    /// # Errors
    /// An I/O error.
    pub(crate) fn register(&mut self, registry: &Registry) -> io::Result<()> {
        registry.register(&mut self.listener, PEER_LISTENER, Interest::READABLE)
    }

    pub(crate) fn record_listener(&mut self) {
        self.accepting = true;
    }

    /// Records an I/O event of the link in a slot.
    pub(crate) fn on_event(&mut self, slot: usize, event: &Event) {
        let Some(inbound_link) = self.inbound_links.get_mut(slot) else { return };
        inbound_link.on_event(event);
        if !inbound_link.queued {
            inbound_link.queued = true;
            self.queued.push(slot);
        }
    }

    /// Whether there is more to do than fits into a turn.
    pub(crate) fn has_more(&self) -> bool {
        self.accepting || !self.queued.is_empty()
    }

    pub(crate) fn accept(&mut self, now: Timestamp, registry: &Registry, cluster: &ClusterHandle) {
        self.accepting &= !self.has_said_goodbye;
        while self.accepting {
            let Ok((socket, peer)) = self.listener.accept() else {
                // After a failure, the next event starts another attempt.
                self.accepting = false;
                return;
            };
            let has_descriptor = spares_files(&socket);
            if self.inbound_links.len() >= INBOUND_MAX || !has_descriptor {
                match has_descriptor {
                    true => self.limited_log.log(now, PEER, Some(peer), &LinkError::TooMany(INBOUND_MAX)),
                    false => {
                        self.limited_log.log(now, PEER, Some(peer), &"the limit of open files is too low");
                    }
                }
                // The oldest link without a handshake is closed, so that silent connections do not block nodes.
                let silent =
                    self.inbound_links.iter().filter(|(_, inbound_link)| inbound_link.node().is_none());
                let Some((oldest, _)) = silent.min_by_key(|(_, inbound_link)| inbound_link.since()) else {
                    continue;
                };
                self.remove(oldest);
                if !has_descriptor {
                    // A node connects again, and then gets the descriptor that has become free.
                    continue;
                }
            }
            let entry = self.inbound_links.vacant_entry();
            match cluster.open_caller(socket, registry, Token(INBOUND + entry.key())) {
                Ok(wire) => {
                    self.seen += 1;
                    entry.insert(InboundLink::new(wire, now, self.seen));
                }
                Err(error) => self.limited_log.log(now, PEER, Some(peer), &error),
            }
        }
    }

    /// Serves the links with work.
    pub(crate) fn poll(
        &mut self,
        now: Timestamp,
        host: &Host<'_>,
        registry: &Registry,
        received: &mut InboundMessages,
    ) {
        let mut queued = std::mem::take(&mut self.queued);
        let mut handshakes = HandshakeBudget::for_nodes();
        for slot in queued.drain(..) {
            let Some(inbound_link) = self.inbound_links.get_mut(slot) else { continue };
            if inbound_link.has_handshake_step() && !handshakes.admits_step() {
                self.queued.push(slot);
                continue;
            }
            inbound_link.queued = false;
            let before = inbound_link.node();
            let serial = inbound_link.serial;
            let mut said = Said::default();
            let polled = inbound_link.poll(host, &mut said, &mut self.replica_requests);
            received.newcomers.extend(inbound_link.node().filter(|_| before.is_none()));
            if inbound_link.has_unsaved() && !self.unsaved.contains(&slot) {
                self.unsaved.push(slot);
            }
            if !said.proposals.is_empty() && !self.reported.contains(&slot) {
                self.reported.push(slot);
            }
            if let Some(node) = inbound_link.node() {
                let destination = Destination::InboundLink { node, slot, serial };
                received.proposals.extend(said.proposals.into_iter().map(|proposal| (destination, proposal)));
                if let Some((fetch, held, busy)) = said.fetch {
                    received.wanted_pages.add(node, WantedPage { slot, serial, fetch, held, busy });
                }
                received.answers.extend(said.answers.into_iter().map(|answer| (node, answer)));
                if !said.relayed.is_empty() {
                    received.relayed.push((Carrier { serial, slot, node }, said.relayed));
                }
            }
            inbound_link.charge(&mut self.allocated_bytes);
            match polled {
                Ok(Welcome::Stays) if inbound_link.has_more() => {
                    inbound_link.queued = true;
                    self.queued.push(slot);
                }
                Ok(Welcome::Stays) => {}
                Ok(Welcome::ForControl(theirs, extension)) => {
                    let peer = inbound_link.peer();
                    match detach(self.remove(slot).into_wire(), registry) {
                        Ok(stream) => host.cluster.give_to_control(stream, theirs, &extension),
                        Err(error) => self.limited_log.log(now, PEER, peer, &error),
                    }
                }
                Err(error) => self.close(now, slot, &error),
            }
        }
        // Links with more work than fits into a turn were added meanwhile.
        if self.queued.is_empty() {
            self.queued = queued;
        }
    }

    /// Closes links whose handshake is overdue, or that make no progress.
    pub(crate) fn dismiss_late(&mut self, now: Timestamp) {
        let mut late = Vec::new();
        for (slot, inbound_link) in &mut self.inbound_links {
            if inbound_link.is_late(now) {
                late.push((slot, LinkError::NoHandshake));
            } else if inbound_link.is_stalled(now) {
                late.push((slot, LinkError::Slow));
            }
        }
        for (slot, error) in late {
            self.close(now, slot, &error);
        }
    }

    /// Whether answers wait until changes are saved.
    #[inline]
    pub(crate) fn awaits_saving(&self) -> bool {
        !self.unsaved.is_empty()
    }

    /// Queues the answers whose changes are saved; [`Self::send_answers`] sends them.
    pub(crate) fn release(&mut self, journal: &Journal) {
        let Self { inbound_links, unsaved, reported, .. } = self;
        unsaved.retain(|&slot| {
            let Some(inbound_link) = inbound_links.get_mut(slot) else { return false };
            if inbound_link.release(journal) && !reported.contains(&slot) {
                reported.push(slot);
            }
            inbound_link.has_unsaved()
        });
    }

    /// Queues a delayed answer, if the link still exists; [`Self::send_answers`] sends it when the group `awaited` of
    /// changes is saved.
    pub(crate) fn send_answer(&mut self, awaited: Option<u64>, slot: usize, serial: u64, answer: Vec<u8>) {
        let inbound_link =
            self.inbound_links.get_mut(slot).filter(|inbound_link| inbound_link.serial == serial);
        let Some(inbound_link) = inbound_link else { return };
        inbound_link.add(awaited, answer);
        if awaited.is_some() {
            if !self.unsaved.contains(&slot) {
                self.unsaved.push(slot);
            }
        } else if !self.reported.contains(&slot) {
            self.reported.push(slot);
        }
    }

    /// Queues the outcome of a proposal, if the link still exists.
    pub(crate) fn send_outcome(&mut self, slot: usize, serial: u64, outcome: Long) {
        let Some(inbound_link) = self.inbound_links.get_mut(slot).filter(|it| it.serial == serial) else {
            return;
        };
        inbound_link.add_outcome(outcome);
        if !self.reported.contains(&slot) {
            self.reported.push(slot);
        }
    }

    /// The unsent bytes of a link, if it still exists.
    pub(crate) fn unsent_bytes(&mut self, slot: usize, serial: u64) -> Option<usize> {
        let inbound_link = self.inbound_links.get_mut(slot).filter(|it| it.serial == serial)?;
        Some(inbound_link.outgoing().short_bytes())
    }

    /// Whether a goodbye would overtake the outcome of a proposal. The answers of the replica do not count: under
    /// steady load some are always waiting, and the other nodes keep their links for those that their rounds need.
    pub(crate) fn hold_outcomes(&mut self) -> bool {
        let mut links = self.inbound_links.iter_mut().map(|(_, link)| link);
        seeded_bug!(GoodbyeAwaitsQuiet => return links.any(|it| it.has_unsaved() || it.holds_outcome()));
        seeded_bug!(GoodbyeOvertakesOutcome => return false);
        links.any(InboundLink::holds_outcome)
    }

    /// Has the other nodes close their links, and accepts no further one. It closes those that await their handshake,
    /// because they would get no goodbye.
    pub(crate) fn say_goodbye(&mut self) {
        let mut goodbye = Vec::new();
        encode_heartbeat(Heartbeat::Goodbye, &mut goodbye);
        self.has_said_goodbye = true;
        let of_nodes = self.inbound_links.iter().filter(|(_, link)| link.node().is_some());
        for slot in of_nodes.map(|(slot, _)| slot).collect::<Vec<_>>() {
            self.send_frames(slot, &goodbye);
        }
        seeded_bug!(HandshakeAfterGoodbye => return);
        let unfinished = self.inbound_links.iter().filter(|(_, link)| link.node().is_none());
        for slot in unfinished.map(|(slot, _)| slot).collect::<Vec<_>>() {
            self.remove(slot);
        }
    }

    /// Whether any node has a link.
    pub(crate) fn has_any(&self) -> bool {
        self.inbound_links.iter().any(|(_, link)| link.node().is_some())
    }

    /// Queues any number of short frames for a link that exists.
    pub(crate) fn send_frames(&mut self, slot: usize, frames: &[u8]) {
        self.inbound_links[slot].outgoing().short().extend_from_slice(frames);
        if !frames.is_empty() && !self.reported.contains(&slot) {
            self.reported.push(slot);
        }
    }

    /// Sends the queued answers: one write per link and turn.
    pub(crate) fn send_answers(&mut self, now: Timestamp) {
        while let Some(slot) = self.reported.pop() {
            let Some(inbound_link) = self.inbound_links.get_mut(slot) else { continue };
            let sent = inbound_link.send();
            inbound_link.charge(&mut self.allocated_bytes);
            if inbound_link.has_more() && !inbound_link.queued {
                inbound_link.queued = true;
                self.queued.push(slot);
            }
            if let Err(error) = sent {
                self.close(now, slot, &error);
            }
        }
    }

    /// Bytes of memory in the buffers of all links.
    #[inline]
    pub(crate) const fn allocated_bytes(&self) -> usize {
        self.allocated_bytes
    }

    /// Bytes of the longest message in their buffers.
    #[cold]
    pub(crate) fn longest_bytes(&self) -> usize {
        self.inbound_links.iter().map(|(_, inbound_link)| inbound_link.longest_bytes()).max().unwrap_or(0)
    }

    /// Frees unused capacity of all buffers.
    #[cold]
    pub(crate) fn give_back(&mut self) {
        for (_, inbound_link) in &mut self.inbound_links {
            inbound_link.give_back();
            inbound_link.charge(&mut self.allocated_bytes);
        }
    }

    /// The slot and the memory of the largest link; of equal ones, the oldest.
    pub(crate) fn greatest(&self) -> Option<(usize, usize)> {
        let greatest = self
            .inbound_links
            .iter()
            .max_by_key(|(_, inbound_link)| (inbound_link.charged_bytes, Reverse(inbound_link.since())));
        greatest.map(|(slot, inbound_link)| (slot, inbound_link.charged_bytes))
    }

    /// Whether the link with this serial number is still in its slot.
    pub(crate) fn is_open(&self, slot: usize, serial: u64) -> bool {
        self.inbound_links.get(slot).is_some_and(|inbound_link| inbound_link.serial == serial)
    }

    /// Closes a link, and logs the reason unless the other end closed it.
    pub(crate) fn close(&mut self, now: Timestamp, slot: usize, why: &LinkError) {
        let inbound_link = self.remove(slot);
        match why {
            // Both sides try often while a restarted node returns.
            LinkError::Refused(LinkRefusal::OtherProcess) => {
                tracing::debug!(peer = ?inbound_link.peer(), "closed a link of {PEER}: {why}");
            }
            _ if why.is_goodbye() => {}
            _ => self.limited_log.log(now, PEER, inbound_link.peer(), why),
        }
    }

    fn remove(&mut self, slot: usize) -> InboundLink {
        let inbound_link = self.inbound_links.remove(slot);
        self.allocated_bytes -= inbound_link.charged_bytes;
        self.has_closed_any = true;
        inbound_link
    }
}
