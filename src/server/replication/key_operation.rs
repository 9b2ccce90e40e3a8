//! Translates commands about one key into operations on its replicas.
//!
//! Invariant: the operation follows from the [`Policy`] of the command.

use crate::cluster::coordinator::Action;
use crate::command::codec::encode;
use crate::command::decide::is_combinable;
use crate::command::policy::Policy;
use crate::command::{Command, Dialect, Read};
use crate::types::{KeyHash, Level};

/// An operation on a key.
pub(super) enum KeyOperation<'a> {
    /// A read, at the chosen level.
    Read(Read),
    /// A plain write, at the chosen level.
    Write(Action<'a>),
    /// A change by consensus: an encoded update.
    Change {
        change: Vec<u8>,
        /// Whether the client gets the previous value.
        reads: bool,
        /// Whether it may be forwarded together with other changes of the key.
        is_combinable: bool,
    },
}

impl<'a> KeyOperation<'a> {
    /// Returns the operation of a command at `level` and its key, if it concerns one key.
    pub(super) fn of(command: &Command<'a>, level: Level, dialect: Dialect) -> Option<(&'a [u8], Self)> {
        let (key, update) = match command {
            Command::Read { key, read } => return Some((key, Self::Read(*read))),
            Command::Update { key, update } => (key, update),
            _ => return None,
        };
        let key_operation = match (Policy::of(command, level, false), update.as_blind_write()) {
            (Policy::BlindWrite(_), Some((value, expires_at))) => {
                Self::Write(Action::Put { value, expires_at })
            }
            (Policy::BlindWrite(_), None) => Self::Write(Action::Remove),
            _ => {
                let returns_version = matches!(dialect, Dialect::Native(_));
                let change = encode(update, returns_version);
                Self::Change {
                    change,
                    reads: update.profile().reads,
                    is_combinable: is_combinable(returns_version, update),
                }
            }
        };
        Some((key, key_operation))
    }

    /// The read, if it is one.
    #[inline]
    pub(super) fn read(&self) -> Option<Read> {
        match self {
            Self::Read(read) => Some(*read),
            Self::Change { reads: true, .. } => Some(Read::Value),
            Self::Change { .. } | Self::Write(_) => None,
        }
    }

    /// Bytes that are kept while it is in progress.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Write(Action::Put { value, .. }) => value.len(),
            Self::Change { change, .. } => change.len(),
            Self::Read(_) | Self::Write(_) => 0,
        }
    }

    /// The level at which it is carried out.
    pub(super) const fn level(&self, asked: Level) -> Level {
        if let Self::Change { .. } = self { Level::Linearizable } else { asked }
    }
}

/// The operation on one key, as a part of a request.
pub(super) struct Part<'a> {
    pub(super) number: u32,
    pub(super) operation: u16,
    pub(super) level: Level,
    pub(super) durable: bool,
    pub(super) dialect: Dialect,
    pub(super) key: &'a [u8],
    /// The key's hash, if known.
    pub(super) hash: Option<KeyHash>,
    pub(super) key_operation: KeyOperation<'a>,
}

impl Part<'_> {
    /// Bytes that are kept while it is in progress.
    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.key_operation.bytes()
    }
}
