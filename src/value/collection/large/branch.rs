//! A branch: for each of its children the number of entries below it, its place, and a lead that divides it from the
//! child before.
//!
//! Invariant: no entry of a child has a lower lead than the child, and no entry of the child before has a higher one.
//! The lead of the first child has no meaning. A branch is read and changed as one range, so that hardly any
//! edit begins or ends in it.
//!
//! ```text
//! children 4 | entries 4 × 63 | place 4 × 63 | lead 8 × 63, unless the sequence is ordered by position
//! ```

use std::borrow::Cow;

use super::heap;
use crate::collection::bytes::{prefetch, require, set_u32, u32_at, u64_at};
use crate::collection::{CollectionResult, Damaged, Order};
use annulus_core::patch::{Draft, View};

pub(super) const CHILDREN_MAX: usize = 63;
const COUNTS_BYTES: usize = 4 + 4 * CHILDREN_MAX;
const PLACES_BYTES: usize = 4 * CHILDREN_MAX;
const LEADS: usize = COUNTS_BYTES + PLACES_BYTES;

pub(super) const fn branch_bytes(order: Order) -> usize {
    COUNTS_BYTES + PLACES_BYTES + if matches!(order, Order::Position) { 0 } else { 8 * CHILDREN_MAX }
}

#[derive(Clone, Copy)]
pub(super) struct Child {
    pub(super) entries: usize,
    pub(super) place: usize,
    pub(super) lead: u64,
}

/// A branch for reading.
pub(super) struct Branch<'a> {
    bytes: Cow<'a, [u8]>,
    /// Number of children.
    pub(super) len: usize,
}

impl<'a> Branch<'a> {
    #[inline(always)]
    pub(super) fn read(view: View<'a>, order: Order, place: usize) -> Result<Self, Damaged> {
        let bytes = view.get(place..place + branch_bytes(order)).ok_or(Damaged)?;
        let len = u32_at(&bytes, 0)?;
        require((1..=CHILDREN_MAX).contains(&len))?;
        Ok(Self { bytes, len })
    }

    /// Prepares a search of a branch that is probably not in the processor's cache.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch(&self.bytes);
    }

    /// The number of entries below each child.
    #[inline]
    pub(super) fn counts(&self) -> impl DoubleEndedIterator<Item = usize> + ExactSizeIterator {
        self.bytes[4..4 + 4 * self.len].as_chunks().0.iter().map(|count| u32::from_le_bytes(*count) as usize)
    }

    #[inline]
    pub(super) fn place(&self, index: usize) -> Result<usize, Damaged> {
        require(index < self.len)?;
        u32_at(&self.bytes, COUNTS_BYTES + 4 * index)
    }

    /// The leads of the children behind the first one.
    #[inline]
    pub(super) fn leads(&self) -> &[[u8; 8]] {
        self.bytes.get(LEADS + 8..LEADS + 8 * self.len).unwrap_or_default().as_chunks().0
    }

    #[inline]
    pub(super) fn child(&self, index: usize) -> Result<Child, Damaged> {
        let place = self.place(index)?;
        let lead = u64_at(&self.bytes, LEADS + 8 * index).unwrap_or(0);
        Ok(Child { entries: u32_at(&self.bytes, 4 + 4 * index)?, place, lead })
    }

    /// The children, which must have so many entries together, and at least one each. A walk that asks for them in this
    /// way ends soon even if wrong bytes make many branches share a child.
    pub(super) fn children(&self, entries: usize) -> Result<Vec<Child>, Damaged> {
        require(self.counts().all(|count| count > 0) && self.counts().sum::<usize>() == entries)?;
        (0..self.len).map(|index| self.child(index)).collect()
    }
}

/// Adds to the number of entries below a child.
#[inline]
pub(super) fn add_entries(
    draft: &mut Draft<'_>,
    order: Order,
    place: usize,
    index: usize,
    added: isize,
) -> Result<(), Damaged> {
    let counts = draft.get_mut(place..place + branch_bytes(order)).ok_or(Damaged)?;
    let entries = u32_at(counts, 4 + 4 * index)?.checked_add_signed(added).ok_or(Damaged)?;
    set_u32(counts, 4 + 4 * index, entries);
    Ok(())
}

/// Makes a branch with these children, and returns its place.
pub(super) fn create(draft: &mut Draft<'_>, order: Order, children: &[Child]) -> CollectionResult<usize> {
    let place = heap::allocate(draft, branch_bytes(order))?;
    set_u32(draft.get_mut(place..place + branch_bytes(order)).ok_or(Damaged)?, 0, 0);
    splice(draft, order, place, 0..0, children)?;
    Ok(place)
}

/// Replaces the children with these indexes by others.
pub(super) fn splice(
    draft: &mut Draft<'_>,
    order: Order,
    place: usize,
    indexes: std::ops::Range<usize>,
    children: &[Child],
) -> Result<(), Damaged> {
    let bytes = draft.get_mut(place..place + branch_bytes(order)).ok_or(Damaged)?;
    let len = u32_at(bytes, 0)?;
    require(indexes.start <= indexes.end && indexes.end <= len && len <= CHILDREN_MAX)?;
    let new_len = len - indexes.len() + children.len();
    require((1..=CHILDREN_MAX).contains(&new_len))?;
    set_u32(bytes, 0, new_len);
    let (counts, rest) = bytes[4..].split_at_mut(COUNTS_BYTES - 4);
    let (places, leads) = rest.split_at_mut(PLACES_BYTES);
    let counts = counts.as_chunks_mut().0;
    let places = places.as_chunks_mut().0;
    let leads = leads.as_chunks_mut().0;
    if new_len != len {
        counts.copy_within(indexes.end..len, indexes.start + children.len());
        places.copy_within(indexes.end..len, indexes.start + children.len());
        if !leads.is_empty() {
            leads.copy_within(indexes.end..len, indexes.start + children.len());
        }
    }
    for (child, index) in children.iter().zip(indexes.start..) {
        counts[index] = (child.entries as u32).to_le_bytes();
        places[index] = (child.place as u32).to_le_bytes();
        if let Some(lead) = leads.get_mut(index) {
            *lead = child.lead.to_le_bytes();
        }
    }
    Ok(())
}
