//! Makes text from others safe for a terminal or a log.
//!
//! Invariant: the result has no character that steers a terminal, ends a line unasked, or reorders text. Such
//! characters are written as in JSON, so a JSON text stays valid and keeps its meaning. Bytes that are not UTF-8 become
//! `\xNN`. Backslashes stay as they are, so a second pass changes nothing.

use std::fmt::Write;

/// The text on one line.
#[must_use]
pub fn printable(text: &str) -> String {
    printable_bytes(text.as_bytes())
}

/// The bytes as text on one line.
#[must_use]
pub fn printable_bytes(bytes: &[u8]) -> String {
    escaped(bytes, &[])
}

/// The bytes as text that keeps its line feeds and tabs.
#[must_use]
pub fn printable_lines(bytes: &[u8]) -> String {
    escaped(bytes, &['\n', '\t'])
}

fn escaped(bytes: &[u8], kept: &[char]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                _ if !acts(character) || kept.contains(&character) => text.push(character),
                '\n' | '\r' | '\t' => text.extend(character.escape_default()),
                _ => write!(text, "\\u{:04x}", u32::from(character)).expect("a string takes any text"),
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

/// The control characters of C0 and C1, the separators of lines and paragraphs, and Unicode's `Bidi_Control`.
fn acts(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{2028}' | '\u{2029}')
        || matches!(character, '\u{061c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_acts_on_a_terminal_is_escaped() {
        let plain = "größer \"שלום\" C:\\n 👩\u{200d}🔧";
        for (text, expected) in [
            (plain, plain),
            ("a\r\nb\t", r"a\r\nb\t"),
            ("\0\x1b[2J\x07\x7f", r"\u0000\u001b[2J\u0007\u007f"),
            ("\u{80}\u{85}\u{9b}31m\u{9f}", r"\u0080\u0085\u009b31m\u009f"),
            ("\u{61c}\u{200e}\u{200f}\u{202a}\u{202e}", r"\u061c\u200e\u200f\u202a\u202e"),
            ("\u{2066}\u{2069}\u{2028}\u{2029}", r"\u2066\u2069\u2028\u2029"),
        ] {
            assert_eq!(printable(text), expected);
            assert_eq!(printable(expected), expected);
        }
    }

    #[test]
    fn bytes_that_are_not_utf8_are_shown_in_hexadecimal() {
        assert_eq!(printable_bytes(b"\x9b2J\xff\xc3\xb6\xe2\x80"), r"\x9b2J\xffö\xe2\x80");
    }

    #[test]
    fn lines_keep_only_their_line_feeds_and_tabs() {
        assert_eq!(printable_lines("a\tb\r\n\x0b\u{2028}".as_bytes()), "a\tb\\r\n\\u000b\\u2028");
    }
}
