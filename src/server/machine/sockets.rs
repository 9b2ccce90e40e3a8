//! The sockets and polls of a node: those of `mio` and `std`, or wrappers of them that the simulator can stand in for.

use std::io;
use std::time::Duration;

#[cfg(not(all(feature = "simulation", debug_assertions)))]
pub(crate) use {
    block_real_for as block_for,
    mio::event::Event,
    mio::net::{TcpListener, TcpStream},
    mio::{Events, Poll, Registry, Waker},
    std::net::TcpStream as BlockingStream,
};

#[cfg(all(feature = "simulation", debug_assertions))]
pub(crate) use super::simulated::sockets::{
    BlockingStream, Event, Events, Open, Poll, Registry, TcpListener, TcpStream, Waker, block_for, real,
};

/// The socket of the operating system, which a simulated one lacks.
#[cfg(not(all(feature = "simulation", debug_assertions)))]
pub(crate) const fn real(socket: &TcpStream) -> Option<&TcpStream> {
    Some(socket)
}

/// Reads once, into the spare capacity of `buffer`.
pub(crate) fn receive_into(socket: &mut TcpStream, buffer: &mut Vec<u8>) -> io::Result<usize> {
    #[cfg(all(feature = "simulation", debug_assertions))]
    if let TcpStream::Simulated(socket) = socket {
        return socket.receive_into(buffer);
    }
    let socket = real(socket).expect("it is not simulated");
    Ok(rustix::io::read(socket, rustix::buffer::spare_capacity(buffer))?)
}

/// Makes a socket block, each time for at most `timeout`.
pub(crate) fn block_real_for(socket: &std::net::TcpStream, timeout: Duration) -> io::Result<()> {
    socket.set_nonblocking(false)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.set_write_timeout(Some(timeout))
}
