//! The `%` escapes of URLs.
//!
//! Invariant: a `%` without two hexadecimal digits is refused, because its author has forgotten to escape the text.

use percent_encoding::percent_decode_str;

/// The bytes that a part of a URL stands for.
#[must_use]
pub fn decoded(text: &str) -> Option<Vec<u8>> {
    let bytes: Vec<u8> = percent_decode_str(text).collect();
    // Each valid escape shortens the text by two bytes.
    (bytes.len() + 2 * text.matches('%').count() == text.len()).then_some(bytes)
}

#[test]
fn any_byte_can_be_escaped_and_half_an_escape_is_refused() {
    assert_eq!(decoded("a%20b+%ffc%2541").as_deref(), Some(&b"a b+\xffc%41"[..]));
    assert_eq!(decoded(""), Some(Vec::new()));
    for wrong in ["%", "%1", "a%+1", "%g0", "%\u{e9}", "%%41", "%41%"] {
        assert_eq!(decoded(wrong), None, "{wrong}");
    }
}
