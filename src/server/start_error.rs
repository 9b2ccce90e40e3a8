//! Why a node did not start.

use std::io;
use std::net::SocketAddr;

use super::{BeginError, UserFileError, ValuesError};

/// A hint for the errors of [`StartError`].
fn in_use(error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::AddrInUse { "stop the process that uses it, or " } else { "" }
}

/// Why a node did not start. All resources are released.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The node cannot listen on the address.
    #[error("cannot listen on {address}: {source}; {}choose another address with --listen", in_use(source))]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The node cannot listen on the address for other nodes.
    #[error(
        "cannot listen on {address} for other nodes: {source}; {}choose another address with --peer-listen",
        in_use(source)
    )]
    PeerListen {
        /// The address.
        address: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
    /// It cannot create, join or rejoin its cluster.
    #[error(transparent)]
    Cluster(#[from] BeginError),
    /// The users of a standalone node cannot be read.
    #[error(transparent)]
    Users(#[from] UserFileError),
    /// The values of the node cannot be loaded.
    #[error(transparent)]
    Values(#[from] ValuesError),
    /// An event loop or a thread cannot be created.
    #[error("cannot start a worker: {0}")]
    Worker(#[from] io::Error),
}
