//! Commands that are atomic across several keys: BITOP, COPY, LCS, MOVE, MSETEX, MSETNX, RENAME, RENAMENX. BITFIELD has
//! one key, and belongs here because its arguments and its reply are lists.
//!
//! Invariant: the writes of each are one commit, so no other command sees a part of its effect.
//! BITFIELD, BITOP and LCS have their own files in `string`.

use crate::cells::Cells;
use crate::config::BYTES_PER_STEP;
use crate::error::CommandError;
use crate::keyspace::{self, store_unless_expired};
use crate::reply::Reply;
use crate::string::bits::Operator;
use crate::string::subsequence::Subsequence;
use annulus_core::notification::KeyEvent;
use annulus_core::space::Space;
use annulus_core::types::WallTime;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::{Condition, ExpiryChange};
use annulus_value::mutation::{Mutation, NewValue};

/// The commands that are atomic across keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MultiKey {
    /// BITOP: stores the bitwise combination of the other keys' values at the first key.
    Combine(Operator),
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
pub enum Dump {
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
    pub fn keys<'a>(self, arguments: &Arguments<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (first, count) = if self == Self::RestoreParts { (KEY_OF_PARTS, usize::MAX) } else { (1, 1) };
        arguments.iter_from(first, 1).take(count)
    }
}

/// The stored key that has the name of `key` in the database `space`.
pub(crate) fn same_name_in(space: Space, key: &[u8]) -> Vec<u8> {
    space.key(Space::of(key).1)
}

/// MOVE: stores value and expiry time of a key in another database, and removes the key.
///
/// # Errors
/// The program has exceeded a limit.
pub(crate) fn relocate(
    key: &[u8],
    into: Space,
    cells: &mut impl Cells,
) -> Result<Reply<'static>, CommandError> {
    if cells.version(key).is_none() {
        return Ok(Reply::Integer(0));
    }
    transfer([key, &same_name_in(into, key)], true, false, cells)
}

/// COPY, RENAME and RENAMENX: stores value and expiry time of the first key at the second one.
///
/// # Errors
/// The first key does not exist (RENAME), or the program has exceeded a limit.
pub(crate) fn transfer(
    [from, to]: [&[u8]; 2],
    moves: bool,
    replace: bool,
    cells: &mut impl Cells,
) -> Result<Reply<'static>, CommandError> {
    let done = |done| if moves && replace { Reply::Done } else { Reply::Integer(i64::from(done)) };
    if cells.version(from).is_none() {
        return if moves { Err(CommandError::NoSuchKey) } else { Ok(done(false)) };
    }
    if !replace && cells.version(to).is_some() {
        return Ok(done(false));
    }
    if from != to {
        cells.copy(from, to)?;
        if moves {
            cells.put(from, Mutation::Remove)?;
        }
        let (gone, come) = match moves {
            false => (None, KeyEvent::CopyTo),
            true if Space::of(from).0 == Space::of(to).0 => (Some(KeyEvent::RenameFrom), KeyEvent::RenameTo),
            true => (Some(KeyEvent::MoveFrom), KeyEvent::MoveTo),
        };
        // As in Valkey, a destination that is replaced counts as new.
        cells.events().add(to, KeyEvent::New);
        if let Some(gone) = gone {
            cells.events().add(from, gone);
        }
        cells.events().add(to, come);
    }
    Ok(done(true))
}

/// MSETNX: stores all values if none of the keys exists.
///
/// # Errors
/// The program has exceeded a limit.
pub(crate) fn put_if_none(
    arguments: &Arguments<'_>,
    cells: &mut impl Cells,
    now: WallTime,
) -> Result<Reply<'static>, CommandError> {
    let put =
        PutAll { count: arguments.len() / 2, condition: Condition::Absent, expiry: ExpiryChange::Clear };
    put.store(|| arguments.iter_from(1, 2).zip(arguments.iter_from(2, 2)), cells, now)
}

/// MSETEX: stores `count` values if the condition holds for each of their keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PutAll {
    pub count: usize,
    pub condition: Condition,
    pub expiry: ExpiryChange,
}

impl PutAll {
    /// Its keys with their values.
    pub(crate) fn pairs<'a>(
        &self,
        arguments: &Arguments<'a>,
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        arguments.iter_from(2, 2).zip(arguments.iter_from(3, 2)).take(self.count)
    }

    /// Stores the values. If a key is listed twice, its last value wins.
    ///
    /// # Errors
    /// The program has exceeded a limit.
    pub fn store<'a, P: Iterator<Item = (&'a [u8], &'a [u8])>>(
        &self,
        pairs: impl Fn() -> P,
        cells: &mut impl Cells,
        now: WallTime,
    ) -> Result<Reply<'static>, CommandError> {
        // No key is skipped after a failed condition, so that cells that fetch their keys learn of all at once.
        let mut holds = |key| cells.read_view(key, |it| keyspace::holds(self.condition, it.map(|it| it.0)));
        if pairs().filter(|(key, _)| !holds(key)).count() > 0 {
            return Ok(Reply::Integer(0));
        }
        for (key, value) in pairs() {
            cells.spend(2 * value.len() / BYTES_PER_STEP)?;
            let before = cells.read_view(key, |it| Some(it?.0.expires_at));
            let expires_at = keyspace::expiry(self.expiry, before.flatten(), now);
            let mutation = store_unless_expired(NewValue::Bytes(value), expires_at, now);
            cells.put(key, mutation)?;
            let events = [
                (before.is_none(), KeyEvent::New),
                (true, KeyEvent::Set),
                (matches!(self.expiry, ExpiryChange::At(_)), KeyEvent::Expire),
                (matches!(mutation, Mutation::Remove), KeyEvent::Expired),
            ];
            events.into_iter().filter(|it| it.0).for_each(|(_, event)| cells.events().add(key, event));
        }
        Ok(Reply::Integer(1))
    }
}
