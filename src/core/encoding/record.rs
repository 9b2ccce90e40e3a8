//! Encodes and decodes records: what has changed in the store of a node, for its commit log and its snapshots.
//!
//! Invariant: a cell has the format that it has in a page between nodes. The others have content numbers of their own.

use super::codec::{Reader, version_bytes, wire_length};
use crate::cells::cell::{Cell, Content};
use crate::encoding::cell::{keyed_cell, put_keyed_cell};
use crate::encoding::error::Field;
use crate::patch::Patch;
use crate::position::GroupPosition;
use crate::space::Spaces;
use crate::types::{Stamp, Version, WallTime};

/// The content numbers of records without a cell.
const POSITION: u8 = 250;
const PATCHED: u8 = 251;
const FLUSHED: u8 = 252;
const REMOVALS: u8 = 253;
const DROPPED: u8 = 254;
const CLEARED: u8 = 255;

/// A change of the store. Removals are numbered, because the records of a group are not in their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Record<'a> {
    /// A cell was stored.
    Stored {
        /// The key.
        key: &'a [u8],
        /// The cell.
        cell: Cell<'a>,
    },
    /// A value was changed by a patch.
    Patched {
        /// The key.
        key: &'a [u8],
        /// The version of the value before.
        base: Version,
        /// The version of the new value.
        version: Version,
        /// When it expires, if ever.
        expires_at: Option<WallTime>,
        /// The patch.
        patch: Patch<'a>,
    },
    /// After its group, the store of a mirror's member is at this position.
    Position {
        /// The position.
        position: GroupPosition,
        /// The time of the store.
        time: WallTime,
    },
    /// The records that follow were made after this removal, and before the next one.
    Removals(u64),
    /// The store has no cell of the key any more.
    Dropped {
        /// The key.
        key: &'a [u8],
        /// The stamp of the removal: cells up to it are gone.
        until: Stamp,
        /// The number of the removal.
        number: u64,
    },
    /// The store has dropped all cells of some spaces.
    Cleared {
        /// The spaces. Unless these are all, the record has a content number of its own.
        spaces: Spaces,
        /// Cells up to this stamp are gone.
        until: Stamp,
        /// The number of the removal.
        number: u64,
    },
}

impl<'a> Record<'a> {
    /// Appends the record without its value, which must follow and is returned.
    pub fn encode(&self, out: &mut Vec<u8>) -> &'a [u8] {
        let (bits, time_bytes);
        let (content, key, until, number) = match *self {
            Record::Stored { key, cell } => {
                let value = cell.content.value();
                put_keyed_cell(key, &cell, value.len(), out);
                return value;
            }
            // The version of the base stands before a cell whose value is the patch.
            Record::Patched { key, base, version, expires_at, patch } => {
                out.push(PATCHED);
                out.extend_from_slice(&version_bytes(base));
                let cell = Cell { version, content: Content::string(patch.bytes(), expires_at) };
                return Record::Stored { key, cell }.encode(out);
            }
            Record::Position { position, time } => {
                time_bytes = time.0.to_le_bytes();
                (POSITION, &time_bytes[..], Stamp(position.term), position.number)
            }
            Record::Removals(number) => (REMOVALS, &[][..], Stamp(0), number),
            Record::Dropped { key, until, number } => (DROPPED, key, until, number),
            Record::Cleared { until, number, spaces: Spaces::ALL } => (CLEARED, &[][..], until, number),
            Record::Cleared { until, number, spaces } => {
                bits = spaces.bits().to_le_bytes();
                (FLUSHED, &bits[..], until, number)
            }
        };
        out.push(content);
        out.extend_from_slice(&wire_length(key.len()).to_le_bytes());
        out.extend_from_slice(&until.0.to_le_bytes());
        out.extend_from_slice(&number.to_le_bytes());
        out.extend_from_slice(key);
        &[]
    }

    /// Decodes the first record of `bytes`; also returns the others. `None` if it is malformed.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let mut reader = Reader::new(bytes);
        let content = *bytes.first()?;
        if content < POSITION {
            let (key, cell) = keyed_cell(&mut reader).ok()?;
            return Some((Record::Stored { key, cell }, reader.rest()));
        }
        reader.u8(Field::Header).ok()?;
        if content == PATCHED {
            let base = reader.version(Field::Version).ok()?;
            let (key, Cell { version, content }) = keyed_cell(&mut reader).ok()?;
            let Content::Value { value, expires_at, .. } = content else { return None };
            let patch = Patch::decode(value)?;
            return Some((Record::Patched { key, base, version, expires_at, patch }, reader.rest()));
        }
        let key_bytes = reader.u32(Field::Key).ok()?;
        let until = Stamp(reader.u64(Field::Version).ok()?);
        let number = reader.u64(Field::Operands).ok()?;
        let key = reader.bytes(key_bytes, Field::Key).ok()?;
        let record = match content {
            POSITION => Record::Position {
                position: GroupPosition { term: until.0, number },
                time: WallTime(u64::from_le_bytes(key.try_into().ok()?)),
            },
            REMOVALS => Record::Removals(number),
            DROPPED => Record::Dropped { key, until, number },
            CLEARED => Record::Cleared { until, number, spaces: Spaces::ALL },
            _ => Record::Cleared {
                until,
                number,
                spaces: Spaces::from_bits(u32::from_le_bytes(key.try_into().ok()?)),
            },
        };
        Some((record, reader.rest()))
    }

    /// The records of a group or page. The last one is `None` if the rest is malformed.
    pub fn all(group: &'a [u8]) -> impl Iterator<Item = Option<Self>> {
        let mut rest = Some(group);
        std::iter::from_fn(move || {
            let bytes = rest.filter(|bytes| !bytes.is_empty())?;
            let decoded = Self::decode(bytes);
            rest = decoded.map(|(_, others)| others);
            Some(decoded.map(|(record, _)| record))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Version, WallTime, WriterId};

    #[test]
    fn records_come_back_as_they_were_and_a_part_of_one_is_none() {
        let version = Version { stamp: Stamp(7), writer: WriterId(9) };
        let stored = |content| Record::Stored { key: b"key", cell: Cell { version, content } };
        let records = [
            stored(Content::string(b"value", None)),
            stored(Content::string(b"", Some(WallTime(5)))),
            stored(Content::Tombstone),
            stored(Content::Expired),
            stored(Content::Hollow { expires_at: WallTime(5) }),
            Record::Removals(7),
            Record::Position { position: GroupPosition { term: 2, number: 3 }, time: WallTime(5) },
            Record::Dropped { key: b"", until: Stamp(8), number: 1 },
            Record::Dropped { key: b"key", until: Stamp(8), number: 2 },
            Record::Cleared { until: Stamp(u64::MAX), number: 3, spaces: Spaces::ALL },
            Record::Cleared { until: Stamp(9), number: 4, spaces: Spaces::DATABASES },
        ];
        let mut all = Vec::new();
        for record in &records {
            let start = all.len();
            let value = record.encode(&mut all);
            all.extend_from_slice(value);
            (start..all.len()).for_each(|end| assert_eq!(Record::decode(&all[start..end]), None, "{end}"));
        }
        let mut rest = &all[..];
        for record in records {
            let (decoded, others) = Record::decode(rest).expect("it is whole");
            assert_eq!(decoded, record);
            rest = others;
        }
        assert!(rest.is_empty());
    }
}
