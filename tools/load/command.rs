//! The RESP commands of `--command`, with placeholders for keys and values, and with their weights and names.
//!
//! Invariant: encoding allocates only by growing the buffer. Keys are drawn elsewhere.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use fastrand::Rng;
use thiserror::Error;

use crate::load::dialect::{Expected, push_head};

/// The greatest `{number}`.
const NUMBER_MAX: u64 = 999_999;

/// A part of an argument.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Part {
    Text(String),
    /// The placeholder for a key; each occurrence is another key.
    Key,
    /// The placeholder for the key before it.
    SameKey,
    Value,
    /// A random number within these bounds.
    Number(u64, u64),
    /// When the request was due, for a consumer.
    Time,
    /// The number of a repetition in a disturbance.
    Repetition,
}

/// What stands in the places of an operation, other than its keys.
#[derive(Default)]
pub(crate) struct Filling<'a> {
    pub(crate) key_bytes: usize,
    pub(crate) value: &'a [u8],
    pub(crate) time: &'a [u8],
    /// The seed of its numbers.
    pub(crate) seed: u64,
    /// The digits of `{n}`.
    pub(crate) repetition: &'a [u8],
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
    pub(crate) expected: Expected,
    /// Whether it has a `{number}`, a `{time}`, and any place but `{n}`.
    pub(crate) has_number: bool,
    pub(crate) has_time: bool,
    pub(crate) has_places: bool,
}

/// The text is not a command.
#[derive(Debug, PartialEq, Eq, Error)]
pub(crate) enum NoCommand {
    #[error("expected a command with places for keys and values, as in 'SET {{key}} {{value}} EX 60'")]
    Empty,
    #[error(
        "the places in a command are {{key}}, {{same-key}}, {{value}}, {{number}}, {{number:1..100}} and {{time}}"
    )]
    Place,
    #[error(
        "expected a weight of at least 0 before the colon, as in '80: GET {{key}}' or 'read=80: GET {{key}}'"
    )]
    Weight,
    #[error("a name has up to 40 letters, digits, dots, hyphens and underscores")]
    Name,
    #[error(
        "a ; stands between two commands, with a space on both sides, as in 'MULTI ; INCR {{key}} ; EXEC'; put an \
         argument that has one in quotes"
    )]
    Separator,
    #[error("a MULTI needs its EXEC or DISCARD in the same operation, or the commands behind it never run")]
    Transaction,
}

/// Whether `name` can stand in a table and as a tag in an HdrHistogram log.
pub(crate) fn is_name(name: &str) -> bool {
    (1..=40).contains(&name.chars().count())
        && name.chars().all(|letter| letter.is_alphanumeric() || "._-".contains(letter))
}

impl FromStr for Template {
    type Err = NoCommand;

    fn from_str(text: &str) -> Result<Self, NoCommand> {
        let (name, weight, rest) = weighted(text.trim_start())?;
        let template = Self::of(text, commands(rest, true)?);
        if template.commands.iter().flatten().flatten().any(|part| *part == Part::Repetition) {
            return Err(NoCommand::Place);
        }
        if template.expected.is_in_transaction() {
            return Err(NoCommand::Transaction);
        }
        Ok(Self { name, weight, ..template })
    }
}

/// Splits `text` into commands, at each `;` and each line break before the name of a command. If a single
/// command `may_end_in_semicolon`, that is its last argument, as in `APPEND {key} ;`.
fn commands(mut text: &str, may_end_in_semicolon: bool) -> Result<Vec<Vec<Vec<Part>>>, NoCommand> {
    let mut commands: Vec<Vec<Vec<Part>>> = vec![Vec::new()];
    while let Some((word, is_quoted, behind)) = word(text) {
        let is_new_line = text[..text.len() - text.trim_start().len()].contains(['\n', '\r']);
        let has_begun = commands.last().is_some_and(|command| !command.is_empty());
        if is_new_line && has_begun && !is_quoted && word != ";" && begins_command(text) {
            commands.push(Vec::new());
        }
        text = behind;
        let is_last_argument =
            may_end_in_semicolon && commands.len() == 1 && word == ";" && behind.trim().is_empty();
        let command = commands.last_mut().expect("there is one from the start");
        // It may be meant as an argument or as the end of a command, and the wrong guess would go unnoticed.
        let is_doubtful = |after: &str| match after.trim_start_matches(';') {
            "" => behind.trim().is_empty() || begins_command(behind),
            // A value such as `a=1;path=/` has no name of a command, and a last `a;b` is hardly meant as one.
            after if after.chars().all(char::is_alphabetic) => {
                begins_command(behind) || after.eq_ignore_ascii_case("exec") || after == after.to_uppercase()
            }
            _ => false,
        };
        match word {
            _ if (is_quoted || is_last_argument) && !command.is_empty() => command.push(parts(word)?),
            ";" if begins_command(behind) => commands.push(Vec::new()),
            _ if command.is_empty() && word.contains(';') => return Err(NoCommand::Separator),
            _ if word.split(';').skip(1).any(is_doubtful) => return Err(NoCommand::Separator),
            _ => command.push(parts(word)?),
        }
    }
    if commands.iter().any(Vec::is_empty) { Err(NoCommand::Empty) } else { Ok(commands) }
}

/// The words of a command, with `*` for each place.
pub(crate) fn outline(command: &[Vec<Part>]) -> Vec<String> {
    let word = |parts: &Vec<Part>| {
        parts.iter().map(|it| if let Part::Text(text) = it { text } else { "*" }).collect()
    };
    command.iter().map(word).collect()
}

/// Whether the text after a `;` or a line break can be a command. Otherwise the command before it goes on, as in
/// `SET {key} ; EX 60`.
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
    let (word, behind) = text.split_at(text.find(char::is_whitespace).unwrap_or(text.len()));
    Some((word, false, behind))
}

/// Splits a line into words. Quotes around a whole word keep its spaces.
#[must_use]
pub fn words(mut line: &str) -> Vec<String> {
    let next = || word(line).map(|(word, _, rest)| (word.to_owned(), line = rest).0);
    std::iter::from_fn(next).collect()
}

/// Splits an argument at its placeholders. Braces around anything but a lowercase word are text, as in Lua or JSON.
fn parts(mut word: &str) -> Result<Vec<Part>, NoCommand> {
    let mut parts = Vec::new();
    let mut text = String::new();
    while let Some((before, inner)) = word.split_once('{') {
        text.push_str(before);
        let mut behind =
            inner.trim_start_matches(|letter: char| letter.is_ascii_lowercase() || letter == '-');
        let part = match (&inner[..inner.len() - behind.len()], behind.chars().next()) {
            ("key", Some('}')) => Part::Key,
            ("same-key", Some('}')) => Part::SameKey,
            ("value", Some('}')) => Part::Value,
            ("time", Some('}')) => Part::Time,
            ("n", Some('}')) => Part::Repetition,
            ("number", Some('}')) => Part::Number(0, NUMBER_MAX),
            ("number", Some(':')) if let Some((least, most, rest)) = bounds(&behind[1..]) => {
                behind = rest;
                (least <= most).then_some(Part::Number(least, most)).ok_or(NoCommand::Place)?
            }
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

/// Reads `1..100` before a closing brace, and returns the text from that on.
fn bounds(text: &str) -> Option<(u64, u64, &str)> {
    let (range, rest) = text.split_at(text.find('}')?);
    let (least, most) = range.split_once("..")?;
    Some((least.parse().ok()?, most.parse().ok()?, rest))
}

impl Display for Template {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl Template {
    fn of(text: &str, commands: Vec<Vec<Vec<Part>>>) -> Self {
        let has = |is: fn(&Part) -> bool| commands.iter().flatten().flatten().any(is);
        let has_number = has(|it| matches!(it, Part::Number(..)));
        let has_time = has(|it| *it == Part::Time);
        let has_places = has(|it| !matches!(it, Part::Text(_) | Part::Repetition));
        let mut expected = Expected::default();
        commands.iter().for_each(|command| expected.add(&outline(command)));
        let text = text.to_owned();
        Self { text, name: None, weight: 1.0, commands, expected, has_number, has_time, has_places }
    }

    /// Reads commands that may have `{n}`, and have neither a name nor a weight.
    pub(crate) fn repeated(text: &str) -> Result<Self, NoCommand> {
        Ok(Self::of(text, commands(text, false)?))
    }

    /// Reads words that may have `{n}`, as if they were one command.
    pub(crate) fn arguments(mut text: &str) -> Result<Self, NoCommand> {
        let whole = text;
        let mut arguments = Vec::new();
        while let Some((word, is_quoted, behind)) = word(text) {
            if word.contains(';') && !is_quoted {
                return Err(NoCommand::Separator);
            }
            arguments.push(parts(word)?);
            text = behind;
        }
        if arguments.is_empty() { Err(NoCommand::Empty) } else { Ok(Self::of(whole, vec![arguments])) }
    }

    /// Number of commands, and so of replies.
    pub(crate) const fn replies(&self) -> usize {
        self.commands.len()
    }

    /// Its commands, their arguments, and the parts of these.
    pub(crate) fn commands(&self) -> &[Vec<Vec<Part>>] {
        &self.commands
    }

    /// The words of each command, with `*` for each place.
    pub(crate) fn outlines(&self) -> impl Iterator<Item = Vec<String>> {
        self.commands.iter().map(|command| outline(command))
    }

    /// The first word in lowercase, if it is fit to name results.
    pub(crate) fn verb(&self) -> Option<String> {
        match &self.commands[0][0][..] {
            [Part::Text(verb)] if is_name(verb) => Some(verb.to_lowercase()),
            _ => None,
        }
    }

    /// Appends the commands, with the keys that `push_key` appends. Its first argument says whether the key is to be
    /// another one than the last.
    pub(crate) fn encode(
        &self,
        filling: &Filling<'_>,
        mut push_key: impl FnMut(bool, &mut Vec<u8>),
        output: &mut Vec<u8>,
    ) {
        let Filling { key_bytes, value, time, seed, repetition } = *filling;
        // Each number is drawn twice: for the length of its argument, and for its digits.
        let [mut measured, mut written] = [seed; 2].map(Rng::with_seed);
        let mut digits = itoa::Buffer::new();
        let mut length = |part: &Part| match part {
            Part::Text(text) => text.len(),
            Part::Key | Part::SameKey => key_bytes,
            Part::Value => value.len(),
            Part::Number(least, most) => measured.u64(least..=most).max(1).ilog10() as usize + 1,
            Part::Time => time.len(),
            Part::Repetition => repetition.len(),
        };
        for words in &self.commands {
            push_head(output, b'*', words.len());
            for word in words {
                push_head(output, b'$', word.iter().map(&mut length).sum());
                for part in word {
                    match part {
                        Part::Text(text) => output.extend_from_slice(text.as_bytes()),
                        Part::Key => push_key(true, output),
                        Part::SameKey => push_key(false, output),
                        Part::Value => output.extend_from_slice(value),
                        Part::Number(least, most) => {
                            output.extend_from_slice(digits.format(written.u64(least..=most)).as_bytes());
                        }
                        Part::Time => output.extend_from_slice(time),
                        Part::Repetition => output.extend_from_slice(repetition),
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
        let mut output = Vec::new();
        let mut key = b'0';
        let push_key = |is_another: bool, output: &mut Vec<u8>| {
            key += u8::from(is_another);
            output.push(key);
        };
        text.parse::<Template>().unwrap().encode(
            &Filling { key_bytes: 1, value: b"xy", time: b"now", seed: 1, repetition: b"" },
            push_key,
            &mut output,
        );
        String::from_utf8(output).unwrap().replace("\r\n", "|")
    }

    #[test]
    fn keys_and_values_stand_in_their_places() {
        assert_eq!(sent("MSET {key} a{value}b user:{key} 1"), "*5|$4|MSET|$1|1|$4|axyb|$6|user:2|$1|1|");
        assert_eq!(sent("GET {key} ; DEL {{same-key}} {key}"), "*2|$3|GET|$1|1|*3|$3|DEL|$3|{1}|$1|2|");
    }

    #[test]
    fn numbers_are_within_their_bounds_and_have_their_lengths() {
        assert_eq!(sent("ZADD {number:7..7} a{number:10..10}{time}"), "*3|$4|ZADD|$1|7|$6|a10now|");
        let lines = sent(&format!("ECHO{}", " {number:0..200}".repeat(50)));
        let numbers: Vec<&str> = lines.split('|').skip(3).collect();
        assert!(
            numbers
                .as_chunks::<2>()
                .0
                .iter()
                .all(|it| it[0] == format!("${}", it[1].len()) && it[1].parse::<u8>().is_ok())
        );
        assert_eq!("ECHO {number:2..1}".parse::<Template>(), Err(NoCommand::Place));
    }

    #[test]
    fn quotes_hold_words_together_and_other_braces_are_text() {
        assert_eq!(sent(r#"EVAL "return {1, 'a'}" '' ";""#), "*4|$4|EVAL|$15|return {1, 'a'}|$0||$1|;|");
        assert_eq!(sent(r#"SET a:b {"it's":{}}; "x"#), r#"*4|$3|SET|$3|a:b|$12|{"it's":{}};|$2|"x|"#);
    }

    #[test]
    fn a_semicolon_that_no_command_follows_is_an_argument() {
        assert_eq!(sent("MSET {key} ; {key} ;"), "*5|$4|MSET|$1|1|$1|;|$1|2|$1|;|");
        assert_eq!(Template::repeated("DEL a ;"), Err(NoCommand::Separator));
        assert_eq!(sent("SET k a;b"), "*3|$3|SET|$1|k|$3|a;b|");
        assert_eq!(sent("HSET k a=1;b=2 v"), "*4|$4|HSET|$1|k|$7|a=1;b=2|$1|v|");
        assert_eq!(sent("SET {key} ; ex 5"), "*5|$3|SET|$1|1|$1|;|$2|ex|$1|5|");
    }

    #[test]
    fn a_line_break_ends_a_command_if_another_one_begins() {
        for text in ["\nDEL a\n  DEL b\n", "DEL a ;\r\nDEL b", "DEL a\n; DEL b", "DEL a\r\n\r\nDEL b"] {
            assert_eq!(sent(text), "*2|$3|DEL|$1|a|*2|$3|DEL|$1|b|", "{text:?}");
        }
        assert_eq!(sent("SET\n{key}\n'a\nb'\nEX 5"), "*5|$3|SET|$1|1|$3|a\nb|$2|EX|$1|5|");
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
            (&["GET {kye}", "GET {key", "GET {n}"], NoCommand::Place),
            (&["-1: PING", "NaN: PING", "read: PING"], NoCommand::Weight),
            (&["a,b=1: PING", "=1: PING"], NoCommand::Name),
            (
                &[
                    "MULTI; PING; EXEC",
                    "DEL a; DEL b",
                    "DEL a ;DEL b",
                    "DEL a;DEL b",
                    "del a;del b",
                    "DEL a;PING",
                ],
                NoCommand::Separator,
            ),
            (&["DEL a ; DEL b ;", "DEL a;\n"], NoCommand::Separator),
            (&["MULTI ; INCR a"], NoCommand::Transaction),
        ] {
            texts.iter().for_each(|text| assert_eq!(read(text).as_ref(), Err(&error), "{text}"));
        }
    }
}
