//! Turns a value of Annulus into a value in the RDB format.
//!
//! Invariant: it uses the plain kinds of value that every server reads, and a server packs them as it likes. Only
//! streams have no such kind. The elements are taken from the reply that lists them, so no layout is known here.

use std::collections::HashMap;

use super::listed::Listed;
use crate::command::CommandError;
use crate::command::dump::contents::{field_times, listing};
use crate::types::{ValueType, WallTime};

/// The server that reads a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
pub(crate) enum RdbFormat {
    /// Fields cannot expire, and consumers lose the time at which they were last active.
    Redis7,
    #[cfg_attr(not(feature = "cli"), expect(dead_code, reason = "only `annulus export` writes it"))]
    Redis8,
    Valkey9,
}

impl RdbFormat {
    /// The first bytes of a file.
    pub(super) const fn signature(self) -> &'static str {
        match self {
            Self::Redis7 => "REDIS0010",
            Self::Redis8 => "REDIS0012",
            Self::Valkey9 => "VALKEY080",
        }
    }
}

/// A node of a stream gets no further entry when it has so many, or so many bytes.
const NODE_ENTRIES_MAX: usize = 100;
const NODE_BYTES_HIGH: usize = 4 << 10;

pub(super) fn put_number(out: &mut Vec<u8>, number: u64) {
    match number {
        0..0x40 => out.push(number as u8),
        0x40..0x4000 => out.extend((0x4000 | number as u16).to_be_bytes()),
        0x4000..0x1_0000_0000 => out.extend([0x80].into_iter().chain((number as u32).to_be_bytes())),
        _ => out.extend([0x81].into_iter().chain(number.to_be_bytes())),
    }
}

pub(super) fn put_string(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Appends a value, and returns its kind. In a format without the times of fields, these are left out.
pub(super) fn put_value(
    out: &mut Vec<u8>,
    value_type: ValueType,
    value: &[u8],
    format: RdbFormat,
) -> Result<u8, CommandError> {
    if value_type == ValueType::String {
        put_string(out, value);
        return Ok(0);
    }
    let listing = listing(value_type, value)?;
    let listed = Listed::take(&mut &listing[..]);
    let items = listed.items();
    Ok(match value_type {
        ValueType::Stream => put_stream(out, &listed, format),
        ValueType::Hash => put_hash(out, items, field_times(value_type, value)?, format),
        ValueType::SortedSet => {
            put_number(out, items.len() as u64 / 2);
            for [member, score] in items.as_chunks().0 {
                put_string(out, member.bytes());
                out.extend(score.parse::<f64>().ok_or(CommandError::NotAFloat)?.to_le_bytes());
            }
            5
        }
        _ => {
            put_number(out, items.len() as u64);
            items.iter().for_each(|item| put_string(out, item.bytes()));
            if value_type == ValueType::List { 1 } else { 2 }
        }
    })
}

fn put_hash(
    out: &mut Vec<u8>,
    items: &[Listed<'_>],
    times: Vec<(Vec<u8>, WallTime)>,
    format: RdbFormat,
) -> u8 {
    let soonest = times.first().map(|(_, at)| at.0).filter(|_| format != RdbFormat::Redis7);
    let (times, kind): (HashMap<_, _>, _) = match soonest {
        None => (HashMap::new(), 4),
        Some(_) => (times.into_iter().collect(), if format == RdbFormat::Valkey9 { 22 } else { 24 }),
    };
    let soonest = soonest.unwrap_or(0);
    if kind == 24 {
        out.extend(soonest.to_le_bytes());
    }
    put_number(out, items.len() as u64 / 2);
    for [field, value] in items.as_chunks().0 {
        let at = times.get(field.bytes()).map(|at| at.0);
        if kind == 24 {
            put_number(out, at.map_or(0, |at| at - soonest + 1));
        }
        put_string(out, field.bytes());
        put_string(out, value.bytes());
        if kind == 22 {
            out.extend(at.unwrap_or(u64::MAX).to_le_bytes());
        }
    }
    kind
}

/// The two numbers of an id.
fn id(text: &Listed<'_>) -> [u64; 2] {
    let mut parts =
        str::from_utf8(text.bytes()).unwrap_or("").split('-').map(|part| part.parse().unwrap_or(0));
    [(); 2].map(|()| parts.next().unwrap_or(0))
}

fn raw_id(text: &Listed<'_>) -> Vec<u8> {
    id(text).map(u64::to_be_bytes).concat()
}

/// A number as the format has it, in which -1 stands for none.
fn number(reply: &Listed<'_>) -> u64 {
    reply.parse::<i64>().unwrap_or(-1).cast_unsigned()
}

/// Appends a stream, given the reply of XINFO STREAM with FULL.
fn put_stream(out: &mut Vec<u8>, stream: &Listed<'_>, format: RdbFormat) -> u8 {
    let (mut entries, mut nodes) = (stream.field("entries").items(), Vec::new());
    let length = entries.len() as u64;
    while let Some(first) = entries.first() {
        nodes.push((raw_id(first.item(0)), node(&mut entries, format)));
    }
    put_number(out, nodes.len() as u64);
    for (first_id, node) in nodes {
        put_string(out, &first_id);
        put_string(out, &node);
    }
    put_number(out, length);
    for name in ["last-generated-id", "recorded-first-entry-id", "max-deleted-entry-id"] {
        id(stream.field(name)).into_iter().for_each(|part| put_number(out, part));
    }
    put_number(out, number(stream.field("entries-added")));
    put_all(out, stream.field("groups"), |out, group| {
        put_string(out, group.field("name").bytes());
        id(group.field("last-delivered-id")).into_iter().for_each(|part| put_number(out, part));
        put_number(out, number(group.field("entries-read")));
        put_all(out, group.field("pending"), |out, pending| {
            out.extend(raw_id(pending.item(0)));
            out.extend(number(pending.item(2)).to_le_bytes());
            put_number(out, number(pending.item(3)));
        });
        put_all(out, group.field("consumers"), |out, consumer| {
            put_string(out, consumer.field("name").bytes());
            out.extend(number(consumer.field("seen-time")).to_le_bytes());
            if format != RdbFormat::Redis7 {
                out.extend(number(consumer.field("active-time")).to_le_bytes());
            }
            put_all(out, consumer.field("pending"), |out, pending| out.extend(raw_id(pending.item(0))));
        });
    });
    if format == RdbFormat::Redis7 { 19 } else { 21 }
}

/// Appends the number of the items of a list, and then each of them.
fn put_all(out: &mut Vec<u8>, list: &Listed<'_>, put: impl Fn(&mut Vec<u8>, &Listed<'_>)) {
    put_number(out, list.items().len() as u64);
    list.items().iter().for_each(|item| put(out, item));
}

/// The names of the fields of an entry.
fn names<'l, 'a>(entry: &'l Listed<'a>) -> impl ExactSizeIterator<Item = &'l Listed<'a>> {
    entry.item(1).items().iter().step_by(2)
}

/// Takes the first entries, and returns their node.
fn node(entries: &mut &[Listed<'_>], format: RdbFormat) -> Vec<u8> {
    let (first, mut body, mut count) = (&entries[0], Listpack::new(format), 0);
    while let Some(entry) =
        entries.first().filter(|_| count < NODE_ENTRIES_MAX && body.bytes.len() < NODE_BYTES_HIGH)
    {
        let (words, shares_names, before) =
            (entry.item(1).items(), names(entry).eq(names(first)), body.count);
        body.integer(if shares_names { 2 } else { 0 });
        for (own, base) in id(entry.item(0)).into_iter().zip(id(first.item(0))) {
            body.integer(own.wrapping_sub(base));
        }
        if shares_names {
            words.iter().skip(1).step_by(2).for_each(|value| body.text(value.bytes()));
        } else {
            body.integer(words.len() as u64 / 2);
            words.iter().for_each(|word| body.text(word.bytes()));
        }
        body.integer(body.count - before);
        (*entries, count) = (&entries[1..], count + 1);
    }
    // The head has the numbers of entries and of deleted ones, and the names that entries may share.
    let mut head = Listpack::new(format);
    [count as u64, 0, names(first).len() as u64].into_iter().for_each(|number| head.integer(number));
    names(first).for_each(|name| head.text(name.bytes()));
    head.integer(0);
    let bytes = (4 + 2 + head.bytes.len() + body.bytes.len() + 1) as u32;
    let count = u16::try_from(head.count + body.count).unwrap_or(u16::MAX);
    [&bytes.to_le_bytes()[..], &count.to_le_bytes(), &head.bytes, &body.bytes, &[0xFF]].concat()
}

/// Elements of a listpack.
struct Listpack {
    format: RdbFormat,
    bytes: Vec<u8>,
    count: u64,
}

impl Listpack {
    const fn new(format: RdbFormat) -> Self {
        Self { format, bytes: Vec::new(), count: 0 }
    }

    fn integer(&mut self, number: u64) {
        match number {
            0..0x80 => self.element(&[number as u8], &[]),
            0x80..0x8000 => self.element(&[0xF1], &number.to_le_bytes()[..2]),
            _ => self.element(&[0xF4], &number.to_le_bytes()),
        }
    }

    fn text(&mut self, text: &[u8]) {
        match text.len() {
            length @ 0..0x40 => self.element(&[0x80 | length as u8], text),
            length @ 0x40..0x1000 => self.element(&(0xE000 | length as u16).to_be_bytes(), text),
            length => self.element(&[&[0xF0], &(length as u32).to_le_bytes()[..]].concat(), text),
        }
    }

    /// Appends an element, and then its length with seven bits in a byte.
    fn element(&mut self, head: &[u8], rest: &[u8]) {
        let length = head.len() + rest.len();
        // Redis 7 takes one more byte for the greatest length that fits into two, three or four.
        let further_bytes =
            (length + usize::from(length > 0x7F && self.format == RdbFormat::Redis7)).ilog2() / 7;
        let part =
            |place| (length >> (7 * place)) as u8 & 0x7F | if place < further_bytes { 0x80 } else { 0 };
        self.bytes.extend(head.iter().chain(rest).copied().chain((0..=further_bytes).rev().map(part)));
        self.count += 1;
    }
}
