//! The RESP commands of `--command`, with placeholders for keys and values, and with their weights and names.
//!
//! Invariant: encoding allocates only by growing the buffer. Keys are drawn elsewhere.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use thiserror::Error;

use crate::load::dialect::push_head;

/// A part of an argument.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Part {
    Text(String),
    /// The placeholder for a key; each occurrence is another key.
    Key,
    /// The placeholder for the key before it.
    SameKey,
    Value,
}

/// One operation, such as `SET {key} {value} EX 60` or `pay=20: MULTI ; INCR {key} ; DECR {key} ; EXEC`.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Template {
    text: String,
    /// The name of its results, if one is given.
    pub(crate) name: Option<String>,
    pub(crate) weight: f64,
    /// Its commands, their arguments, and the parts of these.
    commands: Vec<Vec<Vec<Part>>>,
}

/// The text is not a command.
#[derive(Debug, PartialEq, Eq, Error)]
pub(crate) enum NoCommand {
    #[error("expected a command with places for keys and values, as in 'SET {{key}} {{value}} EX 60'")]
    Empty,
    #[error("the places in a command are {{key}}, {{same-key}} and {{value}}")]
    Place,
    #[error(
        "expected a weight of at least 0 before the colon, as in '80: GET {{key}}' or 'read=80: GET {{key}}'"
    )]
    Weight,
    #[error("a name has up to 40 letters, digits, dots, hyphens and underscores")]
    Name,
    #[error("put a space on both sides of a ; between commands, as in 'MULTI ; INCR {{key}} ; EXEC'")]
    Separator,
}

/// Whether `name` can stand in a table and as a tag in an HdrHistogram log.
pub(crate) fn is_name(name: &str) -> bool {
    (1..=40).contains(&name.chars().count())
        && name.chars().all(|letter| letter.is_alphanumeric() || "._-".contains(letter))
}

impl FromStr for Template {
    type Err = NoCommand;

    fn from_str(text: &str) -> Result<Self, NoCommand> {
        let (name, weight, mut rest) = weighted(text.trim_start())?;
        let mut commands = vec![Vec::new()];
        while let Some((word, is_quoted, behind)) = word(rest) {
            rest = behind;
            let command = commands.last_mut().expect("there is one from the start");
            match word {
                ";" if !is_quoted && begins_command(rest) => commands.push(Vec::new()),
                _ if command.is_empty() && word.contains(';') => return Err(NoCommand::Separator),
                _ => command.push(parts(word)?),
            }
        }
        if commands.iter().any(Vec::is_empty) {
            return Err(NoCommand::Empty);
        }
        Ok(Self { text: text.to_owned(), name, weight, commands })
    }
}

/// Whether the text after a `;` can be a command. Otherwise that `;` is an argument, as in `SET {key} ; EX 60`.
fn begins_command(mut rest: &str) -> bool {
    const OPTIONS_OF_SET: [&str; 7] = ["ex", "px", "exat", "pxat", "nx", "xx", "keepttl"];
    while let Some((word, _, behind)) = word(rest) {
        if word != ";" {
            let is_option = OPTIONS_OF_SET.iter().any(|option| word.eq_ignore_ascii_case(option));
            return word.starts_with(char::is_alphabetic) && !is_option;
        }
        rest = behind;
    }
    false
}

/// Splits `NAME=WEIGHT:` or `WEIGHT:` off the start of `text`. The weight is 1 without them.
fn weighted(text: &str) -> Result<(Option<String>, f64, &str), NoCommand> {
    let Some((head, rest)) = text.split_once(':').filter(|(head, _)| !head.contains(char::is_whitespace))
    else {
        return Ok((None, 1.0, text));
    };
    let (name, weight) = head.split_once('=').map_or((None, head), |(name, weight)| (Some(name), weight));
    if name.is_some_and(|name| !is_name(name)) {
        return Err(NoCommand::Name);
    }
    let weight = weight.parse().ok().filter(|weight| (0.0..=1e18).contains(weight));
    Ok((name.map(String::from), weight.ok_or(NoCommand::Weight)?, rest))
}

/// The first word of `text`, whether it is in quotes, and the text behind it. Quotes count only around a whole word.
fn word(text: &str) -> Option<(&str, bool, &str)> {
    let text = text.trim_start();
    let first = text.chars().next()?;
    if let Some(inner) = text.strip_prefix(['"', '\'']) {
        let ends_word = |at: &usize| inner[at + 1..].chars().next().is_none_or(char::is_whitespace);
        if let Some(close) = inner.match_indices(first).map(|(at, _)| at).find(ends_word) {
            return Some((&inner[..close], true, &inner[close + 1..]));
        }
    }
    let (word, behind) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    Some((word, false, behind))
}

/// Splits an argument at its placeholders. Braces around anything but a lowercase word are text, as in Lua or JSON.
fn parts(mut word: &str) -> Result<Vec<Part>, NoCommand> {
    let (mut parts, mut text) = (Vec::new(), String::new());
    while let Some((before, inner)) = word.split_once('{') {
        text.push_str(before);
        let behind = inner.trim_start_matches(|letter: char| letter.is_ascii_lowercase() || letter == '-');
        let part = match (&inner[..inner.len() - behind.len()], behind.chars().next()) {
            ("key", Some('}')) => Part::Key,
            ("same-key", Some('}')) => Part::SameKey,
            ("value", Some('}')) => Part::Value,
            (name, Some('}') | None) if !name.is_empty() => return Err(NoCommand::Place),
            _ => {
                text.push('{');
                word = inner;
                continue;
            }
        };
        parts.extend((!text.is_empty()).then(|| Part::Text(std::mem::take(&mut text))));
        parts.push(part);
        word = &behind[1..];
    }
    text.push_str(word);
    parts.extend((!text.is_empty()).then_some(Part::Text(text)));
    Ok(parts)
}

impl Display for Template {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl Template {
    /// Number of commands, and so of replies.
    pub(crate) const fn replies(&self) -> usize {
        self.commands.len()
    }

    /// The first word in lowercase, if it is fit to name results.
    pub(crate) fn verb(&self) -> Option<String> {
        match &self.commands[0][0][..] {
            [Part::Text(verb)] if is_name(verb) => Some(verb.to_lowercase()),
            _ => None,
        }
    }

    /// Appends the commands with `value`, and with keys of `key_bytes` that `push_key` appends. Its first argument says
    /// whether the key is to be another one than the last.
    pub(crate) fn encode(
        &self,
        value: &[u8],
        key_bytes: usize,
        mut push_key: impl FnMut(bool, &mut Vec<u8>),
        output: &mut Vec<u8>,
    ) {
        let length = |part: &Part| match part {
            Part::Text(text) => text.len(),
            Part::Key | Part::SameKey => key_bytes,
            Part::Value => value.len(),
        };
        for words in &self.commands {
            push_head(output, b'*', words.len());
            for word in words {
                push_head(output, b'$', word.iter().map(length).sum());
                for part in word {
                    match part {
                        Part::Text(text) => output.extend_from_slice(text.as_bytes()),
                        Part::Key => push_key(true, output),
                        Part::SameKey => push_key(false, output),
                        Part::Value => output.extend_from_slice(value),
                    }
                }
                output.extend_from_slice(b"\r\n");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines that `text` is sent as, with the keys 1, 2 and so on.
    fn sent(text: &str) -> String {
        let (mut output, mut key) = (Vec::new(), b'0');
        let push_key = |is_another: bool, output: &mut Vec<u8>| {
            key += u8::from(is_another);
            output.push(key);
        };
        text.parse::<Template>().unwrap().encode(b"xy", 1, push_key, &mut output);
        String::from_utf8(output).unwrap().replace("\r\n", "|")
    }

    #[test]
    fn keys_and_values_stand_in_their_places() {
        assert_eq!(sent("MSET {key} a{value}b user:{key} 1"), "*5|$4|MSET|$1|1|$4|axyb|$6|user:2|$1|1|");
        assert_eq!(sent("GET {key} ; DEL {{same-key}} {key}"), "*2|$3|GET|$1|1|*3|$3|DEL|$3|{1}|$1|2|");
    }

    #[test]
    fn quotes_hold_words_together_and_other_braces_are_text() {
        assert_eq!(sent(r#"EVAL "return {1, 'a'}" '' ";""#), "*4|$4|EVAL|$15|return {1, 'a'}|$0||$1|;|");
        assert_eq!(sent(r#"SET a:b {"it's":{}}; "x"#), r#"*4|$3|SET|$3|a:b|$12|{"it's":{}};|$2|"x|"#);
    }

    #[test]
    fn a_semicolon_that_no_command_follows_is_an_argument() {
        assert_eq!(sent("APPEND {key} ; "), "*3|$6|APPEND|$1|1|$1|;|");
        assert_eq!(sent("PING ; ECHO ;"), "*1|$4|PING|*2|$4|ECHO|$1|;|");
        assert_eq!(sent("MSET {key} ; {key} ;"), "*5|$4|MSET|$1|1|$1|;|$1|2|$1|;|");
        assert_eq!(sent("SET {key} ; ex 5"), "*5|$3|SET|$1|1|$1|;|$2|ex|$1|5|");
    }

    #[test]
    fn a_weight_and_a_name_come_first() {
        let read = |text: &str| text.parse::<Template>().map(|read| (read.name, read.weight));
        assert_eq!(read("GET a:{key}"), Ok((None, 1.0)));
        assert_eq!(read("0.5:GET {key}"), Ok((None, 0.5)));
        assert_eq!(read("read=80: GET {key}"), Ok((Some("read".to_owned()), 80.0)));
        assert_eq!(sent("read=80: PING"), "*1|$4|PING|");
        for (texts, error) in [
            (&["", " ", "5:", "PING ; ; PING"][..], NoCommand::Empty),
            (&["GET {kye}", "GET {key"], NoCommand::Place),
            (&["-1: PING", "NaN: PING", "read: PING"], NoCommand::Weight),
            (&["a,b=1: PING", "=1: PING"], NoCommand::Name),
            (&["MULTI; PING; EXEC"], NoCommand::Separator),
        ] {
            texts.iter().for_each(|text| assert_eq!(read(text).as_ref(), Err(&error), "{text}"));
        }
    }
}
