//! Turns a value in the RDB format of Redis and Valkey into a value of Annulus. Snapshots and the payloads of their
//! DUMP have values in this format.
//!
//! Invariant: wrong bytes are an error, and work and memory are bounded by the given limit, however much the bytes
//! claim or decompress to. The file or payload around a value is left to the caller.
//!
//! Source: the files of Redis 2 to 8.8 and Valkey 7 to 9.1. The templates of hashes follow descriptions of Redis 8.10.

mod buffer;
mod crc64;
mod encode;
mod file;
mod format;
mod input;
pub mod libraries;
mod listpack;
mod packed;
mod stream;

use std::collections::HashMap;

use crate::{CommandError, hash, list, set, sorted_set};
use annulus_core::patch::{Draft, Edits};
use annulus_core::types::{ValueType, WallTime};
use annulus_value::collection::{CollectionError, Editor};
use input::Input;
use packed::{Element, Packed, Packing};

pub use buffer::{DOUBLED_BYTES_MAX, reserve_if_long};
pub use crc64::crc64;
pub use encode::is_disputed;
pub use file::RdbFile;
pub use format::RdbFormat;
pub use format::Unfit;
pub use input::{Length, decompress, signed};

/// Why a value is not returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ValueError {
    /// Its bytes are wrong.
    Damaged,
    /// It exceeds the limit.
    TooLarge,
    /// Annulus lacks its type.
    OtherType,
}

impl From<CollectionError> for ValueError {
    fn from(error: CollectionError) -> Self {
        match error {
            CollectionError::Damaged => Self::Damaged,
            CollectionError::MeterSpent | CollectionError::TooLarge => Self::TooLarge,
        }
    }
}

impl From<CommandError> for ValueError {
    fn from(_: CommandError) -> Self {
        Self::Damaged
    }
}

/// What decides how values are read.
#[derive(Default, Debug)]
pub struct Decoder {
    /// Valkey uses some numbers for other kinds of value than Redis.
    pub is_valkey: bool,
    /// The fields of each template of hashes, by its id.
    pub templates: HashMap<u64, Vec<Vec<u8>>>,
    /// If this is set, a field of a hash that expires by this time is dropped, and any other loses its expiry time.
    pub persists_fields_at: Option<WallTime>,
    /// A field that expires before this time expires so many milliseconds later instead.
    pub delays_fields: (WallTime, u64),
}

/// The limit of a value.
struct Room {
    bytes_max: usize,
    /// Number of bytes that its elements may still take.
    bytes_left: usize,
}

impl Room {
    fn reserve(&self, editor: &mut Editor<'_>) {
        editor.reserve_above(DOUBLED_BYTES_MAX, self.bytes_max);
    }

    /// Counts an element. An empty one takes room too.
    fn take(&mut self, bytes: usize) -> Result<(), ValueError> {
        self.bytes_left = self.bytes_left.checked_sub(bytes + 1).ok_or(ValueError::TooLarge)?;
        Ok(())
    }
}

impl Decoder {
    /// The type of a kind of value, if Annulus has it.
    pub const fn type_of(&self, kind: u8) -> Option<ValueType> {
        Some(match kind {
            0 => ValueType::String,
            1 | 10 | 14 | 18 => ValueType::List,
            2 | 11 | 20 => ValueType::Set,
            3 | 5 | 12 | 17 => ValueType::SortedSet,
            4 | 9 | 13 | 16 | 24 | 25 => ValueType::Hash,
            22 if self.is_valkey => ValueType::Hash,
            30 | 32 if !self.is_valkey => ValueType::Hash,
            15 | 19 | 21 | 26 | 27 => ValueType::Stream,
            _ => return None,
        })
    }

    /// Decodes all of `bytes` as a value of this kind. A collection without elements has no bytes.
    pub fn decode(
        &self,
        kind: u8,
        bytes: &[u8],
        bytes_max: usize,
    ) -> Result<(ValueType, Vec<u8>), ValueError> {
        let value_type = self.type_of(kind).ok_or(ValueError::OtherType)?;
        // A number takes up to ten bytes in a listpack, and deleted entries of a stream are there too.
        let mut input = Input { rest: bytes, decompressed_bytes_left: 2 * bytes_max as u64 };
        let value = if value_type == ValueType::String {
            input.string()?.into_owned()
        } else {
            let mut edits = Edits::default();
            let editor = Editor::new(Draft::new(&[], &mut edits)).expect("no bytes are a collection");
            let mut building = Building {
                decoder: self,
                value_type,
                editor,
                room: Room { bytes_max, bytes_left: bytes_max },
            };
            building.read(kind, &mut input)?;
            building.editor.finish()?;
            std::mem::take(Draft::new(&[], &mut edits).contiguous_mut())
        };
        match input.rest {
            [] if value.len() > bytes_max => Err(ValueError::TooLarge),
            [] => Ok((value_type, value)),
            _ => Err(ValueError::Damaged),
        }
    }
}

/// A collection that is being read.
struct Building<'a> {
    decoder: &'a Decoder,
    value_type: ValueType,
    editor: Editor<'a>,
    room: Room,
}

impl<'a> Building<'a> {
    fn read(&mut self, kind: u8, input: &mut Input<'_>) -> Result<(), ValueError> {
        match kind {
            9 => self.packed(kind, Packing::Zipmap, &input.string()?),
            10 | 12 | 13 => self.packed(kind, Packing::Ziplist, &input.string()?),
            11 => self.packed(kind, Packing::Intset, &input.string()?),
            16 | 17 | 20 => self.packed(kind, Packing::Listpack, &input.string()?),
            24 => {
                // Times are counted from the earliest one, which is 1.
                let before_first = input.time()?.cast_unsigned().wrapping_sub(1);
                (0..input.number()?).try_for_each(|_| {
                    let expires_ms = Some(input.number()?).filter(|ms| *ms > 0);
                    let expires_ms = expires_ms.map(|ms| ms.wrapping_add(before_first));
                    self.field(&input.string()?, &input.string()?, expires_ms)
                })
            }
            25 => input.time().and_then(|_| self.packed(kind, Packing::Listpack, &input.string()?)),
            30 => {
                let bytes = input.string()?;
                let mut values = Packed::new(Packing::Listpack, &bytes)?;
                let fields = self.template(values.integer()?.cast_unsigned())?;
                fields.iter().try_for_each(|field| self.field(field, &values.text()?, None))?;
                if values.has_more()? { Err(ValueError::Damaged) } else { Ok(()) }
            }
            32 => {
                let fields = self.template(input.number()?)?;
                fields.iter().try_for_each(|field| self.field(field, &input.string()?, None))
            }
            _ if self.value_type == ValueType::Stream => {
                stream::read(kind, input, &mut self.editor, &mut self.room)
            }
            _ => (0..input.number()?).try_for_each(|_| self.counted(kind, input)),
        }
    }

    fn template(&self, id: u64) -> Result<&'a Vec<Vec<u8>>, ValueError> {
        self.decoder.templates.get(&id).ok_or(ValueError::Damaged)
    }

    /// Reads one of the parts of a value that begins with their number.
    fn counted(&mut self, kind: u8, input: &mut Input<'_>) -> Result<(), ValueError> {
        match kind {
            1 | 2 => self.member(&input.string()?),
            3 => {
                let member = input.string()?;
                let score = match input.byte()? {
                    253 => f64::NAN,
                    254 => f64::INFINITY,
                    255 => f64::NEG_INFINITY,
                    length => score_of(Element::Text(input.take(length.into())?))?,
                };
                self.scored(&member, score)
            }
            4 => self.field(&input.string()?, &input.string()?, None),
            5 => self.scored(&input.string()?, f64::from_le_bytes(input.array()?)),
            14 => self.packed(kind, Packing::Ziplist, &input.string()?),
            // A node of a list has one long element, or packed ones.
            18 => match input.number()? {
                1 => self.member(&input.string()?),
                2 => self.packed(kind, Packing::Listpack, &input.string()?),
                _ => Err(ValueError::Damaged),
            },
            22 => self.field(&input.string()?, &input.string()?, input.time()?.try_into().ok()),
            _ => Err(ValueError::OtherType),
        }
    }

    fn packed(&mut self, kind: u8, packing: Packing, bytes: &[u8]) -> Result<(), ValueError> {
        let mut elements = Packed::new(packing, bytes)?;
        while elements.has_more()? {
            let first = elements.text()?;
            match self.value_type {
                ValueType::Hash => {
                    let value = elements.text()?;
                    let expires_ms = if kind == 25 { elements.integer()? } else { 0 };
                    self.field(&first, &value, (expires_ms > 0).then_some(expires_ms.cast_unsigned()))?;
                }
                ValueType::SortedSet => self.scored(&first, score_of(elements.element()?)?)?,
                _ => self.member(&first)?,
            }
        }
        Ok(())
    }

    /// Adds an element of a list or a set.
    fn member(&mut self, member: &[u8]) -> Result<(), ValueError> {
        self.room.reserve(&mut self.editor);
        self.room.take(member.len())?;
        if self.value_type == ValueType::List {
            let end = list::length(self.editor.read());
            return Ok(list::insert(&mut self.editor, end, member)?);
        }
        once(set::insert(&mut self.editor, member)?)
    }

    fn field(&mut self, field: &[u8], value: &[u8], expires_ms: Option<u64>) -> Result<(), ValueError> {
        self.room.reserve(&mut self.editor);
        self.room.take(field.len() + value.len())?;
        let (before, by_ms) = self.decoder.delays_fields;
        let expires_ms = expires_ms.map(|ms| if ms < before.0 { ms + by_ms } else { ms });
        match (expires_ms.map(WallTime), self.decoder.persists_fields_at) {
            (Some(at), _) if at > hash::times::LATEST => Err(ValueError::Damaged),
            (Some(at), None) => {
                // The entries of an expiry time have the field twice more.
                self.room.take(2 * field.len())?;
                once(self.editor.put(hash::FIELDS, field, value)?)?;
                Ok(hash::times::replace(&mut self.editor, field, None, Some(at))?)
            }
            (Some(at), Some(now)) if at <= now => Ok(()),
            _ => once(self.editor.put(hash::FIELDS, field, value)?),
        }
    }

    fn scored(&mut self, member: &[u8], score: f64) -> Result<(), ValueError> {
        self.room.reserve(&mut self.editor);
        self.room.take(member.len() + size_of::<f64>())?;
        once(!score.is_nan() && sorted_set::insert(&mut self.editor, member, score)?)
    }
}

/// Refuses a field or member that is not new.
const fn once(is_new: bool) -> Result<(), ValueError> {
    if is_new { Ok(()) } else { Err(ValueError::Damaged) }
}

fn score_of(element: Element<'_>) -> Result<f64, ValueError> {
    match element {
        Element::Integer(score) => Ok(score as f64),
        Element::Text(text) => {
            str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(ValueError::Damaged)
        }
    }
}
