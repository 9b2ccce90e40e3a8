//! One end of the stream between a primary and a follower: a socket, and the messages in its buffers.
//!
//! Invariant: messages leave in the order in which they were queued, and a long one is not copied for that. A read
//! takes a bounded number of bytes, and the buffer grows only with bytes that have arrived.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Write};

use bytes::{Buf, Bytes};
use mio::{Interest, Token};
use serde::Serialize;

use crate::protocol::mirror::{encode_streamed, streamed_bytes};
use crate::server::machine::sockets::{Event, Registry};
use crate::server::net::stream::{Read, Stream};

/// The room that a read has at least.
const READ_BYTES: usize = 256 << 10;

/// Maximum number of messages in one write.
const SLICES_MAX: usize = 64;

pub(super) struct StreamEnd {
    stream: Stream,
    token: Token,
    input: Vec<u8>,
    /// How many bytes of the input were taken.
    taken: usize,
    /// Whether the socket may have bytes to read, and whether the other end has closed.
    readable: bool,
    read_closed: bool,
    output: VecDeque<Bytes>,
    queued_bytes: usize,
    /// Whether the socket has refused bytes, so that an event will follow.
    is_congested: bool,
}

impl StreamEnd {
    pub(super) fn new(mut stream: Stream, registry: &Registry, token: Token) -> io::Result<Self> {
        registry.register(stream.socket(), token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self {
            stream,
            token,
            input: Vec::new(),
            taken: 0,
            readable: true,
            read_closed: false,
            output: VecDeque::new(),
            queued_bytes: 0,
            is_congested: false,
        })
    }

    /// Records an event, if it is about this socket.
    pub(super) fn note(&mut self, event: &Event) {
        if event.token() == self.token {
            self.readable |= event.is_readable() || event.is_error();
            self.read_closed |= event.is_read_closed();
            self.is_congested = false;
        }
    }

    pub(super) const fn is_readable(&self) -> bool {
        self.readable
    }

    pub(super) const fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.input.capacity() + self.stream.held_bytes()
    }

    /// Reads once; returns whether bytes have arrived.
    ///
    /// # Errors
    /// An I/O error, or the other end has closed.
    pub(super) fn receive(&mut self) -> io::Result<bool> {
        if !self.readable {
            return Ok(false);
        }
        self.input.drain(..std::mem::take(&mut self.taken));
        if self.input.len() < READ_BYTES {
            self.input.shrink_to(4 * READ_BYTES);
        }
        self.input.reserve(READ_BYTES);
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

    /// The next complete message.
    pub(super) fn next_frame(&mut self) -> Option<&[u8]> {
        let rest = &self.input[self.taken..];
        let frame = rest.get(..streamed_bytes(rest)?)?;
        self.taken += frame.len();
        Some(frame)
    }

    pub(super) fn queue_frame(&mut self, frame: Bytes) {
        self.queued_bytes += frame.len();
        self.output.push_back(frame);
    }

    pub(super) fn queue(&mut self, head: &impl Serialize, parts: &[&[u8]]) {
        self.queue_frame(encode_streamed(head, parts).into());
    }

    /// Writes until nothing is left or the socket is full.
    ///
    /// # Errors
    /// An I/O error.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        while !self.output.is_empty() && !self.is_congested {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            slices.iter_mut().zip(&self.output).for_each(|(slice, frame)| *slice = IoSlice::new(frame));
            match self.stream.write_vectored(&slices[..self.output.len().min(SLICES_MAX)]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => self.advance(written),
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_congested = true,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if self.stream.unsent_bytes() > 0 { self.stream.flush() } else { Ok(()) }
    }

    fn advance(&mut self, mut written: usize) {
        self.queued_bytes -= written;
        while let Some(frame) = self.output.pop_front_if(|frame| frame.len() <= written) {
            written -= frame.len();
        }
        self.output.front_mut().into_iter().for_each(|frame| frame.advance(written));
    }
}
