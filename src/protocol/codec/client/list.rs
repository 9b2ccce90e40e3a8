//! Lists inside a frame: the requests and outcomes of a batch, the keys of a page.
//!
//! Invariant: `finish` writes the frame's length and other fields that are known only at the end. Between `begin` and
//! `finish`, the buffer may only be appended to. Iterating over a list does not allocate.

use super::request::{decode_request_in, encode_request, level_byte, refused};
use super::response::{begin_batch, decode_response_in};
use super::{Place, opcode};
use crate::codec::frame::{LENGTH_BYTES, begin_frame, finish_frame, holds_frames, patch_u32, split_inner};
use crate::codec::{Fault, Field, FrameLimits, ProtocolError};
use crate::message::{Envelope, Keys, Outcome, Outcomes, RequestBatch, RequestId};
use annulus_core::encoding::codec::{Malformed, Reader};
use annulus_core::types::Level;

/// Writes the response to a batch.
///
/// Between [`begin`](Self::begin) and [`finish`](Self::finish), one response for each request is appended to the same
/// buffer, in order.
#[must_use = "the frame is not whole before `finish`"]
#[derive(Clone, Debug)]
pub struct BatchWriter {
    start: usize,
    count: u32,
    elsewhere_bytes: usize,
}

impl BatchWriter {
    /// Begins the response to the batch `id`, which contained `count` requests.
    pub fn begin(id: RequestId, count: u32, out: &mut Vec<u8>) -> Self {
        Self { start: begin_batch(id, count, out), count, elsewhere_bytes: 0 }
    }

    /// The same writer after its frame was moved to the start of another buffer.
    pub const fn at_beginning(self) -> Self {
        Self { start: 0, ..self }
    }

    /// Counts bytes of the frame that are not in `out`: a value after its [header](super::encode_value_head).
    pub const fn add_elsewhere(&mut self, value_bytes: usize) {
        self.elsewhere_bytes += value_bytes;
    }

    /// Length of the frame so far, without its length field. It must stay within [`FrameLimits::frame_bytes_max`];
    /// refuse requests whose responses would exceed it.
    #[must_use]
    pub const fn frame_bytes(&self, out: &[u8]) -> usize {
        out.len() - self.start - LENGTH_BYTES + self.elsewhere_bytes
    }

    /// Ends the response.
    ///
    /// # Panics
    ///
    /// If the frame reaches 4 GiB.
    pub fn finish(self, out: &mut [u8]) {
        finish_frame(self.start, self.elsewhere_bytes, out);
        let frames_at = self.start + LENGTH_BYTES + 12;
        debug_assert!(self.elsewhere_bytes > 0 || holds_frames(self.count, &out[frames_at..]));
    }
}

/// Writes a batch of requests.
#[must_use = "the frame is not whole before `finish`"]
#[derive(Clone, Debug)]
pub struct RequestBatchWriter {
    start: usize,
    count: u32,
}

impl RequestBatchWriter {
    /// Begins a batch; `level` applies to its requests without a level of their own.
    pub fn begin(id: RequestId, level: Option<Level>, durable: bool, out: &mut Vec<u8>) -> Self {
        let start = begin_frame(out);
        out.extend_from_slice(&id.0.to_le_bytes());
        out.extend_from_slice(&[opcode::BATCH, level_byte(level, durable)]);
        // Placeholder for flags, key length and count, which `finish` fills in.
        out.extend_from_slice(&[0; 2 + 4 + 4]);
        Self { start, count: 0 }
    }

    /// Adds a request. Nodes refuse batches, `Authenticate` and `Stats` in a batch.
    ///
    /// # Panics
    ///
    /// If the key and value together reach 4 GiB.
    pub fn push(&mut self, envelope: &Envelope<'_>, out: &mut Vec<u8>) {
        encode_request(envelope, out);
        self.count += 1;
    }

    /// Number of requests so far.
    #[must_use]
    pub const fn count(&self) -> u32 {
        self.count
    }

    /// Length of the frame so far, without its length field.
    #[must_use]
    pub const fn frame_bytes(&self, out: &[u8]) -> usize {
        out.len() - self.start - LENGTH_BYTES
    }

    /// Ends the batch.
    ///
    /// # Panics
    ///
    /// If the frame reaches 4 GiB.
    pub fn finish(self, out: &mut [u8]) {
        patch_u32(self.start + LENGTH_BYTES + 12, self.count, out);
        finish_frame(self.start, 0, out);
    }
}

impl<'a> RequestBatch<'a> {
    /// Number of requests.
    #[must_use]
    pub const fn count(self) -> u32 {
        self.count
    }

    /// Decodes the requests one by one. An invalid one is refused individually; the others are unaffected.
    #[doc(hidden)]
    #[must_use]
    pub const fn requests(self, limits: FrameLimits) -> Requests<'a> {
        Requests { frames: Frames { remaining: self.count, frames: self.frames }, limits }
    }
}

/// The requests of a [`RequestBatch`].
#[derive(Clone, Debug)]
pub struct Requests<'a> {
    frames: Frames<'a>,
    limits: FrameLimits,
}

impl<'a> Requests<'a> {
    /// The requests that were not decoded yet.
    #[must_use]
    pub const fn rest(&self) -> RequestBatch<'a> {
        RequestBatch { count: self.frames.remaining, frames: self.frames.frames }
    }
}

impl<'a> Iterator for Requests<'a> {
    type Item = Result<Envelope<'a>, ProtocolError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let frame = self.frames.next()?;
        Some(frame.and_then(|frame| decode_request_in(Place::InBatch, frame, &self.limits)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.frames.size_hint()
    }
}

impl<'a> Outcomes<'a> {
    /// Number of outcomes.
    #[must_use]
    pub const fn count(self) -> u32 {
        self.count
    }

    /// The outcomes in the order of the requests, each with the id of its request.
    pub const fn items(self) -> impl Iterator<Item = Result<(RequestId, Outcome<'a>), ProtocolError>> {
        Items { frames: Frames { remaining: self.count, frames: self.frames } }
    }
}

/// The outcomes of a batch.
struct Items<'a> {
    frames: Frames<'a>,
}

impl<'a> Iterator for Items<'a> {
    type Item = Result<(RequestId, Outcome<'a>), ProtocolError>;

    fn next(&mut self) -> Option<Self::Item> {
        let frame = self.frames.next()?;
        Some(frame.and_then(|frame| decode_response_in(Place::InBatch, frame)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.frames.size_hint()
    }
}

/// Frames inside another frame.
#[derive(Clone, Debug)]
struct Frames<'a> {
    remaining: u32,
    frames: &'a [u8],
}

impl<'a> Iterator for Frames<'a> {
    type Item = Result<crate::codec::frame::Frame<'a>, ProtocolError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.remaining = self.remaining.checked_sub(1)?;
        let Some((frame, rest)) = split_inner(self.frames) else {
            self.remaining = 0;
            let malformed = Malformed::new(Field::BatchItem, Fault::Truncated);
            return Some(Err(refused(malformed, RequestId::default())));
        };
        self.frames = rest;
        Some(Ok(frame))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, Some(self.remaining as usize))
    }
}

impl<'a> Keys<'a> {
    /// Number of keys.
    #[must_use]
    pub const fn count(self) -> u32 {
        self.count
    }

    /// The keys.
    pub const fn list(self) -> impl Iterator<Item = &'a [u8]> {
        KeyList { remaining: self.count, reader: Reader::new(self.encoded) }
    }
}

/// The keys of a page.
struct KeyList<'a> {
    remaining: u32,
    reader: Reader<'a>,
}

impl<'a> Iterator for KeyList<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<Self::Item> {
        self.remaining = self.remaining.checked_sub(1)?;
        Some(self.reader.counted(Field::Key).expect("checked when the page was decoded"))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining as usize, Some(self.remaining as usize))
    }
}
