//! The two ends of a stream, which carries a worker's subscriptions and published messages to another node.
//!
//! Invariant: messages arrive in their order, whatever their lengths, because long ones travel as consecutive short
//! frames. Only a window of unconfirmed bytes is under way, so the link's other traffic is not held up, and a receiver
//! that cannot keep up pauses the messages without closing the link. Nothing is sent twice.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::config::MESSAGE_BYTES;
use annulus_core::types::{KeyHash, Version};
use annulus_protocol::codec::peer::encode_relayed;
use annulus_protocol::config::{NODE_BYTES_MAX, SUBSCRIPTION_BYTES};
use annulus_protocol::message::peer::{Publication, Receipt, Relayed, StreamId, Subscription};

/// Bytes of notices that may wait for a link. Further ones are dropped.
const NOTICE_BYTES_MAX: usize = 64 << 20;

/// Bytes of messages that wait for one worker or one link, above which their publishers wait …
const BACKLOG_BYTES_HIGH: usize = 1 << 20;

/// … and above which PUBLISH is refused, and other messages are dropped.
const BACKLOG_BYTES_MAX: usize = 256 << 20;

/// Maximum number of a message's bytes in one frame between nodes.
const PART_BYTES: usize = 32 << 10;

/// Bytes that a link carries for subscribers before the other node must confirm some. Requests for replicas wait behind
/// at most so many.
const WINDOW_BYTES: u64 = 512 << 10;

/// Messages that wait for a worker or a link, in their order.
#[derive(Default, Debug)]
pub struct Backlog {
    messages: VecDeque<Publication>,
    bytes: usize,
}

impl Backlog {
    /// Adds a message; returns `false` if the backlog is so long that the message is dropped.
    pub fn push(&mut self, publication: &Publication) -> bool {
        if self.is_full() {
            return false;
        }
        self.bytes += MESSAGE_BYTES + publication.bytes.len();
        self.messages.push_back(publication.clone());
        true
    }

    /// Removes the oldest message.
    pub fn pop(&mut self) -> Option<Publication> {
        let publication = self.messages.pop_front()?;
        self.bytes -= MESSAGE_BYTES + publication.bytes.len();
        if self.messages.is_empty() {
            self.messages.shrink_to(BACKLOG_BYTES_HIGH / MESSAGE_BYTES);
        }
        Some(publication)
    }

    /// Number of messages.
    #[must_use]
    pub fn len(&self) -> usize {
        self.messages.len()
    }

    /// Whether no message waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Whether it takes no further message.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.bytes >= BACKLOG_BYTES_MAX
    }

    /// Whether publishers must wait.
    #[must_use]
    pub const fn is_congested(&self) -> bool {
        self.bytes > BACKLOG_BYTES_HIGH
    }
}

/// A position among the subscriptions that a stream tells.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RelayOffset {
    stream: u64,
    counts: u64,
}

/// What a stream tells of a name.
#[derive(Debug)]
enum Reported {
    Subscribers(Subscription, u32),
    /// Whether the worker follows the changes of the keys that begin with it.
    Follows(bool),
}

/// The sending end of a stream.
#[derive(Debug)]
pub struct StreamSender {
    id: StreamId,
    /// Numbers of subscribers and prefixes that were not sent yet, their memory, and how many were ever added.
    counts: VecDeque<(Bytes, Reported)>,
    counts_bytes: usize,
    counts_total: u64,
    /// Batches of notices about blocked clients that were not sent yet, and their length.
    notices: VecDeque<Vec<u8>>,
    notices_bytes: usize,
    /// Messages that were not sent completely.
    pub backlog: Backlog,
    /// Bytes of the first message that were sent.
    offset: usize,
    sent_bytes: u64,
    /// For each sent message that is not confirmed, the position of its end in the stream.
    unconfirmed: VecDeque<u64>,
    confirmed: Receipt,
}

impl StreamSender {
    /// A stream that sends nothing until it has something to tell.
    #[must_use]
    pub fn new(id: StreamId) -> Self {
        Self {
            id,
            counts: VecDeque::new(),
            counts_bytes: 0,
            counts_total: 0,
            notices: VecDeque::new(),
            notices_bytes: 0,
            backlog: Backlog::default(),
            offset: 0,
            sent_bytes: 0,
            unconfirmed: VecDeque::new(),
            confirmed: Receipt::default(),
        }
    }

    /// Queues the present number of subscribers to a channel or pattern.
    pub fn set_subscribers(&mut self, kind: Subscription, name: &Bytes, subscribers: u32) {
        self.queue(name, Reported::Subscribers(kind, subscribers));
    }

    /// Queues whether the worker follows the changes of keys with a prefix.
    pub fn follow(&mut self, prefix: &Bytes, follows: bool) {
        self.queue(prefix, Reported::Follows(follows));
    }

    fn queue(&mut self, name: &Bytes, reported: Reported) {
        self.counts_bytes += SUBSCRIPTION_BYTES + name.len();
        self.counts_total += 1;
        self.counts.push_back((name.clone(), reported));
    }

    /// The number of the stream among those of its worker.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.id.number
    }

    /// Queues a batch of notices, which passes messages also during a pause. It is dropped if too many wait.
    pub fn notify(&mut self, batch: Vec<u8>) {
        if self.notices_bytes < NOTICE_BYTES_MAX {
            self.notices_bytes += batch.len();
            self.notices.push_back(batch);
        }
    }

    /// Whether so many numbers wait that the link must be closed; a new stream tells only the present ones.
    #[must_use]
    pub const fn is_overrun(&self) -> bool {
        self.counts_bytes > 3 * NODE_BYTES_MAX
    }

    /// The position behind all numbers that were queued.
    #[must_use]
    pub const fn mark(&self) -> RelayOffset {
        RelayOffset { stream: self.id.number, counts: self.counts_total }
    }

    /// Whether the other node has yet to confirm numbers before a mark of this stream.
    #[must_use]
    pub const fn awaits(&self, mark: RelayOffset) -> bool {
        mark.stream == self.id.number && self.confirmed.counts < mark.counts
    }

    /// Handles an answer; one to an earlier stream has no effect.
    pub fn confirm(&mut self, receipt: Receipt) {
        if receipt.stream == self.id.number {
            self.confirmed = receipt;
            let arrived = self.unconfirmed.partition_point(|end| *end <= receipt.bytes);
            self.unconfirmed.drain(..arrived);
        }
    }

    /// Number of messages that may be lost if the link breaks now.
    #[must_use]
    pub fn unconfirmed_messages(&self) -> usize {
        self.backlog.len() + self.unconfirmed.len()
    }

    /// Appends as many frames as the window allows. Subscriptions go first, because clients wait for them.
    pub fn write(&mut self, out: &mut Vec<u8>) {
        while self.sent_bytes.saturating_sub(self.confirmed.bytes) < WINDOW_BYTES {
            let start = out.len();
            let mut ends_message = false;
            if self.counts.is_empty()
                && self.notices.is_empty()
                && (self.backlog.is_empty() || self.confirmed.pauses)
            {
                return;
            } else if self.sent_bytes == 0 {
                encode_relayed(&Relayed::Open(self.id), out);
            } else if let Some((name, reported)) = self.counts.pop_front() {
                self.counts_bytes -= SUBSCRIPTION_BYTES + name.len();
                let relayed = match reported {
                    Reported::Subscribers(kind, subscribers) => {
                        Relayed::Count { kind, name: &name, subscribers }
                    }
                    Reported::Follows(follows) => Relayed::Follow { prefix: &name, follows },
                };
                encode_relayed(&relayed, out);
            } else if let Some(batch) = self.notices.pop_front() {
                self.notices_bytes -= batch.len();
                encode_relayed(&Relayed::Notices(&batch), out);
            } else {
                ends_message = self.write_part(out);
            }
            self.sent_bytes += (out.len() - start) as u64;
            self.unconfirmed.extend(ends_message.then_some(self.sent_bytes));
        }
    }

    /// Appends the next part of the first message; returns whether it is the last one.
    fn write_part(&mut self, out: &mut Vec<u8>) -> bool {
        let Publication { sharded, channel_bytes, bytes, change } = &self.backlog.messages[0];
        if let Some((hash, version)) = change.filter(|_| self.offset == 0) {
            encode_relayed(&Relayed::Announced(hash, version), out);
        }
        let end = bytes.len().min(self.offset + PART_BYTES);
        let sharded = *sharded;
        let channel_bytes = *channel_bytes as u32;
        let total_bytes = bytes.len() as u32;
        encode_relayed(
            &Relayed::Part { sharded, channel_bytes, total_bytes, part: &bytes[self.offset..end] },
            out,
        );
        let is_last = end == bytes.len();
        self.offset = if is_last { 0 } else { end };
        if is_last {
            self.backlog.pop();
        }
        is_last
    }
}

/// What a frame of a stream means for the node that receives it.
#[derive(PartialEq, Eq, Debug)]
pub enum Arrival<'a> {
    /// The stream begins.
    Opened,
    /// The sending worker has so many subscribers to a channel or pattern.
    Count(Subscription, &'a [u8], u32),
    /// The sending worker follows the changes of keys with a prefix, or no longer does.
    Follow(&'a [u8], bool),
    /// A message is complete.
    Message(Publication),
    /// A batch of notices about blocked clients.
    Notices(&'a [u8]),
    /// Further parts of a message follow.
    Incomplete,
}

/// The receiving end of a stream.
#[derive(Default, Debug)]
pub struct StreamReceiver {
    id: Option<StreamId>,
    /// The parts of the message that is arriving.
    parts: Vec<u8>,
    /// What was announced of that message.
    change: Option<(KeyHash, Version)>,
    handled: Receipt,
    answered: Receipt,
}

impl StreamReceiver {
    /// The stream, once it is open.
    #[must_use]
    pub const fn id(&self) -> Option<StreamId> {
        self.id
    }

    /// Handles a frame of `frame_bytes` bytes; returns `None` if it is out of place, so that the link must be closed.
    pub fn receive<'a>(
        &mut self,
        relayed: Relayed<'a>,
        frame_bytes: usize,
    ) -> Option<(StreamId, Arrival<'a>)> {
        self.handled.bytes += frame_bytes as u64;
        match (self.id, relayed) {
            (None, Relayed::Open(id)) => {
                self.id = Some(id);
                self.handled.stream = id.number;
                Some((id, Arrival::Opened))
            }
            (Some(id), Relayed::Count { kind, name, subscribers }) => {
                self.handled.counts += 1;
                Some((id, Arrival::Count(kind, name, subscribers)))
            }
            (Some(id), Relayed::Announced(hash, version)) => {
                self.change = Some((hash, version));
                Some((id, Arrival::Incomplete))
            }
            (Some(id), Relayed::Notices(batch)) => Some((id, Arrival::Notices(batch))),
            (Some(id), Relayed::Follow { prefix, follows }) => {
                self.handled.counts += 1;
                Some((id, Arrival::Follow(prefix, follows)))
            }
            (Some(id), Relayed::Part { sharded, channel_bytes, total_bytes, part }) => {
                let missing = (total_bytes as usize).checked_sub(self.parts.len() + part.len())?;
                self.parts.extend_from_slice(part);
                if missing > 0 {
                    return Some((id, Arrival::Incomplete));
                }
                let channel_bytes = channel_bytes as usize;
                let bytes = std::mem::take(&mut self.parts).into();
                Some((
                    id,
                    Arrival::Message(Publication {
                        sharded,
                        channel_bytes,
                        bytes,
                        change: self.change.take(),
                    }),
                ))
            }
            _ => None,
        }
    }

    /// The answer to send, if there is anything new to say. Frames are also answered during a pause, or the sender
    /// would take this node for silent.
    pub fn receipt(&mut self, pauses: bool) -> Option<Receipt> {
        let has_arrived = self.handled.bytes != self.answered.bytes;
        let is_due = has_arrived || self.answered.pauses && !pauses;
        is_due.then(|| {
            self.answered = Receipt { pauses, ..self.handled };
            self.answered
        })
    }

    /// Whether the sender waits for the end of a pause.
    #[must_use]
    pub const fn has_paused(&self) -> bool {
        self.answered.pauses
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_protocol::codec::FrameLimits;
    use annulus_protocol::codec::frame::{Split, split_frame};
    use annulus_protocol::codec::peer::{PeerMessage, decode_peer};

    const ID: StreamId = StreamId { process: 1, worker: 0, number: 2 };

    /// Passes on what the sender may send; returns the complete messages.
    fn carry(sender: &mut StreamSender, receiver: &mut StreamReceiver) -> Vec<Publication> {
        let mut bytes = Vec::new();
        let mut messages = Vec::new();
        let limits = FrameLimits::default();
        sender.write(&mut bytes);
        assert!(bytes.len() < WINDOW_BYTES as usize + 2 * PART_BYTES);
        let mut rest = &bytes[..];
        while let Ok(Split::Frame(frame)) = split_frame(rest, &limits) {
            let Ok(PeerMessage::Relayed(relayed)) = decode_peer(frame, &limits) else { panic!("{frame:?}") };
            if let (_, Arrival::Message(message)) = receiver.receive(relayed, frame.bytes_total()).unwrap() {
                messages.push(message);
            }
            rest = &rest[frame.bytes_total()..];
        }
        messages
    }

    #[test]
    fn long_and_short_messages_keep_their_order_within_the_window() {
        let mut sender = StreamSender::new(ID);
        let mut receiver = StreamReceiver::default();
        let sent = [0, 3 << 20, 1, PART_BYTES, 0].map(|bytes| Publication::new(b"", &vec![7; bytes], false));
        assert!(sent.iter().all(|message| sender.backlog.push(message)) && sender.backlog.is_congested());
        let mut arrived = Vec::new();
        while sender.unconfirmed_messages() > 0 {
            arrived.extend(carry(&mut sender, &mut receiver));
            assert!(carry(&mut sender, &mut receiver).is_empty());
            sender.confirm(receiver.receipt(false).unwrap());
        }
        assert!(arrived == sent && !sender.backlog.is_congested());
    }

    #[test]
    fn a_pause_holds_messages_and_lets_subscriptions_pass() {
        let mut sender = StreamSender::new(ID);
        let mut receiver = StreamReceiver::default();
        carry(&mut sender, &mut receiver);
        assert_eq!(receiver.receipt(false), None, "an unused stream sends nothing");
        for _ in 0..2 {
            sender.set_subscribers(Subscription::Channel, &Bytes::new(), 1);
            assert!(carry(&mut sender, &mut receiver).is_empty());
            let receipt = receiver.receipt(true).unwrap();
            sender.confirm(Receipt { stream: 1, ..receipt });
            assert!(sender.awaits(sender.mark()));
            sender.confirm(receipt);
            assert!(!sender.awaits(sender.mark()));
            sender.backlog.push(&Publication::new(b"c", b"m", true));
        }
        assert_eq!(receiver.receipt(true), None);
        sender.confirm(receiver.receipt(false).unwrap());
        assert_eq!(carry(&mut sender, &mut receiver).len(), 2);
        assert_eq!(receiver.receive(Relayed::Open(ID), 1), None);
    }
}
