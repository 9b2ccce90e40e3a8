//! One end of the stream between a primary and a follower: a socket, and the messages in its buffers.
//!
//! Invariant: messages leave in the order in which they were queued, and a long one is not copied for that. A read
//! and a flush take a bounded number of bytes, and the buffer grows only in proportion to bytes that have arrived.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Write};
use std::mem;
use std::ops::Deref;

use bytes::{Buf, Bytes};
use mio::{Interest, Token};
use serde::Serialize;

use annulus_machine::sockets::{Event, Registry, TcpStream};
use annulus_protocol::codec::mirror::{encode_streamed, streamed_bytes};
use annulus_reactor::net::stream::{Read, Stream};

/// The room that a read has at least.
const READ_BYTES: usize = 256 << 10;

/// Maximum number of messages in one write.
const SLICES_MAX: usize = 64;

/// Maximum number of bytes in one write. TLS encrypts all that it is given, whatever the socket takes.
const WRITE_BYTES_MAX: usize = 256 << 10;

/// A flush ends after so many bytes, so that a fast follower does not keep the others waiting.
const FLUSH_BYTES_MAX: usize = 2 << 20;

/// The factor by which the buffer grows for a long message.
const GROWTH: usize = 8;

/// A message of this length gets a buffer of its own, which a follower keeps in its backlog without a copy.
const LONG_BYTES_MIN: usize = 32 << 10;

/// The room behind such a message, and for the first read after it. It shows whether the next one is long too.
const TRAILING_BYTES: usize = LONG_BYTES_MIN / 8;

/// A message that has arrived.
pub(super) enum Frame<'b> {
    InBuffer(&'b [u8]),
    Own(Bytes),
}

impl Deref for Frame<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::InBuffer(bytes) => bytes,
            Self::Own(bytes) => bytes,
        }
    }
}

impl Frame<'_> {
    pub(super) fn to_bytes(&self) -> Bytes {
        match self {
            Self::InBuffer(bytes) => Bytes::copy_from_slice(bytes),
            Self::Own(bytes) => bytes.clone(),
        }
    }
}

pub(super) struct StreamEnd {
    stream: Stream,
    token: Token,
    input: Vec<u8>,
    /// How many bytes of the input were taken.
    taken: usize,
    /// Whether the last message was long.
    was_long: bool,
    /// Whether the socket may have bytes to read, and whether the other end has closed.
    readable: bool,
    read_closed: bool,
    output: VecDeque<Bytes>,
    queued_bytes: usize,
    /// Whether the socket has refused bytes, so that an event will follow.
    is_congested: bool,
    /// Whether the last flush has ended at its bound, so that no event will follow.
    owes_flush: bool,
}

impl StreamEnd {
    pub(super) fn new(mut stream: Stream, registry: &Registry, token: Token) -> io::Result<Self> {
        registry.register(stream.socket(), token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self {
            stream,
            token,
            input: Vec::new(),
            taken: 0,
            was_long: false,
            readable: true,
            read_closed: false,
            output: VecDeque::new(),
            queued_bytes: 0,
            is_congested: false,
            owes_flush: false,
        })
    }

    /// Records an event, if it is about this socket.
    pub(super) fn on_event(&mut self, event: &Event) {
        if event.token() == self.token {
            self.readable |= event.is_readable() || event.is_error();
            self.read_closed |= event.is_read_closed();
            self.is_congested = false;
        }
    }

    /// Records an event that another poll has reported.
    pub(super) const fn record_readable(&mut self) {
        self.readable = true;
    }

    pub(super) const fn socket(&mut self) -> &mut TcpStream {
        self.stream.socket()
    }

    pub(super) const fn token(&self) -> Token {
        self.token
    }

    pub(super) const fn is_readable(&self) -> bool {
        self.readable
    }

    pub(super) const fn owes_flush(&self) -> bool {
        self.owes_flush
    }

    pub(super) const fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.input.capacity() + self.stream.allocated_bytes()
    }

    /// Reads once; returns whether bytes have arrived.
    ///
    /// # Errors
    /// An I/O error, or the other end has closed.
    pub(super) fn receive(&mut self) -> io::Result<bool> {
        if !self.readable {
            return Ok(false);
        }
        self.make_room();
        match self.stream.receive(&mut self.input) {
            Ok(Read { bytes: 0, .. }) => Err(ErrorKind::UnexpectedEof.into()),
            Ok(Read { is_full, .. }) => {
                self.readable = is_full || self.read_closed;
                Ok(true)
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                self.readable = error.kind() == ErrorKind::Interrupted;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Drops the messages that were taken, and gives the buffer the size for the next read.
    fn make_room(&mut self) {
        let rest = &self.input[self.taken..];
        let capacity = self.input.capacity();
        // TLS appends as much as it has decrypted, whatever room there is.
        let trailing = if self.stream.is_encrypted() { READ_BYTES } else { TRAILING_BYTES };
        let wanted = match streamed_bytes(rest) {
            Some(declared) if declared >= LONG_BYTES_MIN => {
                let has_room = capacity >= rest.len() + READ_BYTES && capacity <= declared;
                if has_room { capacity } else { next_capacity(rest.len(), declared) + trailing }
            }
            None if self.was_long => rest.len() + trailing,
            _ => rest.len().max(LONG_BYTES_MIN) + READ_BYTES,
        };
        if wanted < capacity || wanted > capacity && rest.len() < READ_BYTES {
            let mut input = Vec::with_capacity(wanted);
            input.extend_from_slice(rest);
            self.input = input;
        } else {
            self.input.drain(..self.taken);
            self.input.reserve_exact(wanted - self.input.len());
        }
        self.taken = 0;
    }

    /// The next complete message.
    pub(super) fn next_frame(&mut self) -> Option<Frame<'_>> {
        let rest = &self.input[self.taken..];
        let bytes = streamed_bytes(rest).filter(|bytes| *bytes <= rest.len())?;
        self.was_long = bytes >= LONG_BYTES_MIN;
        if self.was_long && self.taken == 0 && self.input.capacity() <= bytes + bytes / 8 {
            let behind = self.input.split_off(bytes);
            return Some(Frame::Own(mem::replace(&mut self.input, behind).into()));
        }
        self.taken += bytes;
        Some(Frame::InBuffer(&self.input[self.taken - bytes..self.taken]))
    }

    pub(super) fn queue_frame(&mut self, frame: Bytes) {
        self.queued_bytes += frame.len();
        self.output.push_back(frame);
    }

    pub(super) fn queue(&mut self, head: &impl Serialize, parts: &[&[u8]]) {
        self.queue_frame(encode_streamed(head, parts).into());
    }

    /// Writes until nothing is left, the socket is full, or a further flush [is owed](Self::owes_flush).
    ///
    /// # Errors
    /// An I/O error.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        let left_bytes = self.queued_bytes.saturating_sub(FLUSH_BYTES_MAX);
        while self.queued_bytes > left_bytes && !self.is_congested {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = fill_slices(&mut slices, &self.output);
            match self.stream.write_vectored(&slices[..count]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => self.advance(written),
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_congested = true,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.owes_flush = self.queued_bytes > 0 && !self.is_congested;
        if self.stream.unsent_bytes() > 0 { self.stream.flush() } else { Ok(()) }
    }

    fn advance(&mut self, mut written: usize) {
        self.queued_bytes -= written;
        while let Some(frame) = self.output.pop_front_if(|frame| frame.len() <= written) {
            written -= frame.len();
        }
        if let Some(frame) = self.output.front_mut() {
            frame.advance(written);
        }
    }
}

/// Puts the bytes of the next write into `slices`; returns how many of them it has used.
fn fill_slices<'o>(slices: &mut [IoSlice<'o>], output: &'o VecDeque<Bytes>) -> usize {
    let mut count = 0;
    let mut room = WRITE_BYTES_MAX;
    while room > 0 && count < slices.len().min(output.len()) {
        let part = &output[count][..output[count].len().min(room)];
        slices[count] = IoSlice::new(part);
        count += 1;
        room -= part.len();
    }
    count
}

/// The size of a buffer for a message of which some bytes have `arrived`. The sizes are counted down from the
/// `declared` length, so that the last move is a small part of the message, and no room is left over.
fn next_capacity(arrived: usize, declared: usize) -> usize {
    let least = arrived.max(READ_BYTES);
    let mut bytes = declared;
    while bytes / GROWTH > least {
        bytes /= GROWTH;
    }
    if bytes == declared { declared.max(arrived) } else { bytes.max(least) + READ_BYTES }
}

#[test]
fn a_write_takes_a_bounded_part_of_a_long_message() {
    let output = [10, 4 * WRITE_BYTES_MAX, 10].map(|bytes| Bytes::from(vec![0; bytes])).into();
    let mut slices = [IoSlice::new(&[]); SLICES_MAX];
    assert_eq!(fill_slices(&mut slices, &output), 2);
    assert_eq!([slices[0].len(), slices[1].len()], [10, WRITE_BYTES_MAX - 10]);
}

#[test]
fn little_of_a_long_message_is_moved_and_its_declared_length_is_not_allocated() {
    let declared = 500 << 20;
    let mut arrived = 8;
    let mut moved = 0;
    while arrived < declared {
        moved += arrived;
        arrived = next_capacity(arrived, declared);
    }
    assert!(moved < declared / 6 && arrived == declared, "{moved} {arrived}");
    assert!(next_capacity(8, usize::MAX) <= (GROWTH + 2) * READ_BYTES);
}
