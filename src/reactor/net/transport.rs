//! What carries the bytes of a client: a socket of its own, or a mux stream within a link that several share.
//!
//! Invariant: both behave as a non-blocking socket, so a worker serves all clients alike.

use std::io::{self, IoSlice, Write};

use crate::net::stream::{Read, Stream};
use crate::net::tap::Tap;

/// A stream of bytes that behaves as a non-blocking socket. Whoever owns it makes its connection active.
pub trait VirtualSocket {
    /// # Errors
    /// Those of a socket.
    fn read(&mut self, space: &mut [u8]) -> io::Result<Read>;

    /// # Errors
    /// Those of a socket.
    fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize>;

    /// Closes the sending side.
    fn finish(&self);

    /// The memory of its buffers.
    fn allocated_bytes(&self) -> usize;

    /// The descriptor of the socket that carries it.
    fn descriptor(&self) -> i32;

    fn tap(&mut self) -> &mut Option<Box<Tap>>;
}

/// The methods are those of [`Stream`].
pub enum Transport<C> {
    Socket(Stream),
    MuxStream(Box<C>),
}

impl<C: VirtualSocket> Transport<C> {
    /// The socket, if it has one of its own.
    #[inline]
    pub const fn own(&self) -> Option<&Stream> {
        if let Self::Socket(stream) = self { Some(stream) } else { None }
    }

    pub fn tap(&mut self) -> Option<&mut Tap> {
        match self {
            Self::Socket(stream) => stream.tap(),
            Self::MuxStream(mux_stream) => mux_stream.tap().as_deref_mut(),
        }
    }

    pub fn set_tap(&mut self, tap: Option<Tap>) {
        match self {
            Self::Socket(stream) => stream.set_tap(tap),
            Self::MuxStream(mux_stream) => *mux_stream.tap() = tap.map(Box::new),
        }
    }

    pub fn descriptor(&self) -> i32 {
        match self {
            Self::Socket(stream) => stream.descriptor(),
            Self::MuxStream(mux_stream) => mux_stream.descriptor(),
        }
    }

    pub fn is_encrypted(&self) -> bool {
        self.own().is_some_and(Stream::is_encrypted)
    }

    pub fn is_certified(&self) -> bool {
        self.own().is_some_and(Stream::is_certified)
    }

    #[inline]
    pub fn is_handshaking(&self) -> bool {
        self.own().is_some_and(Stream::is_handshaking)
    }

    pub(crate) fn step_handshake(&mut self) -> io::Result<bool> {
        if let Self::Socket(stream) = self { stream.step_handshake() } else { Ok(true) }
    }

    pub fn client_names(&self) -> Vec<String> {
        self.own().map_or_else(Vec::new, Stream::client_names)
    }

    #[inline]
    pub fn unsent_bytes(&self) -> usize {
        self.own().map_or(0, Stream::unsent_bytes)
    }

    #[inline]
    pub fn allocated_bytes(&self) -> usize {
        match self {
            Self::Socket(stream) => stream.allocated_bytes(),
            Self::MuxStream(mux_stream) => mux_stream.allocated_bytes(),
        }
    }

    #[inline]
    pub(crate) fn read(&mut self, space: &mut [u8]) -> io::Result<Read> {
        match self {
            Self::Socket(stream) => stream.read(space),
            Self::MuxStream(mux_stream) => mux_stream.read(space),
        }
    }

    /// Appends at most `room` bytes to `buffer`, which has the capacity. All but those of a plain socket pass through
    /// `space`.
    pub(crate) fn read_into(
        &mut self,
        buffer: &mut Vec<u8>,
        room: usize,
        space: &mut [u8],
    ) -> io::Result<Read> {
        if let Self::Socket(stream) = self
            && let Some(read) = stream.read_plain_into(buffer, room)
        {
            return read;
        }
        let room = room.min(space.len());
        self.read(&mut space[..room]).inspect(|read| buffer.extend_from_slice(&space[..read.bytes]))
    }

    pub fn shut_down(&mut self) -> io::Result<()> {
        match self {
            Self::Socket(stream) => stream.shut_down()?,
            Self::MuxStream(mux_stream) => mux_stream.finish(),
        }
        Ok(())
    }
}

impl<C: VirtualSocket> Write for Transport<C> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Socket(stream) => stream.write(bytes),
            Self::MuxStream(mux_stream) => mux_stream.write(&[IoSlice::new(bytes)]),
        }
    }

    #[inline]
    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Socket(stream) => stream.write_vectored(slices),
            Self::MuxStream(mux_stream) => mux_stream.write(slices),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Self::Socket(stream) = self { stream.flush() } else { Ok(()) }
    }
}
