//! A key as a file has it.
//!
//! Invariant: it has its own copy of all bytes.

use std::borrow::Cow;

use annulus_command::keyspace::held::{is_position, with_true_times};
use annulus_core::types::{ValueType, Version, WallTime};
use annulus_program::transaction::step::settle::Records;
use annulus_protocol::message::peer::{Cell, Content};

/// Values of this length and longer are requested one at a time.
pub(crate) const LONG_BYTES: usize = 64 << 10;

/// A key in a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SavedKey {
    /// The stored key, which tells its database.
    pub key: Vec<u8>,
    /// The type of its value.
    pub value_type: ValueType,
    /// Its value, in the bytes that a node stores.
    pub value: Vec<u8>,
    /// Its expiry time, if any.
    pub expires_at: Option<WallTime>,
    /// The version that it had, if the file is a backup and the version was known.
    pub version: Option<Version>,
}

impl SavedKey {
    /// The key with this cell of a backup, if it exists. A standalone node of release 0.5.0 has given locks to backups
    /// if it was started on the files of a member.
    pub fn of(key: &[u8], cell: Cell<'_>) -> Option<Self> {
        let Content::Value { value, value_type, expires_at } = cell.content else { return None };
        let is_locked = expires_at.is_some_and(WallTime::marks_lock);
        let (value, expires_at, value_type) = match is_locked.then(|| Records::default().settle(key, cell)) {
            Some(Some(settled)) => settled.value?,
            _ => (value.into(), expires_at, value_type),
        };
        Some(Self { key: key.into(), value_type, value, expires_at, version: Some(cell.version) }.unheld())
    }

    /// The key as it is outside an unfinished import: with its true times, or expired if it is a position of that.
    pub fn unheld(self) -> Self {
        let expires_at = match is_position(&self.key, &self.value) {
            true => Some(WallTime(1)),
            false => self.expires_at.map(WallTime::unheld),
        };
        let value = match with_true_times(self.value_type, &self.value) {
            Cow::Owned(value) => value,
            Cow::Borrowed(_) => self.value,
        };
        Self { value, expires_at, ..self }
    }

    /// Its cell in a backup. An unknown version is the default one there.
    pub fn cell(&self) -> Cell<'_> {
        let Self { value, value_type, expires_at, version, .. } = self;
        let content = Content::Value { value, value_type: *value_type, expires_at: *expires_at };
        Cell { version: version.unwrap_or_default(), content }
    }
}
