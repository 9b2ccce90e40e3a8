//! Streams in the RDB format: their entries, groups, consumers and pending entries.
//!
//! Invariant: what the format of an older server lacks is derived as Redis derives it when it loads the file. The ids
//! by which Redis 8.6 recognizes repeated messages of producers are passed over.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::format::{
    DELETED, HAS_FIELDS_OF_NODE, WITH_ACTIVITY, WITH_COUNTS, WITH_GIVEN_BACK, WITH_PRODUCERS,
};
use super::input::Input;
use super::packed::{Packed, Packing};
use super::{Room, ValueError};
use crate::stream::{Builder, Id, Totals};
use annulus_core::types::WallTime;
use annulus_value::collection::Editor;

/// A stream that is being read.
struct Reading<'r, 'i, 'e> {
    kind: u8,
    input: &'r mut Input<'i>,
    builder: Builder<'r, 'e>,
    room: &'r mut Room,
    /// The id of its first entry, and the number of its entries.
    first_id: Option<Id>,
    length: u64,
}

/// Reads a stream of this kind into an empty collection.
pub(super) fn read(
    kind: u8,
    input: &mut Input<'_>,
    editor: &mut Editor<'_>,
    room: &mut Room,
) -> Result<(), ValueError> {
    let mut stream = Reading { kind, input, builder: Builder::new(editor), room, first_id: None, length: 0 };
    for _ in 0..stream.input.number()? {
        let base = raw_id(&stream.input.string()?)?;
        stream.room.reserve(stream.builder.editor);
        let node = stream.input.string()?;
        stream.node(base, Packed::new(Packing::Listpack, &node)?)?;
    }
    // Its length and its first id are known from its entries.
    stream.input.number()?;
    let mut totals =
        Totals { last_id: id(stream.input)?, entries_added: stream.length, deleted_id_max: Id::default() };
    if kind >= WITH_COUNTS {
        id(stream.input)?;
        (totals.deleted_id_max, totals.entries_added) = (id(stream.input)?, stream.input.number()?);
    }
    for _ in 0..stream.input.number()? {
        stream.group(totals.last_id)?;
    }
    if kind >= WITH_PRODUCERS {
        skip_producers(stream.input)?;
    }
    Ok(stream.builder.finish(totals)?)
}

impl Reading<'_, '_, '_> {
    /// Reads some entries, whose ids are counted from `base`.
    fn node(&mut self, base: Id, mut node: Packed<'_>) -> Result<(), ValueError> {
        // The numbers of its entries, and of those that were deleted.
        node.integer()?;
        node.integer()?;
        let fields = texts(node.integer()?, &mut node, self.room)?;
        node.integer()?;
        while node.has_more()? {
            let flags = node.integer()?;
            let ms = base.ms.wrapping_add_signed(node.integer()?);
            let id = Id { ms, sequence: base.sequence.wrapping_add_signed(node.integer()?) };
            let shares_fields = flags & HAS_FIELDS_OF_NODE != 0;
            let count = if shares_fields { fields.len() as i64 } else { node.integer()?.saturating_mul(2) };
            let own = texts(count, &mut node, self.room)?;
            // The number of elements that the entry has taken.
            node.integer()?;
            if flags & DELETED != 0 {
                continue;
            }
            let words: Vec<&[u8]> = if shares_fields {
                fields.iter().try_for_each(|field| self.room.take(field.len()))?;
                fields.iter().zip(&own).flat_map(|(field, value)| [&**field, &**value]).collect()
            } else {
                own.iter().map(|word| &**word).collect()
            };
            self.builder.entry(id, &words)?;
            self.first_id = self.first_id.or(Some(id));
            self.length += 1;
        }
        Ok(())
    }

    fn group(&mut self, last_id: Id) -> Result<(), ValueError> {
        let group = self.input.string()?;
        let delivered_id = id(self.input)?;
        let entries_read = if self.kind >= WITH_COUNTS {
            Some(self.input.number()?).filter(|read| read.cast_signed() >= 0)
        } else {
            self.entries_until(delivered_id, last_id)
        };
        self.room.take(group.len())?;
        self.builder.group(&group, delivered_id, entries_read)?;
        let mut unowned = BTreeMap::new();
        for _ in 0..self.input.number()? {
            let id = raw_id(self.input.take(16)?)?;
            if unowned.insert(id, (wall(self.input.time()?), self.input.number()?)).is_some() {
                return Err(ValueError::Damaged);
            }
        }
        for _ in 0..self.input.number()? {
            let name = self.input.string()?;
            let seen = self.input.time()?;
            let active = if self.kind >= WITH_ACTIVITY { self.input.time()? } else { seen };
            self.room.take(group.len() + name.len())?;
            self.builder.consumer(&group, &name, wall(seen), (active >= 0).then(|| wall(active)))?;
            let count = self.input.number()?;
            self.pending([&group, &name], count, &mut unowned)?;
        }
        // Every pending entry here has a consumer, so those that were given back get one with an empty name.
        let given_back = if self.kind >= WITH_GIVEN_BACK { self.input.number()? } else { 0 };
        if given_back > 0 {
            self.builder.nameless_consumer(&group)?;
            self.pending([&group, b""], given_back, &mut unowned)?;
        }
        if unowned.is_empty() { Ok(()) } else { Err(ValueError::Damaged) }
    }

    /// Gives a consumer `count` of the pending entries of its group, with their times and numbers of delivery.
    fn pending(
        &mut self,
        [group, consumer]: [&[u8]; 2],
        count: u64,
        unowned: &mut BTreeMap<Id, (WallTime, u64)>,
    ) -> Result<(), ValueError> {
        for _ in 0..count {
            let id = raw_id(self.input.take(16)?)?;
            let (delivered, deliveries) = unowned.remove(&id).ok_or(ValueError::Damaged)?;
            self.room.take(group.len() + consumer.len())?;
            self.builder.pending(group, consumer, id, delivered, deliveries)?;
        }
        Ok(())
    }

    /// The number of entries up to an id, where that follows from the ends of the stream.
    fn entries_until(&self, id: Id, last_id: Id) -> Option<u64> {
        match self.first_id {
            None => Some(0),
            Some(_) if id == last_id => Some(self.length),
            Some(first_id) => (id <= first_id).then_some((id == first_id).into()),
        }
    }
}

fn texts<'a>(count: i64, node: &mut Packed<'a>, room: &mut Room) -> Result<Vec<Cow<'a, [u8]>>, ValueError> {
    let count = u64::try_from(count).map_err(|_| ValueError::Damaged)?;
    (0..count).map(|_| node.text().and_then(|text| room.take(text.len()).map(|()| text))).collect()
}

fn id(input: &mut Input<'_>) -> Result<Id, ValueError> {
    Ok(Id { ms: input.number()?, sequence: input.number()? })
}

fn raw_id(bytes: &[u8]) -> Result<Id, ValueError> {
    let id = u128::from_be_bytes(bytes.try_into().map_err(|_| ValueError::Damaged)?);
    Ok(Id { ms: (id >> 64) as u64, sequence: id as u64 })
}

fn wall(ms: i64) -> WallTime {
    WallTime(ms.max(0).cast_unsigned())
}

/// Passes over two settings, the latest messages of each producer, and two counters.
fn skip_producers(input: &mut Input<'_>) -> Result<(), ValueError> {
    id(input)?;
    for _ in 0..input.number()? {
        input.string()?;
        for _ in 0..input.number()? {
            input.string()?;
            id(input)?;
        }
    }
    id(input).map(drop)
}
