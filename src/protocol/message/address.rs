//! Where a client reaches a node: at an IP address and a port, or at a Unix socket.
//!
//! Invariant: the path of a socket fits into the address of a socket, and into one line of a reply or of the log.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;

/// Linux has 108 bytes for the path and the zero that ends it.
const PATH_BYTES_MAX: usize = 107;

/// The path of a Unix socket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SocketPath {
    bytes: [u8; PATH_BYTES_MAX],
    length: u8,
}

/// An address that needs no lookup.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// A port of TCP.
    Tcp(SocketAddr),
    /// A Unix socket. Connections to it never use TLS.
    Unix(SocketPath),
}

impl SocketPath {
    /// Checks a path.
    ///
    /// # Errors
    /// What is wrong with it, and what to do.
    pub fn new(path: &Path) -> Result<Self, &'static str> {
        let text = path.to_str().filter(|text| !text.contains(char::is_control));
        let text = text.ok_or("the path of a socket must be UTF-8 without control characters")?;
        if text.ends_with('/') || path.file_name().is_none() {
            return Err("expected the path of a socket, such as /run/annulus/annulus.sock");
        }
        let mut bytes = [0; PATH_BYTES_MAX];
        let place = bytes.get_mut(..text.len());
        place
            .ok_or("the path of a socket can have at most 107 bytes: choose a shorter one")?
            .copy_from_slice(text.as_bytes());
        Ok(Self { bytes, length: text.len() as u8 })
    }

    /// The path as text.
    #[must_use]
    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.bytes[..self.length.into()]).expect("it was text")
    }
}

impl AsRef<Path> for SocketPath {
    fn as_ref(&self) -> &Path {
        Path::new(self.text())
    }
}

impl fmt::Display for SocketPath {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.text())
    }
}

impl fmt::Debug for SocketPath {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.text(), out)
    }
}

impl Address {
    /// Whether it is a Unix socket.
    #[must_use]
    pub const fn is_unix(&self) -> bool {
        matches!(self, Self::Unix(_))
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self::Tcp(address)
    }
}

/// The form that `--target` takes, and that `MONITOR` shows.
impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(out, "{address}"),
            Self::Unix(path) => write!(out, "unix:{path}"),
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}
