//! Messages that wait to be sent on a link: short ones, and long ones in parts between which short ones are sent.
//!
//! Invariant: short messages keep their order, and so do long ones. All short messages that wait when a part of a long
//! one begins are sent before it. Long values are never copied, and the bytes that the socket has accepted are never
//! moved.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Write};
use std::time::Duration;

use bytes::Bytes;

use crate::config::{ANSWERS_BYTES_HIGH, KEPT_BYTES_MAX, TURN_BYTES};
use crate::link::staged::Staged;
use crate::link::stall::Stall;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::types::Timestamp;
use annulus_protocol::codec::chunk::{CHUNK_HEAD_BYTES, chunk_head};
use annulus_protocol::codec::frame::LENGTH_BYTES;
use annulus_protocol::config::COMPACTED_BYTES_MIN;
use annulus_protocol::message::peer::OperationId;

/// Length of a chunk, in bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// How long the other node may accept no bytes while output is pending.
const OUTPUT_STALLED_MAX: Duration = Duration::from_secs(10);

/// Pending responses with long values on a link, in bytes, above which the node stops serving its requests.
const LONG_ANSWERS_BYTES_HIGH: usize = 8 << 20;

/// A message that is sent in parts.
#[derive(Debug)]
pub struct Long {
    /// Its operation.
    pub operation: OperationId,
    /// Its frame without the value.
    pub frame: Vec<u8>,
    /// The value, which is the end of the frame.
    pub value: Bytes,
}

impl Long {
    /// Length of the frame's body.
    pub(super) fn total(&self) -> usize {
        self.frame.len() - LENGTH_BYTES + self.value.len()
    }

    /// The bytes `from..to` of the body, in two pieces.
    fn part(&self, from: usize, to: usize) -> [&[u8]; 2] {
        let head = &self.frame[LENGTH_BYTES..];
        let split = head.len();
        let value = &self.value[..];
        let within = |at: usize| at.clamp(split, split + value.len()) - split;
        [&head[from.min(split)..to.min(split)], &value[within(from)..within(to)]]
    }
}

/// A part that the socket has not accepted completely.
struct Chunk {
    head: [u8; CHUNK_HEAD_BYTES],
    /// Offset of the part in the first long message.
    from: usize,
    to: usize,
    /// Bytes of the header and the part that were accepted.
    taken: usize,
}

/// Messages that wait to be sent.
#[derive(Default)]
pub struct Outgoing {
    short: Vec<u8>,
    /// Bytes of `short` that the socket has accepted.
    taken: usize,
    long: VecDeque<Long>,
    /// Bytes of all long messages.
    long_bytes: usize,
    /// Bytes of the first long message that were accepted, or are in `chunk`.
    sent: usize,
    chunk: Option<Chunk>,
    /// Long messages that were sent completely since the last call.
    pub finished: Vec<OperationId>,
    /// Bytes that the socket has accepted since the link was established.
    taken_total: u64,
    stall: Stall,
}

/// Result of writing to the socket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Taken {
    /// Number of bytes.
    pub bytes: usize,
    /// Number of bytes that belong to long messages.
    pub long_bytes: usize,
    /// The socket may accept more in another turn.
    pub has_room: bool,
}

impl Outgoing {
    /// The buffer of short messages, to append to.
    #[inline]
    pub fn short(&mut self) -> &mut Vec<u8> {
        &mut self.short
    }

    /// Queues a long message.
    pub fn push(&mut self, long: Long) {
        self.long_bytes += long.total();
        self.long.push_back(long);
    }

    /// Queues staged messages, and leaves empty buffers in their place.
    pub fn append(&mut self, staged: &mut Staged) {
        if staged.short.is_empty() {
            // Swapping keeps both buffers allocated.
        } else if self.short.is_empty() {
            std::mem::swap(&mut self.short, &mut staged.short);
        } else {
            self.short.append(&mut staged.short);
        }
        for long in staged.long.drain(..) {
            self.push(long);
        }
        staged.clear();
    }

    /// Whether a long message of `operation` is queued or being sent.
    pub fn holds(&self, operation: OperationId) -> bool {
        self.long.iter().any(|long| long.operation == operation)
    }

    /// Bytes of short messages that the socket has not accepted.
    pub fn short_bytes(&self) -> usize {
        self.short.len() - self.taken
    }

    /// Bytes that the socket has not accepted.
    pub fn waiting_bytes(&self) -> usize {
        let in_chunk =
            self.chunk.as_ref().map_or(0, |chunk| CHUNK_HEAD_BYTES + chunk.to - chunk.from - chunk.taken);
        self.short_bytes() + self.long_bytes - self.sent + in_chunk
    }

    /// Whether so many bytes wait that no further requests should be served on this link. One long message does not
    /// fill a link that was not busy before.
    pub fn is_full(&self) -> bool {
        let before_last = self.long_bytes - self.long.back().map_or(0, Long::total);
        self.short_bytes() >= ANSWERS_BYTES_HIGH || before_last >= self.sent + LONG_ANSWERS_BYTES_HIGH
    }

    /// Whether so many bytes wait that no further bulky value should be added.
    pub fn is_busy(&self) -> bool {
        self.short_bytes() >= ANSWERS_BYTES_HIGH / 2
            || self.long_bytes - self.sent >= LONG_ANSWERS_BYTES_HIGH / 2
    }

    /// Bytes of allocated memory for short messages, and of queued long messages.
    #[inline]
    pub fn allocated_bytes(&self) -> usize {
        self.short.capacity() + self.long_bytes
    }

    /// Bytes of the longest queued message; 0 if all are short.
    pub fn longest_bytes(&self) -> usize {
        self.long.iter().map(Long::total).max().unwrap_or(0)
    }

    /// The values of queued long messages. Other links may share them.
    pub fn values(&self) -> impl Iterator<Item = &Bytes> {
        self.long.iter().map(|long| &long.value)
    }

    /// Drops the last queued long message, unless a part of it was sent; returns its operation.
    pub fn drop_last(&mut self) -> Option<OperationId> {
        if self.long.len() == 1 && self.sent > 0 {
            return None;
        }
        let long = self.long.pop_back()?;
        self.long_bytes -= long.total();
        Some(long.operation)
    }

    /// Frees unused capacity.
    pub fn give_back(&mut self) {
        self.short.shrink_to_fit();
    }

    /// Whether the socket has accepted nothing for too long. To be called periodically.
    pub fn is_late(&mut self, now: Timestamp) -> bool {
        let waits = self.waiting_bytes() > 0;
        self.stall.duration(waits.then_some(self.taken_total), now) > OUTPUT_STALLED_MAX
    }

    /// Writes to the socket, up to about the limit of a turn.
    ///
    /// # Errors
    /// An I/O error other than `WouldBlock`.
    pub fn write_to(&mut self, socket: &mut impl Write) -> io::Result<Taken> {
        let mut taken = Taken { bytes: 0, long_bytes: 0, has_room: true };
        while taken.bytes < TURN_BYTES {
            let written = if let Some(chunk) = &self.chunk {
                write_chunk(socket, chunk, self.long.front().expect("it is a part of one"))
            } else if self.short_bytes() > 0 {
                socket.write(&self.short[self.taken..])
            } else if self.begin_chunk() {
                continue;
            } else {
                break;
            };
            match written {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => {
                    taken.bytes += count;
                    taken.long_bytes += self.record_taken(count);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    taken.has_room = false;
                    break;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.forget_taken();
        assert_invariants(self.first_violation());
        self.taken_total += taken.bytes as u64;
        taken.has_room &= self.waiting_bytes() > 0;
        Ok(taken)
    }

    /// Returns the first invariant that is violated.
    fn first_violation(&self) -> Option<&'static str> {
        let Self { short, taken, long, long_bytes, sent, chunk, .. } = self;
        let first = long.front().map_or(0, Long::total);
        let (to, left) = match chunk {
            Some(Chunk { from, to, taken, .. }) => (*to, CHUNK_HEAD_BYTES + to - from > *taken),
            None => (*sent, true),
        };
        first_violation!([
            (*taken <= short.len(), "no more bytes are taken than were written"),
            (*sent <= first, "no more bytes are sent than the first long message has"),
            (first <= *long_bytes, "the total includes the first long message"),
            (!long.is_empty() || *long_bytes == 0, "without long messages, no bytes are counted"),
            (to == *sent, "parts of a message are sent without gaps"),
            (left, "a message that was sent completely is removed"),
        ])
    }

    /// Begins the next part of a long message, if one waits.
    fn begin_chunk(&mut self) -> bool {
        let Some(long) = self.long.front() else { return false };
        let total = long.total();
        let from = self.sent;
        let to = total.min(from + CHUNK_BYTES);
        self.chunk = Some(Chunk { head: chunk_head(total, from, to - from), from, to, taken: 0 });
        self.sent = to;
        true
    }

    /// Records that the socket has accepted `count` bytes; returns how many of them belong to a long message.
    fn record_taken(&mut self, count: usize) -> usize {
        let Some(chunk) = &mut self.chunk else {
            self.taken += count;
            return 0;
        };
        chunk.taken += count;
        if chunk.taken == CHUNK_HEAD_BYTES + chunk.to - chunk.from {
            self.chunk = None;
            if self.long.front().is_some_and(|long| long.total() == self.sent)
                && let Some(long) = self.long.pop_front()
            {
                self.long_bytes -= std::mem::take(&mut self.sent);
                self.finished.push(long.operation);
            }
        }
        count
    }

    /// Frees the space of short messages that were sent. At least as many bytes have been sent as are moved.
    fn forget_taken(&mut self) {
        if self.short_bytes() == 0 {
            self.short.clear();
            self.short.shrink_to(KEPT_BYTES_MAX);
            self.taken = 0;
        } else if self.taken >= COMPACTED_BYTES_MIN.max(self.short.len() / 2) {
            self.short.drain(..std::mem::take(&mut self.taken));
        }
    }
}

fn write_chunk(socket: &mut impl Write, chunk: &Chunk, long: &Long) -> io::Result<usize> {
    let head = &chunk.head[chunk.taken.min(CHUNK_HEAD_BYTES)..];
    let from = chunk.from + chunk.taken.saturating_sub(CHUNK_HEAD_BYTES);
    let [first, second] = long.part(from, chunk.to);
    socket.write_vectored(&[IoSlice::new(head), IoSlice::new(first), IoSlice::new(second)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_protocol::codec::FrameLimits;
    use annulus_protocol::codec::chunk::{Assembly, is_chunk};
    use annulus_protocol::codec::frame::{Split, split_frame};

    /// A socket that accepts so many bytes, and then blocks.
    struct Narrow {
        taken: Vec<u8>,
        room: usize,
    }

    impl Write for Narrow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let count = bytes.len().min(self.room);
            if count == 0 {
                return Err(ErrorKind::WouldBlock.into());
            }
            self.room -= count;
            self.taken.extend_from_slice(&bytes[..count]);
            Ok(count)
        }

        fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
            let bytes: Vec<u8> =
                slices.iter().flat_map(|slice| slice.iter().copied()).take(self.room).collect();
            self.write(&bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn frame(byte: u8, bytes: usize) -> Vec<u8> {
        let body = vec![byte; bytes];
        [&(bytes as u32).to_le_bytes()[..], &body].concat()
    }

    fn long(slot: u32, round: u32, head_bytes: usize, value_bytes: usize) -> Long {
        let operation = OperationId::Operation { slot, round };
        Long { operation, frame: frame(1, head_bytes), value: Bytes::from(vec![slot as u8; value_bytes]) }
    }

    /// Decodes bytes like a receiver: the bodies of short and long messages, in order.
    fn read(mut bytes: &[u8]) -> Vec<(bool, Vec<u8>)> {
        let limits = FrameLimits::default();
        let mut assembly = Assembly::default();
        let mut read = Vec::new();
        while let Ok(Split::Frame(frame)) = split_frame(bytes, &limits) {
            let total = frame.bytes_total();
            if is_chunk(frame) {
                read.extend(assembly.add(frame, &limits).unwrap().map(|whole| (true, whole.to_vec())));
            } else {
                read.push((false, bytes[LENGTH_BYTES..total].to_vec()));
            }
            bytes = &bytes[total..];
        }
        assert!(bytes.is_empty() && assembly.bytes() == 0);
        read
    }

    #[test]
    fn short_messages_pass_between_the_parts_of_long_ones_whatever_the_socket_takes() {
        for room in [7, 1000, CHUNK_BYTES, 4 * CHUNK_BYTES] {
            let mut outgoing = Outgoing::default();
            let mut socket = Narrow { taken: Vec::new(), room: 0 };
            outgoing.push(long(1, 1, 40, 3 * CHUNK_BYTES));
            outgoing.push(long(2, 1, 100, 10));
            let mut shorts = 0u8;
            while outgoing.waiting_bytes() > 0 {
                socket.room = room;
                let taken = outgoing.write_to(&mut socket).unwrap();
                assert!(!taken.has_room || outgoing.waiting_bytes() > 0);
                if shorts < 5 {
                    shorts += 1;
                    outgoing.short().extend_from_slice(&frame(10 + shorts, 20));
                }
            }
            let messages = read(&socket.taken);
            assert_eq!(messages.iter().filter(|(long, _)| *long).count(), 2, "{room}");
            let values: Vec<u8> =
                messages.iter().filter(|(long, _)| !*long).map(|(_, body)| body[0]).collect();
            assert_eq!(values, (11..11 + shorts).collect::<Vec<u8>>(), "{room}");
            assert_eq!(outgoing.finished.len(), 2);
            assert!(!outgoing.holds(OperationId::Operation { slot: 1, round: 1 }));
            if room == 1000 {
                assert!(!messages[0].0, "a short one came first");
            }
        }
    }

    #[test]
    fn each_invariant_of_outgoing_messages_is_checked() {
        let reported = |change: fn(&mut Outgoing)| {
            let mut outgoing = Outgoing::default();
            outgoing.short().extend_from_slice(&frame(2, 20));
            outgoing.push(long(1, 1, 40, 3 * CHUNK_BYTES));
            outgoing.write_to(&mut Narrow { taken: Vec::new(), room: CHUNK_BYTES }).unwrap();
            change(&mut outgoing);
            outgoing.first_violation().unwrap_or("nothing")
        };
        let reported = [
            reported(|_| {}),
            reported(|outgoing| outgoing.taken = 1),
            reported(|outgoing| outgoing.sent = 4 * CHUNK_BYTES),
            reported(|outgoing| outgoing.long_bytes = 0),
            reported(|outgoing| *outgoing = Outgoing { long_bytes: 1, ..Outgoing::default() }),
            reported(|outgoing| outgoing.sent = 0),
            reported(|outgoing| outgoing.chunk.as_mut().unwrap().taken = CHUNK_HEAD_BYTES + CHUNK_BYTES),
        ];
        assert_eq!(
            reported,
            [
                "nothing",
                "no more bytes are taken than were written",
                "no more bytes are sent than the first long message has",
                "the total includes the first long message",
                "without long messages, no bytes are counted",
                "parts of a message are sent without gaps",
                "a message that was sent completely is removed",
            ]
        );
    }

    #[test]
    fn what_was_taken_is_not_worth_moving_the_rest_for() {
        let mut outgoing = Outgoing::default();
        let messages = frame(1, 1 << 20);
        outgoing.short().extend_from_slice(&messages);
        let lies_at = outgoing.short().as_ptr();
        let mut socket = Narrow { taken: Vec::new(), room: 1000 };
        assert_eq!(outgoing.write_to(&mut socket).unwrap().bytes, 1000);
        assert_eq!((outgoing.short().len(), outgoing.short_bytes()), (messages.len(), messages.len() - 1000));
        assert_eq!(outgoing.short().as_ptr(), lies_at);
        // More bytes were sent than remain.
        socket.room = messages.len() - 2000;
        while outgoing.short_bytes() > 1000 {
            outgoing.write_to(&mut socket).unwrap();
        }
        assert!(outgoing.short().len() < 1 << 19);
        assert!(socket.taken == messages[..messages.len() - 1000]);
    }

    #[test]
    fn only_a_long_message_that_has_not_begun_is_dropped() {
        let mut outgoing = Outgoing::default();
        (1..4).for_each(|slot| outgoing.push(long(slot, 1, 40, CHUNK_BYTES)));
        let mut socket = Narrow { taken: Vec::new(), room: 1000 };
        outgoing.write_to(&mut socket).unwrap();
        let dropped = |slot| Some(OperationId::Operation { slot, round: 1 });
        assert_eq!(
            [outgoing.drop_last(), outgoing.drop_last(), outgoing.drop_last()],
            [dropped(3), dropped(2), None]
        );
        socket.room = usize::MAX;
        while outgoing.waiting_bytes() > 0 {
            outgoing.write_to(&mut socket).unwrap();
        }
        assert_eq!((read(&socket.taken).len(), outgoing.allocated_bytes()), (1, outgoing.short().capacity()));
    }
}
