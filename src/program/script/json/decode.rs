//! `cjson.decode`.
//!
//! Invariant: it accepts what Valkey's library accepts, which is more than JSON: any bytes in strings, and by default
//! the numbers that C reads. Its errors have the same texts and positions.

use crate::script::json::settings::{ON, Settings};
use crate::script::native::{Buffer, Outcome, Raise};
use crate::script::state::Stack;

pub(super) fn decode(stack: &Stack<'_>, settings: &Settings) -> Outcome {
    let text = stack.bytes_argument(1)?;
    if matches!(text, [0, _, ..] | [_, 0, ..]) {
        return Err("JSON parser does not support UTF-16 or UTF-32".into());
    }
    stack.work(text.len())?;
    let mut decoder = Decoder { stack, settings, text, at: 0, start: 0, string: Buffer::new(stack) };
    let first = decoder.token()?;
    decoder.value(first, 0)?;
    match decoder.token()? {
        Token::End => Ok(1),
        token => Err(decoder.unexpected("the end", token)),
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Token {
    /// One of `{}[]:,`.
    Mark(u8),
    /// Its text is in [`Decoder::string`].
    String,
    Number(f64),
    Boolean(bool),
    Null,
    End,
    Invalid(&'static str),
}

struct Decoder<'a> {
    stack: &'a Stack<'a>,
    settings: &'a Settings,
    text: &'a [u8],
    at: usize,
    /// Where the last token starts, or where it is invalid.
    start: usize,
    string: Buffer<'a>,
}

impl Decoder<'_> {
    fn unexpected(&self, expected: &str, token: Token) -> Raise {
        let found = match token {
            Token::Mark(b'{') => "T_OBJ_BEGIN",
            Token::Mark(b'}') => "T_OBJ_END",
            Token::Mark(b'[') => "T_ARR_BEGIN",
            Token::Mark(b']') => "T_ARR_END",
            Token::Mark(b':') => "T_COLON",
            Token::Mark(_) => "T_COMMA",
            Token::String => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(problem) => problem,
        };
        format!("Expected {expected} but found {found} at character {}", self.start + 1).into()
    }

    fn value(&mut self, token: Token, depth: usize) -> Result<(), Raise> {
        match token {
            Token::String => self.stack.push_bytes(self.string.as_slice()),
            Token::Number(number) => self.stack.push_number(number),
            Token::Boolean(value) => self.stack.push_boolean(value),
            Token::Null => self.stack.push_null(),
            Token::Mark(b'{') => return self.table(b'}', depth + 1),
            Token::Mark(b'[') => return self.table(b']', depth + 1),
            _ => return Err(self.unexpected("value", token)),
        };
        Ok(())
    }

    fn table(&mut self, close: u8, depth: usize) -> Result<(), Raise> {
        if depth as i64 > self.settings.decode_max_depth {
            return Err(
                format!("Found too many nested data structures ({depth}) at character {}", self.at).into()
            );
        }
        self.stack.descend(depth)?;
        let table = self.stack.push_table(0, 0);
        let mut token = self.token()?;
        if token == Token::Mark(close) {
            return Ok(());
        }
        for index in 1.. {
            if close == b']' {
                self.value(token, depth)?;
                self.stack.set_element(table, index);
            } else {
                token = self.key(token)?;
                self.value(token, depth)?;
                self.stack.set(table)?;
            }
            match self.token()? {
                Token::Mark(b',') => token = self.token()?,
                Token::Mark(mark) if mark == close => break,
                other if close == b']' => return Err(self.unexpected("comma or array end", other)),
                other => return Err(self.unexpected("comma or object end", other)),
            }
        }
        Ok(())
    }

    /// Pushes a key, and returns the token after its colon.
    fn key(&mut self, token: Token) -> Result<Token, Raise> {
        if token != Token::String {
            return Err(self.unexpected("object key string", token));
        }
        self.stack.push_bytes(self.string.as_slice());
        match self.token()? {
            Token::Mark(b':') => self.token(),
            other => Err(self.unexpected("colon", other)),
        }
    }

    fn token(&mut self) -> Result<Token, Raise> {
        self.stack.work(16)?;
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        self.start = self.at;
        let (token, length) = match &self.text[self.at..] {
            [] | [0, ..] => (Token::End, 0),
            [mark @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => (Token::Mark(*mark), 1),
            [b'"', ..] => return self.string(),
            [b't', b'r', b'u', b'e', ..] => (Token::Boolean(true), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Boolean(false), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Null, 4),
            rest => number(rest, self.settings.decode_invalid_numbers == ON),
        };
        self.at += length;
        Ok(token)
    }

    fn string(&mut self) -> Result<Token, Raise> {
        self.string.clear();
        self.at += 1;
        let problem = loop {
            let rest = &self.text[self.at..];
            let plain = rest.iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | 0)).count();
            self.string.put(&rest[..plain])?;
            self.at += plain;
            let (character, length) = match &rest[plain..] {
                [b'"', ..] => {
                    self.at += 1;
                    return Ok(Token::String);
                }
                [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (char::from(*byte), 2),
                [b'\\', b'b', ..] => ('\x08', 2),
                [b'\\', b't', ..] => ('\t', 2),
                [b'\\', b'n', ..] => ('\n', 2),
                [b'\\', b'f', ..] => ('\x0c', 2),
                [b'\\', b'r', ..] => ('\r', 2),
                escape @ [b'\\', b'u', ..] => match unicode_escape(escape) {
                    Some(decoded) => decoded,
                    None => break "invalid unicode escape code",
                },
                [b'\\', ..] => break "invalid escape code",
                _ => break "unexpected end of string",
            };
            self.string.put(character.encode_utf8(&mut [0; 4]).as_bytes())?;
            self.at += length;
        };
        self.start = self.at;
        Ok(Token::Invalid(problem))
    }
}

/// Reads `\uXXXX`, or two that are a surrogate pair, and returns the character and the length.
fn unicode_escape(text: &[u8]) -> Option<(char, usize)> {
    let units = text.as_chunks::<6>().0.iter().map_while(|escape| {
        let digits = escape.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0, |unit, &digit| Some(unit << 4 | char::from(digit).to_digit(16)? as u16))
    });
    let character = char::decode_utf16(units).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}

/// Reads a number as C's `strtod` does, except hexadecimal fractions, and returns its length too.
fn number(text: &[u8], is_lenient: bool) -> (Token, usize) {
    let sign = usize::from(matches!(text[0], b'+' | b'-'));
    let has_word = |word: &&str| {
        text[sign..].get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
    };
    let word = ["infinity", "inf", "nan"].into_iter().find(has_word);
    let is_hex = has_word(&"0x");
    let is_json =
        text[0] != b'+' && word.is_none() && !is_hex && !matches!(text[sign..], [b'0', b'0'..=b'9', ..]);
    if !matches!(text[0], b'-' | b'0'..=b'9') && (is_json || !is_lenient) {
        return (Token::Invalid("invalid token"), 0);
    }
    if !is_json && !is_lenient {
        return (Token::Invalid("invalid number"), 0);
    }
    let digits =
        |from: usize, radix| text.iter().skip(from).map_while(move |&byte| char::from(byte).to_digit(radix));
    if is_hex && let count @ 1.. = digits(sign + 2, 16).count() {
        let value = digits(sign + 2, 16).fold(0.0, |sum, digit| sum * 16.0 + f64::from(digit));
        return (Token::Number(if text[0] == b'-' { -value } else { value }), sign + 2 + count);
    }
    let mut end = sign + word.map_or_else(|| digits(sign, 10).count(), str::len);
    if word.is_none() && text.get(end) == Some(&b'.') {
        end += 1 + digits(end + 1, 10).count();
    }
    if word.is_none() && matches!(text.get(end), Some(b'e' | b'E')) {
        let exponent = end + 1 + usize::from(matches!(text.get(end + 1), Some(b'+' | b'-')));
        if let count @ 1.. = digits(exponent, 10).count() {
            end = exponent + count;
        }
    }
    let value = str::from_utf8(&text[..end]).ok().and_then(|number| number.parse().ok());
    value.map_or((Token::Invalid("invalid number"), 0), |value| (Token::Number(value), end))
}
