//! The strings in which Redis packs the elements of small collections: listpacks, ziplists, zipmaps and intsets.
//!
//! Invariant: elements are read from the first to the last, so the links that lead backwards are passed over. The
//! lengths and counts in a head must agree with what follows it.

use std::borrow::Cow;

use super::ValueError;
use super::input::{Input, signed};

/// The byte after the last element.
const END: u8 = 0xFF;

/// How elements are packed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Packing {
    Listpack,
    Ziplist,
    /// Fields and values in turn.
    Zipmap,
    Intset,
}

/// An element.
#[derive(Clone, Copy)]
pub(super) enum Element<'a> {
    Text(&'a [u8]),
    /// It stands for its decimal digits.
    Integer(i64),
}

impl<'a> Element<'a> {
    pub(super) fn text(self) -> Cow<'a, [u8]> {
        match self {
            Self::Text(text) => text.into(),
            Self::Integer(number) => number.to_string().into_bytes().into(),
        }
    }
}

/// Packed elements that are being read.
pub(super) struct Packed<'a> {
    packing: Packing,
    input: Input<'a>,
    /// Number of elements that the head names, unless they are too many for it.
    declared: Option<u64>,
    read: u64,
    /// The length of each element of an intset.
    integer_bytes: u64,
}

impl<'a> Packed<'a> {
    pub(super) fn new(packing: Packing, bytes: &'a [u8]) -> Result<Self, ValueError> {
        let mut input = Input::plain(bytes);
        let mut integer_bytes = 0;
        let (is_consistent, declared) = match packing {
            Packing::Listpack | Packing::Ziplist => {
                let length = long(&mut input)?;
                // The offset of the last element.
                input.take(if packing == Packing::Ziplist { 4 } else { 0 })?;
                let count = u16::from_le_bytes(input.array()?);
                (length == bytes.len() as u64, (count < u16::MAX).then_some(count.into()))
            }
            Packing::Zipmap => (true, Some(input.byte()?).filter(|it| *it < 254).map(|it| 2 * u64::from(it))),
            Packing::Intset => {
                integer_bytes = long(&mut input)?;
                (matches!(integer_bytes, 2 | 4 | 8), Some(long(&mut input)?))
            }
        };
        let has_end = packing == Packing::Intset || input.rest.split_off_last() == Some(&END);
        let packed = Self { packing, input, declared, read: 0, integer_bytes };
        if is_consistent && has_end { Ok(packed) } else { Err(ValueError::Damaged) }
    }

    /// Whether another element follows.
    pub(super) fn has_more(&self) -> Result<bool, ValueError> {
        match self.input.rest {
            [] if self.declared.is_some_and(|declared| declared != self.read) => Err(ValueError::Damaged),
            rest => Ok(!rest.is_empty()),
        }
    }

    /// The next element, which must exist.
    pub(super) fn element(&mut self) -> Result<Element<'a>, ValueError> {
        self.read += 1;
        match self.packing {
            Packing::Listpack => of_listpack(&mut self.input),
            Packing::Ziplist => of_ziplist(&mut self.input),
            Packing::Zipmap => of_zipmap(&mut self.input, self.read.is_multiple_of(2)),
            Packing::Intset => integer(&mut self.input, self.integer_bytes),
        }
    }

    pub(super) fn text(&mut self) -> Result<Cow<'a, [u8]>, ValueError> {
        self.element().map(Element::text)
    }

    pub(super) fn integer(&mut self) -> Result<i64, ValueError> {
        match self.element()? {
            Element::Integer(number) => Ok(number),
            Element::Text(_) => Err(ValueError::Damaged),
        }
    }
}

/// A number in four bytes, the least significant first.
fn long(input: &mut Input<'_>) -> Result<u64, ValueError> {
    input.array().map(|bytes| u32::from_le_bytes(bytes).into())
}

fn integer<'a>(input: &mut Input<'a>, bytes: u64) -> Result<Element<'a>, ValueError> {
    input.take(bytes).map(|bytes| Element::Integer(signed(bytes)))
}

/// A number of which `high` has the bits above the next byte.
fn with_byte(high: u8, input: &mut Input<'_>) -> Result<u16, ValueError> {
    input.byte().map(|low| u16::from_be_bytes([high, low]))
}

fn text<'a>(length: u64, input: &mut Input<'a>) -> Result<Element<'a>, ValueError> {
    input.take(length).map(Element::Text)
}

fn of_listpack<'a>(input: &mut Input<'a>) -> Result<Element<'a>, ValueError> {
    let before = input.rest.len();
    let element = match input.byte()? {
        number @ 0..0x80 => Element::Integer(number.into()),
        first @ 0x80..0xC0 => text((first & 0x3F).into(), input)?,
        // A signed number of 13 bits.
        first @ 0xC0..0xE0 => Element::Integer(((with_byte(first, input)? << 3).cast_signed() >> 3).into()),
        first @ 0xE0..0xF0 => text(with_byte(first & 0x0F, input)?.into(), input)?,
        0xF0 => text(long(input)?, input)?,
        first @ 0xF1..=0xF3 => integer(input, u64::from(first - 0xF0) + 1)?,
        0xF4 => integer(input, 8)?,
        _ => return Err(ValueError::Damaged),
    };
    // Its length follows, with seven bits in a byte. Some lengths, such as 16,383, may have a zero before them.
    let length_bytes = (before - input.rest.len()).ilog2() / 7 + 1;
    input.take(u64::from(length_bytes) + u64::from(input.rest.first() == Some(&0)))?;
    Ok(element)
}

fn of_ziplist<'a>(input: &mut Input<'a>) -> Result<Element<'a>, ValueError> {
    // The length of the element before it.
    short_or_long(input)?;
    match input.byte()? {
        length @ 0..0x40 => text(length.into(), input),
        first @ 0x40..0x80 => text(with_byte(first & 0x3F, input)?.into(), input),
        0x80..0xC0 => text(u32::from_be_bytes(input.array()?).into(), input),
        0xC0 => integer(input, 2),
        0xD0 => integer(input, 4),
        0xE0 => integer(input, 8),
        0xF0 => integer(input, 3),
        0xFE => integer(input, 1),
        first @ 0xF1..=0xFD => Ok(Element::Integer((first - 0xF1).into())),
        _ => Err(ValueError::Damaged),
    }
}

fn of_zipmap<'a>(input: &mut Input<'a>, is_value: bool) -> Result<Element<'a>, ValueError> {
    let length = short_or_long(input)?;
    let unused_bytes = if is_value { input.byte()? } else { 0 };
    let element = text(length, input)?;
    input.take(unused_bytes.into())?;
    Ok(element)
}

/// A length in one byte, or in the four after a mark.
fn short_or_long(input: &mut Input<'_>) -> Result<u64, ValueError> {
    match input.byte()? {
        END => Err(ValueError::Damaged),
        254 => long(input),
        length => Ok(length.into()),
    }
}
