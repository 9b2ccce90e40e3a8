//! Turns a value of Annulus into a value in the RDB format.
//!
//! Invariant: it uses the plain kinds of value that every server reads, and a server packs them as it likes. Only
//! streams have no such kind. Little memory is taken beside the output.

use super::buffer::DOUBLED_BYTES_MAX;
use super::format::{HAS_FIELDS_OF_NODE, RdbFormat, WITH_ACTIVITY, WITH_COUNTS, WITH_GIVEN_BACK};
use super::listpack::{DISPUTED_TEXT_BYTES, Listpack};
use crate::collections::algebra::Members;
use crate::hash;
use crate::list;
use crate::set::Set;
use crate::sorted_set::SortedSet;
use crate::stream::{Group, Id, Parts, WholeEntry};
use annulus_core::types::ValueType;
use annulus_value::collection::{Collection, CollectionResult, require};
use annulus_value::hash::times;

/// A node of a stream gets no further entry when it has so many, or so many bytes of values.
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

/// Whether a value is a stream with a disputed element.
pub fn is_disputed(value_type: ValueType, value: &[u8]) -> bool {
    let has_one = |stream: Parts<'_>| {
        let mut words =
            stream.entries(DISPUTED_TEXT_BYTES[0]).map_while(Result::ok).flat_map(|(_, words)| words);
        words.any(|word| DISPUTED_TEXT_BYTES.contains(&word.len()))
    };
    value_type == ValueType::Stream
        && value.len() > DISPUTED_TEXT_BYTES[0]
        && Parts::of(value).is_ok_and(has_one)
}

/// Appends a value, and returns its kind. In a format without the times of fields, these are left out.
pub(super) fn put_value(
    out: &mut Vec<u8>,
    value_type: ValueType,
    value: &[u8],
    format: RdbFormat,
) -> CollectionResult<u8> {
    // A buffer that grows leaves its earlier copies with the allocator. Numbers and streams get longer here.
    _ = out.try_reserve(value.len() * if value.len() > DOUBLED_BYTES_MAX { 3 } else { 1 } + 32);
    let collection = || Collection::new(value.into());
    match value_type {
        ValueType::String => {
            put_string(out, value);
            Ok(0)
        }
        ValueType::List => {
            let length = list::length(collection()?);
            put_number(out, length as u64);
            list::visit(collection()?, 0..length, |element| put_string(out, element)).map(|()| 1)
        }
        ValueType::Set => {
            let set = Set::new(collection()?)?;
            put_number(out, set.count() as u64);
            set.visit(0..set.count(), |member| put_string(out, member)).map(|()| 2)
        }
        ValueType::SortedSet => {
            let set = SortedSet(collection()?);
            put_number(out, set.count() as u64);
            for scored in set.scored() {
                let (member, score) = scored?;
                require(!score.is_nan())?;
                put_string(out, &member);
                out.extend(score.to_le_bytes());
            }
            Ok(5)
        }
        ValueType::Hash => put_hash(out, value, format),
        ValueType::Stream => put_stream(out, value, format),
    }
}

fn put_hash(out: &mut Vec<u8>, value: &[u8], format: RdbFormat) -> CollectionResult<u8> {
    let hash = Collection::new(value.into())?;
    let soonest = times::soonest(value).map(|at| at.0);
    let (kind, soonest) = format.kind_with_field_times().zip(soonest).unwrap_or((4, 0));
    if kind == 24 {
        out.extend(soonest.to_le_bytes());
    }
    put_number(out, hash::length(hash) as u64);
    for entry in hash.all(hash::FIELDS) {
        let entry = entry?;
        let at = times::of(hash, &entry.key)?.map(|at| at.0);
        if kind == 24 {
            put_number(out, at.map_or(0, |at| at.saturating_sub(soonest) + 1));
        }
        put_string(out, &entry.key);
        put_string(out, &entry.value);
        if kind == 22 {
            out.extend(at.unwrap_or(u64::MAX).to_le_bytes());
        }
    }
    Ok(kind)
}

fn put_id(out: &mut Vec<u8>, id: Id) {
    put_number(out, id.ms);
    put_number(out, id.sequence);
}

fn raw_id(id: Id) -> [u8; 16] {
    (u128::from(id.ms) << 64 | u128::from(id.sequence)).to_be_bytes()
}

fn put_stream(out: &mut Vec<u8>, value: &[u8], format: RdbFormat) -> CollectionResult<u8> {
    let kind = match format {
        RdbFormat::Redis6 => 15,
        RdbFormat::Redis7 => WITH_COUNTS,
        // The releases that the element would crash refuse this kind.
        RdbFormat::Redis8 if is_disputed(ValueType::Stream, value) => WITH_GIVEN_BACK,
        _ => WITH_ACTIVITY,
    };
    let stream = Parts::of(value)?;
    put_entries(out, &stream, format)?;
    let (length, first_id, totals) = stream.extent()?;
    put_number(out, length as u64);
    put_id(out, totals.last_id);
    if kind >= WITH_COUNTS {
        put_id(out, first_id);
        put_id(out, totals.deleted_id_max);
        put_number(out, totals.entries_added);
    }
    let groups = Group::all(stream.collection())?;
    put_number(out, groups.len() as u64);
    for (name, group) in groups {
        put_string(out, &name);
        put_group(out, &stream, group, kind)?;
    }
    if kind == WITH_GIVEN_BACK {
        // The default duration and number of the ids of producers, no producer, and two counters.
        [100, 100, 0, 0, 0].into_iter().for_each(|number| put_number(out, number));
    }
    Ok(kind)
}

/// Appends a group. The number -1 stands for a count or a time that it lacks.
fn put_group(out: &mut Vec<u8>, stream: &Parts<'_>, group: Group, kind: u8) -> CollectionResult<()> {
    put_id(out, group.last_id);
    if kind >= WITH_COUNTS {
        put_number(out, group.entries_read.unwrap_or(u64::MAX));
    }
    let (count, all) = stream.pending(group, None)?;
    put_number(out, count as u64);
    for found in all {
        let (id, pending) = found?;
        out.extend(raw_id(id));
        out.extend(pending.delivered.0.to_le_bytes());
        put_number(out, pending.deliveries);
    }
    let consumers = group.consumers(stream.collection())?;
    let mut owned = 0;
    put_number(out, consumers.len() as u64);
    for (name, consumer) in consumers {
        put_string(out, &name);
        out.extend(consumer.seen.0.to_le_bytes());
        if kind >= WITH_ACTIVITY {
            out.extend(consumer.active.map_or(u64::MAX, |time| time.0).to_le_bytes());
        }
        let (count, mut own) = stream.pending(group, Some(consumer.number))?;
        put_number(out, count as u64);
        own.try_for_each(|found| found.map(|(id, _)| out.extend(raw_id(id))))?;
        owned += count;
    }
    if kind == WITH_GIVEN_BACK {
        put_number(out, 0);
    }
    // A server crashes on a pending entry without a consumer.
    Ok(require(owned == count)?)
}

/// Appends the number of nodes, in four bytes because it is known only afterwards, and the nodes.
fn put_entries(out: &mut Vec<u8>, stream: &Parts<'_>, format: RdbFormat) -> CollectionResult<()> {
    out.extend([0x80, 0, 0, 0, 0]);
    let count_at = out.len() - 4;
    let mut count = 0_u32;
    let mut entries = stream.entries(0).peekable();
    let mut node = Vec::new();
    let mut bytes = 0;
    while let Some(entry) = entries.next().transpose()? {
        bytes += entry.1.iter().skip(1).step_by(2).map(|value| value.len() + 2).sum::<usize>();
        node.push(entry);
        if node.len() == NODE_ENTRIES_MAX || bytes >= NODE_BYTES_HIGH || entries.peek().is_none() {
            put_node(out, &node, format);
            node.clear();
            count += 1;
            bytes = 0;
        }
    }
    out[count_at..][..4].copy_from_slice(&count.to_be_bytes());
    Ok(())
}

fn put_node(out: &mut Vec<u8>, entries: &[WholeEntry<'_>], format: RdbFormat) {
    let base = entries[0].0;
    let names = entries[0].1.iter().step_by(2);
    put_string(out, &raw_id(base));
    let mut node = Listpack::begin(out, format);
    // The head has the numbers of entries and of deleted ones, and the names that entries may share.
    [entries.len(), 0, names.len()].into_iter().for_each(|number| node.integer(number as u64));
    names.clone().for_each(|name| node.text(name));
    node.integer(0);
    for (id, words) in entries {
        let shares_names = words.iter().step_by(2).eq(names.clone());
        let before = node.elements;
        node.integer(if shares_names { HAS_FIELDS_OF_NODE as u64 } else { 0 });
        node.integer(id.ms - base.ms);
        node.integer(id.sequence.wrapping_sub(base.sequence));
        if shares_names {
            words.iter().skip(1).step_by(2).for_each(|value| node.text(value));
        } else {
            node.integer(words.len() as u64 / 2);
            words.iter().for_each(|word| node.text(word));
        }
        node.integer(node.elements - before);
    }
    node.end();
}
