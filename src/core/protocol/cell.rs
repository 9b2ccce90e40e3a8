//! Encodes and decodes the parts of a cell in messages between nodes.
//!
//! Invariant: a cell consists of its content number, version, optional expiry and value, in this order. Other fields of
//! a message are between them.

use super::codec::{Malformed, Reader, version_bytes};
use super::{Fault, Field, FrameLimits};
use crate::message::peer::{Cell, Kind, Rank, Room, Summary};
use crate::types::{ValueType, Version, WallTime};

/// Content numbers. Responses use them for details too.
pub(super) mod content {
    pub(crate) const NONE: u8 = 0;
    pub(crate) const VALUE: u8 = 1;
    pub(crate) const EXPIRING_VALUE: u8 = 2;
    pub(crate) const EXPIRED: u8 = 3;
    pub(crate) const TOMBSTONE: u8 = 4;
    pub(crate) const HOLLOW: u8 = 5;
    /// From here on each type of collection has two numbers, without and with an expiry time.
    pub(crate) const COLLECTIONS: u8 = 6;
}

/// The number of a cell's content.
pub(super) fn content_of(kind: &Kind) -> u8 {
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
pub(super) const fn expiry_of(kind: &Kind) -> Option<WallTime> {
    match *kind {
        Kind::Value { expires_at, .. } => expires_at,
        Kind::Hollow { expires_at } => Some(expires_at),
        Kind::Expired | Kind::Tombstone => None,
    }
}

/// Appends the version, and the expiry if there is one.
pub(super) fn put_summary(summary: Option<Summary>, out: &mut Vec<u8>) {
    let Some(Summary { rank, kind }) = summary else { return };
    out.extend_from_slice(&version_bytes(rank.version));
    if let Some(at) = expiry_of(&kind) {
        out.extend_from_slice(&at.0.to_le_bytes());
    }
}

/// Decodes a cell without its value; `None` if there is no cell.
pub(super) fn summary(detail: u8, reader: &mut Reader<'_>) -> Result<Option<Summary>, Malformed> {
    if detail == content::NONE {
        return Ok(None);
    }
    let version: Version = reader.version(Field::Version)?;
    let kind = kind_of(detail, reader)?;
    Ok(Some(Summary { rank: Rank { version, expired: kind == Kind::Expired }, kind }))
}

/// Decodes the expiry of the content with this number.
pub(super) fn kind_of(content: u8, reader: &mut Reader<'_>) -> Result<Kind, Malformed> {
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

/// Combines `summary` with the rest of the message, which is the value.
pub(super) fn cell<'a>(
    summary: Option<Summary>,
    reader: Reader<'a>,
    limits: &FrameLimits,
) -> Result<Option<Cell<'a>>, Malformed> {
    let value = reader.rest();
    if value.len() > limits.value_bytes_max as usize {
        return Err(Malformed::new(Field::Value, Fault::TooLarge));
    }
    match summary {
        Some(summary @ Summary { kind: Kind::Value { .. }, .. }) => Ok(Some(summary.with(value))),
        _ => reader.end().map(|()| summary.map(|summary| summary.with(&[]))),
    }
}

/// Appends the rank of a cell, or that there is none.
#[inline]
pub(super) fn put_rank(rank: Option<Rank>, out: &mut Vec<u8>) {
    out.push(rank.map_or(0, |rank| 1 + u8::from(rank.expired)));
    rank.into_iter().for_each(|rank| out.extend_from_slice(&version_bytes(rank.version)));
}

/// Decodes what [`put_rank`] appends.
#[inline]
pub(super) fn rank(reader: &mut Reader<'_>) -> Result<Option<Rank>, Malformed> {
    match reader.u8(Field::Version)? {
        0 => Ok(None),
        number @ (1 | 2) => Ok(Some(Rank { version: reader.version(Field::Version)?, expired: number == 2 })),
        _ => Err(Malformed::new(Field::Version, Fault::Undefined)),
    }
}

/// Free memory that means: the replica accepts no new keys.
const NO_NEW_KEYS: u32 = u32::MAX;

/// Appends the memory that a replica has for a new cell.
#[inline]
pub(super) fn put_room(room: Room, out: &mut Vec<u8>) {
    let bytes = if let Room::Bytes(bytes) = room { bytes.min(NO_NEW_KEYS - 1) } else { NO_NEW_KEYS };
    out.extend_from_slice(&bytes.to_le_bytes());
}

/// Decodes what [`put_room`] appends.
#[inline]
pub(super) fn room(reader: &mut Reader<'_>) -> Result<Room, Malformed> {
    let bytes = reader.u32(Field::Operands)?;
    Ok(if bytes == NO_NEW_KEYS { Room::NoNewKeys } else { Room::Bytes(bytes) })
}
