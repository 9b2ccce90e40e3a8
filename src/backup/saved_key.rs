//! A key as a file has it.
//!
//! Invariant: it has its own copy of all bytes.

use crate::message::peer::{Cell, Content};
use crate::types::{ValueType, Version, WallTime};

/// Values of this length and longer are requested one at a time.
pub(super) const LONG_BYTES: usize = 64 << 10;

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
    /// Its cell in a backup. An unknown version is the default one there.
    pub(super) fn cell(&self) -> Cell<'_> {
        let Self { value, value_type, expires_at, version, .. } = self;
        let content = Content::Value { value, value_type: *value_type, expires_at: *expires_at };
        Cell { version: version.unwrap_or_default(), content }
    }
}
