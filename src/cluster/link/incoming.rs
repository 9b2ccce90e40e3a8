//! Received bytes of a link that have not been processed.
//!
//! Invariant: messages are returned in the order in which they were sent; a long one when its last part has arrived.
//! Memory grows with the bytes that arrive, not with a declared length: it holds at most one short message, the bytes
//! of a turn, and one long message. Messages that are not processed are returned again.

use std::time::Duration;

use bytes::Bytes;

use crate::config::{KEPT_BYTES_MAX, TOGETHER_MAX, TURN_BYTES};
use crate::link::stall::Stall;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::types::Timestamp;
use annulus_protocol::codec::chunk::{Assembly, is_chunk};
use annulus_protocol::codec::frame::{Frame, Split, split_frame};
use annulus_protocol::codec::handshake::{HANDSHAKE_BYTES, extension_bytes};
use annulus_protocol::codec::{FrameLimits, ProtocolError};
use annulus_protocol::config::READ_BYTES;
use annulus_protocol::message::peer::OperationId;

/// How long a message may take to arrive after its first byte, before the time for its length is added …
const MESSAGE_TIME_MIN: Duration = Duration::from_secs(5);

/// … at this minimum rate.
const MESSAGE_BYTES_A_SECOND_MIN: usize = 1 << 20;

/// A complete message.
#[derive(Clone, Copy, Debug)]
pub struct ReceivedMessage<'a> {
    /// Its frame.
    pub frame: Frame<'a>,
    /// The shared bytes of the frame, if it arrived in parts.
    pub long: Option<&'a Bytes>,
}

/// Received bytes of one link.
#[derive(Default, Debug)]
pub struct Incoming {
    bytes: Vec<u8>,
    /// Bytes of `bytes` that have been processed.
    used: usize,
    /// Bytes that must follow them before the next message is complete.
    needed: usize,
    /// The long message that is being received.
    assembly: Assembly,
    /// A long message that is complete and has not been processed.
    whole: Option<Bytes>,
    /// There are messages that were returned and not processed.
    held_back: bool,
    /// Bytes processed since the link was established, and long messages received.
    used_total: u64,
    whole_total: u64,
    message_stall: Stall,
    assembly_stall: Stall,
}

impl Incoming {
    /// Returns the buffer for the next read. It has room for one read, twice as much as for the last one, and for a
    /// long message no more than that needs.
    pub fn room(&mut self) -> &mut Vec<u8> {
        let least = self.bytes.len() + READ_BYTES;
        if self.bytes.capacity() < least {
            let most = TURN_BYTES.max(self.used + self.needed) + READ_BYTES;
            let room = least.max((2 * self.bytes.capacity()).min(most));
            self.bytes.reserve_exact(room - self.bytes.len());
        }
        &mut self.bytes
    }

    /// Bytes that have not been processed, without long messages.
    #[must_use]
    pub fn unused_bytes(&self) -> usize {
        self.bytes.len() - self.used
    }

    /// Whether there are messages that were returned and not processed.
    #[must_use]
    pub fn is_held_back(&self) -> bool {
        self.held_back
    }

    /// Bytes of allocated memory.
    #[inline]
    #[must_use]
    pub fn allocated_bytes(&self) -> usize {
        self.bytes.capacity() + self.assembly.bytes() + self.whole.as_ref().map_or(0, Bytes::len)
    }

    /// Received bytes of the present long message.
    #[must_use]
    pub fn long_bytes(&self) -> usize {
        self.whole.as_ref().map_or(self.assembly.bytes(), Bytes::len)
    }

    /// Frees unused capacity.
    pub fn give_back(&mut self) {
        self.bytes.shrink_to_fit();
    }

    /// The operation of the long message that is being received.
    #[must_use]
    pub fn coming(&self) -> Option<OperationId> {
        self.assembly.operation()
    }

    /// Whether an incomplete message has taken too long although nothing is left to read (`more`). To be called
    /// periodically.
    pub fn is_late(&mut self, now: Timestamp, more: bool) -> bool {
        let time = |bytes: usize| {
            MESSAGE_TIME_MIN + Duration::from_secs_f64(bytes as f64 / MESSAGE_BYTES_A_SECOND_MIN as f64)
        };
        let unused = self.unused_bytes();
        let begun = unused > 0 && unused < self.needed && !more;
        let assembles = self.assembly.bytes() > 0;
        self.message_stall.duration(begun.then_some(self.used_total), now) > time(self.needed)
            || self.assembly_stall.duration(assembles.then_some(self.whole_total), now)
                > time(self.assembly.bytes_total())
    }

    /// Takes the handshake and its extension, if both are complete.
    pub fn take_handshake(&mut self) -> Option<([u8; HANDSHAKE_BYTES], Vec<u8>)> {
        let (&bytes, rest) = self.bytes[self.used..].split_first_chunk()?;
        let extension = rest.get(..extension_bytes(&bytes))?.to_vec();
        self.used += HANDSHAKE_BYTES + extension.len();
        Some((bytes, extension))
    }

    /// Passes complete messages to `use_messages`, up to [`TOGETHER_MAX`] at a time so that their cells can be
    /// prefetched. It returns how many it has processed; this stops when it processes fewer than it got. A long message
    /// is passed by itself.
    ///
    /// # Errors
    /// An error of `use_messages`, or a malformed frame. The link must be closed.
    pub fn messages<E: From<ProtocolError>>(
        &mut self,
        limits: &FrameLimits,
        mut use_messages: impl FnMut(&[Option<ReceivedMessage<'_>>]) -> Result<usize, E>,
    ) -> Result<(), E> {
        self.held_back = false;
        loop {
            let mut messages = [None; TOGETHER_MAX];
            let mut count = 0;
            let mut at = self.used;
            while count < TOGETHER_MAX && self.whole.is_none() {
                match split_frame(&self.bytes[at..], limits)? {
                    Split::Incomplete { needed_bytes_total } => {
                        self.needed = needed_bytes_total;
                        break;
                    }
                    // Messages before the part come first.
                    Split::Frame(frame) if is_chunk(frame) && count > 0 => break,
                    Split::Frame(frame) if is_chunk(frame) => {
                        at += frame.bytes_total();
                        self.used = at;
                        self.whole = self.assembly.add(frame, limits)?;
                    }
                    Split::Frame(frame) => {
                        at += frame.bytes_total();
                        messages[count] = Some(ReceivedMessage { frame, long: None });
                        count += 1;
                    }
                }
            }
            if let Some(long) = self.whole.take() {
                let frame = Frame::of_body(&long).expect("an assembly makes nothing shorter");
                if use_messages(&[Some(ReceivedMessage { frame, long: Some(&long) })])? == 0 {
                    self.whole = Some(long);
                    self.held_back = true;
                    break;
                }
                self.whole_total += 1;
            } else if count > 0 {
                let used = use_messages(&messages[..count])?;
                let bytes = |message: &ReceivedMessage<'_>| message.frame.bytes_total();
                self.used += messages[..used].iter().flatten().map(bytes).sum::<usize>();
                if used < count {
                    self.held_back = true;
                    break;
                }
            } else {
                break;
            }
        }
        assert_invariants(self.first_violation());
        self.forget_used();
        Ok(())
    }

    /// Returns the first invariant that is violated after all available messages were passed on.
    fn first_violation(&self) -> Option<&'static str> {
        let Self { bytes, used, needed, assembly, whole, held_back, .. } = self;
        first_violation!([
            (*used <= bytes.len(), "no more bytes are used than were read"),
            (
                *held_back || bytes.len() - used < *needed,
                "no complete message is left unless reading is paused"
            ),
            (*held_back || whole.is_none(), "no complete long message is left unless reading is paused"),
            (whole.is_none() || assembly.bytes() == 0, "at most one long message is in transfer"),
            (
                !*held_back || bytes.len() > *used || whole.is_some(),
                "reading is paused only while a message is left"
            ),
        ])
    }

    fn forget_used(&mut self) {
        self.used_total += self.used as u64;
        self.bytes.drain(..std::mem::take(&mut self.used));
        if self.bytes.is_empty() {
            self.bytes.shrink_to(KEPT_BYTES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_protocol::codec::chunk::chunk_head;

    #[test]
    fn each_invariant_of_incoming_messages_is_checked() {
        let reported = |change: fn(&mut Incoming)| {
            let mut incoming = Incoming::default();
            let messages = [&8_u32.to_le_bytes()[..], &[1; 8], &8_u32.to_le_bytes()[..], &[2; 4]].concat();
            incoming.room().extend_from_slice(&messages);
            let all = |messages: &[Option<ReceivedMessage<'_>>]| Ok::<_, ProtocolError>(messages.len());
            incoming.messages(&FrameLimits::default(), all).unwrap();
            assert_eq!((incoming.unused_bytes(), incoming.needed), (8, 12));
            change(&mut incoming);
            incoming.first_violation().unwrap_or("nothing")
        };
        let reported = [
            reported(|_| {}),
            reported(|incoming| incoming.used = 9),
            reported(|incoming| incoming.bytes.extend([2; 4])),
            reported(|incoming| incoming.whole = Some(Bytes::new())),
            reported(|incoming| {
                let limits = FrameLimits::default();
                let part = [&chunk_head(100, 0, 10)[..], &[0; 10]].concat();
                let Ok(Split::Frame(frame)) = split_frame(&part, &limits) else { panic!("it is one") };
                assert_eq!(incoming.assembly.add(frame, &limits).unwrap(), None);
                incoming.whole = Some(Bytes::new());
                incoming.held_back = true;
            }),
            reported(|incoming| *incoming = Incoming { held_back: true, ..Incoming::default() }),
        ];
        assert_eq!(
            reported,
            [
                "nothing",
                "no more bytes are used than were read",
                "no complete message is left unless reading is paused",
                "no complete long message is left unless reading is paused",
                "at most one long message is in transfer",
                "reading is paused only while a message is left",
            ]
        );
    }
}
