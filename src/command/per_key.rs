//! Commands that do the same with each of several keys: DEL, UNLINK, EXISTS, TOUCH, MGET, MSET.
//!
//! Invariant: what happens to one key does not depend on the others.

#![warn(clippy::wildcard_enum_match_arm, reason = "a new command must not get a default")]

use crate::{Command, Read, Update};
use annulus_core::types::Level;

/// The operation on each key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PerKey {
    /// Reads the value; the reply is an array.
    Get,
    /// Checks whether the key exists; the reply is the number of existing keys.
    Count,
    /// Removes the key; the reply is the number of removed keys.
    Remove,
    /// Stores the value that follows the key.
    Put,
}

impl PerKey {
    /// Number of arguments per key.
    #[inline]
    pub const fn step(self) -> usize {
        match self {
            Self::Put => 2,
            Self::Get | Self::Count | Self::Remove => 1,
        }
    }

    /// The command for one `key`; `value` returns the argument after it.
    pub fn of_key<'a>(self, key: &'a [u8], value: impl FnOnce() -> &'a [u8]) -> Command<'a> {
        match self {
            Self::Get => Command::Read { key, read: Read::ValueOrNil },
            Self::Count => Command::Read { key, read: Read::Exists },
            Self::Remove => Command::Update { key, update: Update::REMOVE },
            Self::Put => Command::Update { key, update: Update::set(value()) },
        }
    }

    /// Whether it changes keys.
    pub const fn changes(self) -> bool {
        match self {
            Self::Remove | Self::Put => true,
            Self::Get | Self::Count => false,
        }
    }

    /// The level for its keys; `explicit` if the client has set `level` for this command. Otherwise removals take
    /// consensus, so that their number is exact.
    pub fn level(self, level: Level, explicit: bool) -> Level {
        if self == Self::Remove && !explicit { Level::Linearizable } else { level }
    }

    /// Index of the argument with this key.
    #[inline]
    pub const fn place(self, number: usize) -> usize {
        1 + number * self.step()
    }
}
