//! Reads and changes a set in either of [its forms](super).
//!
//! Invariant: adding a present member or removing an absent one changes nothing. A member counts as an integer only in
//! its shortest decimal form, so it reads back as it was written.

use std::borrow::Cow;
use std::ops::Range;

use super::integers::Integers;
use crate::collections::Replies;
use crate::collections::algebra::{Members, Scored};
use crate::string::parse_integer;
use annulus_value::collection::{Collection, CollectionResult, Damaged, Editor, Order, SEQUENCES, Sequence};

const MEMBERS: Sequence = Sequence { number: 0, order: Order::Any };
const ARRAY: Sequence = Sequence { number: 1, order: Order::Position };

/// The orders of the sequences of a set.
pub(crate) const ORDERS: [Order; SEQUENCES] = [MEMBERS.order, ARRAY.order];

/// Maximum number of members in an array. It is that of Valkey's intset, whose ascending order clients can notice.
pub(super) const INTEGERS_MAX: usize = 512;

/// Valkey keeps other sets in a listpack up to so many members of up to this length.
const LISTPACK_MEMBERS_MAX: usize = 128;
const LISTPACK_MEMBER_BYTES_MAX: usize = 64;

/// The name of the encoding in Valkey that is closest to the form of the set.
pub(crate) fn encoding(collection: Collection<'_>) -> &'static str {
    let mut lengths = collection.all(MEMBERS).map(|entry| entry.map_or(0, |entry| entry.key.len()));
    match collection.len(MEMBERS) {
        0 => "intset",
        ..=LISTPACK_MEMBERS_MAX if lengths.all(|bytes| bytes <= LISTPACK_MEMBER_BYTES_MAX) => "listpack",
        _ => "hashtable",
    }
}

/// A set for reading.
pub(crate) struct Set<'a>(Form<'a>);

enum Form<'a> {
    Entries(Collection<'a>),
    /// Also the form of the empty set.
    Array(Integers<'a>),
}

impl<'a> Form<'a> {
    fn of(collection: Collection<'a>) -> CollectionResult<Self> {
        if collection.len(MEMBERS) > 0 {
            return Ok(Self::Entries(collection));
        }
        let array =
            collection.at(ARRAY, 0)?.map_or(Ok(Integers::EMPTY), |entry| Integers::new(entry.value))?;
        Ok(Self::Array(array))
    }
}

impl<'a> Set<'a> {
    pub(crate) fn new(collection: Collection<'a>) -> CollectionResult<Self> {
        Form::of(collection).map(Self)
    }

    pub(super) fn contains(&self, member: &[u8]) -> CollectionResult<bool> {
        Ok(match &self.0 {
            Form::Entries(entries) => entries.get(MEMBERS, member)?.is_some(),
            Form::Array(array) => parse_integer(member).is_some_and(|number| array.search(number).is_ok()),
        })
    }

    /// Calls `each` with the members at positions below the length.
    pub(crate) fn visit(&self, positions: Range<usize>, mut each: impl FnMut(&[u8])) -> CollectionResult<()> {
        match &self.0 {
            Form::Entries(entries) => {
                for entry in entries.range(MEMBERS, positions) {
                    each(&entry?.key);
                }
            }
            Form::Array(array) => {
                positions
                    .for_each(|position| each(itoa::Buffer::new().format(array.at(position)).as_bytes()));
            }
        }
        Ok(())
    }

    /// Writes the members at positions below the length.
    pub(super) fn write(&self, positions: Range<usize>, out: &mut Replies<'_>) -> CollectionResult<()> {
        self.visit(positions, |member| out.text(member))
    }

    /// The positions of a page of a scan, and the cursor of the next one.
    pub(super) fn scan(&self, cursor: u64, count: usize) -> Result<(Range<usize>, u64), Damaged> {
        match &self.0 {
            Form::Entries(entries) => entries.scan(MEMBERS, cursor, count),
            Form::Array(array) => Ok((0..array.len(), 0)),
        }
    }
}

impl Members for Set<'_> {
    fn count(&self) -> usize {
        match &self.0 {
            Form::Entries(entries) => entries.len(MEMBERS),
            Form::Array(array) => array.len(),
        }
    }

    fn score(&self, member: &[u8]) -> CollectionResult<Option<f64>> {
        Ok(self.contains(member)?.then_some(1.0))
    }

    fn scored(&self) -> Box<dyn Iterator<Item = CollectionResult<Scored<'_>>> + '_> {
        match &self.0 {
            Form::Entries(entries) => Box::new(entries.all(MEMBERS).map(|entry| Ok((entry?.key, 1.0)))),
            Form::Array(array) => {
                Box::new(array.iter().map(|number| Ok((Cow::Owned(number.to_string().into_bytes()), 1.0))))
            }
        }
    }
}

/// Adds a member. Returns whether it is new.
pub(crate) fn insert(set: &mut Editor<'_>, member: &[u8]) -> CollectionResult<bool> {
    add(set, std::iter::once(member)).map(|added| added > 0)
}

/// Adds members. Returns the number of new ones.
pub(super) fn add<'m>(
    set: &mut Editor<'_>,
    members: impl Iterator<Item = &'m [u8]>,
) -> CollectionResult<usize> {
    let mut members = members.peekable();
    let mut added = 0;
    if let Form::Array(mut array) = Form::of(set.read())? {
        while let Some(number) = members.peek().and_then(|member| parse_integer(member)) {
            if let Err(position) = array.search(number) {
                if array.len() >= INTEGERS_MAX {
                    break;
                }
                array.insert(position, number);
                added += 1;
            }
            members.next();
        }
        if members.peek().is_none() {
            if added > 0 {
                let bytes = array.into_bytes();
                store_array(set, &bytes)?;
            }
            return Ok(added);
        }
        let numbers: Vec<i64> = array.iter().collect();
        set.remove_range(ARRAY, 0..1)?;
        for number in numbers {
            set.put(MEMBERS, itoa::Buffer::new().format(number).as_bytes(), &[])?;
        }
    }
    for member in members {
        // Once the set has changed, the look that protects an unchanged one is not needed.
        if added > 0 || set.read().get(MEMBERS, member)?.is_none() {
            added += usize::from(set.put(MEMBERS, member, &[])?);
        }
    }
    Ok(added)
}

/// Gives an empty set these distinct members.
pub(super) fn fill<'m>(
    set: &mut Editor<'_>,
    members: impl ExactSizeIterator<Item = &'m [u8]> + Clone,
) -> CollectionResult<()> {
    // Integers at the beginning are sorted.
    if members.clone().next().and_then(parse_integer).is_some() {
        return add(set, members).map(drop);
    }
    set.fill(MEMBERS, members.map(|member| (member, &[][..])))
}

/// Removes members. Returns the number of those that were there.
pub(super) fn remove<'m>(
    set: &mut Editor<'_>,
    mut members: impl Iterator<Item = &'m [u8]>,
) -> CollectionResult<usize> {
    let Form::Array(mut array) = Form::of(set.read())? else {
        return members
            .try_fold(0, |removed, member| Ok(removed + usize::from(set.remove(MEMBERS, member)?)));
    };
    let mut removed = 0;
    for number in members.filter_map(parse_integer) {
        if let Ok(position) = array.search(number) {
            array.remove(position..position + 1);
            removed += 1;
        }
    }
    if removed > 0 {
        let bytes = array.into_bytes();
        store_array(set, &bytes)?;
    }
    Ok(removed)
}

/// Removes the members in ascending runs of positions below the length.
pub(super) fn remove_runs(set: &mut Editor<'_>, runs: &[Range<usize>]) -> CollectionResult<()> {
    let mut runs = runs.iter().rev().cloned();
    let Form::Array(mut array) = Form::of(set.read())? else {
        return runs.try_for_each(|run| set.remove_range(MEMBERS, run));
    };
    let before = array.len();
    runs.for_each(|run| array.remove(run));
    if array.len() == before {
        return Ok(());
    }
    let bytes = array.into_bytes();
    store_array(set, &bytes)
}

fn store_array(set: &mut Editor<'_>, bytes: &[u8]) -> CollectionResult<()> {
    match bytes {
        [_width] => set.remove_range(ARRAY, 0..1),
        _ if set.read().len(ARRAY) == 0 => set.insert_at(ARRAY, 0, bytes),
        _ => set.set_at(ARRAY, 0, bytes),
    }
}
