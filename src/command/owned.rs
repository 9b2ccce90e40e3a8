//! The owned form of a command: it outlives the buffer of its request.
//!
//! Invariant: it holds the words of the request, so every command of the table has this form without code of its own.
//! It is parsed when it runs, by the parser of every request, so its errors and its relative times are those of that
//! moment. A long request is shared, not copied.

use bytes::Bytes;

use crate::CommandError;
use crate::parse::{Bounds, Parsed, parse};
use crate::spec::{Subject, entry, find};
use annulus_protocol::codec::resp::request::{self, Argument, Arguments};

/// A command with its arguments.
pub struct OwnedCommand {
    input: Bytes,
    scratch: Box<[u8]>,
    list: Box<[Argument]>,
}

impl OwnedCommand {
    /// Keeps the words of a request; `share` returns the bytes in which they arrived, or a copy.
    pub fn of(arguments: &Arguments<'_>, share: impl FnOnce(&[u8]) -> Bytes) -> Self {
        let (input, scratch, list) = arguments.parts();
        Self { input: share(input), scratch: scratch.into(), list: list.into() }
    }

    /// Copies the command in `request`; `None` unless these bytes are exactly one RESP request.
    pub fn decode(request: &[u8]) -> Option<Self> {
        let mut list = Vec::new();
        let mut scratch = Vec::new();
        let parsed = request::parse(request, request.len(), &mut list, &mut scratch);
        let is_one =
            matches!(parsed, Ok(request::Parsed::Complete { consumed }) if consumed == request.len());
        is_one.then(|| Self::of(&Arguments::new(request, &scratch, &list), Bytes::copy_from_slice))
    }

    #[inline]
    pub fn arguments(&self) -> Arguments<'_> {
        Arguments::new(&self.input, &self.scratch, &self.list)
    }

    /// Parses it at the time and within the limits of `bounds`; `None` if it is no command about keys.
    pub fn parse(&self, bounds: &Bounds) -> Option<Parsed<'_>> {
        let arguments = self.arguments();
        let spec = entry(find(arguments.get(0)?)?);
        let Subject::Keys(parser) = spec.subject else { return None };
        Some(if spec.fits(arguments.len()) {
            parse(parser, &arguments, bounds)
        } else {
            Err(CommandError::Arity)
        })
    }

    /// Bytes of memory that it holds.
    pub fn allocated_bytes(&self) -> usize {
        self.input.len() + self.scratch.len() + size_of_val(&*self.list)
    }
}
