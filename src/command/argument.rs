//! Reads single arguments, for the parsers of commands and for the commands of collections.

use crate::error::CommandError;
use crate::string;
use annulus_protocol::codec::resp::request::Arguments;

/// An argument that the arity guarantees.
#[inline(always)]
pub(crate) fn word<'a>(arguments: &Arguments<'a>, at: usize) -> &'a [u8] {
    arguments.get(at).expect("the arity says so")
}

/// Parses an integer.
#[inline]
pub fn integer(argument: &[u8]) -> Result<i64, CommandError> {
    string::parse_integer(argument).ok_or(CommandError::NotAnInteger)
}
