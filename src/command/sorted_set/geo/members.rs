//! The commands about named members of a geospatial index.
//!
//! Invariant: all positions are parsed before the first member changes.

use super::position::Position;
use super::words::{self, write_distance, write_position};
use crate::collections::algebra::Members;
use crate::collections::{Call, Replies};
use crate::error::CommandError;
use crate::sorted_set::layout::{self, SortedSet};
use annulus_core::notification::KeyEvent;
use annulus_core::types::ValueType;
use annulus_value::collection::CollectionResult;

/// The position of a member, if it is there.
pub(super) fn position_of(set: SortedSet<'_>, member: &[u8]) -> CollectionResult<Option<Position>> {
    Ok(set.score(member)?.map(Position::of_score))
}

/// GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]
pub(crate) fn geoadd(call: &mut Call<'_>) -> Result<(), CommandError> {
    let arguments = call.arguments;
    let mut given = [false; 3];
    let mut first = 2;
    let option = |word: &[u8]| [b"nx", b"xx", b"ch"].iter().position(|name| word.eq_ignore_ascii_case(*name));
    while let Some(option) = arguments.get(first).and_then(option) {
        given[option] = true;
        first += 1;
    }
    let [only_new, only_present, counts_changed] = given;
    let left = arguments.len() - first;
    if left == 0 || !left.is_multiple_of(3) || only_new && only_present {
        return Err(CommandError::Syntax);
    }
    // The first score stands apart, so that a command with one member allocates nothing.
    let parse = |at| words::position(&arguments, at).map(Position::score);
    let first_score = parse(first)?;
    let other_scores = (first + 3..arguments.len()).step_by(3).map(parse).collect::<Result<Vec<_>, _>>()?;
    let members = arguments.iter_from(first + 2, 3);
    let wants_index = layout::need_index(members.clone());
    call.keys.edit_as(&arguments[1], ValueType::SortedSet, KeyEvent::Zadd, |set| {
        let mut count = 0;
        for (score, member) in std::iter::once(first_score).chain(other_scores).zip(members) {
            let before = SortedSet(set.read()).score(member)?;
            if before.map_or(!only_present, |before| !only_new && before != score) {
                layout::put(set, member, before, score, wants_index)?;
                count += usize::from(before.is_none() || counts_changed);
            }
        }
        call.out.count(count);
        Ok(())
    })
}

/// GEODIST key member member [M | KM | FT | MI]
pub(crate) fn geodist(call: &mut Call<'_>) -> Result<(), CommandError> {
    if call.arguments.len() > 5 {
        return Err(CommandError::Syntax);
    }
    let unit_m = call.arguments.get(4).map_or(Ok(1.0), words::unit_m)?;
    let set = SortedSet::read(&mut call.keys, &call.arguments[1])?;
    match position_of(set, &call.arguments[2])?.zip(position_of(set, &call.arguments[3])?) {
        Some((from, to)) => write_distance(from.distance_m(to) / unit_m, &mut call.out),
        None => call.out.nil(),
    }
    Ok(())
}

/// GEOHASH key [member ...]
pub(crate) fn geohash(call: &mut Call<'_>) -> Result<(), CommandError> {
    write_each(call, |position, out| out.optional(position.map(Position::geohash)))
}

/// GEOPOS key [member ...]
pub(crate) fn geopos(call: &mut Call<'_>) -> Result<(), CommandError> {
    write_each(call, |position, out| match position {
        Some(position) => write_position(position, out),
        None => out.nil_array(),
    })
}

fn write_each(
    call: &mut Call<'_>,
    write: fn(Option<Position>, &mut Replies<'_>),
) -> Result<(), CommandError> {
    let set = SortedSet::read(&mut call.keys, &call.arguments[1])?;
    call.out.array(call.arguments.len() - 2);
    for member in call.arguments.iter_from(2, 1) {
        write(position_of(set, member)?, &mut call.out);
    }
    Ok(())
}
