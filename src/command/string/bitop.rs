//! BITOP: combines several values bit by bit and stores the result.

use crate::cells::Cells;
use crate::config::BYTES_PER_STEP;
use crate::error::CommandError;
use crate::reply::Reply;
use crate::string::bits::{self, Combination, Operator};
use annulus_core::notification::KeyEvent;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::mutation::{Mutation, NewValue, Rejection};

/// Combines the values of the keys after the second argument, and stores the result at the second argument.
///
/// # Errors
/// A source is no string, or the program has exceeded a limit.
pub(crate) fn evaluate(
    operator: Operator,
    arguments: &Arguments<'_>,
    cells: &mut impl Cells,
) -> Result<Reply<'static>, CommandError> {
    let target = &arguments[2];
    let sources = || arguments.iter_from(3, 1);
    let mut longest = 0;
    for key in sources() {
        longest = longest.max(cells.string_bytes(key).ok_or(Rejection::WrongType)?);
    }
    // The result is copied twice.
    cells.spend(longest / BYTES_PER_STEP * (sources().count() + 2))?;
    let mut combined = vec![0; longest];
    // For ONE: the bits that several values have.
    let mut repeated = vec![0; if operator == Operator::One { longest } else { 0 }];
    // The first value comes last, because some operators compare it with all the others.
    let last = sources().count() - 1;
    for (turn, key) in sources().skip(1).chain(sources().take(1)).enumerate() {
        cells.read(key, |current| {
            let value = current.map_or(&[][..], |current| current.value);
            match operator {
                Operator::OfAll(combination) if turn > 0 => bits::combine(combination, &mut combined, value),
                Operator::Not => merge(&mut combined, value, |_, first| !first),
                Operator::OnlyFirst if turn == last => {
                    merge(&mut combined, value, |others, first| first & !others);
                }
                Operator::OnlyOthers if turn == last => {
                    merge(&mut combined, value, |others, first| others & !first);
                }
                Operator::FirstAndOthers if turn == last => {
                    bits::combine(Combination::And, &mut combined, value);
                }
                Operator::One => {
                    for ((single, repeated), byte) in combined.iter_mut().zip(&mut repeated).zip(value) {
                        *repeated |= *single & byte;
                        *single = (*single | byte) & !*repeated;
                    }
                }
                _ => bits::combine(Combination::Or, &mut combined, value),
            }
        });
    }
    drop(repeated);
    let mutation =
        if longest == 0 { Mutation::Remove } else { Mutation::string(NewValue::Bytes(&combined), None) };
    cells.put(target, mutation)?;
    cells.events().add_if_stored(target, KeyEvent::Set);
    Ok(Reply::Integer(longest as i64))
}

/// Merges a value into `combined`. The value is not longer, and counts as followed by zeros.
fn merge(combined: &mut [u8], value: &[u8], of_bytes: impl Fn(u8, u8) -> u8) {
    let (front, rest) = combined.split_at_mut(value.len());
    front.iter_mut().zip(value).for_each(|(byte, other)| *byte = of_bytes(*byte, *other));
    rest.iter_mut().for_each(|byte| *byte = of_bytes(*byte, 0));
}
