//! The words of an inline request, which may be quoted as in a shell.
//!
//! Invariant: every call uses up at least one byte, or reports the end.

use std::ops::Range;

use crate::codec::resp::request::RequestError;

/// Copies the next word of an inline request to the scratch buffer, without quotes.
pub fn next_word(rest: &mut &[u8], scratch: &mut Vec<u8>) -> Result<Option<Range<usize>>, RequestError> {
    *rest = rest.trim_ascii_start();
    if rest.is_empty() {
        return Ok(None);
    }
    let start = scratch.len();
    let mut quote = None;
    loop {
        let (Some(&byte), tail) = (rest.first(), rest.get(1..).unwrap_or_default()) else {
            return if quote.is_some() {
                Err(RequestError::UnbalancedQuotes)
            } else {
                Ok(Some(start..scratch.len()))
            };
        };
        match (quote, byte) {
            (None, byte) if byte.is_ascii_whitespace() => return Ok(Some(start..scratch.len())),
            (None, b'"' | b'\'') => quote = Some(byte),
            (Some(open), byte) if open == byte => {
                if tail.first().is_some_and(|next| !next.is_ascii_whitespace()) {
                    return Err(RequestError::UnbalancedQuotes);
                }
                quote = None;
            }
            (Some(b'"'), b'\\') => {
                let (byte, length) = unescape(tail);
                scratch.push(byte);
                *rest = &tail[length..];
                continue;
            }
            (Some(b'\''), b'\\') if tail.first() == Some(&b'\'') => {
                scratch.push(b'\'');
                *rest = &tail[1..];
                continue;
            }
            _ => scratch.push(byte),
        }
        *rest = tail;
    }
}

/// The byte that an escape sequence represents, and the length of the sequence after the backslash.
fn unescape(tail: &[u8]) -> (u8, usize) {
    let hexadecimal = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
    match tail {
        [b'x', high, low, ..] if hexadecimal(*high).is_some() && hexadecimal(*low).is_some() => {
            (hexadecimal(*high).unwrap_or(0) << 4 | hexadecimal(*low).unwrap_or(0), 3)
        }
        [b'n', ..] => (b'\n', 1),
        [b'r', ..] => (b'\r', 1),
        [b't', ..] => (b'\t', 1),
        [b'b', ..] => (8, 1),
        [b'a', ..] => (7, 1),
        [other, ..] => (*other, 1),
        [] => (b'\\', 0),
    }
}
