//! Why an operation failed, with the error messages for clients.
//!
//! Invariant: an operation that a replica may have applied is never reported as refused.

use thiserror::Error;

use crate::message::Refusal;

/// The outcome of an operation that is not done.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Failure {
    /// Nothing was changed.
    #[error("{0}")]
    Refused(Cause),
    /// The operation may take effect.
    #[error("{0}: it may or may not take effect")]
    Unknown(Doubt),
}

/// Why an operation was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[allow(missing_docs, reason = "the texts say it")]
pub enum Cause {
    #[error("too many operations are under way: send fewer at once")]
    TooManyOperations,
    #[error("what is to be agreed on is asked for as a change")]
    NotAChange,
    #[error("this node is starting, or the cluster has not opened yet: try again")]
    NotOpen,
    #[error("too few of the key's replicas can be reached")]
    TooFewReachable,
    #[error("too few of the key's replicas answered in time")]
    TooFewAnswered,
    #[error("too few of the key's replicas can serve it now")]
    TooFewServe,
    #[error("too few of the key's replicas agreed on it in time")]
    TooFewAgreed,
    #[error("what was read could not be confirmed at enough replicas")]
    ReadUnconfirmed,
    #[error("the clocks of this node and of the key's replicas are too far apart: correct them")]
    ClocksApart,
    #[error("the write is too far ahead of this node's clock")]
    AheadOfClock,
    #[error("no replica that can propose for the key can be reached: try again")]
    NoProposer,
    #[error("no proposer of the key can be reached")]
    ProposerUnreachable,
    #[error("other changes of the key took all its time")]
    OtherChanges,
    #[error("a transaction has held the key all the time: try again")]
    Locked,
    #[error(
        "the memory limit of the key's replicas is reached, or their disk is full or too slow: remove keys, raise \
         --memory-max or free space on the disk"
    )]
    OutOfMemory,
    #[error(
        "keys that were removed, have expired or will expire take all the memory that their remains may take: \
         overwrite keys that are there, or raise --dead-max on all nodes, by CONFIG SET maxmemory-dead too"
    )]
    DeadCells,
    /// The node that proposes for the key refused, with this reason.
    #[error("the node that proposes for the key could not carry it out now")]
    Elsewhere(Refusal),
}

/// Why the outcome of an operation is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[allow(missing_docs, reason = "the texts say it")]
pub enum Doubt {
    #[error("too few replicas confirmed the write in time")]
    WriteUnconfirmed,
    #[error("whether most replicas accepted the change is not known")]
    ChangeUnconfirmed,
    #[error("the key's proposer did not answer in time")]
    ProposerSilent,
    #[error("the outcome of the change is not known")]
    Untold,
}

impl Failure {
    /// Returns the failure for `cause`; unknown if a replica may have applied the operation (`touched`).
    #[must_use]
    pub const fn of(cause: Cause, touched: bool) -> Self {
        if touched { Self::Unknown(Doubt::WriteUnconfirmed) } else { Self::Refused(cause) }
    }
}

impl Cause {
    /// The reason in the native protocol.
    #[must_use]
    pub const fn refusal(self) -> Refusal {
        match self {
            Self::TooManyOperations => Refusal::Overloaded,
            Self::OutOfMemory => Refusal::OutOfMemory,
            Self::DeadCells => Refusal::DeadCells,
            Self::Elsewhere(refusal) => refusal,
            _ => Refusal::Unavailable,
        }
    }
}

impl From<Refusal> for Cause {
    /// The cause if another node refused an operation.
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::OutOfMemory => Self::OutOfMemory,
            Refusal::DeadCells => Self::DeadCells,
            other => Self::Elsewhere(other),
        }
    }
}
