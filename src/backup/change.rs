//! What a source tells of its keys, and why a copy of them fails.
//!
//! Invariant: a later change of a key replaces an earlier one.

use std::io;
use std::ops::ControlFlow;

use super::file::KeyFileError;
use annulus_client::Error;
use annulus_core::encoding::record::Record;
use annulus_core::space::Spaces;
use annulus_core::types::Stamp;
use annulus_protocol::message::peer::Cell;

/// The state of a stored key, or of whole databases.
#[derive(Clone, Copy)]
pub enum Change<'a> {
    /// The key has this cell.
    Value(&'a [u8], Cell<'a>),
    /// The key does not exist.
    Absent(&'a [u8]),
    /// It is as in the backup that is continued, so its value may not have been read.
    AsBefore(&'a [u8]),
    /// These databases were emptied.
    Flushed(Spaces),
}

impl<'a> Change<'a> {
    /// The change in a record of a capture or a spool.
    pub const fn of(record: Record<'a>) -> Option<Self> {
        Some(match record {
            Record::Stored { key, cell } => Self::Value(key, cell),
            Record::Dropped { key, number: 0, .. } => Self::Absent(key),
            Record::Dropped { key, .. } => Self::AsBefore(key),
            Record::Cleared { spaces, .. } => Self::Flushed(spaces),
            Record::Patched { .. } | Record::Position { .. } | Record::Removals(_) => return None,
        })
    }

    /// The record from which [`of`](Self::of) makes this change again.
    pub const fn record(self) -> Record<'a> {
        let until = Stamp(0);
        match self {
            Self::Value(key, cell) => Record::Stored { key, cell },
            Self::Absent(key) => Record::Dropped { key, until, number: 0 },
            Self::AsBefore(key) => Record::Dropped { key, until, number: 1 },
            Self::Flushed(spaces) => Record::Cleared { spaces, until, number: 0 },
        }
    }
}

/// Takes changes.
pub(crate) type Sink<'s> = &'s mut dyn FnMut(Change<'_>) -> Result<(), BackupError>;

/// Gets the number of keys that are done so far, and may interrupt the work.
pub type KeysDone<'a> = &'a mut dyn FnMut(u64) -> ControlFlow<()>;

/// Why a backup cannot be the state of one moment.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Torn {
    /// The operator has chosen that.
    #[error("--allow-torn was given")]
    Allowed,
    /// The user may not send it.
    #[error("that needs +capture, and the right to read all keys with SCAN, GET and DUMP")]
    NotPermitted,
    /// These nodes of a ring cannot be asked for their changes.
    #[error("{} cannot be reached at their --advertise, which with TLS must name that port, nor through \
         another node", .0.join(", "))]
    Unreachable(Vec<String>),
    /// The keys were merged from what single nodes hold.
    #[error("it was merged from single nodes")]
    Merged,
}

/// Why a backup has failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The cluster did not answer a request.
    #[error(transparent)]
    Client(#[from] Error),
    /// The file cannot be written.
    #[error("cannot write the backup: {0}")]
    Io(#[from] io::Error),
    /// The operator has stopped it.
    #[error("it was interrupted")]
    Interrupted,
    /// The backup that it continues was changed meanwhile.
    #[error("cannot read the earlier backup: {0}")]
    Earlier(#[from] KeyFileError),
    /// The nodes that knew the moment or its changes are gone. A new copy may succeed.
    #[error("the connection to a node has ended: {0}")]
    Broken(String),
    /// No moment can be captured.
    #[error("no moment can be captured: {0}")]
    Torn(Torn),
    /// The last changes of a ring could not be read while its writes were held.
    #[error(
        "the cluster changes too fast to read its last changes while writes are held for 200 ms: try again when it is \
         quieter, or give --allow-torn for a backup that is not the state of one moment. A user without \
         +capture|hold holds no writes"
    )]
    TooFast,
    /// Whoever gets the keys has refused one.
    #[error("{0}")]
    Refused(String),
}
