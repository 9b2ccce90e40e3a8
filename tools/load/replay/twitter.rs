//! Reads Twitter's cache traces: lines of time, key, key size, value size, client, operation and TTL.
//!
//! Invariant: keys and values have the sizes of the trace, except that no key is shortened. The traces give times in
//! whole seconds, so the requests of each second are spread evenly over it.
//!
//! Source of the format: <https://github.com/twitter/cache-trace>.

use std::collections::VecDeque;
use std::io::Write;
use std::str::FromStr;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use super::lines::Lines;
use super::preload::{Survey, Use};
use super::{Entry, Notes, number, seconds};
use crate::load::dialect::{Expected, Recorded, push_command};
use crate::{Protocol, VALUE_BYTES_MAX};

/// Maximum memory for the rows of one second.
const SECOND_BYTES_MAX: usize = 128 << 20;
/// Maximum length of a key, and that in memcached.
const KEY_BYTES_MAX: usize = 65_535;
const MEMCACHED_KEY_BYTES_MAX: usize = 250;
/// What may stand between the fields: the traces have commas, and programs that edit tables also write the others.
const SEPARATORS: [u8; 3] = *b",;\t";
/// memcached takes a longer TTL for a date.
const MEMCACHED_TTL_MAX: u32 = 30 * 86_400;

/// An operation of a trace.
struct Verb {
    name: &'static str,
    memcached: &'static str,
    /// The command in RESP, and the option after its value.
    resp: &'static str,
    condition: Option<&'static str>,
}

const fn verb(name: &'static str, resp: &'static str) -> Verb {
    Verb { name, memcached: name, resp, condition: None }
}

const ADD: Verb = Verb { condition: Some("NX"), ..verb("add", "SET") };
const VERBS: [Verb; 11] = [
    verb("get", "GET"),
    verb("gets", "GET"),
    verb("set", "SET"),
    ADD,
    Verb { condition: Some("XX"), ..verb("replace", "SET") },
    // The traces lack the versions that it compares.
    Verb { condition: Some("XX"), memcached: "replace", ..verb("cas", "SET") },
    verb("append", "APPEND"),
    verb("prepend", "APPEND"),
    verb("delete", "DEL"),
    verb("incr", "INCR"),
    verb("decr", "DECR"),
];

/// Whether a recording with this first line is a trace.
pub(super) fn begins(line: &[u8]) -> bool {
    fields(line).is_some()
}

/// A line.
struct Row {
    at: Duration,
    key: Vec<u8>,
    value_bytes: usize,
    client: u64,
    verb: &'static Verb,
    ttl_s: u32,
}

/// The state between lines.
pub(super) struct Twitter {
    protocol: Protocol,
    /// The rows of the current second with their spread times, and the row after them.
    second: VecDeque<Row>,
    following: Option<Row>,
    /// The time up to which rows have been spread.
    spread_until: Duration,
    has_begun: bool,
}

impl Twitter {
    pub(super) const fn new(protocol: Protocol) -> Self {
        Self {
            protocol,
            second: VecDeque::new(),
            following: None,
            spread_until: Duration::ZERO,
            has_begun: false,
        }
    }

    /// The next request.
    pub(super) fn next(&mut self, lines: &mut Lines, notes: &mut Notes) -> Result<Option<Entry>, String> {
        if self.second.is_empty() {
            self.read_second(lines, notes)?;
        }
        let Some(row) = self.second.pop_front() else { return Ok(None) };
        let expected = Expected::of(&[row.verb.resp]);
        let request = Recorded { bytes: row.encoded(self.protocol), expected, ..Recorded::default() };
        Ok(Some(Entry {
            at: row.at,
            client: row.client,
            place: notes.place(row.verb.name.as_bytes()),
            request,
        }))
    }

    /// Tells `survey` of the key in the next line, and returns the time of that line.
    pub(super) fn survey(
        &mut self,
        lines: &mut Lines,
        survey: &mut Survey<'_>,
    ) -> Result<Option<Duration>, String> {
        let Some(row) = self.row(lines, &mut Notes::default())? else { return Ok(None) };
        // A read has the size of what it has found, and 0 for a miss. A counter may have any size in a trace.
        let used = match row.verb.name {
            "get" | "gets" | "replace" | "cas" if row.value_bytes > 0 => Use::Finds(Some(row.value_bytes)),
            "incr" | "decr" => Use::Counts,
            _ => Use::Other,
        };
        // memcached does not create a counter, so the trace has found it there.
        if used == Use::Counts && self.protocol == Protocol::Memcached {
            survey.note(0, &row.key, Use::Finds(Some(1)));
        }
        survey.note(0, &row.key, used);
        Ok(Some(row.at))
    }

    fn read_second(&mut self, lines: &mut Lines, notes: &mut Notes) -> Result<(), String> {
        let Some(first) = self.row(lines, notes)? else { return Ok(()) };
        let at = first.at;
        let mut bytes = 0;
        self.second.push_back(first);
        if at.subsec_nanos() > 0 {
            return Ok(());
        }
        while bytes < SECOND_BYTES_MAX
            && let Some(row) = self.row(lines, notes)?
        {
            if row.at > at {
                self.following = Some(row);
                break;
            }
            bytes += size_of::<Row>() + row.key.len();
            self.second.push_back(row);
        }
        let end =
            self.following.as_ref().map_or(Duration::MAX, |row| row.at).min(at + Duration::from_secs(1));
        let begin = at.max(self.spread_until);
        // If not all rows of the second fit, half of its remainder is left to the others.
        let length = end.saturating_sub(begin) / if bytes < SECOND_BYTES_MAX { 1 } else { 2 };
        let rows = self.second.len() as u32;
        self.second.iter_mut().zip(0..).for_each(|(row, place)| row.at = begin + length * place / rows);
        self.spread_until = begin + length;
        Ok(())
    }

    fn row(&mut self, lines: &mut Lines, notes: &mut Notes) -> Result<Option<Row>, String> {
        if self.following.is_some() {
            return Ok(self.following.take());
        }
        while let Some(line) = lines.next()? {
            let is_first = !std::mem::replace(&mut self.has_begun, true);
            // A spreadsheet saves an empty row as its separators.
            if line.iter().all(|byte| SEPARATORS.contains(byte)) {
                continue;
            }
            if is_first && fields(line).is_some_and(|titles| !titles.concat().iter().any(u8::is_ascii_digit))
            {
                continue;
            }
            match parse(line, self.protocol) {
                Ok(row) => return Ok(Some(row)),
                Err(_) if lines.may_be_cut() => notes.skip("incomplete", 1),
                Err(reason) => return Err(lines.fault(reason)),
            }
        }
        Ok(None)
    }
}

/// The seven fields of a line, without empty ones at its end. Its separator is the one behind the time, and keys may
/// contain it.
fn fields(line: &[u8]) -> Option<[&[u8]; 7]> {
    let (time, rest) = line.split_at(line.iter().position(|byte| SEPARATORS.contains(byte))?);
    let (separator, rest) = rest.split_first()?;
    let rest = &rest[..=rest.iter().rposition(|byte| byte != separator)?];
    let mut fields = [time; 7];
    let mut backwards = rest.rsplitn(6, |byte| byte == separator);
    for field in fields[1..].iter_mut().rev() {
        *field = backwards.next()?;
    }
    Some(fields.map(|field| match field.trim_ascii() {
        [b'"', quoted @ .., b'"'] => quoted,
        field => field,
    }))
}

/// Parses a whole number, which a program that edits tables may have given a fraction of zero.
fn whole<T: FromStr>(field: &[u8]) -> Option<T> {
    number(field.strip_suffix(b".0").unwrap_or(field))
}

fn parse(line: &[u8], protocol: Protocol) -> Result<Row, &'static str> {
    let [time, key, key_bytes, value_bytes, client, operation, ttl] = fields(line)
        .ok_or("expected time, key, key size, value size, client, operation and TTL between commas")?;
    if key.is_empty() {
        return Err("expected a key in the second column");
    }
    let size = |field: &[u8], most: usize| whole(field).filter(|bytes: &usize| *bytes <= most);
    let key_bytes = size(key_bytes, KEY_BYTES_MAX).ok_or("expected a key size up to 65535")?;
    let mut key = key.to_vec();
    key.resize(key.len().max(key_bytes), b'_');
    let fits_memcached =
        || (1..=MEMCACHED_KEY_BYTES_MAX).contains(&key.len()) && key.iter().all(|byte| *byte > b' ');
    if protocol == Protocol::Memcached && !fits_memcached() {
        return Err("a key of memcached has 1 to 250 bytes and no spaces");
    }
    Ok(Row {
        at: seconds(time).ok_or("expected a time in seconds")?,
        key,
        value_bytes: size(value_bytes, VALUE_BYTES_MAX).ok_or("expected a value size up to 512 MiB, in bytes")?,
        client: xxh3_64(client),
        verb: VERBS.iter().find(|verb| operation.eq_ignore_ascii_case(verb.name.as_bytes())).ok_or(
            "expected get, gets, set, add, replace, cas, append, prepend, delete, incr or decr as the operation",
        )?,
        ttl_s: whole(ttl).ok_or("expected a TTL in whole seconds")?,
    })
}

/// A request that writes a value of this length, unless the key exists.
pub(super) fn addition(key: &[u8], value_bytes: usize, protocol: Protocol) -> Vec<u8> {
    Row { at: Duration::ZERO, key: key.to_vec(), value_bytes, client: 0, verb: &ADD, ttl_s: 0 }
        .encoded(protocol)
}

impl Row {
    fn encoded(&self, protocol: Protocol) -> Vec<u8> {
        if protocol == Protocol::Memcached { self.in_memcached() } else { self.in_resp() }
    }

    /// The value of a write. It consists of digits, because the trace may go on to increment it.
    fn value(&self) -> Option<Vec<u8>> {
        matches!(self.verb.resp, "SET" | "APPEND").then(|| vec![b'1'; self.value_bytes])
    }

    fn in_resp(&self) -> Vec<u8> {
        let value = self.value();
        let mut digits = itoa::Buffer::new();
        let mut words = vec![self.verb.resp.as_bytes(), &self.key];
        words.extend(value.as_deref());
        words.extend(self.verb.condition.map(str::as_bytes));
        if self.verb.resp == "SET" && self.ttl_s > 0 {
            words.extend([b"EX", digits.format(self.ttl_s).as_bytes()]);
        }
        let mut bytes = Vec::with_capacity(words.iter().map(|word| word.len() + 16).sum());
        push_command(&mut bytes, &words);
        bytes
    }

    fn in_memcached(&self) -> Vec<u8> {
        let mut bytes = [self.verb.memcached.as_bytes(), b" ", &self.key].concat();
        if let Some(value) = self.value() {
            // Writing to a vector cannot fail.
            let _ = write!(bytes, " 0 {} {}\r\n", self.ttl_s.min(MEMCACHED_TTL_MAX), value.len());
            bytes.extend(value);
        } else if matches!(self.verb.name, "incr" | "decr") {
            bytes.extend_from_slice(b" 1");
        }
        bytes.extend_from_slice(b"\r\n");
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_become_requests_of_memcached() {
        let sent = |line: &str| parse(line.as_bytes(), Protocol::Memcached).map(|row| row.in_memcached());
        for (line, request) in [
            ("0,a,b,3,9,1,gets,0", "gets a,b\r\n"),
            ("0,k,2,3,1,add,60", "add k_ 0 60 3\r\n111\r\n"),
            ("0,key,1,0,1,cas,9999999", "replace key 0 2592000 0\r\n\r\n"),
            ("0,k,1,8,1,decr,0", "decr k 1\r\n"),
        ] {
            assert_eq!(sent(line), Ok(request.into()), "{line}");
        }
        assert!(sent("0,a b,3,0,1,get,0").is_err() && sent("0,k,251,0,1,get,0").is_err());
    }
}
