//! Random elements, for HRANDFIELD, SRANDMEMBER, ZRANDMEMBER and SPOP.
//!
//! Invariant: every position is equally likely, and the choice depends only on the generator and on the positions that
//! may be chosen. Each type writes its elements itself.

use std::collections::BTreeSet;
use std::ops::Range;

use fastrand::Rng;

use super::shape::Shape;
use super::{Replies, refusal};
use crate::argument::integer;
use crate::error::CommandError;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::collection::{CollectionResult, Meter, STEPS_PER_ENTRY, STEPS_PER_SEARCH};

/// Length of the shortest element of a reply: the empty string.
const ELEMENT_BYTES_MIN: usize = b"$0\r\n\r\n".len();

/// Writes the elements at some positions of a collection.
pub(crate) type Elements<'e> = &'e dyn Fn(Range<usize>, Shape, &mut Replies<'_>) -> CollectionResult<()>;

/// The elements that a command asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    /// `None` for one element outside an array. A negative count allows repetitions.
    count: Option<i64>,
    with_values: bool,
}

impl Sample {
    /// Parses `key [count [option]]`, where the `option`, if the command has one, asks for values or scores.
    pub(crate) fn parse(arguments: &Arguments<'_>, option: Option<&str>) -> Result<Self, CommandError> {
        let with_values = arguments.len() > 3;
        if with_values && option.is_none() {
            return Err(CommandError::Syntax);
        }
        let count = arguments.get(2).map(integer).transpose()?;
        if count == Some(i64::MIN) {
            return Err(refusal(format!(
                "ERR value is out of range, value must between -{0} and {0}",
                i64::MAX
            )));
        }
        if let Some((given, option)) = arguments.get(3).zip(option) {
            if arguments.len() > 4 || !given.eq_ignore_ascii_case(option.as_bytes()) {
                return Err(CommandError::Syntax);
            }
            if count.is_some_and(|count| count.abs() > i64::MAX / 2) {
                return Err(refusal("ERR value is out of range"));
            }
        }
        Ok(Self { count, with_values })
    }

    /// Writes the reply for a collection of this `length`.
    pub(crate) fn write(
        self,
        length: usize,
        elements: Elements<'_>,
        random: &mut Rng,
        meter: &Meter,
        out: &mut Replies<'_>,
    ) -> Result<(), CommandError> {
        let shape = Shape::chosen(self.with_values, out);
        match self.count {
            None if length == 0 => out.nil(),
            None => elements(only(random.usize(..length)), shape, out)?,
            Some(_) if length == 0 => out.array(0),
            Some(count @ ..0) => {
                repeat(count.unsigned_abs() as usize, length, shape, elements, random, meter, out)?;
            }
            Some(count) => {
                let count = length.min(count as usize);
                shape.begin_list(count, out);
                distinct(count, length, random, meter)?
                    .into_iter()
                    .try_for_each(|run| elements(run, shape, out))?;
            }
        }
        Ok(())
    }

    /// Draws its positions below `length`, and rejects all but the `eligible` ones, which `is_eligible` tells. `None`
    /// if that is likely to take more than `draws_max` draws, or has done so. Giving up favors no eligible position.
    pub(crate) fn draw(
        self,
        length: usize,
        eligible: usize,
        draws_max: usize,
        is_eligible: impl Fn(usize) -> CollectionResult<bool>,
        random: &mut Rng,
    ) -> CollectionResult<Option<Vec<usize>>> {
        let count = self.count.unwrap_or(1);
        let wanted = count.unsigned_abs() as usize;
        // A position takes `length / eligible` draws on average. The factor leaves room for bad luck and repetitions.
        if wanted.saturating_mul(4).saturating_mul(length) >= draws_max.saturating_mul(eligible) {
            return Ok(None);
        }
        let mut drawn = Vec::new();
        let mut seen = BTreeSet::new();
        for _ in 0..draws_max {
            if drawn.len() == wanted {
                return Ok(Some(drawn));
            }
            let position = random.usize(..length);
            if is_eligible(position)? && (count < 0 || seen.insert(position)) {
                drawn.push(position);
            }
        }
        Ok(None)
    }

    /// Writes the reply with the positions that it has [drawn](Self::draw).
    pub(crate) fn write_drawn(
        self,
        drawn: &[usize],
        elements: Elements<'_>,
        out: &mut Replies<'_>,
    ) -> Result<(), CommandError> {
        let shape = Shape::chosen(self.with_values, out);
        if self.count.is_some() {
            shape.begin_list(drawn.len(), out);
        }
        drawn.iter().try_for_each(|position| {
            elements(only(*position), shape, out)?;
            out.check_length()
        })
    }
}

const fn only(position: usize) -> Range<usize> {
    position..position + 1
}

/// Chooses `count` different positions below `length`, by Floyd's method. Returns them as ascending runs.
pub(crate) fn distinct(
    count: usize,
    length: usize,
    random: &mut Rng,
    meter: &Meter,
) -> CollectionResult<Vec<Range<usize>>> {
    if count >= length {
        return Ok(std::iter::once(0..length).collect());
    }
    meter.charge(count * STEPS_PER_SEARCH)?;
    let mut chosen = BTreeSet::new();
    for last in length - count..length {
        if !chosen.insert(random.usize(..=last)) {
            chosen.insert(last);
        }
    }
    let mut runs: Vec<Range<usize>> = Vec::new();
    for position in chosen {
        match runs.last_mut() {
            Some(run) if run.end == position => run.end += 1,
            _ => runs.push(only(position)),
        }
    }
    Ok(runs)
}

/// Writes `count` elements that are chosen independently of each other.
fn repeat(
    count: usize,
    length: usize,
    shape: Shape,
    elements: Elements<'_>,
    random: &mut Rng,
    meter: &Meter,
    out: &mut Replies<'_>,
) -> Result<(), CommandError> {
    if count.saturating_mul(ELEMENT_BYTES_MIN) > out.bytes_max {
        return Err(CommandError::AnswerTooLarge(out.bytes_max));
    }
    meter.charge(count * STEPS_PER_ENTRY)?;
    shape.begin_list(count, out);
    // If repetitions are certain, an element is looked up once, and then copied from its place in the reply.
    let mut places = vec![0..0; if count > length { length } else { 0 }];
    for _ in 0..count {
        let position = random.usize(..length);
        let start = out.bytes.len();
        match places.get(position).filter(|place| place.end > 0) {
            Some(place) => out.bytes.extend_from_within(place.clone()),
            None => elements(only(position), shape, out)?,
        }
        if let Some(place) = places.get_mut(position) {
            *place = start..out.bytes.len();
        }
        out.check_length()?;
        meter.charge_copy(0, out.bytes.len() - start)?;
    }
    Ok(())
}
