//! Encodes the fields of a stream's entry, without the names that other entries have too.
//!
//! A *word* is a number `2n` followed by `n` bytes, or the number `2n + 1` for the decimal digits of `n`. A *list of
//! names* is the length of its other bytes, the number of the names, and the names as words. The table of a stream is
//! a row of such lists. An entry begins with the place of its list in the table, counted from 1, or with 0 and a list
//! of its own. Its values follow as words.
//!
//! Invariant: the table only grows while the stream has entries, and only up to its limits.

use std::borrow::Cow;

use super::record::{Reader, Record};
use crate::collections::Replies;
use crate::string::parse_integer;
use annulus_value::collection::Damaged;

/// Maximum number of lists in a table. Each new entry is compared with all of them.
const LISTS_MAX: u64 = 64;

/// Length beyond which a table takes no further list.
const TABLE_BYTES_MAX: usize = 2048;

/// The fields of a new entry.
pub(super) struct Encoded {
    pub(super) value: Record,
    /// The table, if it has got the names of this entry.
    pub(super) grown_table: Option<Vec<u8>>,
}

/// Encodes as many `names` as `values`.
pub(super) fn encode<'w>(
    table: &[u8],
    pairs: usize,
    names: impl Iterator<Item = &'w [u8]>,
    values: impl Iterator<Item = &'w [u8]>,
) -> Result<Encoded, Damaged> {
    let mut list = Record::of(&[pairs as u64]);
    names.for_each(|name| push_word(&mut list, name));
    let mut encoded = begin(table, &list)?;
    values.for_each(|value| push_word(&mut encoded.value, value));
    Ok(encoded)
}

/// Begins an entry that has this list of names.
fn begin(table: &[u8], list: &[u8]) -> Result<Encoded, Damaged> {
    let mut lists = Reader(table);
    let mut place = 1;
    while !lists.0.is_empty() {
        if lists.counted()? == list {
            return Ok(Encoded { value: Record::of(&[place]), grown_table: None });
        }
        place += 1;
    }
    let length = list.len() as u64;
    Ok(if place <= LISTS_MAX && table.len() + list.len() <= TABLE_BYTES_MAX {
        Encoded {
            value: Record::of(&[place]),
            grown_table: Some([table, &Record::of(&[length]), list].concat()),
        }
    } else {
        Encoded { value: Record::named(&[0, length], list), grown_table: None }
    })
}

fn push_word(record: &mut Record, word: &[u8]) {
    if let Some(number @ 0..) = parse_integer(word) {
        record.push_number((number as u64) << 1 | 1);
    } else {
        record.push_number((word.len() as u64) << 1);
        record.push(word);
    }
}

/// The number of an entry's names, these names, and its values.
#[inline]
fn open<'a>(table: &'a [u8], entry: &'a [u8]) -> Result<(usize, Reader<'a>, Reader<'a>), Damaged> {
    let mut values = Reader(entry);
    let mut names = Reader(match values.number()? {
        0 => values.counted()?,
        place => {
            let mut lists = Reader(table);
            (1..place).try_for_each(|_| lists.counted().map(drop))?;
            lists.counted()?
        }
    });
    let pairs =
        usize::try_from(names.number()?).ok().filter(|pairs| *pairs <= names.0.len()).ok_or(Damaged)?;
    Ok((pairs, names, values))
}

/// The names and values of an entry in turn.
pub(super) fn decode<'a>(table: &'a [u8], entry: &'a [u8]) -> Result<Vec<Cow<'a, [u8]>>, Damaged> {
    let (pairs, mut names, mut values) = open(table, entry)?;
    let word = |place: usize| {
        let words = if place.is_multiple_of(2) { &mut names } else { &mut values };
        match words.number()? {
            number if number & 1 == 1 => Ok((number >> 1).to_string().into_bytes().into()),
            number => words.bytes(number >> 1).map(Cow::Borrowed),
        }
    };
    (0..2 * pairs).map(word).collect()
}

/// Replies with the array of an entry's names and values.
pub(super) fn reply(table: &[u8], entry: &[u8], out: &mut Replies<'_>) -> Result<(), Damaged> {
    let (pairs, mut names, mut values) = open(table, entry)?;
    out.array(2 * pairs);
    for _ in 0..pairs {
        reply_word(&mut names, out)?;
        reply_word(&mut values, out)?;
    }
    Ok(())
}

fn reply_word(words: &mut Reader<'_>, out: &mut Replies<'_>) -> Result<(), Damaged> {
    let number = words.number()?;
    if number & 1 == 1 {
        out.text(itoa::Buffer::new().format(number >> 1));
    } else {
        out.text(words.bytes(number >> 1)?);
    }
    Ok(())
}
