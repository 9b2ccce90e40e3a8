//! Encodes responses of a replica. Adjacent "applied" responses are combined into one frame.
//!
//! Invariant: a combined frame means the same as separate frames in the same order. Most responses to a pipeline of
//! writes are of this kind, and each takes eight bytes instead of a frame.

use super::frame::{LENGTH_BYTES, begin_frame, finish_frame};
use super::peer::encode_answer;
use super::peer_head::{kind, put_head};
use super::{Fault, Field};
use crate::message::peer::{OperationId, ReplicaResponse, ReplicaResult};
use annulus_core::encoding::codec::{Malformed, Reader};

/// Maximum number of operations in one acknowledgement.
const ACKNOWLEDGED_MAX: usize = 4096;

/// Length of an operation id, in bytes.
const OPERATION_BYTES: usize = 8;

/// The operations of a frame, all of which the replica has applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Acknowledgement<'a> {
    /// Whether each key existed before, with a value that had not expired.
    pub existed: bool,
    first: OperationId,
    /// The further operation ids, still encoded.
    others: &'a [u8],
}

impl<'a> Acknowledgement<'a> {
    /// The response for each operation.
    pub fn answers(self) -> impl Iterator<Item = ReplicaResponse<'a>> {
        let (others, _) = self.others.as_chunks::<OPERATION_BYTES>();
        let number = |bytes: &[u8]| u32::from_le_bytes(*bytes.first_chunk().expect("a half of eight bytes"));
        let others = others
            .iter()
            .map(move |bytes| OperationId::from_numbers(number(&bytes[..4]), number(&bytes[4..])));
        let result = ReplicaResult::Applied { existed: self.existed };
        std::iter::once(self.first).chain(others).map(move |operation| ReplicaResponse { operation, result })
    }

    /// Decodes the operation ids after the first.
    pub(super) fn decode(
        existed: bool,
        first: OperationId,
        reader: Reader<'a>,
    ) -> Result<Acknowledgement<'a>, Malformed> {
        let others = reader.rest();
        if !others.len().is_multiple_of(OPERATION_BYTES) {
            return Err(Malformed::new(Field::Operands, Fault::Truncated));
        }
        if others.len() >= ACKNOWLEDGED_MAX * OPERATION_BYTES {
            return Err(Malformed::new(Field::Operands, Fault::TooLarge));
        }
        Ok(Self { existed, first, others })
    }
}

/// Appends responses to a buffer.
#[derive(Default)]
pub struct AnswerWriter {
    /// The last frame, if it can be extended.
    open: Option<Open>,
}

struct Open {
    existed: bool,
    start: usize,
    end: usize,
}

impl AnswerWriter {
    /// Appends `answer` to `out`. Nothing may be removed from the front of `out` while this writer is used.
    #[inline]
    pub fn write(&mut self, answer: &ReplicaResponse<'_>, out: &mut Vec<u8>) {
        let ReplicaResult::Applied { existed } = answer.result else { return encode_answer(answer, out) };
        let start = match &self.open {
            Some(open) if open.takes(existed, out.len()) => {
                let (place, round) = answer.operation.as_numbers();
                out.extend_from_slice(&place.to_le_bytes());
                out.extend_from_slice(&round.to_le_bytes());
                open.start
            }
            _ => {
                let start = begin_frame(out);
                put_head(kind::APPLIED, u8::from(existed), 0, answer.operation, out);
                start
            }
        };
        finish_frame(start, 0, out);
        self.open = Some(Open { existed, start, end: out.len() });
    }
}

impl Open {
    /// Whether the frame that ends at `end` can be extended.
    fn takes(&self, existed: bool, end: usize) -> bool {
        let full = self.end - self.start > LENGTH_BYTES + ACKNOWLEDGED_MAX * OPERATION_BYTES;
        self.existed == existed && self.end == end && !full
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::FrameLimits;
    use crate::codec::frame::{Split, split_frame};
    use crate::codec::peer::{PeerMessage, decode_peer};

    fn applied(slot: u32, existed: bool) -> ReplicaResponse<'static> {
        ReplicaResponse {
            operation: OperationId::Operation { slot, round: slot * 3 },
            result: ReplicaResult::Applied { existed },
        }
    }

    fn refused(slot: u32) -> ReplicaResponse<'static> {
        let result = ReplicaResult::Refused(crate::message::peer::ReplicaRefusal::Drift);
        ReplicaResponse { operation: OperationId::Operation { slot, round: 1 }, result }
    }

    fn write(answers: &[ReplicaResponse<'static>]) -> Vec<u8> {
        let mut writer = AnswerWriter::default();
        let mut out = Vec::new();
        answers.iter().for_each(|answer| writer.write(answer, &mut out));
        out
    }

    /// The decoded responses, and the number of frames.
    fn read(mut bytes: &[u8]) -> (Vec<String>, usize) {
        let mut said = Vec::new();
        let mut frames = 0;
        while let Ok(Split::Frame(frame)) = split_frame(bytes, &FrameLimits::default()) {
            match decode_peer(frame, &FrameLimits::default()) {
                Ok(PeerMessage::ReplicaResponse(answer)) => said.push(format!("{answer:?}")),
                Ok(PeerMessage::Acknowledgement(many)) => {
                    said.extend(many.answers().map(|answer| format!("{answer:?}")));
                }
                other => panic!("{other:?}"),
            }
            frames += 1;
            bytes = &bytes[frame.bytes_total()..];
        }
        assert!(bytes.is_empty());
        (said, frames)
    }

    #[test]
    fn what_is_said_of_many_is_what_is_said_of_each() {
        let kinds = [applied(1, true), applied(2, true), applied(3, false), refused(4), applied(5, false)];
        // All sequences of up to six responses, so that combined frames begin and end at every position.
        for order in 0..5_usize.pow(6) {
            let answers: Vec<_> = (0..6).map(|place| kinds[order / 5_usize.pow(place) % 5]).collect();
            let (said, frames) = read(&write(&answers));
            assert_eq!(said, answers.iter().map(|answer| format!("{answer:?}")).collect::<Vec<_>>());
            assert!(frames <= answers.len());
        }
        assert_eq!(read(&write(&[applied(1, true); 6])).1, 1);
    }

    #[test]
    fn a_frame_is_bounded() {
        let many: Vec<_> = (0..2 * ACKNOWLEDGED_MAX as u32).map(|slot| applied(slot, true)).collect();
        let (said, frames) = read(&write(&many));
        assert_eq!((said.len(), frames), (2 * ACKNOWLEDGED_MAX, 2));
    }

    #[test]
    fn what_stands_behind_something_else_is_a_frame_of_its_own() {
        let mut writer = AnswerWriter::default();
        let mut out = Vec::new();
        writer.write(&applied(1, true), &mut out);
        encode_answer(&refused(2), &mut out);
        writer.write(&applied(3, true), &mut out);
        assert_eq!(read(&out).1, 3);
    }
}
