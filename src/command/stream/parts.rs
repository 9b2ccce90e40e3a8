//! Takes a whole stream apart, for writing it in another format.
//!
//! Invariant: the parts are read one by one, so they take little memory. Parts that contradict each other are an error.

use std::borrow::Cow;

use super::entries::{self, Stream, Totals};
use super::fields;
use super::groups::{Group, Pending};
use super::id::Id;
use super::layout::{ENTRIES, length};
use super::record::Reader;
use annulus_value::collection::{Collection, CollectionResult, Damaged, require};

/// An id, and names and values in turn.
pub(crate) type WholeEntry<'a> = (Id, Vec<Cow<'a, [u8]>>);

/// A stream in its stored bytes.
pub(crate) struct Parts<'a>(Stream<'a>);

impl<'a> Parts<'a> {
    pub(crate) fn of(value: &'a [u8]) -> CollectionResult<Self> {
        Stream::open(Collection::new(value.into())?).map(Self)
    }

    pub(crate) const fn collection(&self) -> Collection<'a> {
        self.0.collection
    }

    /// The number of entries, the id of the first one or 0-0, and the totals.
    pub(crate) fn extent(&self) -> CollectionResult<(usize, Id, Totals)> {
        Ok((length(self.0.collection), entries::id_at(self.0.collection, 0)?, self.0.totals()?))
    }

    /// The entries that take at least so many bytes, without the names that they share.
    pub(crate) fn entries(&self, bytes_min: usize) -> impl Iterator<Item = CollectionResult<WholeEntry<'_>>> {
        let all = self.0.collection.all(ENTRIES);
        let mut previous = Id::MIN;
        all.filter(move |entry| !matches!(entry, Ok(entry) if entry.value.len() < bytes_min)).map(
            move |entry| {
                let entry = entry?;
                let id = Id::read(&mut Reader(&entry.key))?;
                require(std::mem::replace(&mut previous, id) < id)?;
                // Only a value with edits has entries that must be copied.
                let Cow::Borrowed(stored) = entry.value else { return Err(Damaged.into()) };
                Ok((id, fields::decode(&self.0.field_names, stored)?))
            },
        )
    }

    /// The number of the pending entries of a group or of one of its consumers, and these entries.
    pub(crate) fn pending(
        &self,
        group: Group,
        owner: Option<u64>,
    ) -> CollectionResult<(usize, impl Iterator<Item = CollectionResult<(Id, Pending)>>)> {
        let positions = group.pending_positions(self.0.collection, owner, &Id::ALL)?;
        let checked = move |found: CollectionResult<(Id, Pending)>| {
            let (id, pending) = found?;
            require(owner.is_none_or(|owner| owner == pending.owner))?;
            Ok((id, pending))
        };
        Ok((positions.len(), group.pending_at(self.0.collection, owner, positions).map(checked)))
    }
}
