//! Reads the reply that [lists a collection](crate::command::dump::contents), without copying its elements.
//!
//! Invariant: the reply was written by this process in RESP2, so what is missing reads as nil and is no error.

use std::str::FromStr;

/// A reply, or a part of one.
#[derive(PartialEq, Eq)]
pub(super) enum Listed<'a> {
    /// A string, or the digits of a number.
    Text(&'a [u8]),
    Array(Vec<Self>),
    Nil,
}

impl<'a> Listed<'a> {
    /// Takes the first reply of `rest`.
    pub(super) fn take(rest: &mut &'a [u8]) -> Self {
        let Some(end) = rest.iter().position(|byte| *byte == b'\r') else { return Self::Nil };
        let (kind, line) = (rest[0], &rest[1..end]);
        *rest = &rest[end + 2..];
        match (kind, Self::Text(line).parse::<usize>()) {
            (b'*', Some(count)) => Self::Array((0..count).map(|_| Self::take(rest)).collect()),
            (b'$', Some(length)) => {
                let text = &rest[..length];
                *rest = &rest[length + 2..];
                Self::Text(text)
            }
            (b'*' | b'$', None) => Self::Nil,
            _ => Self::Text(line),
        }
    }

    pub(super) const fn bytes(&self) -> &'a [u8] {
        if let Self::Text(text) = self { text } else { &[] }
    }

    pub(super) fn parse<T: FromStr>(&self) -> Option<T> {
        str::from_utf8(self.bytes()).ok()?.parse().ok()
    }

    pub(super) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    pub(super) fn item(&self, place: usize) -> &Self {
        self.items().get(place).unwrap_or(&Listed::Nil)
    }

    /// The item after a name.
    pub(super) fn field(&self, name: &str) -> &Self {
        let found = self.items().as_chunks().0.iter().find(|[known, _]| known.bytes() == name.as_bytes());
        found.map_or(&Listed::Nil, |[_, value]| value)
    }
}
