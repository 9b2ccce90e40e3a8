//! The socket of a trunk, and the handles through which the connections of its worker use their circuits.
//!
//! Invariant: a circuit never touches the socket. Its worker reads the trunk at the start of a turn and writes it at
//! the end, so all clients of a turn share two system calls. [`Multiplexer`] decides what may be sent.

use std::cell::{Cell, RefCell, RefMut};
use std::io::{self, ErrorKind, IoSlice, Write};
use std::rc::Rc;

use crate::cluster::link::{Breach, Multiplexer};
use crate::config::passing::{TRUNK_QUEUED_BYTES_HIGH, TRUNK_READ_BYTES};
use crate::protocol::trunk::{CircuitId, TrunkFrame};
use crate::server::machine::sockets::Event;
use crate::server::net::stream::{Read, Stream};
use crate::server::net::tap::Tap;
use crate::types::Timestamp;

/// What a trunk shares with its circuits, which may outlive it.
struct Common {
    multiplexer: RefCell<Multiplexer>,
    /// On the primary, when the lease ends.
    leased_until: Cell<Timestamp>,
    descriptor: i32,
}

/// One end of a trunk.
pub(crate) struct TrunkEnd {
    stream: Stream,
    common: Rc<Common>,
    /// Received bytes that were not decoded.
    pub(crate) input: Vec<u8>,
    /// Whether the socket may have bytes to read, and whether the other end has closed.
    readable: bool,
    read_closed: bool,
    /// Whether the socket has refused bytes, so that an event will follow.
    is_congested: bool,
    /// Why a write has failed. What has arrived is read before the trunk ends for that.
    failure: Option<io::Error>,
}

impl TrunkEnd {
    pub(crate) fn new(mut stream: Stream) -> Self {
        // A short reply would otherwise wait behind megabytes of other clients in the kernel.
        #[cfg(target_os = "linux")]
        if let Some(socket) = crate::server::machine::sockets::real(stream.socket()) {
            let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(TRUNK_QUEUED_BYTES_HIGH as u32);
        }
        let common = Common {
            multiplexer: RefCell::default(),
            leased_until: Cell::default(),
            descriptor: stream.descriptor(),
        };
        let (common, input) = (Rc::new(common), Vec::new());
        Self { stream, common, input, readable: true, read_closed: false, is_congested: false, failure: None }
    }

    pub(crate) fn multiplexer(&self) -> RefMut<'_, Multiplexer> {
        self.common.multiplexer.borrow_mut()
    }

    pub(crate) fn send(&self, frame: &TrunkFrame<'_>) {
        self.multiplexer().send(frame);
    }

    pub(crate) fn open(&self, owner: usize) -> Box<Circuit> {
        self.circuit(self.multiplexer().open(owner))
    }

    pub(crate) fn accept(&self, id: CircuitId, owner: usize) -> Result<Box<Circuit>, Breach> {
        self.multiplexer().accept(id, owner).map(|()| self.circuit(id))
    }

    fn circuit(&self, id: CircuitId) -> Box<Circuit> {
        Box::new(Circuit { common: Rc::clone(&self.common), id, tap: None })
    }

    pub(crate) fn carries(&self, circuit: &Circuit) -> bool {
        Rc::ptr_eq(&self.common, &circuit.common)
    }

    pub(crate) fn set_lease(&self, until: Timestamp) {
        self.common.leased_until.set(until);
    }

    pub(crate) fn note(&mut self, event: &Event) {
        self.readable |= event.is_readable() || event.is_error();
        self.read_closed |= event.is_read_closed();
        self.is_congested = false;
    }

    pub(crate) const fn is_readable(&self) -> bool {
        self.readable
    }

    /// Bytes that the socket has not accepted.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.multiplexer().unsent().len() + self.stream.unsent_bytes()
    }

    /// Reads about as much as a turn may.
    ///
    /// # Errors
    /// An I/O error, or the other end has closed. The input can still be decoded.
    pub(crate) fn receive(&mut self) -> io::Result<()> {
        self.input.reserve_exact(TRUNK_READ_BYTES.saturating_sub(self.input.len()));
        while self.readable && self.input.len() < TRUNK_READ_BYTES {
            match self.stream.receive(&mut self.input) {
                Ok(Read { bytes: 0, .. }) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(Read { is_full, .. }) => self.readable = is_full || self.read_closed,
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.readable = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.failure.take_if(|_| !self.readable).map_or(Ok(()), Err)
    }

    /// Writes until nothing is left or the socket is full. A later call of [`Self::receive`] returns any error.
    pub(crate) fn flush(&mut self) {
        if self.failure.is_none() && !self.is_congested {
            self.failure = self.write().err();
            self.readable |= self.failure.is_some();
        }
    }

    fn write(&mut self) -> io::Result<()> {
        let mut multiplexer = self.common.multiplexer.borrow_mut();
        while let unsent @ [_, ..] = multiplexer.unsent()
            && !self.is_congested
        {
            // TLS encrypts all that it is given.
            match self.stream.write(&unsent[..unsent.len().min(2 * TRUNK_QUEUED_BYTES_HIGH)]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => multiplexer.advance(count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_congested = true,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if self.stream.unsent_bytes() > 0 && !self.is_congested { self.stream.flush() } else { Ok(()) }
    }
}

/// One client's share of a trunk. It behaves as a non-blocking socket, and is closed when it is dropped.
pub(crate) struct Circuit {
    common: Rc<Common>,
    id: CircuitId,
    pub(super) tap: Option<Box<Tap>>,
}

impl Circuit {
    #[inline(never)]
    pub(super) fn read(&mut self, space: &mut [u8]) -> io::Result<Read> {
        let read = self.common.multiplexer.borrow_mut().read(self.id, space);
        let read = read.map(|bytes| Read { bytes, is_full: bytes == space.len() });
        self.tap.iter_mut().for_each(|tap| tap.note_read(&read));
        read
    }

    /// Takes all bytes that have arrived; none at their end.
    pub(crate) fn take(&mut self) -> io::Result<Vec<u8>> {
        self.common.multiplexer.borrow_mut().take(self.id)
    }

    #[inline(never)]
    pub(super) fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let write = || self.common.multiplexer.borrow_mut().write(self.id, slices);
        match &mut self.tap {
            Some(tap) => tap.write(write),
            None => write(),
        }
    }

    pub(super) fn finish(&self) {
        self.common.multiplexer.borrow_mut().finish(self.id);
    }

    #[inline(never)]
    pub(super) fn held_bytes(&self) -> usize {
        self.common.multiplexer.borrow().held_bytes(self.id)
    }

    pub(super) fn descriptor(&self) -> i32 {
        self.common.descriptor
    }

    /// On the primary, whether the follower is sure not to have given up this client for silence.
    pub(crate) fn has_lease(&self, now: Timestamp) -> bool {
        now < self.common.leased_until.get()
    }
}

impl Drop for Circuit {
    fn drop(&mut self) {
        self.common.multiplexer.borrow_mut().close(self.id);
    }
}
