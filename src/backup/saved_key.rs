//! A key as a file has it.
//!
//! Invariant: it has its own copy of all bytes.

use crate::types::{Version, WallTime};

/// Values of this length and longer are requested one at a time.
pub(super) const LONG_BYTES: usize = 64 << 10;

/// A key in a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SavedKey {
    /// The stored key, which tells its database.
    pub key: Vec<u8>,
    /// Its value.
    pub value: Vec<u8>,
    /// Its expiry time, if any.
    pub expires_at: Option<WallTime>,
    /// The version that it had, if the file is a backup.
    pub version: Option<Version>,
}
