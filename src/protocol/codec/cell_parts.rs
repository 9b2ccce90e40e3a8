//! Encodes and decodes the parts of a cell in messages between nodes. Other fields of a message are between them.

use crate::codec::{Fault, Field, FrameLimits};
use crate::message::peer::{Cell, Kind, Rank, Room, Summary};
use annulus_core::encoding::cell::{content, expiry_of, kind_of};
use annulus_core::encoding::codec::{Malformed, Reader, version_bytes};
use annulus_core::types::Version;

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
    if let Some(rank) = rank {
        out.extend_from_slice(&version_bytes(rank.version));
    }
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
pub(super) const NO_NEW_KEYS: u32 = u32::MAX;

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
