//! The payloads of FUNCTION DUMP and FUNCTION RESTORE, which are those of Redis and Valkey.
//!
//! Invariant: a payload takes no more memory than all libraries may, however much it decompresses to.
//!
//! ```text
//! for each library: 245 | its source as a string      then: format 2 | CRC-64 of all that precedes it 8
//! ```

use std::borrow::Cow;

use super::input::Input;
use super::{ValueError, crc64};
use crate::config::{FUNCTIONS_MAX, LIBRARIES_BYTES_MAX};
use crate::functions::FunctionError;

const LIBRARY: u8 = 245;

/// What release candidates of Redis 7.0 wrote instead.
const EARLY_LIBRARY: u8 = 246;

/// The first format with libraries, which every server that has functions reads.
const FORMAT: u16 = 10;

/// Announces a length of four bytes, the most significant first.
const LONG_LENGTH: u8 = 0x80;

/// The payload of these sources, each of which is shorter than 4 GiB.
#[must_use]
pub fn seal_libraries<'s>(sources: impl Iterator<Item = &'s [u8]>) -> Vec<u8> {
    let mut payload = Vec::new();
    for source in sources {
        payload.extend([LIBRARY, LONG_LENGTH]);
        payload.extend((source.len() as u32).to_be_bytes());
        payload.extend_from_slice(source);
    }
    payload.extend(FORMAT.to_le_bytes());
    payload.extend(crc64(0, &payload).to_le_bytes());
    payload
}

/// The sources in a payload.
///
/// # Errors
/// [`FunctionError`].
pub fn open_libraries(payload: &[u8]) -> Result<Vec<Cow<'_, [u8]>>, FunctionError> {
    let (checked, checksum) = payload.split_last_chunk().ok_or(FunctionError::Trailer)?;
    let (body, _) = checked.split_last_chunk::<2>().ok_or(FunctionError::Trailer)?;
    if u64::from_le_bytes(*checksum) != crc64(0, checked) {
        return Err(FunctionError::Trailer);
    }
    let mut input = Input { rest: body, decompressed_bytes_left: LIBRARIES_BYTES_MAX as u64 };
    let mut sources = Vec::new();
    let mut bytes = 0;
    while let Ok(kind) = input.byte() {
        let source = match kind {
            LIBRARY => input.string().map_err(|error| match error {
                ValueError::TooLarge => FunctionError::TooMany,
                ValueError::Damaged | ValueError::OtherType => FunctionError::Payload,
            })?,
            EARLY_LIBRARY => return Err(FunctionError::EarlyFormat),
            _ => return Err(FunctionError::OtherType),
        };
        bytes += source.len();
        if sources.len() == FUNCTIONS_MAX || bytes > LIBRARIES_BYTES_MAX {
            return Err(FunctionError::TooMany);
        }
        sources.push(source);
    }
    Ok(sources)
}
