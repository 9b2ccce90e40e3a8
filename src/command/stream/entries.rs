//! The entries of a stream and its head.
//!
//! Invariant: adding an entry does not change the head, because the last id and the number of added entries follow
//! from the head and the entries together. Whatever removes entries therefore goes through [`remove`].

use std::borrow::Cow;
use std::ops::{Range, RangeInclusive};

use super::fields;
use super::id::Id;
use super::layout::{ENTRIES, FIELD_NAMES, HEAD, LEDGER, length};
use super::record::{Reader, Record};
use crate::collections::Replies;
use crate::error::CommandError;
use annulus_value::collection::{Collection, CollectionResult, Damaged, Editor};

/// What a stream remembers of entries that it may no longer have.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Totals {
    pub(crate) last_id: Id,
    pub(crate) entries_added: u64,
    /// The highest id that XDEL has removed.
    pub(crate) deleted_id_max: Id,
}

/// The head of a stream. Its fields are stored in this order.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Head {
    /// The last id of the stream, unless its last entry has a higher one.
    last_id_min: Id,
    pub(super) deleted_id_max: Id,
    /// The number of added entries without those that are still there.
    entries_gone: u64,
    /// The number of entries that were removed since the stream was last empty.
    pub(super) removed_in_a_row: u64,
    /// The number of the next group.
    pub(super) groups_created: u64,
}

impl Head {
    fn read(bytes: &[u8]) -> CollectionResult<Self> {
        let mut reader = Reader(bytes);
        let last_id_min = Id::read(&mut reader)?;
        let deleted_id_max = Id::read(&mut reader)?;
        let [entries_gone, removed_in_a_row, groups_created] = reader.numbers()?;
        Ok(Self { last_id_min, deleted_id_max, entries_gone, removed_in_a_row, groups_created })
    }

    pub(super) fn save(&self, editor: &mut Editor<'_>) -> CollectionResult<()> {
        let value = Record::of(&[
            self.last_id_min.ms,
            self.last_id_min.sequence,
            self.deleted_id_max.ms,
            self.deleted_id_max.sequence,
            self.entries_gone,
            self.removed_in_a_row,
            self.groups_created,
        ]);
        editor.put(LEDGER, &[HEAD], &value).map(drop)
    }
}

/// A stream for reading. An absent key reads as a new stream.
pub(super) struct Stream<'a> {
    pub(super) collection: Collection<'a>,
    pub(super) head: Head,
    pub(super) field_names: Cow<'a, [u8]>,
}

impl<'a> Stream<'a> {
    pub(super) fn open(collection: Collection<'a>) -> CollectionResult<Self> {
        let mut stream = Self { collection, head: Head::default(), field_names: Cow::default() };
        if !collection.is_empty() {
            let mut ledger = collection.range(LEDGER, 0..2);
            let head = ledger.next().transpose()?.filter(|entry| *entry.key == [HEAD]).ok_or(Damaged)?;
            stream.head = Head::read(&head.value)?;
            if let Some(table) = ledger.next().transpose()?.filter(|entry| *entry.key == [FIELD_NAMES]) {
                stream.field_names = table.value;
            }
        }
        Ok(stream)
    }

    pub(super) fn last_id(&self) -> CollectionResult<Id> {
        Ok(self.head.last_id_min.max(last_entry_id(self.collection)?))
    }

    pub(super) fn totals(&self) -> CollectionResult<Totals> {
        Ok(Totals {
            last_id: self.last_id()?,
            entries_added: self.head.entries_gone.saturating_add(length(self.collection) as u64),
            deleted_id_max: self.head.deleted_id_max,
        })
    }

    /// Encodes an entry with `pairs` names and values.
    pub(super) fn encode<'w>(
        &self,
        pairs: usize,
        names: impl Iterator<Item = &'w [u8]>,
        values: impl Iterator<Item = &'w [u8]>,
    ) -> Result<fields::Encoded, Damaged> {
        fields::encode(&self.field_names, pairs, names, values)
    }

    /// Replies with an entry that has these stored fields.
    pub(super) fn reply(&self, id: Id, stored: &[u8], out: &mut Replies<'_>) -> Result<(), CommandError> {
        out.array(2);
        id.reply(out);
        fields::reply(&self.field_names, stored, out)?;
        out.check_length()
    }

    /// Replies with the entry that has this id. Returns whether there is one.
    pub(super) fn reply_if_present(&self, id: Id, out: &mut Replies<'_>) -> Result<bool, CommandError> {
        let Some(stored) = self.collection.get(ENTRIES, &id.key())? else { return Ok(false) };
        self.reply(id, &stored, out).map(|()| true)
    }

    /// Replies with the array of the entries at these positions, and tells `replied` their ids.
    pub(super) fn reply_range(
        &self,
        positions: Range<usize>,
        backwards: bool,
        out: &mut Replies<'_>,
        replied: &mut dyn FnMut(Id),
    ) -> Result<(), CommandError> {
        out.array(positions.len());
        let mut entries = self.collection.range(ENTRIES, positions);
        while let Some(entry) = if backwards { entries.next_back() } else { entries.next() } {
            let entry = entry?;
            let id = Id::read(&mut Reader(&entry.key))?;
            self.reply(id, &entry.value, out)?;
            replied(id);
        }
        Ok(())
    }
}

/// The id of the entry at a position, or 0-0 if there is none.
pub(super) fn id_at(stream: Collection<'_>, position: usize) -> CollectionResult<Id> {
    stream.at(ENTRIES, position)?.map_or(Ok(Id::MIN), |entry| Id::read(&mut Reader(&entry.key)))
}

/// The id of the last entry, or 0-0 if there is none.
pub(super) fn last_entry_id(stream: Collection<'_>) -> CollectionResult<Id> {
    id_at(stream, length(stream).saturating_sub(1))
}

pub(super) fn contains(stream: Collection<'_>, id: Id) -> CollectionResult<bool> {
    Ok(stream.get(ENTRIES, &id.key())?.is_some())
}

/// The number of entries whose ids are below `id`.
pub(super) fn rank(stream: Collection<'_>, id: Id) -> CollectionResult<usize> {
    if id == Id::MIN { Ok(0) } else { stream.rank(ENTRIES, &id.key()) }
}

/// The positions of the entries with these ids.
pub(super) fn positions(stream: Collection<'_>, ids: &RangeInclusive<Id>) -> CollectionResult<Range<usize>> {
    if ids.is_empty() {
        return Ok(0..0);
    }
    let end = ids.end().next().map_or_else(|| Ok(length(stream)), |behind| rank(stream, behind))?;
    Ok(rank(stream, *ids.start())?.min(end)..end)
}

/// The first `count` of these positions.
pub(super) fn first(positions: Range<usize>, count: usize) -> Range<usize> {
    positions.start..positions.start + positions.len().min(count)
}

/// Adds an entry whose id is above the last one. This creates the stream if the key is absent.
pub(super) fn append(editor: &mut Editor<'_>, id: Id, fields: &fields::Encoded) -> CollectionResult<()> {
    if editor.read().is_empty() {
        Head::default().save(editor)?;
    }
    if let Some(table) = &fields.grown_table {
        editor.put(LEDGER, &[FIELD_NAMES], table)?;
    }
    editor.put(ENTRIES, &id.key(), &fields.value).map(drop)
}

/// Removes the entries at these positions, which exist. The caller must save the `head` afterwards.
pub(super) fn remove(
    editor: &mut Editor<'_>,
    head: &mut Head,
    positions: Range<usize>,
) -> CollectionResult<()> {
    let count = positions.len();
    let before = length(editor.read());
    if positions.end == before {
        head.last_id_min = head.last_id_min.max(last_entry_id(editor.read())?);
    }
    head.entries_gone = head.entries_gone.saturating_add(count as u64);
    head.removed_in_a_row = head.removed_in_a_row.saturating_add(count as u64);
    editor.remove_range(ENTRIES, positions)?;
    if count == before {
        head.removed_in_a_row = 0;
        editor.remove(LEDGER, &[FIELD_NAMES])?;
    }
    Ok(())
}

/// Replaces the totals by ones that do not contradict the entries. This creates the stream if the key is absent.
pub(super) fn set_totals(editor: &mut Editor<'_>, totals: Totals) -> CollectionResult<()> {
    let head = Head {
        last_id_min: totals.last_id,
        deleted_id_max: totals.deleted_id_max,
        entries_gone: totals.entries_added.saturating_sub(length(editor.read()) as u64),
        ..Stream::open(editor.read())?.head
    };
    head.save(editor)
}
