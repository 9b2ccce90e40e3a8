//! Commands about all keys: SCAN, KEYS, DBSIZE, RANDOMKEY, FLUSHDB and FLUSHALL, and the lists of keys in replies.
//!
//! Invariant: patterns are matched against copies of the keys, so no lock is held and a search can continue in another
//! turn. A pattern is compiled when its first key is matched. This file reads no keys: a standalone node passes those
//! of its store, a coordinator those of all nodes.

use crate::Command;
use crate::config::{BYTES_PER_STEP, PAGE_KEYS_MAX, PATTERN_BYTES_MAX, SCAN_KEYS, STEPS_PER_FOUND};
use crate::error::{CommandError, capitals};
use crate::parse::{Bounds, Parsed, integer};
use crate::render::Dialect;
use annulus_core::config::KEY_BYTES_MAX;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::ValueType;
use annulus_protocol::codec::client::{encode_page_head, encode_page_key};
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::budget::{Budget, Progress};
use annulus_value::glob::{Pattern, Search};

/// Maximum size of the keys in a page of a scan, approximately.
const PAGE_KEY_BYTES: usize = 1 << 20;

/// Size of the keys that are copied from the store at once for matching, approximately.
const PAGE_BYTES: usize = 256 << 10;

/// Cost of compiling a byte of a pattern, in steps, approximately.
const STEPS_PER_PATTERN_BYTE: usize = 16;

/// The commands about all keys.
#[derive(Debug)]
pub enum Scan {
    /// Returns a page of matching keys: about `count` keys from the cursor on are matched.
    Page { space: Space, filter: KeyFilter, count: usize, cursor: u64 },
    /// Returns all matching keys.
    Keys(Space, KeyFilter),
    /// Returns the number of keys.
    Count(Space),
    /// Returns a random key.
    Random(Space),
    /// Removes all keys of these spaces.
    Flush(Spaces),
}

impl Scan {
    /// Bytes that differ between scans that ask for different things.
    pub fn name(&self) -> Vec<u8> {
        let filtered = |kind: String, filter: &KeyFilter| {
            let head = format!("{kind} {:?} {} ", filter.only, filter.pattern.is_some());
            [head.as_bytes(), self.pattern()].concat()
        };
        match self {
            Self::Page { space, filter, count, cursor } => {
                filtered(format!("{space:?} {cursor} {count}"), filter)
            }
            Self::Keys(space, filter) => filtered(format!("{space:?}"), filter),
            Self::Count(_) | Self::Random(_) | Self::Flush(_) => format!("{self:?}").into_bytes(),
        }
    }

    /// The pattern of the requested keys; empty for all keys.
    pub fn pattern(&self) -> &[u8] {
        match self {
            Self::Page { filter, .. } | Self::Keys(_, filter) => {
                filter.pattern.as_deref().unwrap_or_default()
            }
            Self::Count(_) | Self::Random(_) | Self::Flush(_) => &[],
        }
    }
}

/// Returns the parsed command.
fn about_all<'a>(scan: Scan) -> Parsed<'a> {
    Ok(Command::Scan(Box::new(scan)))
}

/// SCAN cursor [MATCH pattern] [COUNT count] [TYPE type] \[HELD\]
pub fn scan<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let cursor = std::str::from_utf8(&arguments[1]).ok().and_then(|text| text.parse().ok());
    let cursor = cursor.ok_or(CommandError::Cursor)?;
    let mut filter = KeyFilter::default();
    let mut count = SCAN_KEYS;
    let mut index = 2;
    while let Some(option) = arguments.get(index) {
        if option.eq_ignore_ascii_case(b"HELD") {
            filter.needs_only_held = true;
            index += 1;
            continue;
        }
        let value = arguments.get(index + 1).ok_or(CommandError::Syntax)?;
        match capitals(option).as_slice() {
            b"MATCH" => filter.set_pattern(value)?,
            b"COUNT" => {
                let wanted = usize::try_from(integer(value)?).ok().filter(|&wanted| wanted > 0);
                count = wanted.ok_or(CommandError::Syntax)?.min(PAGE_KEYS_MAX);
            }
            b"TYPE" => {
                let is_named = |it: &ValueType| value.eq_ignore_ascii_case(it.name().as_bytes());
                filter.only = Some(ValueType::ALL.into_iter().find(is_named));
            }
            _ => return Err(CommandError::Syntax),
        }
        index += 2;
    }
    about_all(Scan::Page { space: bounds.space, filter, count, cursor })
}

/// KEYS pattern
pub(crate) fn keys<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    about_all(Scan::Keys(bounds.space, KeyFilter::matching(&arguments[1])?))
}

/// DBSIZE
pub(crate) fn dbsize<'a>(_: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    about_all(Scan::Count(bounds.space))
}

/// RANDOMKEY
pub(crate) fn randomkey<'a>(_: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    about_all(Scan::Random(bounds.space))
}

/// FLUSHDB [ASYNC | SYNC]
pub(crate) fn flushdb<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    flush(arguments, bounds.space.into())
}

/// FLUSHALL [SYNC | ASYNC]
pub(crate) fn flushall<'a>(arguments: &Arguments<'a>, _: &Bounds) -> Parsed<'a> {
    flush(arguments, Spaces::DATABASES)
}

fn flush<'a>(arguments: &Arguments<'a>, spaces: Spaces) -> Parsed<'a> {
    let known = |option: &[u8]| option.eq_ignore_ascii_case(b"SYNC") || option.eq_ignore_ascii_case(b"ASYNC");
    if arguments.len() > 2 || !arguments.get(1).is_none_or(known) {
        return Err(CommandError::Syntax);
    }
    about_all(Scan::Flush(spaces))
}

/// Names of keys in one buffer.
#[derive(Default, Debug)]
struct KeyPage {
    bytes: Vec<u8>,
    /// The end of each key in the buffer.
    ends: Vec<usize>,
    /// Index of the next key to match.
    next: usize,
}

impl KeyPage {
    fn push(&mut self, key: &[u8]) {
        self.bytes.extend_from_slice(key);
        self.ends.push(self.bytes.len());
    }

    /// Whether these keys should be matched before more are added.
    fn is_full(&self) -> bool {
        self.bytes.len() + self.ends.len() * size_of::<usize>() >= PAGE_BYTES
    }

    fn get(&self, index: usize) -> Option<&[u8]> {
        let end = *self.ends.get(index)?;
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        Some(&self.bytes[start..end])
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
        self.next = 0;
    }

    fn allocated_bytes(&self) -> usize {
        self.bytes.capacity() + self.ends.capacity() * size_of::<usize>()
    }
}

/// Matching keys: encoded in the dialect of a client, or plain for a program.
#[derive(Default, Debug)]
pub struct FoundKeys {
    dialect: Option<Dialect>,
    /// Only plain names have their ends in it.
    names: KeyPage,
    /// What RESP would add to plain names. The limits count it, so that they are the same for programs and clients.
    framing_bytes: usize,
    count: usize,
}

impl FoundKeys {
    fn push(&mut self, key: &[u8]) {
        self.count += 1;
        match self.dialect {
            Some(Dialect::Resp(_)) => reply::bulk(&mut self.names.bytes, key),
            Some(Dialect::Native(_)) => encode_page_key(key, &mut self.names.bytes),
            None => {
                self.names.push(key);
                self.framing_bytes += b"$0\r\n\r\n".len() + key.len().max(1).ilog10() as usize;
            }
        }
    }

    pub const fn reply_bytes(&self) -> usize {
        self.names.bytes.len() + self.framing_bytes
    }

    pub fn names(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.count).map_while(|index| self.names.get(index))
    }
}

/// The filter of a command.
#[derive(Default, Debug)]
pub struct KeyFilter {
    /// The pattern; `None` accepts every key.
    pattern: Option<Box<[u8]>>,
    compiled: Option<Pattern>,
    /// The type that was requested, if any; `None` inside if no key can have it.
    only: Option<Option<ValueType>>,
    /// Whether the keys without a [held](super::held) time may be left out.
    needs_only_held: bool,
    /// The progress of matching the present key.
    search: Search,
}

impl KeyFilter {
    /// Returns a filter for keys that match `pattern`.
    pub(crate) fn matching(pattern: &[u8]) -> Result<Self, CommandError> {
        let mut filter = Self::default();
        filter.set_pattern(pattern)?;
        Ok(filter)
    }

    pub(crate) fn set_pattern(&mut self, pattern: &[u8]) -> Result<(), CommandError> {
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(CommandError::PatternTooLong(PATTERN_BYTES_MAX));
        }
        self.pattern = Some(pattern.into());
        Ok(())
    }

    pub fn pattern(&self) -> Option<&[u8]> {
        self.pattern.as_deref()
    }

    /// A filter for the same keys that has matched none yet.
    pub fn unused(&self) -> Self {
        Self { pattern: self.pattern.clone(), only: self.only, ..Self::default() }
    }

    /// Whether another one accepts the same keys.
    pub fn is_like(&self, other: &Self) -> bool {
        (&self.pattern, self.only) == (&other.pattern, other.only)
    }

    pub fn wants(&self, value_type: ValueType) -> bool {
        self.only.is_none_or(|only| only == Some(value_type))
    }

    /// Moves matching keys from `page` to `found`, until all were matched or the budget is spent.
    fn sift(&mut self, page: &mut KeyPage, budget: &mut Budget, found: &mut FoundKeys) -> Progress {
        while let Some(key) = page.get(page.next) {
            if budget.is_spent() {
                return Progress::Unfinished;
            }
            let wanted = match &self.pattern {
                None => Some(true),
                Some(pattern) => {
                    let compiled = self.compiled.get_or_insert_with(|| {
                        budget.charge(pattern.len() * STEPS_PER_PATTERN_BYTE);
                        Pattern::new(pattern, KEY_BYTES_MAX)
                    });
                    compiled.search(key, &mut self.search, budget)
                }
            };
            let Some(wanted) = wanted else { return Progress::Unfinished };
            if wanted {
                budget.charge(STEPS_PER_FOUND + key.len() / BYTES_PER_STEP);
                found.push(key);
            }
            self.search.restart();
            page.next += 1;
        }
        page.clear();
        Progress::Done
    }

    fn allocated_bytes(&self) -> usize {
        self.pattern.as_ref().map_or(0, |pattern| pattern.len())
            + self.compiled.as_ref().map_or(0, Pattern::allocated_bytes)
    }
}

/// A list of keys in progress. One without a dialect is for a program.
#[derive(Debug)]
pub struct Listing {
    filter: KeyFilter,
    page: KeyPage,
    found: FoundKeys,
    /// The cursor to continue with; `None` at the end.
    next: Option<u64>,
    /// Number of keys that are still to be matched; `None` for all.
    missing: Option<usize>,
    /// Maximum number of bytes of keys in the reply: a page ends there, and a list of all keys is refused.
    bytes_max: usize,
}

/// What a list needs to continue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// Another turn: the budget is spent.
    Turn,
    /// The keys from this cursor on.
    Keys(u64),
    /// Nothing: the list is complete.
    Nothing,
}

impl Listing {
    /// Begins a page: about `count` keys from `cursor` on are matched.
    pub fn of_page(dialect: Option<Dialect>, filter: KeyFilter, cursor: u64, count: usize) -> Self {
        Self::new(dialect, filter, cursor, Some(count), PAGE_KEY_BYTES)
    }

    /// Begins a list of all keys, with at most `bytes_max` bytes.
    pub fn of_all(dialect: Option<Dialect>, filter: KeyFilter, bytes_max: usize) -> Self {
        Self::new(dialect, filter, 0, None, bytes_max)
    }

    fn new(
        dialect: Option<Dialect>,
        filter: KeyFilter,
        cursor: u64,
        missing: Option<usize>,
        bytes_max: usize,
    ) -> Self {
        let found = FoundKeys { dialect, ..FoundKeys::default() };
        Self { filter, page: KeyPage::default(), found, next: Some(cursor), missing, bytes_max }
    }

    /// Begins a list of all keys again.
    pub fn restart(&mut self) {
        *self = Self::of_all(self.found.dialect, self.filter.unused(), self.bytes_max);
    }

    pub const fn needs_only_held(&self) -> bool {
        self.filter.needs_only_held
    }

    /// Approximate number of keys to add next, if it matters.
    pub const fn missing(&self) -> Option<usize> {
        self.missing
    }

    /// Adds the name of a stored key; returns whether more should be added before matching.
    pub fn add(&mut self, key: &[u8], value_type: ValueType) -> bool {
        if self.filter.wants(value_type) {
            self.page.push(Space::of(key).1);
        }
        !self.page.is_full()
    }

    /// Records that all keys up to `next` were added, `keys` in number; `next` is 0 at the end.
    pub fn end_page(&mut self, next: u64, keys: usize) {
        self.next = (next != 0).then_some(next);
        // If the page was not truncated, it has as many keys as requested. One with only dead cells is not returned.
        let left =
            |missing: usize| if self.page.is_full() || keys == 0 { missing.saturating_sub(keys) } else { 0 };
        self.missing = self.missing.map(left);
    }

    /// Matches the added keys, until the budget is spent.
    ///
    /// # Errors
    /// The keys exceed the maximum length of a reply.
    pub fn resume(&mut self, budget: &mut Budget) -> Result<Needs, CommandError> {
        if self.filter.sift(&mut self.page, budget, &mut self.found) == Progress::Unfinished {
            return Ok(Needs::Turn);
        }
        let is_full = self.found.reply_bytes() > self.bytes_max;
        if is_full && self.missing.is_none() {
            return Err(CommandError::AnswerTooLarge(self.bytes_max));
        }
        Ok(match self.next {
            Some(_) if is_full || self.missing == Some(0) => Needs::Nothing,
            Some(cursor) => Needs::Keys(cursor),
            None => Needs::Nothing,
        })
    }

    /// Returns the next cursor, which is 0 at the end, and the keys for a program.
    pub fn into_found(self) -> (u64, FoundKeys) {
        (self.next.unwrap_or(0), self.found)
    }

    /// Returns the reply in two parts: the header and the keys.
    pub fn into_answer(self) -> (Vec<u8>, Vec<u8>) {
        let FoundKeys { dialect, names: KeyPage { bytes, .. }, count, .. } = self.found;
        let mut head = Vec::new();
        let cursor = self.next.unwrap_or(0);
        match dialect.expect("a program takes the names") {
            Dialect::Native(id) => encode_page_head(id, cursor, count, bytes.len(), &mut head),
            Dialect::Resp(_) => {
                if self.missing.is_some() {
                    reply::array_head(&mut head, 2);
                    reply::bulk(&mut head, itoa::Buffer::new().format(cursor).as_bytes());
                }
                reply::array_head(&mut head, count);
            }
        }
        (head, bytes)
    }

    /// Bytes of allocated memory.
    pub fn allocated_bytes(&self) -> usize {
        self.found.names.allocated_bytes() + self.page.allocated_bytes() + self.filter.allocated_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_protocol::codec::resp::RespVersion;
    use annulus_protocol::config::TURN_STEPS;

    const RESP: Option<Dialect> = Some(Dialect::Resp(RespVersion::Two));

    fn reported(mut listing: Listing) -> String {
        assert_eq!(listing.resume(&mut Budget::new(TURN_STEPS)), Ok(Needs::Nothing));
        let (head, keys) = listing.into_answer();
        String::from_utf8([head, keys].concat()).unwrap()
    }

    #[test]
    fn a_page_ends_when_it_was_given_one_and_a_list_at_the_end_of_the_ring() {
        let budget = &mut Budget::new(TURN_STEPS);
        let mut page = Listing::of_page(RESP, KeyFilter::matching(b"a*").unwrap(), 7, 10);
        assert_eq!(page.resume(budget), Ok(Needs::Keys(7)));
        for key in [&b"ab"[..], b"b"] {
            assert!(page.add(key, ValueType::String));
        }
        page.end_page(9, 2);
        assert_eq!(reported(page), "*2\r\n$1\r\n9\r\n*1\r\n$2\r\nab\r\n");
        let mut all = Listing::of_all(RESP, KeyFilter::default(), 100);
        for (key, next) in [(&b"a"[..], 5), (b"b", 0)] {
            assert_eq!(all.resume(budget), Ok(Needs::Keys(if next == 0 { 5 } else { 0 })));
            all.add(key, ValueType::String);
            all.end_page(next, 1);
        }
        assert_eq!(reported(all), "*2\r\n$1\r\na\r\n$1\r\nb\r\n");
    }

    #[test]
    fn a_program_gets_plain_names_that_count_as_much_as_a_reply() {
        let keys = [0, 1, 9, 10, 100].map(|bytes| vec![b'\n'; bytes]);
        let mut found = [None, RESP].map(|dialect| FoundKeys { dialect, ..FoundKeys::default() });
        found.iter_mut().for_each(|found| keys.iter().for_each(|key| found.push(key)));
        assert!(found[0].names().eq(&keys));
        assert_eq!(found[0].reply_bytes(), found[1].reply_bytes());
    }

    #[test]
    fn keys_that_do_not_fit_end_a_page_and_a_list_is_refused() {
        let budget = &mut Budget::new(u64::MAX >> 1);
        let key = vec![b'k'; KEY_BYTES_MAX];
        let fill = |listing: &mut Listing, budget: &mut Budget| loop {
            match listing.resume(budget) {
                Ok(Needs::Keys(_)) => {
                    while listing.add(&key, ValueType::String) {}
                    listing.end_page(5, 1);
                }
                other => return other,
            }
        };
        let mut all = Listing::of_all(RESP, KeyFilter::default(), 1 << 20);
        assert_eq!(fill(&mut all, budget), Err(CommandError::AnswerTooLarge(1 << 20)));
        let mut page = Listing::of_page(RESP, KeyFilter::default(), 0, PAGE_KEYS_MAX);
        assert_eq!(fill(&mut page, budget), Ok(Needs::Nothing));
        assert!(page.into_answer().1.len() < PAGE_KEY_BYTES + 2 * PAGE_BYTES);
    }
}
