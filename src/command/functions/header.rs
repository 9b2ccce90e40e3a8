//! The first line of a library, such as `#!lua name=billing`.
//!
//! Invariant: a source with a [`LibraryHeader`] is within the limits and has a valid name. It may still fail to load.

use super::catalog::checked_name;
use super::error::{FunctionError, quote};
use crate::config::SOURCE_BYTES_MAX;
use annulus_protocol::codec::resp::request::{Arguments, Parsed, parse};

/// What the first line says, and what follows it.
#[derive(Debug)]
pub struct LibraryHeader<'s> {
    /// The name of the library.
    pub name: String,
    /// The rest of the source. It begins with the line break, so that lines keep their numbers.
    pub code: &'s [u8],
}

impl<'s> LibraryHeader<'s> {
    /// Reads it from a source.
    ///
    /// # Errors
    /// [`FunctionError`].
    pub fn of(source: &'s [u8]) -> Result<Self, FunctionError> {
        if !source.starts_with(b"#!") {
            return Err(FunctionError::NoHeader);
        }
        if source.len() > SOURCE_BYTES_MAX {
            return Err(FunctionError::SourceTooLong);
        }
        let end = source.iter().position(|byte| *byte == b'\n').ok_or(FunctionError::Header)?;
        // Its words may be quoted like those of an inline request.
        let line = &source[..=end];
        let mut list = Vec::new();
        let mut scratch = Vec::new();
        let Ok(Parsed::Complete { .. }) = parse(line, line.len(), &mut list, &mut scratch) else {
            return Err(FunctionError::Header);
        };
        let words = Arguments::new(line, &scratch, &list);
        let mut name = None;
        for word in words.iter_from(1, 1) {
            let given = word.split_at_checked(5).filter(|(option, _)| option.eq_ignore_ascii_case(b"name="));
            let (_, given) = given.ok_or_else(|| FunctionError::HeaderWord(quote(word)))?;
            if name.replace(given).is_some() {
                return Err(FunctionError::SeveralNames);
            }
        }
        let name = checked_name("Library", name.ok_or(FunctionError::NoName)?)?;
        let engine = words.get(0).and_then(|word| word.strip_prefix(b"#!")).ok_or(FunctionError::Header)?;
        if !engine.eq_ignore_ascii_case(b"lua") {
            return Err(FunctionError::Engine(quote(engine)));
        }
        Ok(Self { name, code: &source[end..] })
    }
}
