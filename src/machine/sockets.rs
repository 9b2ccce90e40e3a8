//! The sockets and polls of a node: those of `mio` and `std`, or wrappers of them that the simulator can stand in for.
#![allow(unsafe_code)]

use std::io;
use std::time::Duration;

use mio::{Interest, Token};
use rustix::event::{PollFd, PollFlags, Timespec, epoll, poll};

#[cfg(not(all(feature = "simulation", debug_assertions)))]
pub use {
    block_real_for as block_for,
    mio::event::Event,
    mio::net::{TcpListener, TcpStream},
    mio::{Events, Poll, Registry, Waker},
    std::net::TcpStream as BlockingStream,
};

#[cfg(all(feature = "simulation", debug_assertions))]
pub use super::simulated::sockets::{
    BlockingStream, Event, Events, Open, Poll, Registry, TcpListener, TcpStream, Waker, block_for, real,
};

/// The socket of the operating system, which a simulated one lacks.
#[cfg(not(all(feature = "simulation", debug_assertions)))]
pub const fn real(socket: &TcpStream) -> Option<&TcpStream> {
    Some(socket)
}

/// Reads at most `room` bytes, into the spare capacity of `buffer`.
pub fn receive_into(socket: &mut TcpStream, buffer: &mut Vec<u8>, room: usize) -> io::Result<usize> {
    #[cfg(all(feature = "simulation", debug_assertions))]
    if let TcpStream::Simulated(socket) = socket {
        return socket.receive_into(buffer, room);
    }
    let socket = real(socket).expect("it is not simulated");
    let bytes = rustix::io::read(socket, &mut buffer.spare_capacity_mut()[..room])?.0.len();
    // SAFETY: the kernel has filled so many bytes at the beginning of the spare capacity.
    unsafe { buffer.set_len(buffer.len() + bytes) };
    Ok(bytes)
}

/// Whether the other end has closed its sending side or the socket has failed, even if no poll has reported that yet.
pub fn has_hung_up(socket: &TcpStream) -> bool {
    #[cfg(all(feature = "simulation", debug_assertions))]
    if let TcpStream::Simulated(socket) = socket {
        return socket.has_hung_up();
    }
    let socket = real(socket).expect("it is not simulated");
    poll(&mut [PollFd::new(socket, PollFlags::RDHUP)], Some(&Timespec::default())) == Ok(1)
}

/// Makes a further poll a reader of a socket, with this token, or with `None` ends that. Arriving bytes wake only the
/// first of these readers that sleeps.
pub fn set_reader(registry: &Registry, socket: &TcpStream, token: Option<Token>) -> io::Result<()> {
    #[cfg(all(feature = "simulation", debug_assertions))]
    let Some(registry) = registry.set_simulated_reader(socket, token) else { return Ok(()) };
    let socket = real(socket).expect("it is not simulated");
    let flags = epoll::EventFlags::IN | epoll::EventFlags::ET | epoll::EventFlags::EXCLUSIVE;
    Ok(match token {
        Some(token) => epoll::add(registry, socket, epoll::EventData::new_u64(token.0 as u64), flags),
        None => epoll::delete(registry, socket),
    }?)
}

/// Chooses whether the poll with which a socket is registered learns of arriving bytes. It always learns of room.
pub fn set_reads(registry: &Registry, socket: &mut TcpStream, token: Token, reads: bool) -> io::Result<()> {
    #[cfg(all(feature = "simulation", debug_assertions))]
    if let TcpStream::Simulated(socket) = socket {
        socket.set_reads(reads);
    }
    registry.reregister(
        socket,
        token,
        if reads { Interest::READABLE | Interest::WRITABLE } else { Interest::WRITABLE },
    )
}

/// Makes a socket block, each time for at most `timeout`.
pub fn block_real_for(socket: &std::net::TcpStream, timeout: Duration) -> io::Result<()> {
    socket.set_nonblocking(false)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.set_write_timeout(Some(timeout))
}
