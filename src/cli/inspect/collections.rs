//! Prints a collection: as JSON, or as the commands that build it in Annulus, Redis or Valkey.
//!
//! Invariant: only what commands reply is printed, never the stored bytes.

use serde_json::{Map, Value, json};

use annulus_client::CommandReply;
use annulus_command::dump::contents::{field_times, listing};
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::reply::{array_head, bulk};

/// A command gets no further element when it has so many, or so many bytes.
const ELEMENTS_MAX: usize = 1000;
const COMMAND_BYTES_HIGH: usize = 32 << 10;

/// Bytes as text, or as a list of numbers if they are not UTF-8.
pub(super) fn shown(bytes: &[u8]) -> Value {
    str::from_utf8(bytes).map_or_else(|_| json!(bytes), |text| json!(text))
}

/// Appends a command of the Redis protocol.
pub(super) fn put_command(out: &mut Vec<u8>, words: &[&[u8]]) {
    array_head(out, words.len());
    words.iter().for_each(|word| bulk(out, word));
}

/// The elements of a collection; of a stream, the names and values in the reply of XINFO.
pub(super) struct Contents {
    value_type: ValueType,
    reply: CommandReply,
    /// The fields of a hash that have expiry times.
    times: Vec<(Vec<u8>, WallTime)>,
}

impl Contents {
    /// `None` if the bytes are damaged.
    pub(super) fn of(value_type: ValueType, value: &[u8]) -> Option<Self> {
        let reply = CommandReply::decode(&listing(value_type, value).ok()?)?;
        Some(Self { value_type, reply, times: field_times(value_type, value).ok()? })
    }

    /// Number of items that make an element.
    const fn width(&self) -> usize {
        if matches!(self.value_type, ValueType::Hash | ValueType::SortedSet) { 2 } else { 1 }
    }

    /// A list of its elements, which are pairs in a hash or sorted set. A stream is an object.
    pub(super) fn json(&self) -> Value {
        match self.width() {
            _ if self.value_type == ValueType::Stream => object(self.reply.items()),
            1 => self.reply.items().iter().map(plain).collect(),
            _ => self.reply.items().chunks(2).map(|pair| pair.iter().map(plain).collect::<Value>()).collect(),
        }
    }

    /// A list of the fields that have expiry times, each with its time, if there are any.
    pub(super) fn times_json(&self) -> Option<Value> {
        let pairs = self.times.iter().map(|(field, at)| json!([shown(field), at.0]));
        (!self.times.is_empty()).then(|| pairs.collect())
    }

    /// Appends the commands that give an absent key these contents.
    pub(super) fn put_commands(&self, out: &mut Vec<u8>, key: &[u8]) {
        let name: &[u8] = match self.value_type {
            ValueType::Hash => b"HSET",
            ValueType::Set => b"SADD",
            ValueType::SortedSet => b"ZADD",
            ValueType::List => b"RPUSH",
            ValueType::Stream | ValueType::String => return put_stream(out, key, &self.reply),
        };
        let mut elements = self.reply.items().chunks(self.width()).peekable();
        while elements.peek().is_some() {
            let mut words = vec![name, key];
            let mut length = 0;
            while let Some(element) =
                elements.next_if(|_| length < COMMAND_BYTES_HIGH && words.len() < ELEMENTS_MAX)
            {
                length += element.iter().map(|item| item.bytes().len()).sum::<usize>();
                // ZADD has the score before the member.
                match self.value_type {
                    ValueType::SortedSet => words.extend(element.iter().rev().map(CommandReply::bytes)),
                    _ => words.extend(element.iter().map(CommandReply::bytes)),
                }
            }
            put_command(out, &words);
        }
        for (field, at) in &self.times {
            put_command(out, &[b"HPEXPIREAT", key, at.0.to_string().as_bytes(), b"FIELDS", b"1", field]);
        }
    }
}

/// A number as an argument; -1 stands for none.
fn digits(reply: &CommandReply) -> Vec<u8> {
    if let CommandReply::Integer(number) = reply { *number } else { -1 }.to_string().into_bytes()
}

fn plain(reply: &CommandReply) -> Value {
    match reply {
        CommandReply::Bulk(bytes) => shown(bytes),
        CommandReply::Integer(number) => json!(number),
        CommandReply::Array(items) => items.iter().map(plain).collect(),
        CommandReply::Null | CommandReply::Status(_) | CommandReply::Error(_) => Value::Null,
    }
}

/// A stream, a group or a consumer.
fn object(pairs: &[CommandReply]) -> Value {
    let fields = pairs.as_chunks::<2>().0.iter().filter(|pair| !pair[0].bytes().starts_with(b"radix-tree"));
    let fields = fields.map(|pair| {
        let value = match pair[0].bytes() {
            b"groups" | b"consumers" => pair[1].items().iter().map(|part| object(part.items())).collect(),
            _ => plain(&pair[1]),
        };
        (String::from_utf8_lossy(pair[0].bytes()).into_owned(), value)
    });
    fields.collect::<Map<_, _>>().into()
}

/// Appends the commands that build a stream. As in an append-only file of Redis, they cannot give back the times at
/// which consumers were seen, nor pending entries that were deleted from the stream.
fn put_stream(out: &mut Vec<u8>, key: &[u8], stream: &CommandReply) {
    let entries = stream.field("entries").items();
    for [id, fields] in entries.iter().filter_map(|entry| entry.items().first_chunk()) {
        let words =
            [b"XADD", key, id.bytes()].into_iter().chain(fields.items().iter().map(CommandReply::bytes));
        put_command(out, &words.collect::<Vec<_>>());
    }
    if entries.is_empty() {
        put_command(out, &[b"XADD", key, b"MAXLEN", b"0", b"0-1", b"", b""]);
    }
    let last = stream.field("last-generated-id").bytes();
    let deleted = stream.field("max-deleted-entry-id").bytes();
    let added = digits(stream.field("entries-added"));
    put_command(out, &[b"XSETID", key, last, b"ENTRIESADDED", &added, b"MAXDELETEDID", deleted]);
    for group in stream.field("groups").items() {
        let name = group.field("name").bytes();
        let last = group.field("last-delivered-id").bytes();
        let read = digits(group.field("entries-read"));
        put_command(out, &[b"XGROUP", b"CREATE", key, name, last, b"ENTRIESREAD", &read]);
        for consumer in group.field("consumers").items() {
            let pending = consumer.field("pending").items();
            let consumer = consumer.field("name").bytes();
            put_command(out, &[b"XGROUP", b"CREATECONSUMER", key, name, consumer]);
            for [id, time, count] in pending.iter().filter_map(|entry| entry.items().first_chunk()) {
                let claim: [&[u8]; 6] = [b"XCLAIM", key, name, consumer, b"0", id.bytes()];
                let time = digits(time);
                let count = digits(count);
                let options: [&[u8]; 6] = [b"TIME", &time, b"RETRYCOUNT", &count, b"JUSTID", b"FORCE"];
                put_command(out, &[claim, options].concat());
            }
        }
    }
}
