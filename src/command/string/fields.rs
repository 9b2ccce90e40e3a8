//! BITFIELD and BITFIELD_RO: integers of 1 to 64 bits at any bit offset of a value.
//!
//! Invariant: all fields of a command take effect together, or none does. Only the bytes of the written fields are
//! copied, and only those that differ in the end are changed.

use std::ops::Range;

use crate::cells::Cells;
use crate::config::{BIT_FIELDS_MAX, STEPS_PER_ADDED_BYTE, UNMETERED_BYTES_MAX};
use crate::error::{CommandError, capitals};
use crate::parse::{Bounds, Parsed, integer, multi_key, word};
use crate::string::error::StringError;
use crate::string::{bits, parse_integer};
use crate::{MultiKey, Reply};
use annulus_core::notification::KeyEvent;
use annulus_core::patch::View;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::mutation::{Current, Mutation, NewValue};

/// What is stored if a number does not fit its field.
#[derive(Clone, Copy)]
enum Overflow {
    /// Its low bits.
    Wrap,
    /// The nearest number that fits.
    Saturate,
    /// Nothing.
    Fail,
}

#[derive(Clone, Copy)]
enum Action {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

/// One field of a command, and what is done with it.
#[derive(Clone, Copy)]
struct Field {
    is_signed: bool,
    bits: u32,
    offset_bits: u64,
    action: Action,
}

impl Field {
    /// Parses a type such as `i16`, and an offset in bits or, after `#`, in fields of that type.
    fn parse(kind: &[u8], offset: &[u8], value_bytes_max: usize) -> Result<Self, CommandError> {
        let (is_signed, bits) = match (kind.first(), kind.get(1..).and_then(parse_integer)) {
            (Some(b'i'), Some(bits @ 1..=64)) => (true, bits),
            (Some(b'u'), Some(bits @ 1..=63)) => (false, bits),
            _ => return Err(StringError::FieldType.into()),
        };
        let (offset, unit_bits) = offset.strip_prefix(b"#").map_or((offset, 1), |number| (number, bits));
        let offset =
            parse_integer(offset).and_then(|offset| u64::try_from(offset.checked_mul(unit_bits)?).ok());
        let offset_bits =
            offset.filter(|offset| offset / 8 < value_bytes_max as u64).ok_or(CommandError::BitOffset)?;
        Ok(Self { is_signed, bits: bits as u32, offset_bits, action: Action::Get })
    }

    const fn writes(&self) -> bool {
        !matches!(self.action, Action::Get)
    }

    /// The bytes that hold it, at most nine.
    const fn bytes(&self) -> Range<usize> {
        (self.offset_bits / 8) as usize..(self.offset_bits + self.bits as u64).div_ceil(8) as usize
    }

    /// The number of its type that has the low bits of `number`.
    const fn wrapped(&self, number: i128) -> i64 {
        let unused = 128 - self.bits;
        (if self.is_signed { number << unused >> unused } else { number & ((1 << self.bits) - 1) }) as i64
    }

    /// What is stored for `number`, if anything.
    fn fitted(&self, number: i128, overflow: Overflow) -> Option<i64> {
        let greatest = (1 << (self.bits - u32::from(self.is_signed))) - 1;
        let nearest = number.clamp(if self.is_signed { -greatest - 1 } else { 0 }, greatest);
        match overflow {
            Overflow::Wrap => Some(self.wrapped(number)),
            Overflow::Saturate => Some(nearest as i64),
            Overflow::Fail => (nearest == number).then_some(nearest as i64),
        }
    }

    /// Reads or changes it, and returns its element of the reply.
    fn apply(&self, value: View<'_>, written: &mut Written) -> Option<i64> {
        let place = written.place(self.bytes());
        let append = |word, byte| word << 8 | i128::from(byte);
        let word = match place.clone() {
            Some(place) => written.bytes[place].iter().copied().fold(0, append),
            None => self.bytes().map(|index| written.byte(value, index)).fold(0, append),
        };
        let shift = 8 * self.bytes().end as u64 - self.offset_bits - u64::from(self.bits);
        let before = self.wrapped(word >> shift);
        let after = match self.action {
            Action::Get => return Some(before),
            Action::Set(number, overflow) if self.is_signed => self.fitted(number.into(), overflow)?,
            // As in Redis, a negative number counts as the unsigned one with the same 64 bits.
            Action::Set(number, overflow) => self.fitted(number.cast_unsigned().into(), overflow)?,
            Action::Add(delta, overflow) => self.fitted(i128::from(before) + i128::from(delta), overflow)?,
        };
        let mask = ((1 << self.bits) - 1) << shift;
        let word = (word & !mask | i128::from(after) << shift & mask).to_be_bytes();
        let place = place.expect("a run has each written field");
        written.bytes[place].copy_from_slice(&word[word.len() - self.bytes().len()..]);
        Some(if let Action::Set(..) = self.action { before } else { after })
    }
}

/// A copy of the bytes that hold the written fields.
struct Written {
    /// The runs of adjacent bytes in ascending order, each with the place of its first one among the `bytes`.
    runs: Vec<(Range<usize>, usize)>,
    bytes: Vec<u8>,
}

impl Written {
    fn of(fields: &[Field], value: View<'_>) -> Self {
        let mut runs: Vec<_> = fields.iter().filter(|it| it.writes()).map(|it| (it.bytes(), 0)).collect();
        runs.sort_unstable_by_key(|(run, _)| run.start);
        runs.dedup_by(|(next, _), (run, _)| {
            let joins = next.start <= run.end;
            if joins {
                run.end = run.end.max(next.end);
            }
            joins
        });
        let mut bytes = Vec::new();
        for (run, first) in &mut runs {
            *first = bytes.len();
            bytes.extend_from_slice(&value.get(run.start..run.end.min(value.len())).unwrap_or_default());
            bytes.resize(*first + run.len(), 0);
        }
        Self { runs, bytes }
    }

    /// The place of a range among the `bytes`, if one run has all of it.
    fn place(&self, range: Range<usize>) -> Option<Range<usize>> {
        let (run, first) = self.runs.get(self.runs.partition_point(|(run, _)| run.end < range.end))?;
        let start = first + range.start.checked_sub(run.start)?;
        Some(start..start + range.len())
    }

    /// A byte of the value as the fields have left it so far.
    fn byte(&self, value: View<'_>, index: usize) -> u8 {
        self.place(index..index + 1).map_or_else(|| bits::byte(value, index), |it| self.bytes[it.start])
    }

    /// Drops the runs that the value has already.
    fn drop_unchanged(&mut self, value: View<'_>) {
        let Self { runs, bytes } = self;
        runs.retain(|(run, first)| value.get(run.clone()).as_deref() != Some(&bytes[*first..][..run.len()]));
    }
}

/// Parses the fields after the key.
fn parse(arguments: &Arguments<'_>, value_bytes_max: usize) -> Result<Vec<Field>, CommandError> {
    let mut words = arguments.iter_from(2, 1);
    let mut overflow = Overflow::Wrap;
    let mut fields = Vec::new();
    // A field has at most four words, and two for its OVERFLOW.
    if arguments.len() > 2 + 6 * BIT_FIELDS_MAX {
        return Err(StringError::TooManyFields.into());
    }
    while let Some(name) = words.next().map(capitals) {
        let mut next = || words.next().ok_or(CommandError::Syntax);
        match name.as_slice() {
            b"OVERFLOW" => {
                overflow = match capitals(next()?).as_slice() {
                    b"WRAP" => Overflow::Wrap,
                    b"SAT" => Overflow::Saturate,
                    b"FAIL" => Overflow::Fail,
                    _ => return Err(StringError::Overflow.into()),
                };
            }
            b"GET" => fields.push(Field::parse(next()?, next()?, value_bytes_max)?),
            b"SET" | b"INCRBY" => {
                let kind = next()?;
                let offset = next()?;
                let number = next()?;
                let field = Field::parse(kind, offset, value_bytes_max)?;
                let action = if name.as_slice() == b"SET" { Action::Set } else { Action::Add };
                fields.push(Field { action: action(integer(number)?, overflow), ..field });
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    if fields.len() > BIT_FIELDS_MAX { Err(StringError::TooManyFields.into()) } else { Ok(fields) }
}

/// Whether the arguments of BITFIELD, valid or not, have nothing but GET and OVERFLOW.
pub(crate) fn only_reads(arguments: &Arguments<'_>) -> bool {
    let mut place = 2;
    while let Some(name) = arguments.get(place) {
        place += match name {
            _ if name.eq_ignore_ascii_case(b"get") => 3,
            _ if name.eq_ignore_ascii_case(b"overflow") => 2,
            _ => return false,
        };
    }
    place == arguments.len()
}

/// BITFIELD key [GET type offset | SET type offset number | INCRBY type offset number | OVERFLOW WRAP | SAT | FAIL] …
pub(crate) fn bitfield<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    parse(arguments, bounds.value_bytes_max)?;
    multi_key(MultiKey::Fields, [word(arguments, 1)].into_iter(), arguments, bounds)
}

/// BITFIELD_RO key [GET type offset] …
pub(crate) fn bitfield_ro<'a>(arguments: &Arguments<'a>, bounds: &Bounds) -> Parsed<'a> {
    let command = bitfield(arguments, bounds)?;
    if only_reads(arguments) { Ok(command) } else { Err(StringError::FieldsReadOnly.into()) }
}

/// Reads and changes the fields in their order. As in Redis, the value grows to hold each field that is to be written,
/// even if its number does not fit. The expiry time stays.
///
/// # Errors
/// The value would be too long, or there is not enough memory.
pub(crate) fn evaluate(
    arguments: &Arguments<'_>,
    cells: &mut impl Cells,
    value_bytes_max: usize,
) -> Result<Reply<'static>, CommandError> {
    let key = &arguments[1];
    let fields = parse(arguments, value_bytes_max)?;
    if fields.iter().any(|field| field.writes() && field.bytes().end > value_bytes_max) {
        return Err(CommandError::ValueTooLarge);
    }
    let (written, expires_at, reply) = cells.read_view(key, |found| {
        let current = found.map(|it| it.0);
        let value = found.map(|it| it.1).unwrap_or_default();
        Current::check_string(current).map(|()| {
            let mut written = Written::of(&fields, value);
            let numbers = fields.iter().map(|field| field.apply(value, &mut written));
            let reply = Reply::array(numbers.map(|number| number.map_or(Reply::Nil, Reply::Integer)));
            written.drop_unchanged(value);
            (written, current.and_then(|current| current.expires_at), reply)
        })
    })?;
    let end = written.runs.iter().map(|(run, _)| run.end).max().filter(|end| *end > UNMETERED_BYTES_MAX);
    if let Some(end) = end {
        let added_bytes = end.saturating_sub(cells.string_bytes(key).unwrap_or(0));
        cells.spend(added_bytes * STEPS_PER_ADDED_BYTE)?;
    }
    for (run, first) in &written.runs {
        let value = NewValue::Spliced { offset: run.start, part: &written.bytes[*first..][..run.len()] };
        cells.put(key, Mutation::string(value, expires_at))?;
    }
    if !written.runs.is_empty() {
        cells.events().add_if_changed(key, KeyEvent::Setbit);
    }
    Ok(reply)
}
