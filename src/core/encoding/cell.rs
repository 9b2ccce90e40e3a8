//! Encodes and decodes a cell with its key, as files and pages between nodes have it.
//!
//! Invariant: a cell consists of its content number, version, optional expiry and value, in this order.

use super::codec::{Malformed, Reader, version_bytes};
use crate::cells::cell::{Cell, Kind};
use crate::encoding::codec::wire_length;
use crate::encoding::error::{Fault, Field};
use crate::types::{ValueType, WallTime};

/// Content numbers. Responses use them for details too.
pub mod content {
    pub const NONE: u8 = 0;
    pub const VALUE: u8 = 1;
    pub const EXPIRING_VALUE: u8 = 2;
    pub const EXPIRED: u8 = 3;
    pub const TOMBSTONE: u8 = 4;
    pub const HOLLOW: u8 = 5;
    /// From here on each type of collection has two numbers, without and with an expiry time.
    pub const COLLECTIONS: u8 = 6;
}

/// The number of a cell's content.
#[inline]
pub fn content_of(kind: &Kind) -> u8 {
    match kind {
        Kind::Value { expires_at, value_type } if value_type.is_collection() => {
            content::COLLECTIONS + 2 * (*value_type as u8 - 1) + u8::from(expires_at.is_some())
        }
        Kind::Value { expires_at: None, .. } => content::VALUE,
        Kind::Value { expires_at: Some(_), .. } => content::EXPIRING_VALUE,
        Kind::Expired => content::EXPIRED,
        Kind::Hollow { .. } => content::HOLLOW,
        Kind::Tombstone => content::TOMBSTONE,
    }
}

/// The expiry time, if the cell has one that is sent.
#[inline]
pub const fn expiry_of(kind: &Kind) -> Option<WallTime> {
    match *kind {
        Kind::Value { expires_at, .. } => expires_at,
        Kind::Hollow { expires_at } => Some(expires_at),
        Kind::Expired | Kind::Tombstone => None,
    }
}

/// Decodes the expiry of the content with this number.
#[inline]
pub fn kind_of(content: u8, reader: &mut Reader<'_>) -> Result<Kind, Malformed> {
    match content {
        content::VALUE => Ok(Kind::string(None)),
        content::EXPIRING_VALUE => Ok(Kind::string(Some(reader.wall_time(Field::Expiry)?))),
        content::EXPIRED => Ok(Kind::Expired),
        content::HOLLOW => Ok(Kind::Hollow { expires_at: reader.wall_time(Field::Expiry)? }),
        content::TOMBSTONE => Ok(Kind::Tombstone),
        _ => {
            let number = content.checked_sub(content::COLLECTIONS);
            let value_type = number.and_then(|number| ValueType::of(number / 2 + 1));
            let value_type = value_type.ok_or(Malformed::new(Field::Header, Fault::Undefined))?;
            let expires_at = (content % 2 == 1).then(|| reader.wall_time(Field::Expiry)).transpose()?;
            Ok(Kind::Value { expires_at, value_type })
        }
    }
}

/// Appends a cell up to its value, of which `value_bytes` bytes must follow.
#[inline]
pub fn put_keyed_cell(key: &[u8], cell: &Cell<'_>, value_bytes: usize, out: &mut Vec<u8>) {
    let kind = cell.summary().kind;
    out.push(content_of(&kind));
    out.extend_from_slice(&wire_length(key.len()).to_le_bytes());
    out.extend_from_slice(&wire_length(value_bytes).to_le_bytes());
    out.extend_from_slice(&version_bytes(cell.version));
    if let Some(at) = expiry_of(&kind) {
        out.extend_from_slice(&at.0.to_le_bytes());
    }
    out.extend_from_slice(key);
}

/// Decodes the next cell.
#[inline]
pub fn keyed_cell<'a>(reader: &mut Reader<'a>) -> Result<(&'a [u8], Cell<'a>), Malformed> {
    let content = reader.u8(Field::Header)?;
    let key_bytes = reader.u32(Field::Key)?;
    let value_bytes = reader.u32(Field::Value)?;
    let version = reader.version(Field::Version)?;
    let kind = kind_of(content, reader)?;
    let key = reader.bytes(key_bytes, Field::Key)?;
    let value = reader.bytes(value_bytes, Field::Value)?;
    let is_value = matches!(kind, Kind::Value { .. });
    if !is_value && !value.is_empty() {
        return Err(Malformed::new(Field::Value, Fault::Misplaced));
    }
    Ok((key, Cell { version, content: kind.with(value) }))
}
