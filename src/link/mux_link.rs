//! The socket of a mux link, and the handles through which the connections of its worker use their mux streams.
//!
//! Invariant: a worker reads a mux link at the start of a turn and writes it at the end, so all clients of a turn share
//! two system calls, unless they have many bytes. [`Multiplexer`] decides what may be sent.

use std::cell::{Cell, RefCell, RefMut};
use std::io::{self, ErrorKind, IoSlice, Write};
use std::rc::Rc;
use std::time::Duration;

use socket2::SockRef;

use annulus_cluster::link::{Breach, Multiplexer};
use annulus_core::types::Timestamp;
use annulus_machine::sockets::{Event, real};
use annulus_protocol::codec::mux_link::{MuxFrame, MuxStreamId};
use annulus_reactor::net::stream::{Read, Stream};
use annulus_reactor::net::tap::Tap;
use annulus_reactor::net::transport::{self, VirtualSocket};

/// The kernel holds about so many unsent bytes of a mux link.
const MUX_LINK_UNSENT_BYTES_MAX: u32 = 256 << 10;

/// A worker reads about so many bytes of a mux link in a turn.
const MUX_LINK_READ_BYTES: usize = 256 << 10;

struct Socket {
    stream: Stream,
    /// Whether it has refused bytes, so that an event will follow.
    is_congested: bool,
    /// Whether its sending direction is closed.
    is_finished: bool,
    /// Why a write has failed. What has arrived is read before the mux link ends for that.
    failure: Option<io::Error>,
}

impl Socket {
    const fn is_writable(&self) -> bool {
        !self.is_congested && !self.is_finished && self.failure.is_none()
    }

    /// Writes once, and returns how many bytes were taken.
    fn offer(&mut self, slices: &[IoSlice<'_>]) -> usize {
        while self.is_writable() {
            match self.stream.write_vectored(slices) {
                Ok(0) => self.failure = Some(ErrorKind::WriteZero.into()),
                Ok(count) => return count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_congested = true,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => self.failure = Some(error),
            }
        }
        0
    }
}

/// What a mux link shares with its mux streams, which may outlive it.
struct Common {
    socket: RefCell<Socket>,
    multiplexer: RefCell<Multiplexer>,
    /// On the primary, when the lease ends.
    leased_until: Cell<Timestamp>,
}

/// One end of a mux link.
pub struct MuxLinkEnd {
    common: Rc<Common>,
    /// Received bytes that were not decoded.
    pub input: Vec<u8>,
    /// When bytes last arrived.
    pub heard_at: Timestamp,
    /// Whether the socket may have bytes to read, and whether the other end has closed.
    readable: bool,
    read_closed: bool,
}

impl MuxLinkEnd {
    pub fn new(stream: Stream) -> Self {
        let socket = RefCell::new(Socket { stream, is_congested: false, is_finished: false, failure: None });
        // A short reply would otherwise wait behind megabytes of other clients in the kernel.
        #[cfg(target_os = "linux")]
        if let Some(socket) = real(socket.borrow_mut().stream.socket()) {
            let _ = SockRef::from(socket).set_tcp_notsent_lowat(MUX_LINK_UNSENT_BYTES_MAX);
        }
        let common =
            Rc::new(Common { socket, multiplexer: RefCell::default(), leased_until: Cell::default() });
        Self { common, input: Vec::new(), heard_at: Timestamp::default(), readable: true, read_closed: false }
    }

    pub fn multiplexer(&self) -> RefMut<'_, Multiplexer> {
        self.common.multiplexer.borrow_mut()
    }

    pub fn send(&self, frame: &MuxFrame<'_>) {
        self.multiplexer().send(frame);
    }

    pub fn open(&self, owner: usize) -> Box<MuxStream> {
        self.mux_stream(self.multiplexer().open(owner))
    }

    /// Opens a mux stream for a session that a primary has handed back.
    pub fn resume(&self, owner: usize) -> Box<MuxStream> {
        self.mux_stream(self.multiplexer().open_with(owner, MuxFrame::Resume))
    }

    pub fn accept(&self, id: MuxStreamId, owner: usize) -> Result<Box<MuxStream>, Breach> {
        self.multiplexer().accept(id, owner).map(|()| self.mux_stream(id))
    }

    fn mux_stream(&self, id: MuxStreamId) -> Box<MuxStream> {
        Box::new(MuxStream { common: Rc::clone(&self.common), id, tap: None })
    }

    pub fn carries(&self, mux_stream: &MuxStream) -> bool {
        Rc::ptr_eq(&self.common, &mux_stream.common)
    }

    pub fn set_lease(&self, until: Timestamp) {
        self.common.leased_until.set(until);
    }

    pub fn on_event(&mut self, event: &Event) {
        self.readable |= event.is_readable() || event.is_error();
        self.read_closed |= event.is_read_closed();
        self.common.socket.borrow_mut().is_congested = false;
    }

    /// Whether [`Self::receive`] has something to do.
    pub fn is_readable(&self) -> bool {
        self.readable || self.common.socket.borrow().failure.is_some()
    }

    /// Reads about as much as a turn may.
    ///
    /// # Errors
    /// An I/O error, or the other end has closed. The input can still be decoded.
    pub fn receive(&mut self, now: Timestamp) -> io::Result<()> {
        let mut socket = self.common.socket.borrow_mut();
        self.readable |= socket.failure.is_some();
        self.input.reserve_exact(MUX_LINK_READ_BYTES.saturating_sub(self.input.len()));
        while self.readable && self.input.len() < MUX_LINK_READ_BYTES {
            match socket.stream.receive(&mut self.input) {
                Ok(Read { bytes: 0, .. }) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(Read { is_full, .. }) => {
                    self.readable = is_full || self.read_closed;
                    self.heard_at = now;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.readable = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        socket.failure.take_if(|_| !self.readable).map_or(Ok(()), Err)
    }

    /// Writes until nothing is left or the socket is full. A later call of [`Self::receive`] returns any error.
    pub fn flush(&self) {
        let mut socket = self.common.socket.borrow_mut();
        let mut multiplexer = self.multiplexer();
        while !multiplexer.unsent().is_empty() && socket.is_writable() {
            let count = socket.offer(&[IoSlice::new(multiplexer.unsent())]);
            multiplexer.advance(count);
        }
        if socket.stream.unsent_bytes() > 0 && socket.is_writable() {
            socket.failure = socket.stream.flush().err();
        }
    }

    /// Ends the sending direction once all is written, so that the other end closes when it has read everything.
    pub fn finish(&self) {
        let mut socket = self.common.socket.borrow_mut();
        if self.multiplexer().unsent().is_empty() && socket.stream.unsent_bytes() == 0 && !socket.is_finished
        {
            socket.is_finished = true;
            socket.failure = socket.stream.shut_down().err();
        }
    }

    /// Ends the mux link, and has the kernel drop what it could not deliver. Otherwise the end of a partition would
    /// bring the primary the requests of clients that were closed long before.
    pub fn abandon(self) {
        if let Some(socket) = real(self.common.socket.borrow_mut().stream.socket()) {
            let _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
        }
    }
}

impl Drop for MuxLinkEnd {
    /// A mux stream whose client reads slowly keeps the socket, but the other end must not wait for that.
    fn drop(&mut self) {
        if Rc::strong_count(&self.common) > 1 {
            let _ = self.common.socket.borrow_mut().stream.shut_down();
        }
    }
}

/// One client's share of a mux link. It behaves as a non-blocking socket, and is closed when it is dropped.
pub struct MuxStream {
    common: Rc<Common>,
    id: MuxStreamId,
    tap: Option<Box<Tap>>,
}

impl VirtualSocket for MuxStream {
    #[inline(never)]
    fn read(&mut self, space: &mut [u8]) -> io::Result<Read> {
        let read = self.common.multiplexer.borrow_mut().read(self.id, space);
        let read = read.map(|bytes| Read { bytes, is_full: bytes == space.len() });
        self.tap.iter_mut().for_each(|tap| tap.record_read(&read));
        read
    }

    #[inline(never)]
    fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let offer = |frames: &[IoSlice<'_>]| self.common.socket.borrow_mut().offer(frames);
        let write = || self.common.multiplexer.borrow_mut().write(self.id, slices, offer);
        match &mut self.tap {
            Some(tap) => tap.write(write),
            None => write(),
        }
    }

    fn finish(&self) {
        self.common.multiplexer.borrow_mut().finish(self.id);
    }

    #[inline(never)]
    fn allocated_bytes(&self) -> usize {
        self.common.multiplexer.borrow().allocated_bytes(self.id)
    }

    fn descriptor(&self) -> i32 {
        self.common.socket.borrow().stream.descriptor()
    }

    fn tap(&mut self) -> &mut Option<Box<Tap>> {
        &mut self.tap
    }
}

impl MuxStream {
    /// Takes all bytes that have arrived; none at their end.
    pub fn take(&mut self) -> io::Result<Vec<u8>> {
        self.common.multiplexer.borrow_mut().take(self.id)
    }

    /// Sends a frame about this mux stream, behind the bytes that were written.
    pub fn signal(&self, frame: fn(MuxStreamId) -> MuxFrame<'static>) {
        self.common.multiplexer.borrow_mut().send(&frame(self.id));
    }

    /// On the primary, whether the follower is sure not to have given up this client for silence.
    pub fn has_lease(&self, now: Timestamp) -> bool {
        now < self.common.leased_until.get()
    }
}

impl Drop for MuxStream {
    fn drop(&mut self) {
        self.common.multiplexer.borrow_mut().close(self.id);
    }
}

/// What carries the bytes of a client.
pub type Transport = transport::Transport<MuxStream>;
