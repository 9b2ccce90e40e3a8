//! The form of small collections: the entries of all sequences one after the other, and then where each one ends.
//!
//! Invariant: there is no unused byte. An entry is found by its index, which counts through all sequences.
//!
//! ```text
//! head | entry | entry | … | end 2 | end 2 | …
//! ```
//! If the highest bit of its end is set, an entry is the length of its key, the key and the value. Otherwise it is only
//! a key, or only a value in a sequence that is ordered by position.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Range;

use super::bytes::{part, prefetch, require, set_u16, u16_at, variable, variable_at};
use super::head::{Head, PACKED_HEAD_BYTES};
use super::{Damaged, Entry, Order, Sequence};

const END_BYTES: usize = 2;
const PAIR: usize = 1 << 15;

/// A worker has prefetched about so much of a value when its request runs. A search asks for more of it at once.
const PREFETCHED_BYTES: usize = 128;
const FETCHED_AT_ONCE_BYTES_MAX: usize = 1024;

/// A collection stays packed up to this length.
const BYTES_MAX: usize = 8 * 1024;

/// Programs rely on the order of insertion in small hashes. So many entries keep it beyond [`BYTES_MAX`], if they are
/// no longer on average than a field and a value of 64 bytes each.
const ORDINARY_ENTRIES: usize = 128;
const ORDINARY_ENTRY_BYTES: usize = 132;
const _: () = assert!(ORDINARY_ENTRIES * ORDINARY_ENTRY_BYTES < PAIR);

/// The most entries of a packed sequence. They bound the searches that look at each entry.
pub(super) const fn entries_max(order: Order) -> usize {
    match order {
        Order::Key => 128,
        Order::Any => 512,
        Order::Position => BYTES_MAX / END_BYTES,
    }
}

/// Whether a collection of so many bytes stays packed when a sequence has so many entries.
pub(super) fn holds(order: Order, entries: usize, bytes: usize) -> bool {
    let ordinary = if order == Order::Any { entries.min(ORDINARY_ENTRIES) } else { 0 };
    entries <= entries_max(order) && bytes <= BYTES_MAX.max(ordinary * ORDINARY_ENTRY_BYTES)
}

/// The bytes that an entry takes, with its end.
pub(super) const fn entry_bytes(order: Order, key: &[u8], value: &[u8]) -> usize {
    END_BYTES + key.len() + value.len() + if is_pair(order, value) { variable(key.len()).1 } else { 0 }
}

const fn is_pair(order: Order, value: &[u8]) -> bool {
    !matches!(order, Order::Position) && !value.is_empty()
}

/// The index of the first entry of a sequence.
fn first_index(head: &Head, sequence: Sequence) -> usize {
    head.roots[..usize::from(sequence.number)].iter().map(|root| root.entries as usize).sum()
}

/// Where the entry with this index starts, if the ends start at `ends`.
#[inline]
fn start_of(bytes: &[u8], ends: usize, index: usize) -> Result<usize, Damaged> {
    match index.checked_sub(1) {
        Some(before) => Ok(u16_at(bytes, ends + END_BYTES * before)? & !PAIR),
        None => Ok(PACKED_HEAD_BYTES),
    }
}

/// One sequence of a packed collection, for reading.
pub(super) struct Packed<'a> {
    bytes: Cow<'a, [u8]>,
    order: Order,
    /// The offset of the first end.
    ends: usize,
    first: usize,
    entries: usize,
}

impl<'a> Packed<'a> {
    #[inline]
    pub(super) fn new(bytes: Cow<'a, [u8]>, head: &Head, sequence: Sequence) -> Result<Self, Damaged> {
        let ends = bytes.len().checked_sub(END_BYTES * head.entries()).ok_or(Damaged)?;
        require(ends < PAIR)?;
        let entries = head.root(sequence)?.entries as usize;
        Ok(Self { bytes, order: sequence.order, ends, first: first_index(head, sequence), entries })
    }

    /// The ranges of the key and of the value of an entry that starts at `start`, and has this `end`.
    #[inline(always)]
    fn split(&self, start: usize, end: usize) -> Result<(Range<usize>, Range<usize>), Damaged> {
        let is_pair = end & PAIR != 0;
        let end = end & !PAIR;
        let key = match self.order {
            Order::Position => start..start,
            _ if is_pair => variable_at(&self.bytes, start).map(|(bytes, start)| start..start + bytes)?,
            _ => start..end,
        };
        require(start <= key.end && key.end <= end && end <= self.ends)?;
        Ok((key.clone(), key.end..end))
    }

    #[inline(always)]
    fn ranges(&self, position: usize) -> Result<(Range<usize>, Range<usize>), Damaged> {
        let index = self.first + position;
        self.split(
            start_of(&self.bytes, self.ends, index)?,
            u16_at(&self.bytes, self.ends + END_BYTES * index)?,
        )
    }

    #[inline]
    fn key(&self, position: usize) -> Result<&[u8], Damaged> {
        Ok(&self.bytes[self.ranges(position)?.0])
    }

    #[inline(always)]
    pub(super) fn entry(&self, position: usize) -> Result<Entry<'a>, Damaged> {
        let (key, value) = self.ranges(position)?;
        Ok(Entry { key: self.part(key)?, value: self.part(value)? })
    }

    /// A range of the collection.
    #[inline]
    pub(super) fn part(&self, range: Range<usize>) -> Result<Cow<'a, [u8]>, Damaged> {
        part(&self.bytes, range)
    }

    /// The position that a key has or would get, and the range of its value if it is there.
    pub(super) fn find(&self, key: &[u8]) -> Result<(usize, Option<Range<usize>>), Damaged> {
        self.prefetch();
        if self.order == Order::Key {
            return self.search(key);
        }
        let found = self.find_by_last_byte(key.last(), |position, own_key, value| {
            Ok((own_key == key).then_some((position, Some(value))))
        })?;
        Ok(found.unwrap_or((self.entries, None)))
    }

    /// The same in a sequence that is ordered by key.
    #[inline(never)]
    fn search(&self, key: &[u8]) -> Result<(usize, Option<Range<usize>>), Damaged> {
        let mut positions = 0..self.entries;
        while positions.start < positions.end {
            let middle = positions.start.midpoint(positions.end);
            let (own, value) = self.ranges(middle)?;
            let own = &self.bytes[own];
            // The first bytes often decide, which spares a call.
            match own.first().cmp(&key.first()).then_with(|| own.cmp(key)) {
                Ordering::Less => positions.start = middle + 1,
                Ordering::Equal => return Ok((middle, Some(value))),
                Ordering::Greater => positions.end = middle,
            }
        }
        Ok((positions.start, None))
    }

    /// The first result of `take` for the key and the value of an entry whose key ends with `suffix`.
    #[inline]
    pub(super) fn find_by_suffix<T>(
        &self,
        suffix: &[u8],
        mut take: impl FnMut(&[u8], &[u8]) -> Result<Option<T>, Damaged>,
    ) -> Result<Option<T>, Damaged> {
        self.prefetch();
        self.find_by_last_byte(suffix.last(), |_, key, value| {
            if key.ends_with(suffix) { take(key, &self.bytes[value]) } else { Ok(None) }
        })
    }

    /// The first result of `take` for the position, the key and the range of the value of an entry. Keys often share a
    /// prefix, so most entries are passed over because their keys do not end with the `last` byte.
    #[inline(always)]
    fn find_by_last_byte<T>(
        &self,
        last: Option<&u8>,
        mut take: impl FnMut(usize, &[u8], Range<usize>) -> Result<Option<T>, Damaged>,
    ) -> Result<Option<T>, Damaged> {
        let bytes: &[u8] = &self.bytes;
        let last = last.copied();
        let mut start = start_of(bytes, self.ends, self.first)?;
        let ends = bytes[self.ends + END_BYTES * self.first..].as_chunks().0;
        for (position, end) in ends[..self.entries].iter().enumerate() {
            let end = usize::from(u16::from_le_bytes(*end));
            let own_last = match end & PAIR {
                0 => bytes.get(end.wrapping_sub(1)),
                // The length of a short key is one byte.
                _ => bytes
                    .get(start)
                    .filter(|it| **it < 0x80)
                    .and_then(|it| bytes.get(start + usize::from(*it))),
            };
            if own_last.zip(last).is_none_or(|(own, last)| *own == last) {
                let (key, value) = self.split(start, end)?;
                if let Some(found) = take(position, &bytes[key], value)? {
                    return Ok(Some(found));
                }
            }
            start = end & !PAIR;
        }
        Ok(None)
    }

    #[inline(always)]
    fn prefetch(&self) {
        if self.bytes.len() > PREFETCHED_BYTES {
            prefetch(&self.bytes[..self.bytes.len().min(FETCHED_AT_ONCE_BYTES_MAX)]);
        }
    }

    /// The bytes that the entry at a position takes, with its end.
    pub(super) fn entry_bytes(&self, position: usize) -> Result<usize, Damaged> {
        Ok(END_BYTES + self.ranges(position)?.1.end
            - start_of(&self.bytes, self.ends, self.first + position)?)
    }

    /// Checks the entries of the sequence, and that no byte lies behind the last entry of the collection.
    pub(super) fn check(&self) -> Result<(), Damaged> {
        let all = (self.bytes.len() - self.ends) / END_BYTES;
        require(all > 0 && start_of(&self.bytes, self.ends, all)? == self.ends)?;
        require(self.entries <= entries_max(self.order))?;
        let mut keys = BTreeSet::new();
        for position in 0..self.entries {
            let key = self.key(position)?;
            require(match self.order {
                Order::Key => position == 0 || self.key(position - 1)? < key,
                Order::Any => keys.insert(key),
                Order::Position => true,
            })?;
        }
        Ok(())
    }
}

/// Replaces the entries at `positions` by a key with its value, or by nothing. The result must be short enough.
pub(super) fn splice(
    bytes: &mut Vec<u8>,
    head: &mut Head,
    sequence: Sequence,
    positions: Range<usize>,
    new: Option<(&[u8], &[u8])>,
) -> Result<(), Damaged> {
    if bytes.len() < PACKED_HEAD_BYTES {
        bytes.resize(PACKED_HEAD_BYTES, 0);
    }
    let ends = bytes.len().checked_sub(END_BYTES * head.entries()).ok_or(Damaged)?;
    let first = first_index(head, sequence);
    let indexes = first + positions.start..first + positions.end;
    let old = start_of(bytes, ends, indexes.start)?..start_of(bytes, ends, indexes.end)?;
    require(PACKED_HEAD_BYTES <= old.start && old.start <= old.end && old.end <= ends)?;
    let new_end =
        old.start + new.map_or(0, |(key, value)| entry_bytes(sequence.order, key, value) - END_BYTES);

    // What lies between the old entries and their ends moves by the growth of the entries, and the later ends move
    // by that of the ends too. Both growths may be negative.
    let old_ends = ends + END_BYTES * indexes.start..ends + END_BYTES * indexes.end;
    let added = usize::from(new.is_some());
    let middle = old.end..old_ends.start;
    let later_ends = old_ends.end..bytes.len();
    let own_end = new_end + middle.len();
    let new_later_ends = own_end + END_BYTES * added;
    let new_bytes = new_later_ends + later_ends.len();
    if new_bytes > bytes.len() {
        bytes.resize(new_bytes, 0);
    }
    if new_end > old.end {
        move_range(bytes, later_ends, new_later_ends);
        move_range(bytes, middle, new_end);
    } else {
        move_range(bytes, middle, new_end);
        move_range(bytes, later_ends, new_later_ends);
    }
    bytes.truncate(new_bytes);
    if new_end != old.end {
        let growth = new_end.wrapping_sub(old.end) as u16;
        for end in bytes[new_later_ends..].as_chunks_mut().0 {
            *end = u16::from_le_bytes(*end).wrapping_add(growth).to_le_bytes();
        }
    }
    if let Some((key, value)) = new {
        set_u16(bytes, own_end, end_of(sequence.order, value, new_end));
        write_entry(&mut bytes[old.start..new_end], key, value);
    }
    let root = &mut head.roots[usize::from(sequence.number)];
    root.order = sequence.order;
    root.entries = (root.entries as usize + added - positions.len()) as u32;
    head.write(bytes);
    Ok(())
}

/// Makes an empty value the collection with these entries in one sequence, if that is packed. Returns its head then.
pub(super) fn fill<'e>(
    bytes: &mut Vec<u8>,
    sequence: Sequence,
    entries: impl ExactSizeIterator<Item = (&'e [u8], &'e [u8])> + Clone,
) -> Option<Head> {
    let Sequence { number, order } = sequence;
    let count = Some(entries.len()).filter(|count| (1..=entries_max(order)).contains(count))?;
    let all_bytes =
        entries.clone().fold(PACKED_HEAD_BYTES, |sum, (key, value)| sum + entry_bytes(order, key, value));
    // More bytes are allowed only for some numbers of entries, and single insertions decide about those.
    if all_bytes > BYTES_MAX {
        return None;
    }
    bytes.resize(all_bytes, 0);
    let (front, ends) = bytes.split_at_mut(all_bytes - END_BYTES * count);
    let mut start = PACKED_HEAD_BYTES;
    for ((key, value), place) in entries.zip(ends.as_chunks_mut().0) {
        let end = start + entry_bytes(order, key, value) - END_BYTES;
        write_entry(&mut front[start..end], key, value);
        *place = (end_of(order, value, end) as u16).to_le_bytes();
        start = end;
    }
    let mut head = Head::default();
    head.roots[usize::from(number)].order = order;
    head.roots[usize::from(number)].entries = count as u32;
    head.write(bytes);
    Some(head)
}

/// The stored end of an entry with this value, which ends at `offset`.
#[inline]
const fn end_of(order: Order, value: &[u8], offset: usize) -> usize {
    if is_pair(order, value) { offset | PAIR } else { offset }
}

/// Writes an entry into a `place` of exactly its length.
#[inline(always)]
fn write_entry(place: &mut [u8], key: &[u8], value: &[u8]) {
    let (length, rest) = place.split_at_mut(place.len() - key.len() - value.len());
    match length {
        [] => {}
        [byte] => *byte = key.len() as u8,
        _ => length.iter_mut().zip(variable(key.len()).0).for_each(|(place, byte)| *place = byte),
    }
    let (key_place, value_place) = rest.split_at_mut(key.len());
    // Mostly one of them is empty, and to copy nothing would still be a call.
    if !key.is_empty() {
        key_place.copy_from_slice(key);
    }
    if !value.is_empty() {
        value_place.copy_from_slice(value);
    }
}

#[inline(always)]
fn move_range(bytes: &mut [u8], range: Range<usize>, to: usize) {
    if !range.is_empty() && range.start != to {
        bytes.copy_within(range, to);
    }
}
