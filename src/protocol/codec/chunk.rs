//! Splits long messages into chunks, so that short messages can be sent between them.
//!
//! Invariant: the chunks of a message arrive in order and without gaps, and messages do not overlap; otherwise the link
//! is closed. The reassembly buffer grows with received bytes, up to the maximum frame length. The message itself is
//! not decoded here.

use bytes::Bytes;

use super::frame::{FRAME_BYTES_MIN, Frame, LENGTH_BYTES};
use super::{Fault, Field, FrameLimits, ProtocolError};
use crate::config::ROOM_FACTOR;
use crate::message::peer::OperationId;
use annulus_core::encoding::codec::{Reader, wire_length};

/// The message kind.
const CHUNK: u8 = 32;

/// Length of a chunk before its payload, including the length field.
pub const CHUNK_HEAD_BYTES: usize = 16;

/// The header of a chunk with `carried_bytes` of payload from `offset` of a message of `total_bytes`.
///
/// # Panics
/// If the length reaches 4 GiB, which no [`FrameLimits`] allow.
#[must_use]
pub fn chunk_head(total_bytes: usize, offset: usize, carried_bytes: usize) -> [u8; CHUNK_HEAD_BYTES] {
    let mut head = [0; CHUNK_HEAD_BYTES];
    head[..4].copy_from_slice(&wire_length(CHUNK_HEAD_BYTES - 4 + carried_bytes).to_le_bytes());
    head[4] = CHUNK;
    head[8..12].copy_from_slice(&wire_length(total_bytes).to_le_bytes());
    head[12..].copy_from_slice(&wire_length(offset).to_le_bytes());
    head
}

/// Whether the frame is a chunk.
#[inline]
#[must_use]
pub fn is_chunk(frame: Frame<'_>) -> bool {
    frame.body()[0] == CHUNK
}

/// A partially received message.
#[derive(Default, Debug)]
pub struct Assembly {
    bytes: Vec<u8>,
    /// Length of the whole message; 0 if none has begun.
    total: usize,
}

impl Assembly {
    /// Appends a chunk. Returns the message when it is complete, as the body of a frame.
    ///
    /// # Errors
    /// If the frame is not the next chunk. The link must be closed.
    pub fn add(&mut self, frame: Frame<'_>, limits: &FrameLimits) -> Result<Option<Bytes>, ProtocolError> {
        let broken = |field, fault| ProtocolError { field, fault, id: None, ends_connection: true };
        let mut reader = Reader::new(frame.body());
        let mut number = |field| {
            reader.u32(field).map(|number| number as usize).map_err(|error| broken(error.field, error.fault))
        };
        if number(Field::Header)? != usize::from(CHUNK) {
            return Err(broken(Field::Header, Fault::Undefined));
        }
        let total = number(Field::FrameLength)?;
        let offset = number(Field::Operands)?;
        let part = reader.rest();
        if total < FRAME_BYTES_MIN as usize {
            return Err(broken(Field::FrameLength, Fault::Truncated));
        }
        if total > limits.frame_bytes_max as usize {
            return Err(broken(Field::FrameLength, Fault::TooLarge));
        }
        let begins = self.total == 0;
        if offset != self.bytes.len() || !(begins || total == self.total) {
            return Err(broken(Field::Operands, Fault::Misplaced));
        }
        if part.is_empty() || part.len() > total - offset {
            return Err(broken(Field::Operands, Fault::Undefined));
        }
        self.total = total;
        let length = offset + part.len();
        if length > self.bytes.capacity() {
            // Reserved capacity uses no memory until it is written.
            self.bytes.reserve_exact(total.min(length * ROOM_FACTOR) - offset);
        }
        self.bytes.extend_from_slice(part);
        if length < total {
            return Ok(None);
        }
        self.total = 0;
        Ok(Some(Bytes::from(std::mem::take(&mut self.bytes))))
    }

    /// Received bytes of the incomplete message.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Total length of the incomplete message; 0 if none has begun.
    #[must_use]
    pub fn bytes_total(&self) -> usize {
        self.total
    }

    /// The operation of the incomplete message, if enough of it has arrived.
    #[must_use]
    pub fn operation(&self) -> Option<OperationId> {
        operation_in(&self.bytes)
    }
}

/// The operation id in a frame.
#[must_use]
pub fn operation_of(frame: &[u8]) -> Option<OperationId> {
    operation_in(frame.get(LENGTH_BYTES..)?)
}

pub(super) fn operation_in(body: &[u8]) -> Option<OperationId> {
    let mut reader = Reader::new(body.get(4..12)?);
    let mut number = || reader.u32(Field::Header).ok();
    Some(OperationId::from_numbers(number()?, number()?))
}

#[cfg(test)]
mod tests {
    use super::super::frame::{Split, split_frame};
    use super::*;

    fn limits(frame_bytes_max: u32) -> FrameLimits {
        FrameLimits { frame_bytes_max, ..FrameLimits::default() }
    }

    fn part(message: &[u8], from: usize, to: usize) -> Vec<u8> {
        [&chunk_head(message.len(), from, to - from)[..], &message[from..to]].concat()
    }

    fn add(
        assembly: &mut Assembly,
        bytes: &[u8],
        limits: &FrameLimits,
    ) -> Result<Option<Bytes>, ProtocolError> {
        let Split::Frame(frame) = split_frame(bytes, limits)? else { panic!("a whole frame") };
        assert!(is_chunk(frame));
        assembly.add(frame, limits)
    }

    #[test]
    fn a_message_in_parts_comes_back_as_it_was() {
        let message: Vec<u8> = (0..10_000u32).flat_map(u32::to_le_bytes).collect();
        for step in [1, 7, 4096, message.len()] {
            let mut assembly = Assembly::default();
            let limits = limits(41_000);
            for _ in 0..2 {
                let mut whole = None;
                for from in (0..message.len()).step_by(step) {
                    let to = message.len().min(from + step);
                    assert!(whole.is_none() && assembly.bytes() == from);
                    whole = add(&mut assembly, &part(&message, from, to), &limits).unwrap();
                }
                assert_eq!(whole.as_deref(), Some(&message[..]), "parts of {step}");
            }
        }
    }

    #[test]
    fn a_part_out_of_its_place_ends_the_link() {
        let message = [7u8; 1000];
        let limits = limits(1000);
        let begun = || {
            let mut assembly = Assembly::default();
            assert_eq!(add(&mut assembly, &part(&message, 0, 100), &limits), Ok(None));
            assembly
        };
        let field = |bytes: Vec<u8>| add(&mut begun(), &bytes, &limits).unwrap_err().field;
        assert_eq!(field(part(&message, 0, 100)), Field::Operands, "again");
        assert_eq!(field(part(&message, 101, 200)), Field::Operands, "a gap");
        assert_eq!(field(part(&message[..999], 100, 200)), Field::Operands, "another message");
        assert_eq!(field(part(&message, 100, 100)), Field::Operands, "nothing");
        assert_eq!(field([&chunk_head(1000, 100, 901)[..], &[7; 901]].concat()), Field::Operands, "too much");
        let first = |bytes: Vec<u8>| add(&mut Assembly::default(), &bytes, &limits).unwrap_err().field;
        assert_eq!(first([&chunk_head(1001, 0, 1)[..], &[7]].concat()), Field::FrameLength, "too long");
        assert_eq!(first([&chunk_head(7, 0, 7)[..], &[7; 7]].concat()), Field::FrameLength, "too short");
        assert_eq!(first(part(&message, 1, 2)), Field::Operands, "no beginning");
    }

    #[test]
    fn room_is_made_in_proportion_to_what_has_come() {
        let mut assembly = Assembly::default();
        let limits = limits(u32::MAX);
        let head = chunk_head(1 << 30, 0, 10);
        assert_eq!(add(&mut assembly, &[&head[..], &[7; 10]].concat(), &limits), Ok(None));
        assert!(assembly.bytes.capacity() <= 10 * ROOM_FACTOR, "{}", assembly.bytes.capacity());
    }
}
