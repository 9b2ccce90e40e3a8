//! The limit of the length of a collection's elements.

use crate::error::CommandError;
use crate::spec::Spec;
use annulus_protocol::codec::resp::request::Arguments;

/// Options, numbers and ids are no longer than this, and pass whatever the limit of elements is.
const OPTION_BYTES_MAX: usize = 64;

/// Refuses a command that adds elements if one of its words, other than a key, is longer than a value may be.
#[inline]
pub fn check_elements(
    spec: &Spec,
    arguments: &Arguments<'_>,
    value_bytes_max: usize,
) -> Result<(), CommandError> {
    let bytes_max = value_bytes_max.max(OPTION_BYTES_MAX);
    if !arguments.any_longer_than(bytes_max) {
        return Ok(());
    }
    let mut keys = spec.key_places(arguments).peekable();
    let is_too_long = |place: usize| keys.next_if_eq(&place).is_none() && arguments[place].len() > bytes_max;
    if (1..arguments.len()).any(is_too_long) { Err(CommandError::ValueTooLarge) } else { Ok(()) }
}
