//! Where a list keeps its elements.
//!
//! A list is a collection whose sequence 0 is ordered by position. The value of an entry is the stored form of an
//! element (`element.rs`), and the left end is position 0. Sequence 1 is empty.
//!
//! Invariant: a list has at least one element, so a collection without entries stands for an absent key.

use std::ops::Range;

use super::element;
use annulus_value::collection::{Collection, CollectionResult, Editor, Order, SEQUENCES, Sequence};

/// The order of each sequence of a list.
pub(crate) const ORDERS: [Order; SEQUENCES] = [Order::Position; SEQUENCES];

/// The elements in their stored forms.
pub(super) const STORED: Sequence = Sequence { number: 0, order: ORDERS[0] };

/// The name of its form for OBJECT ENCODING.
pub(crate) fn encoding(collection: Collection<'_>) -> &'static str {
    if collection.is_packed() { "listpack" } else { "quicklist" }
}

/// Inserts an element before the one at `position`, or at the end.
pub(crate) fn insert(list: &mut Editor<'_>, position: usize, element: &[u8]) -> CollectionResult<()> {
    list.insert_at(STORED, position, &element::encode(element, &mut element::Room::default()))
}

/// Gives an empty list these elements.
pub(crate) fn fill<'e>(
    list: &mut Editor<'_>,
    elements: impl ExactSizeIterator<Item = &'e [u8]> + Clone,
) -> CollectionResult<()> {
    if elements.clone().all(element::is_stored_as_it_is) {
        return list.fill(STORED, elements.map(|element| (&[][..], element)));
    }
    elements.enumerate().try_for_each(|(position, element)| insert(list, position, element))
}

/// Number of elements.
pub(crate) fn length(collection: Collection<'_>) -> usize {
    collection.len(STORED)
}

/// Calls `each` with the elements at these positions.
pub(crate) fn visit(
    list: Collection<'_>,
    positions: Range<usize>,
    mut each: impl FnMut(&[u8]),
) -> CollectionResult<()> {
    for entry in list.range(STORED, positions) {
        each(element::decode(&entry?.value, &mut itoa::Buffer::new())?);
    }
    Ok(())
}
