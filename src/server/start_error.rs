//! Why a node did not start, and whether another attempt can succeed.

use std::io;
use std::net::SocketAddr;

use crate::users::file::UserFileError;
use annulus_control::BeginError;
use annulus_disk::ValuesError;
use annulus_durability::LoadError;
use annulus_machine::files;

/// A hint for the errors of [`StartError`].
fn in_use(error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::AddrInUse { "stop the process that uses it, or " } else { "" }
}

/// Why a node did not start. All resources are released.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The node cannot listen on the address.
    #[error("cannot listen on {address}: {source}; {}choose another address with {option}", in_use(source))]
    Listen {
        /// The option that names the address.
        option: &'static str,
        /// The address.
        address: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The node cannot listen on the Unix socket.
    #[error("cannot listen on {path}: {source}, or choose another path with --unix-listen")]
    UnixListen {
        /// The path of the socket.
        path: String,
        /// What is wrong.
        source: io::Error,
    },
    /// It cannot create, join or rejoin its cluster.
    #[error(transparent)]
    Cluster(#[from] BeginError),
    /// A new node of a cluster has a password, and any process of the machine could get around it as a node.
    #[error(
        "a new node of a cluster that has --password-file needs a secret too, or any program on this machine could \
         join and read all keys: make one with `openssl rand -hex 32`, and give it to all nodes with \
         --cluster-secret-file, or give them certificates with --tls-cert"
    )]
    NeedsSecret,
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

impl StartError {
    /// Whether every start fails until an operator changes the configuration or the files. An address or a directory
    /// that another process holds, and an address that the machine does not have yet, may be free at the next attempt.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        use io::ErrorKind::{InvalidInput, PermissionDenied};
        match self {
            Self::Cluster(error) => error.is_permanent(),
            Self::Listen { source, .. } => matches!(source.kind(), PermissionDenied | InvalidInput),
            Self::UnixListen { source, .. }
            | Self::Users(UserFileError::Io { source, .. })
            | Self::Values(
                ValuesError::Directory { source, .. }
                | ValuesError::Load {
                    source: LoadError::Io(source) | LoadError::Unusable { source, .. }, ..
                },
            ) => files::is_permanent(source),
            Self::Users(UserFileError::Metadata(error)) => error.is_permanent(),
            Self::Values(ValuesError::InUse(_)) | Self::Worker(_) => false,
            Self::NeedsSecret | Self::Users(_) | Self::Values(_) => true,
        }
    }
}
