//! Why a request to the Sentinel port is refused, in the words that its client reads.

use annulus_command::CommandError;
use annulus_core::types::Timestamp;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::node::sentinel::{CHANNEL_BYTES_MAX, SUBSCRIPTIONS_MAX};
use annulus_shared::description::sentinel::NoMaster;

/// The reason for a refusal.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum SentinelError {
    /// An error that the data port has too.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// The client is told so only at this time, which slows down guessing.
    #[error("{}", CommandError::WrongPassword)]
    WrongPassword { due: Timestamp },
    #[error("ERR No such master with that name")]
    OtherName,
    #[error("ERR no master is known, because {0}: ask another Sentinel")]
    NoMaster(NoMaster),
    #[error("NOQUORUM {0}")]
    NoQuorum(NoMaster),
    #[error(
        "ERR this subcommand of SENTINEL is not offered: the nodes watch each other and choose their primary, and \
         `annulus cluster switch-over` asks for another one"
    )]
    NotOffered,
    #[error(
        "ERR a connection to this port may have {SUBSCRIPTIONS_MAX} subscriptions, with names of at most \
         {CHANNEL_BYTES_MAX} bytes"
    )]
    Subscriptions,
}

impl SentinelError {
    /// Writes the reply to the command with this name.
    pub(super) fn write(&self, command: &str, out: &mut Vec<u8>) {
        match self {
            Self::Command(error) => reply::error(out, error.text(command)),
            _ => reply::error(out, self.to_string()),
        }
    }
}
