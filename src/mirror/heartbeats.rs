//! The thread `heartbeats`: it sends a primary's heartbeats and answers them, on links that carry nothing else.
//!
//! Invariant: nothing that clients cause delays it. It gets its links after their handshakes, and takes neither the
//! member's lock nor one of the store. So it also observes the workers, of which a stuck one may hold
//! those locks. `cluster::mirror::Heartbeats` decides what it says.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use mio::Token;
use slab::Slab;

use crate::host::Host;
use crate::link::StreamEnd;
use annulus_cluster::config::{BEAT_INTERVAL, WATCH_INTERVAL};
use annulus_cluster::mirror::Timeouts;
use annulus_core::types::{NodeNumber, ProcessId, Timestamp};
use annulus_link::LinkError;
use annulus_machine::sockets::{Events, Poll, Registry};
use annulus_protocol::codec::heartbeat::MirrorHeartbeat;
use annulus_protocol::codec::mirror::decode_streamed;
use annulus_protocol::message::topology::Topology;
use annulus_reactor::net::stream::Stream;
use annulus_shared::statistics::turn_observer::TurnObserver;

/// A link whose buffers take more memory carries something other than heartbeats.
const ALLOCATED_BYTES_MAX: usize = 1 << 20;

/// The other end of a link.
#[derive(Clone, Copy)]
pub(super) struct Peer {
    pub(super) node: NodeNumber,
    pub(super) process_id: ProcessId,
    /// The term of which it is the primary; `None` if it is a follower.
    pub(super) leads: Option<u64>,
}

/// A message for the thread.
pub(super) enum ToHeartbeats {
    Link(Box<Stream>, Peer, Arc<()>),
    Wake,
}

struct Link {
    end: StreamEnd,
    peer: Peer,
    heard_at: Timestamp,
    /// A follower takes no byte with the handshake, so it gets heartbeats only when it has spoken.
    has_spoken: bool,
    _life: Arc<()>,
}

/// Gives the thread a connection that is not registered with any poll. The result lives as long as the link.
pub(super) fn hand_over(host: &Host, stream: Stream, peer: Peer) -> Weak<()> {
    let life = Arc::new(());
    // If the mailbox is full, the link ends, and the follower opens another one.
    let _ = host.to_heartbeats.send(ToHeartbeats::Link(Box::new(stream), peer, Arc::clone(&life)));
    Arc::downgrade(&life)
}

/// Runs the thread until it `ends`.
pub(super) fn run(host: &Host, mut poll: Poll, ends: &AtomicBool) -> io::Result<()> {
    let mut events = Events::with_capacity(16);
    let mut links = Slab::<Link>::new();
    let mut ticked_at = Timestamp::default();
    let mut due_at = Timestamp::default();
    let mut observer = TurnObserver::default();
    while !ends.load(Ordering::SeqCst) {
        let has_more = links.iter().any(|(_, link)| link.end.is_readable());
        let idle = Duration::from_nanos(if has_more { 0 } else { due_at.nanos_since(host.clock.now()) });
        match poll.poll(&mut events, Some(idle)) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => result?,
        }
        for event in &events {
            links.iter_mut().for_each(|(_, link)| link.end.on_event(event));
        }
        let now = host.clock.now();
        let mut heartbeat = None;
        adopt_links(host, &mut links, poll.registry(), now);
        // A follower looks at its workers when a heartbeat has woken it, and needs its timer only without those.
        let interval = || host.heartbeats().interval(now);
        if now >= ticked_at.after(interval().unwrap_or(BEAT_INTERVAL)) {
            observer.look(&host.shared, now);
            let is_held = host.is_follower_held(now);
            if is_held {
                host.set_disk_hangs(true);
            }
            host.heartbeats().set_stuck(is_held || host.is_stuck());
            heartbeat = host.next_heartbeat();
            ticked_at = now;
        }
        due_at = ticked_at.after(interval().unwrap_or(WATCH_INTERVAL));
        let snapshot = host.cluster.snapshot();
        links.retain(|_, link| {
            link.is_wanted(host, &snapshot.topology) && link.poll(host, &snapshot.topology, heartbeat).is_ok()
        });
    }
    Ok(())
}

/// Takes the new links, each in place of an earlier one.
fn adopt_links(host: &Host, links: &mut Slab<Link>, registry: &Registry, now: Timestamp) {
    while let Some(message) = host.to_heartbeats.receive() {
        let ToHeartbeats::Link(stream, peer, life) = message else { continue };
        links.retain(|_, link| (link.peer.node, link.peer.leads) != (peer.node, peer.leads));
        let Ok(mut end) = StreamEnd::new(*stream, registry, Token(1 + links.vacant_key())) else { continue };
        if peer.leads.is_some() {
            end.queue(&MirrorHeartbeat::default(), &[]);
        }
        links.insert(Link { end, peer, heard_at: now, has_spoken: false, _life: life });
    }
}

impl Link {
    /// A process that was replaced must grant no lease, because the next one reports without it.
    fn is_wanted(&self, host: &Host, topology: &Topology) -> bool {
        let Peer { node, process_id, leads } = self.peer;
        topology.nodes.get(&node).is_some_and(|it| it.process_id == process_id)
            && leads.is_none_or(|term| host.heartbeats().follows(term, node))
    }

    fn poll(
        &mut self,
        host: &Host,
        topology: &Topology,
        heartbeat: Option<MirrorHeartbeat>,
    ) -> Result<(), LinkError> {
        self.end.receive()?;
        let Peer { node, leads, .. } = self.peer;
        let now = host.clock.now();
        let mut answer = None;
        while let Some(frame) = self.end.next_frame() {
            let (message, _) = decode_streamed(&frame).ok_or(LinkError::Misplaced)?;
            self.heard_at = now;
            self.has_spoken = true;
            match leads {
                Some(_) => answer = host.answer_heartbeat(node, &message, now),
                None => {
                    host.change_lease(|it| it.handle_answer(node, &message, now));
                    // Replies may wait for this answer.
                    host.shared.saving.answer(&host.shared.mailboxes);
                }
            }
        }
        let message = if leads.is_some() { answer } else { heartbeat.filter(|_| self.has_spoken) };
        // Heartbeats do not pile up behind a socket that takes nothing.
        if let Some(message) = message.filter(|_| self.end.queued_bytes() == 0) {
            self.end.queue(&message, &[]);
        }
        // A primary keeps a silent link, on which its follower may still hear that it resigns.
        let timeout = Timeouts::new(topology.settings.primary_timeout_ms).reconnection;
        if leads.is_some() && now > self.heard_at.after(timeout) {
            return Err(LinkError::Silent);
        }
        if self.end.allocated_bytes() > ALLOCATED_BYTES_MAX {
            Err(LinkError::Misplaced)
        } else {
            Ok(self.end.flush()?)
        }
    }
}
