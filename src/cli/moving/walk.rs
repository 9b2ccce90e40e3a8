//! Reads a value page by page, and divides it into parts that are the same on every server that has this value.
//!
//! Invariant: it decides on the commands and understands their replies, but sends nothing. Between two pages it keeps
//! only names. Left out are the times of consumers and deliveries, and the encoding and the estimate of a HyperLogLog.

use core::fmt::NumBuffer;
use std::borrow::Cow;
use std::mem;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::held::released;
use annulus_client::{CommandReply, EncodedCommands};

/// The first page of a string has room for any HyperLogLog.
pub(super) const STRING_BYTES_FIRST: usize = 64 << 10;
const STRING_BYTES_LATER: usize = 4 << 20;

/// The first page of a collection has so many elements. Later ones grow by this factor, up to the next two bounds.
const COUNT_FIRST: usize = 16;
const COUNT_MAX: usize = 2000;
const PAGE_BYTES_HIGH: usize = 1 << 20;

/// No command lists consumers in pages, so more than these are only counted.
const CONSUMERS_MAX: u64 = 50_000;

const SKETCH_REGISTERS: usize = 1 << 14;

/// Where a scan begins and ends, and where a range of ids begins.
const FIRST_CURSOR: Cow<'static, [u8]> = Cow::Borrowed(b"0");

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum PartKind {
    Bytes,
    Registers,
    Element,
    Member,
    Score,
    Field,
    FieldTime,
    LastId,
    Entry,
    Group,
    Pending,
    Deliveries,
    Consumers,
    Consumer,
}

impl PartKind {
    /// The others are the times of fields, and what Redis does not always replicate.
    pub(super) const fn is_of_value(self) -> bool {
        !matches!(self, Self::FieldTime | Self::Deliveries | Self::Consumers | Self::Consumer)
    }
}

/// A part of a value. All fields but the content say which one it is.
#[derive(Clone, Copy)]
pub(super) struct Part<'r> {
    pub(super) kind: PartKind,
    /// Its index in a list, or its offset in a string.
    pub(super) place: usize,
    pub(super) group: &'r [u8],
    pub(super) name: &'r [u8],
    pub(super) content: &'r [u8],
}

impl<'r> Part<'r> {
    const fn new(kind: PartKind, name: &'r [u8], content: &'r [u8]) -> Self {
        Self { kind, place: 0, group: &[], name, content }
    }

    pub(super) fn identity(&self) -> u64 {
        let head = xxh3_64(&((self.place as u64) << 8 | self.kind as u64).to_le_bytes());
        xxh3_64_with_seed(self.name, xxh3_64_with_seed(self.group, head))
    }

    pub(super) fn digest(&self) -> u64 {
        xxh3_64_with_seed(self.content, self.identity())
    }
}

/// How the expiry times of a server are to be read.
#[derive(Clone, Copy)]
pub(super) struct TimeRules {
    pub(super) has_field_times: bool,
    /// Whether an unfinished import may have [held](super::held) them.
    pub(super) may_be_held: bool,
    /// Fields that were due by this time count as gone.
    pub(super) gone_until_ms: u64,
}

impl TimeRules {
    pub(super) const fn meant(self, ms: u64) -> u64 {
        if self.may_be_held { released(ms) } else { ms }
    }
}

/// What is read next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    String,
    List,
    Set,
    SortedSet,
    Hash,
    FieldTimes,
    Stream,
    Entries { has_groups: bool },
    Groups,
    Pending,
    Consumers,
    Ended,
}

/// The reading of one value.
pub(super) struct Walk<'k> {
    key: &'k [u8],
    stage: Stage,
    /// Where the next page begins: an offset or a rank, or else a cursor or an id.
    place: usize,
    cursor: Cow<'static, [u8]>,
    count: usize,
    /// The fields whose times are read next, with the digests of their values.
    fields: Vec<(Vec<u8>, u64)>,
    /// The groups that are left, with their numbers of consumers. The last one is being read.
    groups: Vec<(Vec<u8>, u64)>,
    /// An estimate of the length of the next reply, once there was one.
    pub(super) expected_bytes: Option<usize>,
}

type Sink<'s> = &'s mut dyn FnMut(Part<'_>);

impl<'k> Walk<'k> {
    /// `None` for the type of a module.
    pub(super) fn new(key: &'k [u8], value_type: &str) -> Option<Self> {
        let stage = match value_type {
            "string" => Stage::String,
            "list" => Stage::List,
            "set" => Stage::Set,
            "zset" => Stage::SortedSet,
            "hash" => Stage::Hash,
            "stream" => Stage::Stream,
            _ => return None,
        };
        let count = if stage == Stage::String { STRING_BYTES_FIRST } else { COUNT_FIRST };
        let fields = Vec::new();
        let groups = Vec::new();
        Some(Self { key, stage, place: 0, cursor: FIRST_CURSOR, count, fields, groups, expected_bytes: None })
    }

    pub(super) fn has_ended(&self) -> bool {
        self.stage == Stage::Ended
    }

    pub(super) const fn keeps_names(&self) -> bool {
        !self.fields.is_empty() || !self.groups.is_empty()
    }

    /// The memory that its names take.
    pub(super) fn kept_bytes(&self) -> usize {
        self.fields.iter().chain(&self.groups).map(|named| size_of_val(named) + named.0.len()).sum()
    }

    /// Adds its next command.
    pub(super) fn ask(&self, commands: &mut EncodedCommands) {
        let [one, other] = &mut [NumBuffer::new(), NumBuffer::new()];
        let (key, cursor, group) = (self.key, &*self.cursor, self.group().0);
        match self.stage {
            Stage::String | Stage::List | Stage::SortedSet => {
                let first = self.place.format_into(one).as_bytes();
                let last = (self.place + self.count - 1).format_into(other).as_bytes();
                match self.stage {
                    Stage::String => commands.add(&[b"GETRANGE", key, first, last]),
                    Stage::List => commands.add(&[b"LRANGE", key, first, last]),
                    _ => commands.add(&[b"ZRANGE", key, first, last, b"WITHSCORES"]),
                }
            }
            Stage::Set | Stage::Hash | Stage::Entries { .. } | Stage::Pending => {
                let count = self.count.format_into(one).as_bytes();
                match self.stage {
                    Stage::Set => commands.add(&[b"SSCAN", key, cursor, b"COUNT", count]),
                    Stage::Hash => commands.add(&[b"HSCAN", key, cursor, b"COUNT", count]),
                    Stage::Pending => commands.add(&[b"XPENDING", key, group, cursor, b"+", count]),
                    _ => commands.add(&[b"XRANGE", key, cursor, b"+", b"COUNT", count]),
                }
            }
            Stage::FieldTimes => {
                let head = [b"HPEXPIRETIME", key, b"FIELDS", self.fields.len().format_into(one).as_bytes()];
                let names = self.fields.iter().map(|(name, _)| &name[..]);
                commands.add(&head.into_iter().chain(names).collect::<Vec<_>>());
            }
            Stage::Stream => commands.add(&[b"XINFO", b"STREAM", key]),
            Stage::Groups => commands.add(&[b"XINFO", b"GROUPS", key]),
            Stage::Consumers => commands.add(&[b"XINFO", b"CONSUMERS", key, group]),
            Stage::Ended => unreachable!("a walk that has ended is dropped"),
        }
    }

    fn group(&self) -> (&[u8], u64) {
        self.groups.last().map_or((&[], 0), |(name, consumers)| (name, *consumers))
    }

    /// Drops a reply for which there is no room now. Its command stays the next one.
    pub(super) fn postpone(&mut self, reply: &CommandReply) {
        self.expected_bytes = Some(bytes_of(reply));
    }

    /// Passes on the parts in the reply to its command. An error of the server ends the walk.
    pub(super) fn handle(
        &mut self,
        reply: &CommandReply,
        rules: TimeRules,
        sink: Sink<'_>,
    ) -> Result<(), String> {
        let stage = self.stage;
        self.stage = match (reply, stage) {
            (CommandReply::Error(text), _) => {
                if text.contains("ask for less") && self.count > 1 && stage != Stage::String {
                    self.count = self.count.div_ceil(COUNT_FIRST);
                    return Ok(());
                }
                self.stage = Stage::Ended;
                return Err(text.clone());
            }
            (_, Stage::String) => self.handle_bytes(reply.bytes(), sink),
            (_, Stage::List | Stage::SortedSet) => self.handle_range(reply.items(), sink),
            (_, Stage::Set | Stage::Hash) => self.handle_scan(reply, rules, sink),
            (_, Stage::FieldTimes) => self.handle_times(reply, rules, sink),
            _ => self.handle_stream(reply, sink),
        };
        if stage == Stage::String {
            self.count = STRING_BYTES_LATER;
            self.expected_bytes = Some(STRING_BYTES_LATER);
        } else if stage == self.stage || self.stage == Stage::FieldTimes {
            let element_bytes = bytes_of(reply).div_ceil(self.count);
            self.count = (PAGE_BYTES_HIGH / element_bytes).clamp(1, COUNT_MAX.min(self.count * COUNT_FIRST));
            // Most hashes end with the times of their first page.
            let is_last = self.stage == Stage::FieldTimes && self.cursor == FIRST_CURSOR;
            self.expected_bytes = Some(if is_last { self.kept_bytes() } else { self.count * element_bytes });
        }
        Ok(())
    }

    /// Goes on behind a page of this length.
    const fn advance(&mut self, length: usize) -> Stage {
        self.place += length;
        if length < self.count { Stage::Ended } else { self.stage }
    }

    fn handle_bytes(&mut self, bytes: &[u8], sink: Sink<'_>) -> Stage {
        match (self.place == 0).then(|| registers_of(bytes)).flatten() {
            Some(registers) => sink(Part::new(PartKind::Registers, &[], &registers)),
            None => sink(Part { place: self.place, ..Part::new(PartKind::Bytes, &[], bytes) }),
        }
        self.advance(bytes.len())
    }

    fn handle_range(&mut self, items: &[CommandReply], sink: Sink<'_>) -> Stage {
        if self.stage == Stage::List {
            for (place, element) in (self.place..).zip(items) {
                sink(Part { place, ..Part::new(PartKind::Element, &[], element.bytes()) });
            }
            return self.advance(items.len());
        }
        for [member, score] in items.as_chunks().0 {
            // Servers write a score with different digits. To add 0 turns -0 into it.
            let score = score.parse::<f64>().unwrap_or(f64::NAN) + 0.0;
            sink(Part::new(PartKind::Score, member.bytes(), &score.to_le_bytes()));
        }
        self.advance(items.len() / 2)
    }

    /// A scan repeats elements only if its table is resized meanwhile, which looks like any other change of the key.
    fn handle_scan(&mut self, page: &CommandReply, rules: TimeRules, sink: Sink<'_>) -> Stage {
        let items = page.item(1).items();
        self.cursor = match page.item(0).bytes() {
            b"0" => FIRST_CURSOR,
            cursor => cursor.to_vec().into(),
        };
        if self.stage == Stage::Set {
            items.iter().for_each(|member| sink(Part::new(PartKind::Member, member.bytes(), &[])));
            return if self.cursor == FIRST_CURSOR { Stage::Ended } else { Stage::Set };
        }
        let pairs = items.as_chunks().0.iter();
        self.fields = pairs.map(|[name, value]| (name.bytes().into(), xxh3_64(value.bytes()))).collect();
        if rules.has_field_times && !self.fields.is_empty() {
            Stage::FieldTimes
        } else {
            self.handle_times(&CommandReply::Null, rules, sink)
        }
    }

    fn handle_times(&mut self, times: &CommandReply, rules: TimeRules, sink: Sink<'_>) -> Stage {
        for (place, (name, digest)) in mem::take(&mut self.fields).iter().enumerate() {
            let time = times.item(place);
            match time.integer().and_then(|ms| ms.try_into().ok()).map(|ms| rules.meant(ms)) {
                Some(ms) if ms <= rules.gone_until_ms => continue,
                Some(ms) => sink(Part::new(PartKind::FieldTime, name, &ms.to_le_bytes())),
                // The field has gone since the scan.
                None if *time == CommandReply::Integer(-2) => continue,
                None => {}
            }
            sink(Part::new(PartKind::Field, name, &digest.to_le_bytes()));
        }
        if self.cursor == FIRST_CURSOR { Stage::Ended } else { Stage::Hash }
    }

    fn handle_stream(&mut self, reply: &CommandReply, sink: Sink<'_>) -> Stage {
        let number = |reply: &CommandReply| reply.parse::<u64>().unwrap_or(0);
        let items = reply.items();
        let (group, consumers) = self.group();
        let mut add = |kind, group: &[u8], name: &[u8], content: &[u8]| {
            sink(Part { group, ..Part::new(kind, name, content) });
        };
        match self.stage {
            Stage::Stream => {
                add(PartKind::LastId, &[], &[], reply.field("last-generated-id").bytes());
                return Stage::Entries { has_groups: number(reply.field("groups")) > 0 };
            }
            Stage::Entries { has_groups } => {
                for entry in items {
                    let words = entry.item(1).items().iter();
                    let digest = words.fold(0, |digest, word| xxh3_64_with_seed(word.bytes(), digest));
                    add(PartKind::Entry, &[], entry.item(0).bytes(), &digest.to_le_bytes());
                }
                if self.advance_behind(items) {
                    return self.stage;
                } else if has_groups {
                    return Stage::Groups;
                }
            }
            Stage::Groups => {
                for group in items {
                    let name = group.field("name").bytes();
                    let consumers = number(group.field("consumers"));
                    add(PartKind::Group, name, &[], group.field("last-delivered-id").bytes());
                    add(PartKind::Consumers, name, &[], &consumers.to_le_bytes());
                    self.groups.push((name.into(), consumers));
                }
            }
            Stage::Pending => {
                for pending in items {
                    let id = pending.item(0).bytes();
                    add(PartKind::Pending, group, id, pending.item(1).bytes());
                    add(PartKind::Deliveries, group, id, &number(pending.item(3)).to_le_bytes());
                }
                if self.advance_behind(items) {
                    return Stage::Pending;
                } else if (1..=CONSUMERS_MAX).contains(&consumers) {
                    return Stage::Consumers;
                }
                self.groups.pop();
            }
            _ => {
                items.iter().for_each(|it| add(PartKind::Consumer, group, it.field("name").bytes(), &[]));
                self.groups.pop();
            }
        }
        if self.groups.is_empty() { Stage::Ended } else { Stage::Pending }
    }

    /// Goes on behind a page of entries, and returns whether more may follow. If not, the next range begins anew.
    fn advance_behind(&mut self, entries: &[CommandReply]) -> bool {
        let next = entries.get(self.count - 1).and_then(|last| {
            let (ms, sequence) = str::from_utf8(last.item(0).bytes()).ok()?.split_once('-')?;
            (ms.parse::<u128>().ok()? << 64 | sequence.parse::<u128>().ok()?).checked_add(1)
        });
        self.cursor =
            next.map_or(FIRST_CURSOR, |id| format!("{}-{}", id >> 64, id as u64).into_bytes().into());
        next.is_some()
    }
}

/// The memory that a reply takes.
pub(super) fn bytes_of(reply: &CommandReply) -> usize {
    size_of::<CommandReply>() + reply.bytes().len() + reply.items().iter().map(bytes_of).sum::<usize>()
}

/// The registers of a string that is a HyperLogLog. Each server decides by its own settings when one becomes dense.
fn registers_of(string: &[u8]) -> Option<Vec<u8>> {
    let ([b'H', b'Y', b'L', b'L', encoding @ (0 | 1), 0, 0, 0, ..], mut rest) =
        string.split_first_chunk::<16>()?
    else {
        return None;
    };
    let mut registers = Vec::with_capacity(SKETCH_REGISTERS);
    while registers.len() < SKETCH_REGISTERS {
        let (value, run, bytes) = match (encoding, rest) {
            (0, &[low, middle, high, ..]) => {
                let bits = u32::from_le_bytes([low, middle, high, 0]);
                registers.extend([0, 6, 12, 18].map(|shift| (bits >> shift) as u8 & 63));
                (0, 0, 3)
            }
            (1, &[code @ ..64, ..]) => (0, usize::from(code) + 1, 1),
            (1, &[code @ 64..128, low, ..]) => (0, usize::from(u16::from_be_bytes([code & 63, low])) + 1, 2),
            (1, &[code @ 128..=255, ..]) => ((code >> 2 & 31) + 1, usize::from(code & 3) + 1, 1),
            _ => return None,
        };
        registers.resize(registers.len() + run, value);
        rest = &rest[bytes..];
    }
    (rest.is_empty() && registers.len() == SKETCH_REGISTERS).then_some(registers)
}

/// The content of a part that is a count, a time or the bits of a score.
pub(super) fn number_in(content: &[u8]) -> u64 {
    content.try_into().map_or(0, u64::from_le_bytes)
}
