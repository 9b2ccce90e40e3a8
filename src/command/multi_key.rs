//! Commands that are atomic across several keys: BITOP, COPY, LCS, MOVE, MSETEX, MSETNX, RENAME, RENAMENX. BITFIELD has
//! one key, and belongs here because its arguments and its reply are lists.
//!
//! Invariant: the effect is one atomic step: no other command sees a part of it. The cells are locked during that step.
//! BITFIELD, BITOP and LCS have their own files in `string`.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;

use crate::cell_size::cell_bytes;
use crate::command::cells::{Cells, Held};
use crate::command::error::CommandError;
use crate::command::keyspace::{self, store_unless_expired};
use crate::command::mutation::{Mutation, NewValue};
use crate::command::reply::Reply;
use crate::command::string::bits::Combination;
use crate::command::string::subsequence::Subsequence;
use crate::message::{Condition, ExpiryChange};
use crate::protocol::resp::request::Arguments;
use crate::space::Space;
use crate::types::WallTime;

/// The commands that are atomic across keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MultiKey {
    /// BITOP: stores the bitwise combination of the other keys' values at the first key, negated if requested.
    Combine { combination: Combination, negated: bool },
    /// COPY: stores the value of the first key at the second name in the database `into`, unless that key exists and
    /// may not be replaced.
    Copy { replace: bool, into: Space },
    /// RENAME and RENAMENX: the same within a database, and removes the first key.
    Move { replace: bool },
    /// MSETNX: stores all values if none of the keys exists.
    PutIfNone,
    /// MSETEX.
    PutAll(PutAll),
    /// MOVE: gives the key to the database `into`, unless that has its name.
    Relocate { into: Space },
    /// BITFIELD and BITFIELD_RO.
    Fields,
    /// LCS.
    Compare(Subsequence),
    /// DUMP, RESTORE and their forms for long values.
    Dump(Dump),
}

/// The index of the first key of RESTOREPARTS.
pub(crate) const KEY_OF_PARTS: usize = 3;

/// The commands that copy values of any type as bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Dump {
    /// DUMP.
    Whole,
    /// DUMPBLOCKS.
    Blocks,
    /// RESTORE.
    Restore,
    /// RESTOREPARTS.
    RestoreParts,
}

impl Dump {
    /// The keys among its arguments.
    pub(crate) fn keys<'a>(self, arguments: &Arguments<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (first, count) = if self == Self::RestoreParts { (KEY_OF_PARTS, usize::MAX) } else { (1, 1) };
        arguments.iter_from(first, 1).take(count)
    }
}

impl MultiKey {
    /// The stored keys that it reads or changes, also those in another database than that of its `arguments`.
    pub(crate) fn keys<'a>(self, arguments: &Arguments<'a>) -> Vec<Cow<'a, [u8]>> {
        let keys = |first, step, count| arguments.iter_from(first, step).take(count).map(Cow::Borrowed);
        let and =
            |into, at: usize| keys(1, 1, 1).chain([same_name_in(into, &arguments[at]).into()]).collect();
        match self {
            Self::Combine { .. } => keys(2, 1, usize::MAX).collect(),
            Self::Copy { into, .. } => and(into, 2),
            Self::Relocate { into } => and(into, 1),
            Self::Move { .. } | Self::Compare(_) => keys(1, 1, 2).collect(),
            Self::PutIfNone => keys(1, 2, usize::MAX).collect(),
            Self::PutAll(put) => keys(2, 2, put.count).collect(),
            Self::Dump(dump) => dump.keys(arguments).map(Cow::Borrowed).collect(),
            Self::Fields => keys(1, 1, 1).collect(),
        }
    }
}

/// The stored key that has the name of `key` in the database `space`.
pub(crate) fn same_name_in(space: Space, key: &[u8]) -> Vec<u8> {
    space.key(Space::of(key).1)
}

/// MOVE: stores value and expiry time of a key in another database, and removes the key.
///
/// # Errors
/// There is not enough memory.
pub(crate) fn relocate(
    key: &[u8],
    into: Space,
    cells: &mut impl Cells<Error = CommandError>,
) -> Result<Reply<'static>, CommandError> {
    if cells.version(key).is_none() {
        return Ok(Reply::Integer(0));
    }
    transfer([key, &same_name_in(into, key)], true, false, cells)
}

/// COPY, RENAME and RENAMENX: stores value and expiry time of the first key at the second one.
///
/// # Errors
/// The first key does not exist (RENAME), or there is not enough memory.
pub(crate) fn transfer(
    [from, to]: [&[u8]; 2],
    moves: bool,
    replace: bool,
    cells: &mut impl Cells<Error = CommandError>,
) -> Result<Reply<'static>, CommandError> {
    let done = |done| if moves && replace { Reply::Done } else { Reply::Integer(i64::from(done)) };
    let Some(held) = cells.get(from) else {
        return if moves { Err(CommandError::NoSuchKey) } else { Ok(done(false)) };
    };
    if !replace && cells.version(to).is_some() {
        return Ok(done(false));
    }
    if from != to {
        cells.put(to, held.as_mutation())?;
        if moves {
            cells.put(from, Mutation::Remove)?;
        }
    }
    Ok(done(true))
}

/// MSETNX: stores all values if none of the keys exists. If a key is listed twice, its last value wins. `held` has
/// shared bytes for long values, by their index.
///
/// # Errors
/// There is not enough memory for all values; then nothing was changed.
pub(crate) fn put_if_none(
    arguments: &Arguments<'_>,
    held: &[Bytes],
    cells: &mut impl Cells<Error = CommandError>,
) -> Result<Reply<'static>, CommandError> {
    let keys = || arguments.iter_from(1, 2);
    if keys().any(|key| cells.version(key).is_some()) {
        return Ok(Reply::Integer(0));
    }
    for (place, (key, value)) in keys().zip(arguments.iter_from(2, 2)).enumerate() {
        let held = held.get(place).filter(|held| !held.is_empty());
        let value = held.map_or(NewValue::Bytes(value), NewValue::Held);
        if let Err(error) = cells.put(key, Mutation::string(value, None)) {
            // No other command has seen the keys that were already stored.
            keys().take(place).try_for_each(|key| cells.put(key, Mutation::Remove))?;
            return Err(error);
        }
    }
    Ok(Reply::Integer(1))
}

/// MSETEX: stores `count` values if the condition holds for each of their keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PutAll {
    pub(crate) count: usize,
    pub(crate) condition: Condition,
    pub(crate) expiry: ExpiryChange,
}

impl PutAll {
    /// Its keys with their values.
    pub(crate) fn pairs<'a>(
        &self,
        arguments: &Arguments<'a>,
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        arguments.iter_from(2, 2).zip(arguments.iter_from(3, 2)).take(self.count)
    }

    /// Stores the values. If a key is listed twice, its last value wins. `held` has shared bytes for long values, by
    /// their index.
    ///
    /// # Errors
    /// There is not enough memory for all values; then the keys have their former values and expiry times.
    pub(crate) fn evaluate(
        &self,
        arguments: &Arguments<'_>,
        held: &[Bytes],
        cells: &mut impl Cells<Error = CommandError>,
        now: WallTime,
    ) -> Result<Reply<'static>, CommandError> {
        let pairs: Vec<_> = self.pairs(arguments).collect();
        // No key is skipped after a failed condition, so that cells that fetch their keys learn of all at once.
        let fails = |key| !cells.read(key, |current| keyspace::holds(self.condition, current));
        if pairs.iter().map(|(key, _)| *key).map(fails).filter(|fails| *fails).count() > 0 {
            return Ok(Reply::Integer(0));
        }
        let (mut seen, mut writes) = (BTreeSet::new(), Vec::new());
        for (place, &(key, value)) in pairs.iter().enumerate().rev().filter(|(_, pair)| seen.insert(pair.0)) {
            let before = cells.get(key);
            let expires_at = keyspace::expiry(self.expiry, before.as_ref().and_then(|it| it.expires_at), now);
            let size = |value: &[u8], at: Option<WallTime>| cell_bytes(key.len(), value.len(), at.is_some());
            let grows =
                before.as_ref().is_none_or(|it| size(value, expires_at) > size(&it.value, it.expires_at));
            let held = held.get(place).filter(|held| !held.is_empty());
            let value = held.map_or(NewValue::Bytes(value), NewValue::Held);
            writes.push((grows, key, store_unless_expired(value, expires_at, now), before));
        }
        // Only a cell that grows can be refused for memory. If those go first, undoing them needs no memory.
        writes.sort_by_key(|(grows, ..)| !grows);
        for (done, &(_, key, mutation, _)) in writes.iter().enumerate() {
            let Err(error) = cells.put(key, mutation) else { continue };
            for (place, (_, key, _, before)) in writes[..done].iter().enumerate().rev() {
                let restored = before.as_ref().map_or(Mutation::Remove, Held::as_mutation);
                if cells.put(key, restored).is_err() {
                    let (done, all) = (place + 1, writes.len());
                    return Err(CommandError::DoneInPart { done, all, reason: Box::new(error) });
                }
            }
            return Err(error);
        }
        Ok(Reply::Integer(1))
    }
}
