//! The commands that find the members in an area.
//!
//! Invariant: only the members in the tiles of the area are read, and each is charged to the meter.

use std::borrow::Cow;

use super::area::Area;
use super::position::Position;
use super::query::{self, Form, Options};
use super::words::{write_distance, write_position};
use crate::collections::partial_sort::{sort_part, steps_of_sorting};
use crate::collections::{Call, Replies};
use crate::error::CommandError;
use crate::sorted_set::layout::{self, Direction, SortedSet};
use annulus_core::notification::KeyEvent;
use annulus_value::collection::{CollectionResult, Meter};

/// Cost of writing the degrees of a position, in steps.
const STEPS_PER_WRITTEN_POSITION: usize = 500;

/// GEOSEARCH key option ...
pub(crate) fn geosearch(call: &mut Call<'_>) -> Result<(), CommandError> {
    search(call, Form::Search)
}

/// GEOSEARCHSTORE destination key option ...
pub(crate) fn geosearchstore(call: &mut Call<'_>) -> Result<(), CommandError> {
    search(call, Form::SearchStore)
}

/// GEORADIUS key longitude latitude radius unit [option ...]
pub(crate) fn georadius(call: &mut Call<'_>) -> Result<(), CommandError> {
    search(call, Form::Radius { may_store: true })
}

/// GEORADIUS_RO key longitude latitude radius unit [option ...]
pub(crate) fn georadius_ro(call: &mut Call<'_>) -> Result<(), CommandError> {
    search(call, Form::Radius { may_store: false })
}

/// GEORADIUSBYMEMBER key member radius unit [option ...]
pub(crate) fn georadiusbymember(call: &mut Call<'_>) -> Result<(), CommandError> {
    search(call, Form::RadiusByMember { may_store: true })
}

/// GEORADIUSBYMEMBER_RO key member radius unit [option ...]
pub(crate) fn georadiusbymember_ro(call: &mut Call<'_>) -> Result<(), CommandError> {
    search(call, Form::RadiusByMember { may_store: false })
}

/// A member in the area.
struct Found<'a> {
    member: Cow<'a, [u8]>,
    score: f64,
    distance_m: f64,
}

fn search(call: &mut Call<'_>, form: Form) -> Result<(), CommandError> {
    let arguments = call.arguments;
    let meter = call.keys.meter();
    let set = SortedSet::read(&mut call.keys, &arguments[form.source_at()])?;
    let (area, options) = query::parse(&arguments, form, set)?;
    let (mut found, unit_m) = match area.filter(|_| !set.0.is_empty()) {
        Some(area) => (find(set, &area, options.count.filter(|_| options.takes_any), meter)?, area.unit_m),
        None => (Vec::new(), 1.0),
    };
    choose(&mut found, options, meter)?;
    let Some(destination_at) = options.destination_at else {
        meter.charge(if options.with_position { found.len() * STEPS_PER_WRITTEN_POSITION } else { 0 })?;
        call.out.array(found.len());
        found.iter().for_each(|found| write(found, options, unit_m, &mut call.out));
        return Ok(());
    };
    let scored = |Found { member, score, distance_m }: Found<'_>| {
        (member.into_owned(), if options.stores_distances { distance_m / unit_m } else { score })
    };
    let members: Vec<_> = found.into_iter().map(scored).collect();
    // Only GEOSEARCHSTORE names its destination first.
    let event = if destination_at == 1 { KeyEvent::Geosearchstore } else { KeyEvent::Georadiusstore };
    layout::replace(&mut call.keys, &arguments[destination_at], &members, event)?;
    call.out.count(members.len());
    Ok(())
}

/// The members in the area, tile by tile and by their scores, until there are `enough`.
fn find<'a>(
    set: SortedSet<'a>,
    area: &Area,
    enough: Option<usize>,
    meter: &Meter,
) -> CollectionResult<Vec<Found<'a>>> {
    let mut found = Vec::new();
    let steps = area.steps_per_position();
    for tile in area.tiles() {
        let scores = tile.scores();
        for scored in set.range(set.count_before(scores.start, b"")?..usize::MAX) {
            let (member, score) = scored?;
            if score >= scores.end {
                break;
            }
            meter.charge(steps)?;
            if let Some(distance_m) = area.distance_m(Position::of_score(score)) {
                found.push(Found { member, score, distance_m });
                if Some(found.len()) == enough {
                    return Ok(found);
                }
            }
        }
    }
    Ok(found)
}

/// Sorts the members, and keeps as many as were asked for. Without ANY these are the nearest, unless DESC was given.
fn choose(found: &mut Vec<Found<'_>>, options: Options, meter: &Meter) -> CollectionResult<()> {
    let nearest = (options.count.is_some() && !options.takes_any).then_some(Direction::Ascending);
    let Some(order) = options.order.or(nearest) else { return Ok(()) };
    meter.charge(steps_of_sorting(found.len()))?;
    let compare = |one: &Found<'_>, other: &Found<'_>| match order {
        Direction::Ascending => one.distance_m.total_cmp(&other.distance_m),
        Direction::Descending => other.distance_m.total_cmp(&one.distance_m),
    };
    match options.count.filter(|count| *count < found.len()) {
        Some(count) => {
            sort_part(found, 0..count, &compare);
            found.truncate(count);
        }
        None => found.sort_by(compare),
    }
    Ok(())
}

fn write(found: &Found<'_>, options: Options, unit_m: f64, out: &mut Replies<'_>) {
    if options.details() > 0 {
        out.array(1 + options.details());
    }
    out.text(&found.member);
    if options.with_distance {
        write_distance(found.distance_m / unit_m, out);
    }
    if options.with_score {
        out.integer(found.score as i64);
    }
    if options.with_position {
        write_position(Position::of_score(found.score), out);
    }
}
