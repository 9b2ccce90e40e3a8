//! The first bytes of a collection: its form, and the order and the length of each sequence.
//!
//! Invariant: a head that was read counts no more entries than the value can hold, so a length is safe to allocate for.
//!
//! ```text
//! packed: 1 | orders 1 | entries 2, entries 2
//! large:  2 | orders 1 | height 1, height 1 | entries 4, entries 4 | root 4, root 4
//! ```

use super::bytes::{require, set_u16, set_u32, u16_at, u32_at};
use super::{Damaged, Order, SEQUENCES, Sequence};
use annulus_core::patch::View;

const PACKED: u8 = 1;
const LARGE: u8 = 2;
pub(super) const PACKED_HEAD_BYTES: usize = 6;
pub(super) const LARGE_HEAD_BYTES: usize = 20;

/// The most levels of branches above the leaves. Each further level takes over ten times as many insertions.
pub(super) const HEIGHT_MAX: usize = 12;

/// Whether sequence 1 of the collection in these bytes has entries. It is quicker than reading the head.
#[inline]
#[must_use]
pub const fn has_second_sequence(bytes: &[u8]) -> bool {
    !matches!(bytes, [PACKED, _, _, _, 0, 0, ..] | [LARGE, _, _, _, _, _, _, _, 0, 0, 0, 0, ..] | [])
}

/// What the head says about one sequence.
#[derive(Clone, Copy, Debug)]
pub(super) struct Root {
    /// It has no meaning while there are no entries.
    pub(super) order: Order,
    /// In the large form, the number of levels of branches.
    pub(super) height: u8,
    pub(super) entries: u32,
    /// In the large form, the place of the top node, if there are entries.
    pub(super) place: u32,
}

impl Default for Root {
    fn default() -> Self {
        Self { order: Order::Key, height: 0, entries: 0, place: 0 }
    }
}

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Head {
    pub(super) is_large: bool,
    pub(super) roots: [Root; SEQUENCES],
}

impl Head {
    #[inline]
    pub(super) fn read(view: View<'_>) -> Result<Self, Damaged> {
        match view.chunk(0) {
            Some(bytes) => Self::decode(bytes, view.len()),
            None => Self::read_in_pieces(view),
        }
    }

    /// Reads the head of a value that is shorter than a large head, or has an edit that ends in one.
    fn read_in_pieces(view: View<'_>) -> Result<Self, Damaged> {
        let mut bytes = [0; LARGE_HEAD_BYTES];
        let length = view.len().min(LARGE_HEAD_BYTES);
        bytes[..length].copy_from_slice(&view.get(0..length).ok_or(Damaged)?);
        require(bytes[0] != LARGE || length == LARGE_HEAD_BYTES)?;
        if length == 0 { Ok(Self::default()) } else { Self::decode(&bytes, view.len()) }
    }

    #[inline(always)]
    fn decode(bytes: &[u8; LARGE_HEAD_BYTES], value_bytes: usize) -> Result<Self, Damaged> {
        let [form @ (PACKED | LARGE), orders, ..] = *bytes else { return Err(Damaged) };
        let root = |number: usize| {
            let order = match orders >> (4 * number) & 0xf {
                0 => Order::Key,
                1 => Order::Any,
                2 => Order::Position,
                _ => return Err(Damaged),
            };
            if form == PACKED {
                return Ok(Root {
                    order,
                    height: 0,
                    entries: u16_at(bytes, 2 + 2 * number)? as u32,
                    place: 0,
                });
            }
            let entries = u32_at(bytes, 4 + 4 * number)?;
            let place = u32_at(bytes, 12 + 4 * number)?;
            require(usize::from(bytes[2 + number]) <= HEIGHT_MAX)?;
            Ok(Root { order, height: bytes[2 + number], entries: entries as u32, place: place as u32 })
        };
        let head = Self { is_large: form == LARGE, roots: [root(0)?, root(1)?] };
        require(PACKED_HEAD_BYTES + 2 * head.entries() <= value_bytes)?;
        Ok(head)
    }

    /// Writes it to the start of `bytes`, which have room for the head of its form.
    #[inline]
    pub(super) fn write(&self, bytes: &mut [u8]) {
        bytes[0] = if self.is_large { LARGE } else { PACKED };
        bytes[1] = 0;
        for (number, root) in self.roots.iter().enumerate() {
            let order = match root.order {
                Order::Key => 0,
                Order::Any => 1,
                Order::Position => 2,
            };
            bytes[1] |= order << (4 * number);
            if self.is_large {
                bytes[2 + number] = root.height;
                set_u32(bytes, 4 + 4 * number, root.entries as usize);
                set_u32(bytes, 12 + 4 * number, root.place as usize);
            } else {
                set_u16(bytes, 2 + 2 * number, root.entries as usize);
            }
        }
    }

    /// Number of entries in all sequences.
    #[inline]
    pub(super) fn entries(&self) -> usize {
        self.roots.iter().map(|root| root.entries as usize).sum()
    }

    /// The root of a sequence, which must have the expected order unless it is empty.
    #[inline]
    pub(super) fn root(&self, sequence: Sequence) -> Result<Root, Damaged> {
        let root = self.roots[usize::from(sequence.number)];
        require(root.order == sequence.order || root.entries == 0)?;
        Ok(Root { order: sequence.order, ..root })
    }

    /// The sequences with the orders that are stored.
    pub(super) fn sequences(&self) -> [Sequence; SEQUENCES] {
        std::array::from_fn(|number| Sequence { number: number as u8, order: self.roots[number].order })
    }
}
