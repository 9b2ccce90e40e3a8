//! The socket on which the baseline listens: a port, or a Unix socket.
//!
//! Invariant: the only file that it removes is a socket on which no process listens.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt;

use annulus_protocol::message::address::Address;
use mio::event::Source;
use mio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

pub(crate) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    /// Listens, and returns the address that was taken.
    pub(crate) fn bind(address: Address) -> io::Result<(Self, Address)> {
        match address {
            Address::Tcp(address) => {
                let listener = TcpListener::bind(address)?;
                listener.local_addr().map(|taken| (Self::Tcp(listener), taken.into()))
            }
            Address::Unix(path) => {
                // The baseline is always ended by a signal, so it leaves its socket behind.
                if fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket())
                    && UnixStream::connect(path)
                        .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
                {
                    fs::remove_file(path)?;
                }
                Ok((Self::Unix(UnixListener::bind(path)?), address))
            }
        }
    }

    pub(crate) fn source(&mut self) -> &mut dyn Source {
        match self {
            Self::Tcp(listener) => listener,
            Self::Unix(listener) => listener,
        }
    }

    /// Accepts a connection. As in the node, that of a Unix socket gets the type of a TCP stream too.
    pub(crate) fn accept(&self) -> io::Result<TcpStream> {
        match self {
            Self::Tcp(listener) => {
                let (socket, _) = listener.accept()?;
                socket.set_nodelay(true).map(|()| socket)
            }
            Self::Unix(listener) => Ok(OwnedFd::from(listener.accept()?.0).into()),
        }
    }
}
