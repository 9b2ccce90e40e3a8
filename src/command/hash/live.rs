//! A hash without its fields that have expired but are still stored.
//!
//! Invariant: no command sees a field at or after its expiry time. A read skips such fields. A change first removes
//! those that it names and a bounded number of others, or the key if all have expired. So a field leaves only by a
//! change, and equal versions keep equal bytes.

use std::borrow::Cow;
use std::ops::Range;

use crate::collections::Keys;
use crate::error::CommandError;
use crate::events::Events;
use annulus_core::notification::KeyEvent;
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::collection::{Collection, CollectionResult, Editor, require};
use annulus_value::hash::{FIELDS, REMOVED_AT_ONCE_MAX, times};

/// The value of a field, unless it has expired.
#[inline]
pub(crate) fn value<'a>(
    hash: Collection<'a>,
    field: &[u8],
    now: WallTime,
) -> CollectionResult<Option<Cow<'a, [u8]>>> {
    if has_expired(hash, field, now)? { Ok(None) } else { hash.get(FIELDS, field) }
}

#[inline]
pub(super) fn has_expired(hash: Collection<'_>, field: &[u8], now: WallTime) -> CollectionResult<bool> {
    Ok(times::has_any(hash) && times::of(hash, field)?.is_some_and(|at| at <= now))
}

/// Number of fields that have expired.
#[inline]
pub(super) fn count_expired(hash: Collection<'_>, now: WallTime) -> CollectionResult<usize> {
    if times::has_any(hash) { times::count_expired(hash, now) } else { Ok(0) }
}

/// Number of fields that have not expired.
#[inline]
pub(super) fn length(hash: Collection<'_>, now: WallTime) -> CollectionResult<usize> {
    Ok(hash.len(FIELDS) - count_expired(hash, now)?)
}

/// The positions of the fields that have not expired.
pub(super) struct Positions {
    pub(super) count: usize,
    known: Known,
}

/// Each field that is listed here costs a search, so the shorter list is made. Only fields with an expiry time can be
/// listed without reading all.
enum Known {
    /// For each expired field in its order, the number of live ones before it.
    Gaps(Vec<usize>),
    /// The position of each live field.
    Live(Vec<usize>),
}

impl Positions {
    #[inline]
    pub(super) fn of(hash: Collection<'_>, now: WallTime) -> CollectionResult<Self> {
        let all = hash.len(FIELDS);
        let expired = count_expired(hash, now)?;
        let known = if expired == 0 {
            Known::Gaps(Vec::new())
        } else if Self::searches(hash, expired) < expired {
            Known::Live(positions(hash, expired..all)?)
        } else {
            let mut gaps = positions(hash, 0..expired)?;
            gaps.iter_mut().enumerate().for_each(|(earlier, position)| *position -= earlier);
            Known::Gaps(gaps)
        };
        Ok(Self { count: all - expired, known })
    }

    /// How many fields it must search for, if so many have `expired`.
    #[inline]
    pub(super) fn searches(hash: Collection<'_>, expired: usize) -> usize {
        let all = hash.len(FIELDS);
        if times::count(hash) == all { expired.min(all - expired) } else { expired }
    }

    /// The positions of all fields, also of those that have expired.
    pub(super) fn all(hash: Collection<'_>) -> Self {
        Self { count: hash.len(FIELDS), known: Known::Gaps(Vec::new()) }
    }

    /// Turns positions among the live fields into runs of positions among all.
    pub(super) fn runs(&self, mut wanted: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        std::iter::from_fn(move || match &self.known {
            Known::Live(positions) => positions.get(wanted.next()?).map(|position| *position..position + 1),
            Known::Gaps(gaps) => {
                let start = Some(wanted.start).filter(|start| *start < wanted.end)?;
                let skipped = gaps.partition_point(|gap| *gap <= start);
                wanted.start = gaps.get(skipped).map_or(wanted.end, |gap| wanted.end.min(*gap));
                Some(start + skipped..wanted.start + skipped)
            }
        })
    }
}

/// The ascending positions of the fields that have these places in the order of expiry.
fn positions(hash: Collection<'_>, places: Range<usize>) -> CollectionResult<Vec<usize>> {
    let mut positions = Vec::new();
    let count = places.len();
    times::visit_range(hash, places, |field, _| {
        positions.push(hash.rank(FIELDS, field)?);
        Ok(())
    })?;
    positions.sort_unstable();
    let are_there = positions.len() == count && positions.last().is_none_or(|last| *last < hash.len(FIELDS));
    require(are_there && positions.is_sorted_by(|one, next| one < next))?;
    Ok(positions)
}

/// The fields that a command names: every `step`th argument from `first` on.
#[derive(Clone, Copy)]
pub(super) struct Named {
    pub(super) first: usize,
    pub(super) step: usize,
}

impl Named {
    pub(super) fn among<'a>(self, arguments: &Arguments<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        arguments.iter_from(self.first, self.step)
    }
}

/// Changes the hash of a command's key. `change` is called once, and none of the `named` fields has expired then.
#[inline]
pub(super) fn edit<R>(
    keys: &mut Keys<'_>,
    arguments: &Arguments<'_>,
    named: Named,
    now: WallTime,
    mut change: impl FnMut(&mut Editor<'_>) -> Result<R, CommandError>,
) -> Result<R, CommandError> {
    let events = keys.events();
    loop {
        let changed = keys.edit(&arguments[1], ValueType::Hash, |hash| {
            if times::has_any(hash.read()) && !remove_expired(hash, arguments, named, now, events)? {
                return Ok(None);
            }
            change(hash).map(Some)
        })?;
        match changed {
            Some(result) => return Ok(result),
            // The next field begins a new key, without the expiry time of this one.
            None => keys.remove(&arguments[1])?,
        }
        events.add_all(&arguments[1], []);
    }
}

/// Removes expired fields. If all have expired, it removes none and returns `false`.
#[inline(never)]
fn remove_expired(
    hash: &mut Editor<'_>,
    arguments: &Arguments<'_>,
    named: Named,
    now: WallTime,
    events: &Events,
) -> CollectionResult<bool> {
    let count = times::count_expired(hash.read(), now)?;
    if count > 0 {
        events.add(&arguments[1], KeyEvent::Hexpired);
    }
    let before = hash.read().len(FIELDS);
    if count == 0 || count == before {
        events.count_expired(count);
        return Ok(count == 0);
    }
    let mut soonest = Vec::new();
    times::visit_soonest(hash.read(), count.min(REMOVED_AT_ONCE_MAX), |field, at| {
        soonest.push((field.to_vec(), at));
        Ok(())
    })?;
    for (field, at) in soonest {
        times::replace(hash, &field, Some(at), None)?;
        require(hash.remove(FIELDS, &field)?)?;
    }
    for field in named.among(arguments).filter(|_| count > REMOVED_AT_ONCE_MAX) {
        if has_expired(hash.read(), field, now)? {
            remove(hash, field)?;
        }
    }
    events.count_expired(before - hash.read().len(FIELDS));
    Ok(true)
}

/// Gives a field a value and no expiry time; returns whether the field is new.
#[inline]
pub(super) fn put(hash: &mut Editor<'_>, field: &[u8], value: &[u8]) -> CollectionResult<bool> {
    if times::has_any(hash.read()) {
        persist(hash, field)?;
    }
    hash.put(FIELDS, field, value)
}

/// Removes a field with its expiry time; returns whether it was there.
#[inline]
pub(super) fn remove(hash: &mut Editor<'_>, field: &[u8]) -> CollectionResult<bool> {
    if times::has_any(hash.read()) {
        persist(hash, field)?;
    }
    hash.remove(FIELDS, field)
}

/// Removes the expiry time of a field; returns whether it had one.
#[inline(never)]
pub(super) fn persist(hash: &mut Editor<'_>, field: &[u8]) -> CollectionResult<bool> {
    let before = times::of(hash.read(), field)?;
    times::replace(hash, field, before, None).map(|()| before.is_some())
}
