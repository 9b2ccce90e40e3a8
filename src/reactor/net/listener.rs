//! Listening sockets: one per worker on the same port, so that the kernel distributes the connections.
//!
//! Invariant: all sockets have the same address. If port 0 is requested, the first one chooses the port. `[::]`
//! stands for all addresses of both families, whatever the system's default is. Accepted sockets have TCP keepalive.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use socket2::{Domain, Protocol, Socket, TcpKeepalive, Type};

use crate::config::{CLIENT_KEEPALIVE_AFTER, LISTEN_BACKLOG};
use annulus_machine::simulate;
use annulus_machine::sockets::TcpListener;

/// Unanswered probes, within the time of the silence before them, after which the connection is closed.
const CLIENT_KEEPALIVE_PROBES: u32 = 3;

/// Binds `count` listeners to `address`; returns them with their actual address.
///
/// # Errors
/// An error of the operating system; probably the address is in use.
pub fn bind(address: SocketAddr, count: usize) -> io::Result<(Vec<TcpListener>, SocketAddr)> {
    simulate!(kernel => {
        use annulus_machine::sockets::Open;
        Ok(((0..count).map(|_| TcpListener::Simulated(Open(kernel.listen(address)))).collect(), address))
    });
    let first = bind_first(address)?;
    let bound = first.local_addr()?;
    let mut listeners = vec![TcpListener::from_std(first)];
    for _ in 1..count {
        listeners.push(TcpListener::from_std(listening_socket(bound, true)?));
    }
    Ok((listeners, bound))
}

/// Binds the first listener to `address`.
///
/// # Errors
/// As [`bind`].
pub fn bind_first(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    try_address(address)?;
    listening_socket(address, true)
}

/// Checks that the address can be listened on. The socket lacks `SO_REUSEPORT`: another process on this port must cause
/// an error, not silently share its clients.
///
/// # Errors
/// As `bind`.
pub fn try_address(address: SocketAddr) -> io::Result<()> {
    listening_socket(address, false).map(drop)
}

fn listening_socket(address: SocketAddr, share: bool) -> io::Result<std::net::TcpListener> {
    let is_any = address.ip() == Ipv6Addr::UNSPECIFIED;
    let socket = match Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP)) {
        Err(error) if is_any && error.raw_os_error() == Some(libc::EAFNOSUPPORT) => {
            return listening_socket((Ipv4Addr::UNSPECIFIED, address.port()).into(), share);
        }
        socket => socket?,
    };
    if is_any {
        socket.set_only_v6(false)?;
    }
    // Accepted sockets inherit this. Without it, the connection of a client whose machine has vanished stays for ever.
    let keepalive =
        TcpKeepalive::new().with_time(CLIENT_KEEPALIVE_AFTER).with_retries(CLIENT_KEEPALIVE_PROBES);
    socket.set_tcp_keepalive(&keepalive.with_interval(CLIENT_KEEPALIVE_AFTER / CLIENT_KEEPALIVE_PROBES))?;
    socket.set_reuse_address(true)?;
    if share {
        socket.set_reuse_port(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    if share {
        socket.listen(LISTEN_BACKLOG)?;
    }
    Ok(socket.into())
}
