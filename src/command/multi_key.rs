//! Commands that are atomic across several keys: BITOP, COPY, MSETNX, RENAME, RENAMENX.
//!
//! Invariant: the effect is one atomic step: no other command sees a part of it. The cells are locked during that step.
//! BITOP, which may take several turns, is in `bitop`.

use bytes::Bytes;

use crate::command::cells::{Cells, Held};
use crate::command::error::CommandError;
use crate::command::mutation::{Mutation, NewValue};
use crate::command::reply::Reply;
use crate::command::string::bits::Combination;
use crate::protocol::resp::request::Arguments;

/// The commands that are atomic across keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MultiKey {
    /// BITOP: stores the bitwise combination of the other keys' values at the first key, negated if requested.
    Combine { combination: Combination, negated: bool },
    /// COPY: stores the value of the first key at the second one, unless that exists and may not be replaced.
    Copy { replace: bool },
    /// RENAME and RENAMENX: the same, and removes the first key.
    Move { replace: bool },
    /// MSETNX: stores all values if none of the keys exists.
    PutIfNone,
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
    let Some(Held { expires_at, value, .. }) = cells.get(from) else {
        return if moves { Err(CommandError::NoSuchKey) } else { Ok(done(false)) };
    };
    if !replace && cells.version(to).is_some() {
        return Ok(done(false));
    }
    if from != to {
        cells.put(to, Mutation::Store { value: NewValue::Held(&value), expires_at })?;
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
        if let Err(error) = cells.put(key, Mutation::Store { value, expires_at: None }) {
            // No other command has seen the keys that were already stored.
            keys().take(place).try_for_each(|key| cells.put(key, Mutation::Remove))?;
            return Err(error);
        }
    }
    Ok(Reply::Integer(1))
}
