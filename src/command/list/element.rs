//! The stored form of a list's element, which is shorter for the numbers that many queues hold.
//!
//! | element | stored form |
//! |---|---|
//! | an integer from 1000 to 2^63 - 1 in its shortest form | `FE` and its bytes, from the highest that is not 0 |
//! | one that begins with `FE` or `FF`, as no text in UTF-8 does | `FF` and the element |
//! | any other | the element |
//!
//! Invariant: an element has one stored form, so elements are equal if their stored forms are.

use std::borrow::Cow;

use crate::collections::Replies;
use crate::string::parse_integer;
use annulus_value::collection::Damaged;

const NUMBER: u8 = 0xFE;
const ESCAPED: u8 = 0xFF;

/// The digits of a lower number are no longer than its other form.
const NUMBER_MIN: i64 = 1000;

/// Room for the stored form of a number.
pub(super) type Room = [u8; 9];

pub(super) fn encode<'a>(element: &'a [u8], room: &'a mut Room) -> Cow<'a, [u8]> {
    if let [NUMBER | ESCAPED, ..] = element {
        return [&[ESCAPED], element].concat().into();
    }
    let Some(number @ NUMBER_MIN..) = parse_integer(element) else { return element.into() };
    let start = number.leading_zeros() as usize / 8;
    room[1..].copy_from_slice(&number.to_be_bytes());
    room[start] = NUMBER;
    room[start..].into()
}

/// Whether an element is its own stored form.
pub(super) fn is_stored_as_it_is(element: &[u8]) -> bool {
    !matches!(element, [NUMBER | ESCAPED, ..]) && parse_integer(element).is_none_or(|it| it < NUMBER_MIN)
}

/// The element with this stored form.
#[inline]
pub(super) fn decode<'a>(stored: &'a [u8], digits: &'a mut itoa::Buffer) -> Result<&'a [u8], Damaged> {
    Ok(match stored {
        [NUMBER, bytes @ ..] if bytes.len() > 8 => return Err(Damaged),
        [NUMBER, bytes @ ..] => {
            digits.format(bytes.iter().fold(0, |number: u64, byte| number << 8 | u64::from(*byte))).as_bytes()
        }
        [ESCAPED, element @ ..] | element => element,
    })
}

/// Replies with an element, and returns its length.
pub(super) fn reply(stored: &[u8], out: &mut Replies<'_>) -> Result<usize, Damaged> {
    let mut digits = itoa::Buffer::new();
    let element = decode(stored, &mut digits)?;
    out.text(element);
    Ok(element.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_protocol::codec::resp::RespVersion;

    /// Users have these forms stored, so they must never change.
    #[test]
    fn elements_have_their_stored_forms() {
        let forms: [(&[u8], &[u8]); 9] = [
            (b"", b""),
            (b"999", b"999"),
            (b"01000", b"01000"),
            (b"-1000", b"-1000"),
            (b"1000", b"\xFE\x03\xE8"),
            (b"9223372036854775807", b"\xFE\x7F\xFF\xFF\xFF\xFF\xFF\xFF\xFF"),
            (b"\xFD", b"\xFD"),
            (b"\xFE\x03\xE8", b"\xFF\xFE\x03\xE8"),
            (b"\xFF", b"\xFF\xFF"),
        ];
        for (element, stored) in forms {
            assert_eq!(encode(element, &mut Room::default()), stored);
            let mut out =
                Replies { bytes: &mut Vec::new(), version: RespVersion::Two, bytes_max: usize::MAX };
            assert_eq!(reply(stored, &mut out), Ok(element.len()));
            assert_eq!(*out.bytes, [format!("${}\r\n", element.len()).as_bytes(), element, b"\r\n"].concat());
        }
    }
}
