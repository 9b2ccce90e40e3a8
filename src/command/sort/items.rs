//! The elements of a SORT with their weights, and their order.
//!
//! Invariant: all strings lie in two buffers, so no element takes an allocation. The copied weights are bounded.

use std::cmp::Ordering;
use std::ops::Range;

use super::options::Options;
use super::pattern::Lookup;
use crate::collections::partial_sort::{sort_part, steps_of_sorting};
use crate::error::CommandError;
use crate::sorted_set::parse_score;
use annulus_value::collection::{CollectionResult, Meter};

/// Room is made for at most so many elements at once, because the meter may end the copying early.
const RESERVED_MAX: usize = 16 << 10;

/// Where a string lies among [`Texts`]. Values and replies are bounded far below 4 GiB.
#[derive(Clone, Copy)]
pub(super) struct Place {
    start: u32,
    end: u32,
}

/// Strings, one behind the other.
#[derive(Default)]
pub(super) struct Texts(Vec<u8>);

impl Texts {
    pub(super) fn push(&mut self, text: &[u8]) -> Place {
        let start = self.0.len() as u32;
        self.0.extend_from_slice(text);
        Place { start, end: self.0.len() as u32 }
    }

    pub(super) fn get(&self, Place { start, end }: Place) -> &[u8] {
        &self.0[start as usize..end as usize]
    }

    /// Refuses strings that, with so many other bytes, take more than a reply may.
    pub(super) const fn check_length(
        &self,
        other_bytes: usize,
        bytes_max: usize,
    ) -> Result<(), CommandError> {
        if self.0.len() + other_bytes > bytes_max {
            Err(CommandError::AnswerTooLarge(bytes_max))
        } else {
            Ok(())
        }
    }
}

#[derive(Clone, Copy)]
enum Weight {
    /// The key of BY is absent, which comes before all strings.
    Absent,
    Number(f64),
    /// The element or its beginning.
    Own(Place),
    /// A string that BY has found.
    Found(Place),
}

struct Item {
    element: Place,
    weight: Weight,
}

pub(super) struct Items {
    all: Vec<Item>,
    elements: Texts,
    weights: Texts,
}

/// What Valkey reads of a number, and compares of a string unless the result is stored.
fn before_zero(text: &[u8]) -> &[u8] {
    &text[..text.iter().position(|byte| *byte == 0).unwrap_or(text.len())]
}

impl Items {
    pub(super) fn with_capacity(count: usize) -> Self {
        let count = count.min(RESERVED_MAX);
        Self {
            all: Vec::with_capacity(count),
            elements: Texts(Vec::with_capacity(8 * count)),
            weights: Texts::default(),
        }
    }

    pub(super) fn push(&mut self, element: &[u8]) {
        self.all.push(Item { element: self.elements.push(element), weight: Weight::Absent });
    }

    pub(super) fn reverse(&mut self) {
        self.all.reverse();
    }

    pub(super) fn elements(&self, positions: Range<usize>) -> impl Iterator<Item = &[u8]> {
        self.all[positions].iter().map(|item| self.elements.get(item.element))
    }

    /// Gives each element its weight. Returns `false` if one should be a number and is none.
    pub(super) fn weigh(
        &mut self,
        options: &Options<'_>,
        lookup: &mut Lookup<'_, '_>,
        bytes_max: usize,
    ) -> Result<bool, CommandError> {
        let compared_bytes =
            |text: &[u8]| if options.destination.is_some() { text.len() } else { before_zero(text).len() };
        let mut are_valid = true;
        for Item { element, weight } in &mut self.all {
            let own = self.elements.get(*element);
            let found = options.by.map_or(Ok(Some(own.into())), |pattern| lookup.find(pattern, own))?;
            *weight = match found {
                _ if !options.compares_strings => {
                    let number = found.map_or(Some(0.0), |text| parse_score(before_zero(&text)));
                    are_valid &= number.is_some();
                    // Adding 0 turns -0 into 0.
                    Weight::Number(number.unwrap_or(0.0) + 0.0)
                }
                None => Weight::Absent,
                Some(_) if options.by.is_none() => {
                    Weight::Own(Place { end: element.start + compared_bytes(own) as u32, ..*element })
                }
                Some(text) => Weight::Found(self.weights.push(&text[..compared_bytes(&text)])),
            };
            self.weights.check_length(0, bytes_max)?;
        }
        Ok(are_valid)
    }

    /// Puts the right elements at the `wanted` positions. Those with equal numbers are ordered by their bytes.
    pub(super) fn sort(
        &mut self,
        options: &Options<'_>,
        wanted: Range<usize>,
        meter: &Meter,
    ) -> CollectionResult<()> {
        let Self { all, elements, weights } = self;
        meter.charge(steps_of_sorting(all.len()))?;
        let ascending = |one: &Item, other: &Item| match (one.weight, other.weight) {
            (Weight::Number(left), Weight::Number(right)) => left
                .total_cmp(&right)
                .then_with(|| elements.get(one.element).cmp(elements.get(other.element))),
            (Weight::Own(left), Weight::Own(right)) => elements.get(left).cmp(elements.get(right)),
            (Weight::Found(left), Weight::Found(right)) => weights.get(left).cmp(weights.get(right)),
            (Weight::Absent, Weight::Absent) => Ordering::Equal,
            (Weight::Absent, _) => Ordering::Less,
            _ => Ordering::Greater,
        };
        let compare = |one: &Item, other: &Item| match options.descends {
            true => ascending(other, one),
            false => ascending(one, other),
        };
        // Without BY, Valkey keeps equal strings in their order even if it returns only some.
        if wanted.len() < all.len() && (options.by.is_some() || !options.compares_strings) {
            sort_part(all, wanted, &compare);
        } else {
            all.sort_by(compare);
        }
        Ok(())
    }
}
