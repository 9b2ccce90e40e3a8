//! Splits a byte stream into frames: a length, followed by that many bytes, the first four of which are the id.
//!
//! Invariant: the length is checked before anything but the id is read. The content is not decoded here, but the id is,
//! so that a refusal of invalid bytes can name its request.

use super::{Fault, Field, FrameLimits, ProtocolError};
use crate::message::RequestId;
use annulus_core::encoding::codec::wire_length;

/// Length of the length field.
pub const LENGTH_BYTES: usize = 4;

/// Minimum length of a frame, without its length field.
pub const FRAME_BYTES_MIN: u32 = 8;

/// Maximum length of a request frame without its length field, key and value.
pub const REQUEST_OVERHEAD_BYTES_MAX: u32 = 48;

/// One message, as bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Frame<'a> {
    /// The bytes after the length field; at least [`FRAME_BYTES_MIN`].
    body: &'a [u8],
}

/// The first frame in a buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Split<'a> {
    /// A complete frame; the next begins after [`Frame::bytes_total`] bytes.
    Frame(Frame<'a>),
    /// An incomplete frame.
    Incomplete {
        /// Length that the buffer must have before another attempt can succeed.
        needed_bytes_total: usize,
    },
}

impl<'a> Frame<'a> {
    /// The frame with this body; `None` if it is too short.
    #[must_use]
    pub const fn of_body(body: &'a [u8]) -> Option<Self> {
        if body.len() < FRAME_BYTES_MIN as usize { None } else { Some(Self { body }) }
    }

    /// Length of the frame in the buffer, including its length field.
    #[inline]
    #[must_use]
    pub const fn bytes_total(self) -> usize {
        LENGTH_BYTES + self.body.len()
    }

    /// The id of the message.
    #[inline]
    #[must_use]
    pub fn id(self) -> RequestId {
        let id = self.body.first_chunk().expect("a frame is never shorter than its minimum");
        RequestId(u32::from_le_bytes(*id))
    }

    #[inline]
    pub(super) const fn body(self) -> &'a [u8] {
        self.body
    }
}

/// Returns the first frame in `bytes`.
///
/// # Errors
///
/// If the length is invalid. The connection must be closed. If the frame is too long, the `id` was read first, so that
/// the refusal can name its request.
#[inline]
pub fn split_frame<'a>(bytes: &'a [u8], limits: &FrameLimits) -> Result<Split<'a>, ProtocolError> {
    let Some((length, rest)) = bytes.split_first_chunk::<LENGTH_BYTES>() else {
        return Ok(Split::Incomplete { needed_bytes_total: LENGTH_BYTES + FRAME_BYTES_MIN as usize });
    };
    let length = u32::from_le_bytes(*length);
    if length < FRAME_BYTES_MIN || length > limits.frame_bytes_max {
        return bad_length(length, rest);
    }
    match rest.get(..length as usize) {
        Some(body) => Ok(Split::Frame(Frame { body })),
        None => Ok(Split::Incomplete { needed_bytes_total: LENGTH_BYTES + length as usize }),
    }
}

#[cold]
fn bad_length<'a>(length: u32, rest: &[u8]) -> Result<Split<'a>, ProtocolError> {
    let error = |fault, id| ProtocolError { field: Field::FrameLength, fault, id, ends_connection: true };
    if length < FRAME_BYTES_MIN {
        return Err(error(Fault::Truncated, None));
    }
    match rest.first_chunk() {
        Some(id) => Err(error(Fault::TooLarge, Some(RequestId(u32::from_le_bytes(*id))))),
        None => Ok(Split::Incomplete { needed_bytes_total: LENGTH_BYTES + size_of::<RequestId>() }),
    }
}

/// Removes the first frame from a list of frames; `None` if there is no complete one.
#[inline]
pub(super) fn split_inner(frames: &[u8]) -> Option<(Frame<'_>, &[u8])> {
    let (length, rest) = frames.split_first_chunk::<LENGTH_BYTES>()?;
    let length = u32::from_le_bytes(*length);
    if length < FRAME_BYTES_MIN {
        return None;
    }
    let (body, rest) = rest.split_at_checked(length as usize)?;
    Some((Frame { body }, rest))
}

/// Whether `frames` consists of exactly `count` complete frames.
pub(super) fn holds_frames(count: u32, mut frames: &[u8]) -> bool {
    for _ in 0..count {
        let Some((_, rest)) = split_inner(frames) else {
            return false;
        };
        frames = rest;
    }
    frames.is_empty()
}

/// Reserves space for a length field, and returns its position.
#[inline]
pub(super) fn begin_frame(out: &mut Vec<u8>) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; LENGTH_BYTES]);
    start
}

/// Writes the length of the frame that began at `start`, of which `elsewhere_bytes` are not in `out`.
#[inline]
pub(super) fn finish_frame(start: usize, elsewhere_bytes: usize, out: &mut [u8]) {
    let length = wire_length(out.len() - start - LENGTH_BYTES + elsewhere_bytes);
    patch_u32(start, length, out);
}

#[inline]
pub(super) fn patch_u32(at: usize, number: u32, out: &mut [u8]) {
    out[at..at + 4].copy_from_slice(&number.to_le_bytes());
}
