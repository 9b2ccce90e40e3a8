//! The expiry times of the fields of a hash, in its sequence 1, which is ordered by key. These bytes are stored.
//!
//! | each field with an expiry time has | key | value |
//! |---|---|---|
//! | an entry *by time* | the time, and the field | none |
//! | an entry *by field* | four bytes of the field's XXH3 with the highest bit set, and the field | the time |
//!
//! A time is eight bytes of milliseconds since 1970, and is below 2^63. All numbers are big-endian, so the entries by
//! time come first, from the soonest on. The four bytes give fields with a common prefix different leads.
//!
//! Invariant: the two entries of a field exist together, and only while the field does.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use super::{FIELDS, ORDERS, TIMES};
use crate::collection::{Collection, CollectionResult, Damaged, Editor, Entry, has_second_sequence, require};
use annulus_core::types::{ValueType, WallTime};

/// The latest expiry time.
pub const LATEST: WallTime = WallTime(i64::MAX as u64);

/// Keys up to this length take no allocation.
const SHORT_KEY_BYTES_MAX: usize = 80;

fn with_key<R>(prefix: &[u8], field: &[u8], use_key: impl FnOnce(&[u8]) -> R) -> R {
    let mut short = [0; SHORT_KEY_BYTES_MAX];
    let Some(key) = short.get_mut(..prefix.len() + field.len()) else {
        return use_key(&[prefix, field].concat());
    };
    key[..prefix.len()].copy_from_slice(prefix);
    key[prefix.len()..].copy_from_slice(field);
    use_key(key)
}

fn by_time<R>(at: WallTime, field: &[u8], use_key: impl FnOnce(&[u8]) -> R) -> R {
    with_key(&at.0.to_be_bytes(), field, use_key)
}

fn by_field<R>(field: &[u8], use_key: impl FnOnce(&[u8]) -> R) -> R {
    with_key(&(xxh3_64(field) as u32 | 1 << 31).to_be_bytes(), field, use_key)
}

/// The time at the beginning of these bytes, and what follows it.
fn split(bytes: &[u8]) -> Result<(WallTime, &[u8]), Damaged> {
    let (time, rest) = bytes.split_first_chunk().ok_or(Damaged)?;
    let at = WallTime(u64::from_be_bytes(*time));
    require(at <= LATEST).map(|()| (at, rest))
}

/// Whether a stored value is a hash with a field that has an expiry time. A lock may follow its bytes.
#[inline]
pub const fn are_in(value_type: ValueType, value: &[u8]) -> bool {
    matches!(value_type, ValueType::Hash) && has_second_sequence(value)
}

/// Whether any field has an expiry time.
#[inline]
pub fn has_any(hash: Collection<'_>) -> bool {
    hash.len(TIMES) > 0
}

/// Number of fields that have an expiry time.
#[inline]
pub fn count(hash: Collection<'_>) -> usize {
    hash.len(TIMES) / 2
}

/// The expiry time of a field, if it has one.
pub fn of(hash: Collection<'_>, field: &[u8]) -> CollectionResult<Option<WallTime>> {
    if !has_any(hash) {
        return Ok(None);
    }
    by_field(field, |key| hash.get(TIMES, key))?.map(|value| Ok(split(&value)?.0)).transpose()
}

/// Replaces the expiry time of a field, which is `before`. If it has none and gets none, nothing counts as changed.
pub fn replace(
    hash: &mut Editor<'_>,
    field: &[u8],
    before: Option<WallTime>,
    after: Option<WallTime>,
) -> CollectionResult<()> {
    if let Some(before) = before {
        require(by_time(before, field, |key| hash.remove(TIMES, key))?)?;
    }
    if let Some(after) = after {
        by_time(after, field, |key| hash.put(TIMES, key, &[]))?;
        by_field(field, |key| hash.put(TIMES, key, &after.0.to_be_bytes()))?;
    } else if before.is_some() {
        require(by_field(field, |key| hash.remove(TIMES, key))?)?;
    }
    Ok(())
}

/// The expiry time at this position among all, from the soonest on.
fn at(hash: Collection<'_>, position: usize) -> CollectionResult<Option<WallTime>> {
    if position >= count(hash) {
        return Ok(None);
    }
    Ok(Some(split(&hash.at(TIMES, position)?.ok_or(Damaged)?.key)?.0))
}

/// Number of fields that have expired by `now`.
pub fn count_expired(hash: Collection<'_>, now: WallTime) -> CollectionResult<usize> {
    if at(hash, 0)?.is_none_or(|soonest| soonest > now) {
        return Ok(0);
    }
    let count = hash.rank(TIMES, &(now.min(LATEST).0 + 1).to_be_bytes())?;
    require(count <= hash.len(FIELDS))?;
    Ok(count)
}

/// Passes the first `count` fields that expire to `visit`, each with its time.
pub fn visit_soonest(
    hash: Collection<'_>,
    count: usize,
    visit: impl FnMut(&[u8], WallTime) -> CollectionResult<()>,
) -> CollectionResult<()> {
    visit_range(hash, 0..count, visit)
}

/// The same for the fields at these positions among those that expire, from the soonest on.
pub fn visit_range(
    hash: Collection<'_>,
    positions: Range<usize>,
    mut visit: impl FnMut(&[u8], WallTime) -> CollectionResult<()>,
) -> CollectionResult<()> {
    hash.range(TIMES, positions.start..positions.end.min(count(hash))).try_for_each(|entry| {
        let entry = entry?;
        let (at, field) = split(&entry.key)?;
        visit(field, at)
    })
}

/// What the bytes of a hash say about its expiry times at one moment.
#[derive(Clone, Copy, Default, Debug)]
pub struct Outlook {
    /// Number of fields that have expired.
    pub expired: usize,
    /// Whether these are all.
    pub is_gone: bool,
    /// When the next of the others expires.
    pub next: Option<WallTime>,
}

impl Outlook {
    /// In wrong bytes, and in other types, nothing expires.
    pub fn of(value_type: ValueType, value: &[u8], now: WallTime) -> Self {
        let read = || -> CollectionResult<Self> {
            let hash = Collection::new(value.into())?;
            let expired = count_expired(hash, now)?;
            Ok(Self { expired, is_gone: expired == hash.len(FIELDS), next: at(hash, expired)? })
        };
        if are_in(value_type, value) { read().unwrap_or_default() } else { Self::default() }
    }
}

/// The soonest expiry time in the bytes of a hash, unless they are wrong.
pub fn soonest(value: &[u8]) -> Option<WallTime> {
    at(Collection::new(value.into()).ok()?, 0).ok()?
}

/// Checks all bytes of a hash, and the invariant of this file.
pub fn check(hash: Collection<'_>) -> CollectionResult<()> {
    hash.check(ORDERS)?;
    require(hash.len(TIMES).is_multiple_of(2))?;
    let has_value_of =
        |entry: CollectionResult<Entry<'_>>, bytes| entry.is_ok_and(|entry| entry.value.len() == bytes);
    let mut entries = hash.all(TIMES);
    let count = hash.len(TIMES) / 2;
    require(entries.by_ref().take(count).all(|entry| has_value_of(entry, 0)))?;
    require(entries.all(|entry| has_value_of(entry, size_of::<u64>())))?;
    // Entries by time that all differ then have as many different entries by field, so there are no others.
    visit_soonest(hash, count, |field, at| {
        Ok(require(of(hash, field)? == Some(at) && hash.get(FIELDS, field)?.is_some())?)
    })
}
