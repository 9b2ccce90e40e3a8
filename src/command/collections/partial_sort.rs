//! Sorts only as much as is needed to know the items at some positions, for COUNT and LIMIT.
//!
//! Invariant: items that compare as equal end up in the order that Valkey gives them, which takes the same pivots and
//! the same swaps. Items that are made to defeat the pivots are sorted in another way, so the work is O(n log n).
//!
//! Source: Bentley and McIlroy, "Engineering a Sort Function" (1993), program 7.

use std::cmp::Ordering;
use std::ops::Range;

/// Fewer items are not partitioned. Exactly so many get the middle one as their pivot.
const PARTITIONED_MIN: usize = 7;

/// From so many items on, the pivot is chosen among nine.
const NINE_SAMPLES_MIN: usize = 41;

/// Cost of a comparison, with the moves that it causes, in steps.
const STEPS_PER_COMPARISON: usize = 8;

/// Cost of sorting so many items, in steps.
pub(crate) const fn steps_of_sorting(items: usize) -> usize {
    items * (items + 1).ilog2() as usize * STEPS_PER_COMPARISON
}

/// Puts the items that a full sort would give the `wanted` positions there.
pub(crate) fn sort_part<T>(items: &mut [T], wanted: Range<usize>, compare: &impl Fn(&T, &T) -> Ordering) {
    let levels_max = 4 * (items.len() + 1).ilog2();
    sort_from(items, 0, &wanted, levels_max, compare);
}

/// The same for the part of all items that begins at the position `first`.
fn sort_from<T>(
    items: &mut [T],
    first: usize,
    wanted: &Range<usize>,
    levels_left: u32,
    compare: &impl Fn(&T, &T) -> Ordering,
) {
    if wanted.end <= first || first + items.len() <= wanted.start {
        return;
    }
    if items.len() < PARTITIONED_MIN || levels_left == 0 {
        return items.sort_by(compare);
    }
    let equal = partition(items, compare);
    sort_from(&mut items[..equal.start], first, wanted, levels_left - 1, compare);
    sort_from(&mut items[equal.end..], first + equal.end, wanted, levels_left - 1, compare);
}

fn pivot<T>(items: &[T], compare: &impl Fn(&T, &T) -> Ordering) -> usize {
    let order = |one: usize, other: usize| compare(&items[one], &items[other]);
    let median = |left, middle, right| match (order(left, middle).is_lt(), order(middle, right)) {
        (true, Ordering::Less) | (false, Ordering::Greater) => middle,
        (rises, _) if rises == order(left, right).is_lt() => right,
        _ => left,
    };
    let middle = items.len() / 2;
    let last = items.len() - 1;
    let eighth = items.len() / 8;
    let around = |center: usize| median(center - eighth, center, center + eighth);
    match items.len() {
        PARTITIONED_MIN => middle,
        ..NINE_SAMPLES_MIN => median(0, middle, last),
        _ => median(around(eighth), around(middle), around(last - eighth)),
    }
}

/// Puts the lower items before those that equal a pivot, and the higher ones behind. Returns where the equal ones are.
fn partition<T>(items: &mut [T], compare: &impl Fn(&T, &T) -> Ordering) -> Range<usize> {
    items.swap(0, pivot(items, compare));
    // Equal items gather at both ends, outside of `unequal`. Those in `unseen` were not compared yet.
    let mut unequal = 1..items.len();
    let mut unseen = 1..items.len();
    loop {
        while !unseen.is_empty()
            && let order @ (Ordering::Less | Ordering::Equal) = compare(&items[unseen.start], &items[0])
        {
            if order.is_eq() {
                items.swap(unequal.start, unseen.start);
                unequal.start += 1;
            }
            unseen.start += 1;
        }
        while !unseen.is_empty()
            && let order @ (Ordering::Greater | Ordering::Equal) = compare(&items[unseen.end - 1], &items[0])
        {
            unseen.end -= 1;
            if order.is_eq() {
                unequal.end -= 1;
                items.swap(unseen.end, unequal.end);
            }
        }
        if unseen.is_empty() {
            break;
        }
        items.swap(unseen.start, unseen.end - 1);
        unseen = unseen.start + 1..unseen.end - 1;
    }
    let lower = unseen.start - unequal.start;
    let higher = unequal.end - unseen.start;
    let (left, right) = items.split_at_mut(unseen.start);
    swap_ends(left, lower.min(unequal.start));
    swap_ends(right, higher.min(right.len() - higher));
    lower..items.len() - higher
}

/// Exchanges the first items with as many last ones.
fn swap_ends<T>(items: &mut [T], count: usize) {
    let (front, back) = items.split_at_mut(items.len() - count);
    front[..count].swap_with_slice(back);
}
