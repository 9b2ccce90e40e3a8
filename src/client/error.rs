//! Errors of the client.
//!
//! Invariant: each error says whether the request may have been applied; [`Error::may_have_applied`] combines this.
//! Nothing is retried here, because only the caller knows whether a write may be repeated.

use std::io;
use std::net::SocketAddr;

use annulus_protocol::codec::{Field, ProtocolError};
use annulus_protocol::message::Refusal;
use annulus_protocol::message::address::Address;

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No node could be reached, or its handshake timed out. Nothing was applied.
    #[error("cannot connect{}: {source}", to(*.address))]
    Connect {
        /// The last address that was tried; `None` if no address is known, or for a Unix socket, which `source` names.
        address: Option<SocketAddr>,
        /// The error of the system.
        source: io::Error,
    },
    /// The node uses another version of the protocol. Nothing was applied.
    #[error("the node speaks version {spoken} of the protocol")]
    VersionUnsupported {
        /// The version of the node.
        spoken: u8,
    },
    /// The connection was closed after an earlier error; [`Client::reconnect`](super::Client::reconnect) opens a new
    /// one. Nothing was sent.
    #[error("not connected")]
    NotConnected,
    /// The request exceeds the client's limits. Nothing was sent.
    #[error("{field} is too large")]
    TooLarge {
        /// The field that is too large.
        field: Field,
    },
    /// A thread could not be started. Nothing was sent. No method returns this error at present.
    #[error("cannot start a thread: {source}")]
    Thread {
        /// The error of the system.
        source: io::Error,
    },
    /// The node refused the request. Nothing was applied.
    #[error("refused ({reason:?}): {message}")]
    Refused {
        /// The reason as a code.
        reason: Refusal,
        /// The reason as text.
        message: String,
    },
    /// The node does not know whether the request will take effect.
    #[error("outcome unknown: {message}")]
    Unknown {
        /// The reason as text.
        message: String,
    },
    /// There was no response in time. A write may take effect; the connection is closed.
    #[error("timed out; a write may or may not take effect")]
    TimedOut,
    /// The connection was lost. A write may take effect.
    #[error("disconnected ({source}); a write may or may not take effect")]
    Disconnected {
        /// The error of the system.
        source: io::Error,
    },
    /// The node violated the protocol; the connection is closed. A write may take effect.
    #[error("the node broke the protocol: {0}")]
    Protocol(#[from] ProtocolError),
    /// The response does not match the request; the connection is closed. A write may take effect.
    #[error("the node answered a request that it was not sent")]
    UnexpectedAnswer,
}

fn to(address: Option<SocketAddr>) -> String {
    address.map_or_else(String::new, |address| format!(" to {address}"))
}

impl Error {
    /// An error for a failed connection; `address` is the last one that was tried.
    pub(crate) fn unreached(address: Option<Address>, source: io::Error) -> Self {
        // Blocking sockets report a timeout with this error.
        let source = match source.kind() {
            io::ErrorKind::WouldBlock => io::Error::new(io::ErrorKind::TimedOut, "no answer in time"),
            _ => source,
        };
        match address {
            None => Self::Connect { address: None, source },
            Some(Address::Tcp(address)) => Self::Connect { address: Some(address), source },
            Some(Address::Unix(path)) => Self::Connect {
                address: None,
                source: io::Error::new(source.kind(), format!("{path}: {source}")),
            },
        }
    }

    /// Whether a failed write may take effect, now or later.
    #[must_use]
    pub const fn may_have_applied(&self) -> bool {
        match self {
            Self::Connect { .. }
            | Self::VersionUnsupported { .. }
            | Self::NotConnected
            | Self::TooLarge { .. }
            | Self::Thread { .. }
            | Self::Refused { .. } => false,
            Self::Unknown { .. }
            | Self::TimedOut
            | Self::Disconnected { .. }
            | Self::Protocol(_)
            | Self::UnexpectedAnswer => true,
        }
    }

    /// Converts an error of an open connection.
    #[doc(hidden)]
    pub fn of_socket(source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Self::TimedOut,
            _ => Self::Disconnected { source },
        }
    }
}
