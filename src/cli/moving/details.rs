//! Says in which fields, members, entries or times two states of a key differ.
//!
//! Invariant: no value is held whole. One reading of both servers sums the [parts](super::walk) up in buckets, and a
//! second one keeps those of a few buckets that differ. Names are shown, but not the contents of strings, fields,
//! elements or entries.

use std::collections::BTreeMap;

use super::states::{Side, State};
use super::walk::{Part, PartKind, number_in};
use crate::output::CliError;
use crate::times::in_utc;
use annulus_core::types::WallTime;

const BUCKETS: usize = 1 << 16;

/// So many neighbours in a string or list share a bucket, so the first bucket that differs has the first difference.
const PLACES_OF_BUCKET: usize = 8192;

/// Maximum number of the parts of one key that are named.
const PARTS_NAMED: usize = 3;

/// Longer names are cut.
const NAME_BYTES_MAX: usize = 100;

/// A part, with its digest and the beginning of its content in each server that has it.
struct Found {
    name: String,
    group: String,
    sides: [Option<(u64, Vec<u8>)>; 2],
}

/// A name in quotes, without characters that could steer a terminal or end a line.
fn quoted(name: &[u8]) -> String {
    let cut = &name[..name.len().min(NAME_BYTES_MAX)];
    let text =
        str::from_utf8(cut).map_or_else(|_| format!("\"{}\"", cut.escape_ascii()), |it| format!("{it:?}"));
    if cut.len() < name.len() { text + "…" } else { text }
}

/// Reads a key, and passes on each part with its side and bucket.
fn read(
    sides: &mut [Side; 2],
    (database, key): (u64, &[u8]),
    mut each: impl FnMut(usize, usize, Part<'_>),
) -> Result<(), CliError> {
    for (number, side) in sides.iter_mut().enumerate() {
        side.read_parts(database, &[key], &mut |part| match part.kind {
            PartKind::Bytes => {
                for (index, content) in part.content.chunks(PLACES_OF_BUCKET).enumerate() {
                    let place = part.place + index * PLACES_OF_BUCKET;
                    each(number, place / PLACES_OF_BUCKET % BUCKETS, Part { place, content, ..part });
                }
            }
            PartKind::Element => each(number, part.place / PLACES_OF_BUCKET % BUCKETS, part),
            _ => each(number, part.identity() as usize % BUCKETS, part),
        })?;
    }
    Ok(())
}

/// Some differences of a key that both servers have with the same type.
pub(super) fn details(
    sides: &mut [Side; 2],
    key: (u64, &[u8]),
    states: &[State; 2],
) -> Result<Vec<String>, CliError> {
    let (a, b) = match states {
        [State::Present(a), State::Present(b)] if a.value_type == b.value_type => (a, b),
        _ => return Ok(Vec::new()),
    };
    let mut lines = Vec::new();
    if !a.expires_with(b) {
        lines.push(format!("the key expires {} in A, and {} in B", time(a.expires_ms), time(b.expires_ms)));
    }
    if a.sums == b.sums {
        return Ok(lines);
    }
    // A missing field also lacks its time, and a missing entry its deliveries, which must not crowd out the cause.
    let counts = |part: &Part<'_>| a.sums.value == b.sums.value || part.kind.is_of_value();
    let mut sums = vec![[0_u64; 2]; BUCKETS];
    read(sides, key, |side, bucket, part| {
        if counts(&part) {
            sums[bucket][side] = sums[bucket][side].wrapping_add(part.digest());
        }
    })?;
    let buckets: Vec<usize> =
        (0..BUCKETS).filter(|it| sums[*it][0] != sums[*it][1]).take(PARTS_NAMED).collect();
    let mut parts = BTreeMap::new();
    read(sides, key, |side, bucket, part| {
        if buckets.contains(&bucket) && counts(&part) {
            let new = || Found { name: quoted(part.name), group: quoted(part.group), sides: [None, None] };
            let kept = if part.kind == PartKind::Bytes { PLACES_OF_BUCKET } else { NAME_BYTES_MAX + 1 };
            let content = part.content[..part.content.len().min(kept)].to_vec();
            parts.entry((part.kind, part.place, part.identity())).or_insert_with(new).sides[side] =
                Some((part.digest(), content));
        }
    })?;
    let differing = parts.iter().filter(|(_, found)| found.sides[0] != found.sides[1]).take(PARTS_NAMED);
    lines.extend(differing.map(|((kind, place, _), found)| found.describe(*kind, *place)));
    Ok(lines)
}

fn time(ms: Option<u64>) -> String {
    /// Later times, near the year 10000, have no date.
    const DATED_MS_MAX: u64 = 250_000_000_000_000;
    match ms {
        None => "never".into(),
        Some(ms @ ..=DATED_MS_MAX) => format!("at {}", in_utc(WallTime(ms))),
        Some(ms) => format!("at {ms} ms of Unix time"),
    }
}

impl Found {
    fn describe(&self, kind: PartKind, place: usize) -> String {
        let Self { name, group, sides } = self;
        let [a, b] = sides.each_ref().map(|side| side.as_ref().map(|(_, content)| &content[..]));
        let subject = match kind {
            PartKind::Bytes => {
                let a = a.unwrap_or_default();
                let b = b.unwrap_or_default();
                let same = a.iter().zip(b).take_while(|(one, other)| one == other).count();
                let verb = presence(same < a.len(), same < b.len());
                return format!("byte {} {verb}", place + same);
            }
            PartKind::FieldTime => {
                let [a, b] = [a, b].map(|content| time(content.map(number_in)));
                return format!("field {name} expires {a} in A, and {b} in B");
            }
            PartKind::Registers => "the HyperLogLog".into(),
            PartKind::Element => format!("element {place}"),
            PartKind::Member | PartKind::Score => format!("member {name}"),
            PartKind::Field => format!("field {name}"),
            PartKind::LastId => "the stream".into(),
            PartKind::Entry => format!("entry {name}"),
            PartKind::Group | PartKind::Consumers => format!("group {group}"),
            PartKind::Pending | PartKind::Deliveries => format!("pending entry {name} of group {group}"),
            PartKind::Consumer => format!("consumer {name} of group {group}"),
        };
        let shown = |content: &[u8]| match kind {
            PartKind::Score => Some(("score", format!("{:?}", f64::from_bits(number_in(content))))),
            PartKind::LastId => Some(("last id", quoted(content))),
            PartKind::Group => Some(("last delivered id", quoted(content))),
            PartKind::Pending => Some(("consumer", quoted(content))),
            PartKind::Deliveries => Some(("delivery count", number_in(content).to_string())),
            PartKind::Consumers => Some(("consumer count", number_in(content).to_string())),
            _ => None,
        };
        match a.and_then(shown).zip(b.and_then(shown)) {
            Some(((what, a), (_, b))) => format!("{subject} has the {what} {a} in A, and {b} in B"),
            None => format!("{subject} {}", presence(a.is_some(), b.is_some())),
        }
    }
}

const fn presence(is_in_a: bool, is_in_b: bool) -> &'static str {
    match (is_in_a, is_in_b) {
        (true, false) => "is only in A",
        (false, true) => "is only in B",
        _ => "differs",
    }
}
