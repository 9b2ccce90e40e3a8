//! The replies to commands, independent of the protocol.

use std::mem::{self, ManuallyDrop};

use serde::{Deserialize, Serialize};

use crate::codec::whole;
use annulus_core::types::Version;

/// A reply. Replies to changes may come from another node, so those up to `Length` can be serialized.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Reply<'a> {
    /// A string that is borrowed, mostly the value of the key or a part of it.
    Value(#[serde(serialize_with = "whole")] &'a [u8]),
    /// The key is absent.
    Nil,
    /// A number.
    Integer(i64),
    /// The key was written.
    Done,
    /// The condition does not hold; `current` is the present version, if the key exists.
    NotMet { current: Option<Version> },
    /// Whether a key was removed.
    Removed(bool),
    /// Whether the expiry time was changed.
    Expiring(bool),
    /// The sum, which is the new value.
    Sum(i64),
    /// The new length of the value.
    Length(usize),
    /// A string that was computed. It is serialized as a `Value`.
    #[serde(skip)]
    Text(Boxed<u8>),
    /// A floating-point number, in the digits that the command prescribes.
    #[serde(skip)]
    Double(Boxed<u8>),
    /// A fixed word, as a RESP status.
    #[serde(skip)]
    Status(#[serde(skip)] &'static str),
    /// An error that depends on the key; the text begins with the error code.
    #[serde(skip)]
    Error(#[serde(skip)] &'static str),
    #[serde(skip)]
    Array(Boxed<Reply<'static>>),
    #[serde(skip)]
    Set(Boxed<Reply<'static>>),
    #[serde(skip)]
    Map(Boxed<(Reply<'static>, Reply<'static>)>),
}

/// A slice that a reply owns. It is freed out of line, so that dropping any other reply costs one comparison at most.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Boxed<T>(pub ManuallyDrop<Box<[T]>>);

impl<T> FromIterator<T> for Boxed<T> {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> Self {
        Self(ManuallyDrop::new(elements.into_iter().collect()))
    }
}

impl<T> Drop for Boxed<T> {
    #[cold]
    #[inline(never)]
    fn drop(&mut self) {
        drop(mem::take(&mut *self.0));
    }
}

impl Reply<'static> {
    /// A copy of a string.
    pub fn text(text: impl AsRef<[u8]>) -> Self {
        Self::Text(text.as_ref().iter().copied().collect())
    }

    pub fn array(elements: impl IntoIterator<Item = Self>) -> Self {
        Self::Array(elements.into_iter().collect())
    }

    /// A map whose keys are names.
    pub fn fields(fields: impl IntoIterator<Item = (&'static str, Self)>) -> Self {
        Self::Map(fields.into_iter().map(|(name, value)| (Self::Value(name.as_bytes()), value)).collect())
    }
}

impl<'a> Reply<'a> {
    /// Returns the reply with a static lifetime.
    ///
    /// # Errors
    /// The string that it borrows.
    #[inline(always)]
    pub fn detached(self) -> Result<Reply<'static>, &'a [u8]> {
        Ok(match self {
            Self::Value(value) => return Err(value),
            Self::Nil => Reply::Nil,
            Self::Integer(number) => Reply::Integer(number),
            Self::Done => Reply::Done,
            Self::NotMet { current } => Reply::NotMet { current },
            Self::Removed(existed) => Reply::Removed(existed),
            Self::Expiring(applied) => Reply::Expiring(applied),
            Self::Sum(sum) => Reply::Sum(sum),
            Self::Length(length) => Reply::Length(length),
            Self::Text(text) => Reply::Text(text),
            Self::Double(digits) => Reply::Double(digits),
            Self::Status(word) => Reply::Status(word),
            Self::Error(text) => Reply::Error(text),
            Self::Array(elements) => Reply::Array(elements),
            Self::Set(elements) => Reply::Set(elements),
            Self::Map(pairs) => Reply::Map(pairs),
        })
    }

    /// What it contributes to the sum in the reply to a command about several keys.
    pub const fn number(&self) -> i64 {
        match *self {
            Self::Integer(number) => number,
            Self::Removed(true) => 1,
            _ => 0,
        }
    }
}
