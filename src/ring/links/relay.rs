//! Carries the streams for subscribers over this worker's links.
//!
//! Invariant: each established link has one stream, which ends with it. Frames are only collected while the links are
//! read; the worker handles them at the end of the turn. A link whose stream is out of order, replaced or beyond the
//! limits is closed, and its node then tells its subscriptions again on a new one.

use std::collections::BTreeMap;
use std::mem;

use crate::RingWorker;
use crate::links::followers::Followers;
use crate::serving::inbound_links::Carrier;
use crate::serving::requests::next_message;
use annulus_cluster::link::{Arrival, Staged, StreamReceiver, StreamSender};
use annulus_core::types::NodeNumber;
use annulus_execute::worker_context::WorkerContext;
use annulus_link::{LinkError, LinkEvent};
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::peer::{PeerMessage, encode_relayed};
use annulus_protocol::message::peer::{Receipt, Relayed, StreamId};
use annulus_shared::messages::ToWorker;
use annulus_store::Changes;
use annulus_value::budget::Budget;

/// The state of a worker's streams, apart from their sending ends, which its context has.
#[derive(Default)]
pub(crate) struct Relay {
    /// Links to other nodes that were established (`true`) or broke, and answers that have arrived on them.
    pub(crate) link_changes: Vec<(NodeNumber, bool)>,
    pub(crate) receipts: Vec<(NodeNumber, Receipt)>,
    /// The changes that other nodes have reported, and the links on which this worker reports.
    pub(crate) reported: Changes,
    pub(super) followers: Followers,
    /// The number of streams that this worker has begun.
    begun: u64,
    receivers: BTreeMap<Carrier, StreamReceiver>,
}

impl RingWorker {
    /// Whether links have brought something that concerns streams.
    #[inline]
    pub fn has_relayed(&self) -> bool {
        let Relay { link_changes, receipts, .. } = &self.relay;
        !(link_changes.is_empty() && receipts.is_empty() && self.received.relayed.is_empty())
            || self.inbound_links.has_closed_any
            || self.concerns_waiters()
            || !self.operations.outbox.events.is_empty()
    }

    /// Begins and ends streams with their links, and handles what has arrived. `introduce` tells a new stream all
    /// subscriptions of the worker.
    pub fn receive_relayed(&mut self, worker: &mut WorkerContext, introduce: impl Fn(&mut StreamSender)) {
        for (node, receipt) in self.relay.receipts.drain(..) {
            if let Some(stream) = worker.publishing.streams.get_mut(&node) {
                stream.confirm(receipt);
            }
        }
        let channels = &worker.shared.channels;
        for (node, is_up) in self.relay.link_changes.drain(..) {
            channels.set_reached(node, || self.cluster.links(node) > 0);
            if let Some(ended) = worker.publishing.streams.remove(&node) {
                channels.on_dropped(ended.unconfirmed_messages());
            }
            if is_up {
                self.relay.begun += 1;
                let process = self.cluster.own.process_id.0.get();
                let worker_index = self.index as u16;
                let mut stream =
                    StreamSender::new(StreamId { process, worker: worker_index, number: self.relay.begun });
                introduce(&mut stream);
                worker.publishing.streams.insert(node, stream);
            }
        }
        for (carrier, frames) in mem::take(&mut self.received.relayed) {
            let receiver = self.relay.receivers.entry(carrier).or_default();
            if receive(worker, carrier, receiver, &mut self.relay.followers, &frames, &self.operations.limits)
                .is_none()
                && self.inbound_links.is_open(carrier.slot, carrier.serial)
            {
                self.inbound_links.close(worker.now, carrier.slot, &LinkError::Stream);
            }
        }
        if mem::take(&mut self.inbound_links.has_closed_any) {
            self.relay.receivers.retain(|carrier, receiver| {
                let is_open = self.inbound_links.is_open(carrier.slot, carrier.serial);
                if let Some(stream) = receiver.id().filter(|_| !is_open) {
                    channels.close(carrier.node, stream);
                }
                is_open
            });
        }
        if !self.operations.outbox.events.is_empty() {
            worker.publish_events(&mut self.operations.outbox.events);
        }
    }

    /// Sends what the streams may send, and answers those of other nodes; returns whether one of these is paused.
    pub fn send_relayed(&mut self, worker: &mut WorkerContext) -> bool {
        let mut changes = Vec::new();
        let mut staged = Staged::default();
        for (&node, stream) in &mut worker.publishing.streams {
            let Some(link) = self.links.get_mut(node).filter(|link| link.is_up()) else { continue };
            stream.write(staged.urgent());
            let change = match staged.is_empty() {
                _ if stream.is_overrun() => link.lose(worker.now, &LinkError::Slow),
                true => LinkEvent::None,
                false => link.send(&mut staged, worker.now),
            };
            staged.clear();
            changes.extend((change != LinkEvent::None).then_some((node, change)));
        }
        self.record_link_events(changes);
        let pauses = !self.relay.receivers.is_empty() && worker.shared.channels.is_congested();
        for (carrier, receiver) in &mut self.relay.receivers {
            if let Some(receipt) = receiver.receipt(pauses) {
                let mut frame = Vec::new();
                encode_relayed(&Relayed::Receipt(receipt), &mut frame);
                self.inbound_links.send_answer(None, carrier.slot, carrier.serial, frame);
            }
        }
        self.inbound_links.send_answers(worker.now);
        self.relay.receivers.values().any(StreamReceiver::has_paused)
    }
}

/// Handles the frames of one stream; returns `None` if its link must be closed.
fn receive(
    worker: &WorkerContext,
    carrier @ Carrier { node, .. }: Carrier,
    receiver: &mut StreamReceiver,
    followers: &mut Followers,
    mut frames: &[u8],
    limits: &FrameLimits,
) -> Option<()> {
    // The window bounds this work.
    let channels = &worker.shared.channels;
    let budget = &mut Budget::unlimited();
    let mut notices = Vec::new();
    while let Some((PeerMessage::Relayed(relayed), frame_bytes)) = next_message(frames, limits) {
        frames = &frames[frame_bytes..];
        match receiver.receive(relayed, frame_bytes)? {
            (stream, Arrival::Opened) => channels.open(node, stream).then_some(())?,
            (stream, Arrival::Count(kind, name, subscribers)) => {
                channels.set_other(node, stream, kind, name, subscribers).then_some(())?;
            }
            (stream, Arrival::Message(publication)) => {
                worker.wake_for_messages(channels.post_relayed(node, stream, &publication, budget)?);
            }
            (_, Arrival::Notices(batch)) => notices.extend_from_slice(batch),
            (_, Arrival::Follow(prefix, follows)) => followers.set(carrier, prefix, follows).then_some(())?,
            (_, Arrival::Incomplete) => {}
        }
    }
    if !notices.is_empty() {
        // If the mailbox is full, the next renewal makes up for them.
        drop(worker.shared.mailboxes[worker.publishing.worker].send(ToWorker::Notices(notices)));
    }
    Some(())
}
