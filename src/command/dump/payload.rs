//! The payloads of DUMP and RESTORE.
//!
//! Invariant: DUMP returns the format of Valkey. RESTORE also takes the format of Annulus, which is cheaper to read:
//! `annulus restore` sends it, and users have stored it from the DUMP of release 0.5. It ends as a payload of Redis
//! does, with a format number and a checksum, and its numbers are above all of Redis and Valkey.
//!
//! ```text
//! the stored bytes of the value | its type 1 | format 2 | XXH3 of all that precedes it 8
//! ```

use std::borrow::Cow;

use xxhash_rust::xxh3::xxh3_64;

use super::TOO_LARGE;
use crate::collections::refusal;
use crate::keyspace::held::with_true_times;
use crate::parse::Bounds;
use crate::rdb::{Decoder, RdbFormat, ValueError, crc64};
use crate::{CommandError, Reply, hash, list, set, sorted_set, stream};
use annulus_core::patch::View;
use annulus_core::types::ValueType;
use annulus_protocol::node::Limits;
use annulus_value::collection::Collection;

/// The number of this format, in little-endian order as the checksum is.
const FORMAT: u16 = 0xA002;

/// The number in stored payloads whose value is no hash with expiring fields.
const FORMAT_WITHOUT_TIMES: u16 = 0xA001;

/// The lowest number of a format of Annulus.
const FORMAT_OF_ANNULUS_MIN: u16 = 0xA000;

/// The lowest number of a format that only Valkey has.
const FORMAT_OF_VALKEY_MIN: u16 = 80;

/// Bytes by which a payload is longer than its value.
pub const TRAILER_BYTES: usize = 1 + 2 + 8;

const WRONG_TRAILER: &str = "ERR DUMP payload version or checksum are wrong";
const WRONG_VALUE: &str = "ERR Bad data format";

/// Turns a value into a payload in the format of Annulus.
pub fn seal(value_type: ValueType, value: &mut Vec<u8>) {
    value.reserve_exact(TRAILER_BYTES);
    value.push(value_type as u8);
    value.extend_from_slice(&FORMAT.to_le_bytes());
    value.extend_from_slice(&xxh3_64(value).to_le_bytes());
}

/// The value in a payload of Redis or Valkey, if it is a hash.
pub fn foreign_hash(payload: &[u8]) -> Option<(ValueType, Vec<u8>)> {
    let (body, format) = payload.split_last_chunk::<8>()?.0.split_last_chunk()?;
    let (kind, bytes) = body.split_first()?;
    let decoder =
        Decoder { is_valkey: u16::from_le_bytes(*format) >= FORMAT_OF_VALKEY_MIN, ..Decoder::default() };
    decoder.type_of(*kind).filter(|it| *it == ValueType::Hash)?;
    decoder.decode(*kind, bytes, annulus_core::config::VALUE_BYTES_MAX_BOUND).ok()
}

/// The longest request with the present limits.
fn request_bytes_max(bounds: &Bounds) -> usize {
    Limits::for_values_of(bounds.value_bytes_max).request_bytes_max
}

/// The reply of DUMP, unless it would be too long for a RESTORE.
pub(super) fn reply(
    value_type: ValueType,
    value: View<'_>,
    bounds: &Bounds,
) -> Result<Reply<'static>, CommandError> {
    let bytes_max = request_bytes_max(bounds);
    if value.len() > bytes_max {
        return Err(refusal(format!(
            "ERR the value is longer than the limit of {bytes_max} bytes for a payload: `annulus backup` copies it"
        )));
    }
    let stored = value.whole();
    let value = with_true_times(value_type, &stored);
    RdbFormat::Valkey9
        .check(value_type, &value)
        .map_err(|why| refusal(format!("ERR for Valkey, the key {why}")))?;
    Ok(Reply::Text(RdbFormat::Valkey9.payload(value_type, &value)?.into_iter().collect()))
}

/// The checked value in a payload of Annulus, Redis or Valkey.
pub(super) fn open<'a>(
    payload: &'a [u8],
    bounds: &Bounds,
) -> Result<(ValueType, Cow<'a, [u8]>), CommandError> {
    let (checked, checksum) = payload.split_last_chunk().ok_or_else(|| refusal(WRONG_TRAILER))?;
    let (body, format) = checked.split_last_chunk().ok_or_else(|| refusal(WRONG_TRAILER))?;
    let (value_type, value) = match (u16::from_le_bytes(*format), u64::from_le_bytes(*checksum)) {
        (FORMAT | FORMAT_WITHOUT_TIMES, checksum) if checksum == xxh3_64(checked) => {
            let (value_type, value) = own(body).ok_or_else(|| refusal(WRONG_VALUE))?;
            (value_type, value.into())
        }
        (format, checksum) if format < FORMAT_OF_ANNULUS_MIN && checksum == crc64(0, checked) => {
            let (value_type, value) = foreign(body, format, bounds)?;
            (value_type, value.into())
        }
        _ => return Err(refusal(WRONG_TRAILER)),
    };
    Ok((value_type, value))
}

fn own(body: &[u8]) -> Option<(ValueType, &[u8])> {
    let (number, value) = body.split_last()?;
    let value_type = ValueType::of(*number)?;
    let collection = || Collection::new(value.into()).ok().filter(|collection| !collection.is_empty());
    match value_type {
        ValueType::String => {}
        ValueType::Hash => hash::times::check(collection()?).ok()?,
        ValueType::Set => collection()?.check(set::ORDERS).ok()?,
        ValueType::SortedSet => collection()?.check(sorted_set::ORDERS).ok()?,
        ValueType::List => collection()?.check(list::ORDERS).ok()?,
        ValueType::Stream => collection()?.check(stream::ORDERS).ok()?,
    }
    Some((value_type, value))
}

/// Converts the value of another server. Compression must not let it cost more than the longest request does.
fn foreign(body: &[u8], format: u16, bounds: &Bounds) -> Result<(ValueType, Vec<u8>), CommandError> {
    let (kind, bytes) = body.split_first().ok_or_else(|| refusal(WRONG_VALUE))?;
    let decoder = Decoder { is_valkey: format >= FORMAT_OF_VALKEY_MIN, ..Decoder::default() };
    Err(refusal(match decoder.decode(*kind, bytes, request_bytes_max(bounds)) {
        Ok((value_type, value)) if value_type == ValueType::String || !value.is_empty() => {
            return Ok((value_type, value));
        }
        Ok(_) | Err(ValueError::Damaged) => WRONG_VALUE,
        Err(ValueError::TooLarge) => TOO_LARGE,
        Err(ValueError::OtherType) => {
            "ERR Bad data format: only strings, hashes, sets, sorted sets, lists and streams are restored"
        }
    }))
}
