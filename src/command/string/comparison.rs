//! Conditions on a key's value other than equality: IFNE, IFDEQ and IFDNE, and the digests that DIGEST returns.
//!
//! Invariant: a digest is that of Redis 8, which clients also compute themselves: XXH3 with 64 bits and no seed.

use serde::{Deserialize, Serialize};

use crate::codec::whole;
use crate::string::error::StringError;
use annulus_value::mutation::Current;

/// A digest in lower-case hexadecimal digits.
type Digest = [u8; 16];

/// The digest of a value.
pub(crate) fn digest(value: &[u8]) -> Digest {
    let hash = xxhash_rust::xxh3::xxh3_64(value);
    std::array::from_fn(|place| b"0123456789abcdef"[(hash >> (60 - 4 * place)) as usize % 16])
}

/// What the present value is compared with. A missing key differs from everything. The variants are part of the
/// protocol between nodes: add new ones at the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Comparison<'a> {
    ValueIsNot(#[serde(serialize_with = "whole")] &'a [u8]),
    DigestIs(Digest),
    DigestIsNot(Digest),
}

impl<'a> Comparison<'a> {
    /// Parses an option, whose `name` is in capitals.
    pub(super) fn parse(name: &[u8], operand: &'a [u8]) -> Result<Self, StringError> {
        let digest = || match Digest::try_from(operand) {
            Ok(digest) => Ok(digest.map(|digit| digit.to_ascii_lowercase())),
            Err(_) => Err(StringError::Digest),
        };
        match name {
            b"IFNE" => Ok(Self::ValueIsNot(operand)),
            b"IFDEQ" => digest().map(Self::DigestIs),
            b"IFDNE" => digest().map(Self::DigestIsNot),
            _ => Err(StringError::Comparison),
        }
    }

    /// Whether it holds for the present cell.
    pub fn holds(&self, current: Option<Current<'_>>) -> bool {
        let value = current.map(|current| current.value);
        match *self {
            Self::ValueIsNot(other) => value != Some(other),
            Self::DigestIs(expected) => value.map(digest) == Some(expected),
            Self::DigestIsNot(other) => value.map(digest) != Some(other),
        }
    }

    /// Bytes of the value or digest in the command.
    pub(crate) const fn carried_bytes(&self) -> usize {
        match self {
            Self::ValueIsNot(value) => value.len(),
            Self::DigestIs(digest) | Self::DigestIsNot(digest) => digest.len(),
        }
    }
}
