//! The present value of a key, and what a command does to it. This is all that the store knows of commands.
//!
//! Invariant: a mutation stores nothing and issues no version. It describes the new value in parts, which the store
//! assembles in one cell.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use annulus_core::patch::{Draft, Edits, Patch};
use annulus_core::types::{ValueType, Version, WallTime};

/// The live cell of a key.
#[derive(Clone, Copy, Debug)]
pub struct Current<'a> {
    /// The version of the cell.
    pub version: Version,
    /// When it expires, if ever.
    pub expires_at: Option<WallTime>,
    /// Its value.
    pub value: &'a [u8],
    /// The type of its value.
    pub value_type: ValueType,
}

impl<'a> Current<'a> {
    /// The cell of a string.
    #[inline]
    #[must_use]
    pub const fn string(version: Version, expires_at: Option<WallTime>, value: &'a [u8]) -> Self {
        Self { version, expires_at, value, value_type: ValueType::String }
    }

    /// Refuses a key that exists and is no string.
    ///
    /// # Errors
    /// [`Rejection::WrongType`].
    #[inline]
    pub const fn check_string(current: Option<Self>) -> Result<(), Rejection> {
        match current {
            Some(current) if current.value_type.is_collection() => Err(Rejection::WrongType),
            _ => Ok(()),
        }
    }
}

/// A new value, described in parts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NewValue<'a> {
    /// A copy of these bytes.
    Bytes(&'a [u8]),
    /// These bytes, shared instead of copied if they are long.
    Shared(&'a Bytes),
    /// The present value followed by these bytes.
    Appended(&'a [u8]),
    /// The present value with `part` written at `offset`, and extended with zeros if it is shorter.
    Spliced {
        /// The offset in bytes.
        offset: usize,
        /// The new bytes.
        part: &'a [u8],
    },
    /// The present value, which this patch fits.
    Patched(Patch<'a>),
    /// The present value.
    Unchanged,
    /// This number in decimal.
    Integer(i64),
}

impl NewValue<'_> {
    /// The length of a new value that is made from the present one, which has `present_bytes` bytes; `None` for the
    /// other variants.
    #[must_use]
    pub fn length_from(self, present_bytes: usize) -> Option<usize> {
        match self {
            Self::Appended(suffix) => Some(present_bytes + suffix.len()),
            Self::Spliced { offset, part } => Some(present_bytes.max(offset + part.len())),
            Self::Patched(patch) => Some(patch.new_bytes()),
            Self::Unchanged => Some(present_bytes),
            Self::Bytes(_) | Self::Shared(_) | Self::Integer(_) => None,
        }
    }

    /// Changes the present `value` into the new one.
    pub fn apply_to(self, value: &mut Vec<u8>) {
        let mut digits = itoa::Buffer::new();
        let whole = match self {
            Self::Unchanged => return,
            Self::Patched(patch) => return patch.apply(value),
            Self::Appended(suffix) => return value.extend_from_slice(suffix),
            Self::Spliced { offset, part } => return splice(value, offset, part),
            Self::Shared(whole) => whole,
            Self::Bytes(whole) => whole,
            Self::Integer(number) => digits.format(number).as_bytes(),
        };
        value.clear();
        value.extend_from_slice(whole);
    }

    /// The same for a draft of the present value.
    pub fn apply_to_draft(self, draft: &mut Draft<'_>) {
        match self {
            Self::Unchanged => {}
            Self::Patched(patch) => draft.apply(patch),
            Self::Appended(suffix) => draft.write(draft.view().len(), suffix),
            Self::Spliced { offset, part } => draft.write(offset, part),
            Self::Shared(_) | Self::Bytes(_) | Self::Integer(_) => self.apply_to(draft.replace()),
        }
    }
}

/// A new value as edits of the present one, or of a base of its own.
#[derive(Clone, Default, Debug)]
pub struct Edited {
    /// The edits. Unless the key exists and keeps its type, they have nothing of its value.
    pub edits: Edits,
    /// A long value that takes the place of the present one as the base. Only a standalone node has such.
    pub base: Option<Bytes>,
    /// When it expires, if ever.
    pub expires_at: Option<WallTime>,
    /// Its type.
    pub value_type: ValueType,
}

impl Edited {
    /// Makes it this long value, without a copy.
    pub fn share(&mut self, value: Bytes) {
        self.edits = Edits::default();
        self.edits.reset(value.len());
        self.base = Some(value);
    }

    /// Its own base, if the edits change nothing of that.
    #[inline]
    pub fn shared_value(&self) -> Option<&Bytes> {
        self.base
            .as_ref()
            .filter(|base| self.edits.allocated_bytes() == 0 && self.edits.value_bytes() == base.len())
    }
}

/// The effect on the key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutation<'a> {
    /// Nothing changes; the version stays too.
    Keep,
    /// The key is removed.
    Remove,
    /// The key gets a new value in a new version.
    Store {
        /// The value.
        value: NewValue<'a>,
        /// When it expires, if ever.
        expires_at: Option<WallTime>,
        /// Its type.
        value_type: ValueType,
    },
}

impl<'a> Mutation<'a> {
    /// The key gets a string.
    #[inline]
    #[must_use]
    pub const fn string(value: NewValue<'a>, expires_at: Option<WallTime>) -> Self {
        Self::Store { value, expires_at, value_type: ValueType::String }
    }
}

/// Why an operation was refused. Nothing was changed. The variants are part of the protocol between nodes: add new ones
/// at the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Rejection {
    /// The condition does not hold.
    ConditionFailed,
    /// The value is not a 64-bit signed decimal number.
    NotAnInteger,
    /// The result exceeds 64 bits.
    Overflow,
    /// The value would be longer than the limit.
    ValueTooLarge,
    /// The value or the increment is not a decimal number.
    NotAFloat,
    /// The sum is infinite or NaN.
    NotFinite,
    /// There is not enough memory for the new value.
    OutOfMemory,
    /// The node that evaluates the change runs another release of Annulus, which lacks this operation.
    Unsupported,
    /// The key holds a collection, and the operation is for strings.
    WrongType,
}

/// Returns a copy of `before` with `part` written at `offset`, extended with zeros if needed.
#[must_use]
pub fn spliced(before: &[u8], offset: usize, part: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(before.len().max(offset + part.len()));
    value.extend_from_slice(before);
    splice(&mut value, offset, part);
    value
}

/// Writes `part` at `offset`, and extends the value with zeros if needed.
pub fn splice(value: &mut Vec<u8>, offset: usize, part: &[u8]) {
    let end = offset + part.len();
    if value.len() < end {
        value.resize(end, 0);
    }
    value[offset..end].copy_from_slice(part);
}
