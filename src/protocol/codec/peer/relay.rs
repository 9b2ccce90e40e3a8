//! Encodes and decodes the frames of streams for subscribers, and for clients that cache. Since versions 15 and 16.
//!
//! Invariant: all of them have one kind, and belong to no operation. A decoded name or message is within its limit.

use crate::codec::frame::{begin_frame, finish_frame};
use crate::codec::peer_head::{NO_OPERATION, kind, put_head};
use crate::codec::{Fault, Field, FrameLimits};
use crate::config::{ANNOUNCING_NAME_BYTES_MAX, CHANNEL_PATTERN_BYTES_MAX, NAME_BYTES_MAX, PREFIX_BYTES_MAX};
use crate::message::peer::{Receipt, Relayed, StreamId, Subscription};
use annulus_core::encoding::codec::{Malformed, Reader, version_bytes};
use annulus_core::types::KeyHash;

const OPEN: u8 = 0;
/// The number of a [`Subscription`] is added to it.
const COUNT: u8 = 1;
const LAST_COUNT: u8 = COUNT + Subscription::ShardChannel as u8;
const PART: u8 = 4;
const SHARDED_PART: u8 = 5;
const RECEIPT: u8 = 6;
const PAUSING_RECEIPT: u8 = 7;
const NOTICES: u8 = 16;
const FOLLOW: u8 = 8;
const UNFOLLOW: u8 = 9;
const CHANGED: u8 = 10;
const GONE: u8 = 11;
const ALL_CHANGED: u8 = 12;
const ANNOUNCED: u8 = 13;

/// Appends a frame with `relayed` to `out`.
pub fn encode_relayed(relayed: &Relayed<'_>, out: &mut Vec<u8>) {
    let start = begin_frame(out);
    let head = |detail, out: &mut Vec<u8>| put_head(kind::RELAYED, detail, 0, NO_OPERATION, out);
    match *relayed {
        Relayed::Open(StreamId { process, worker, number }) => {
            head(OPEN, out);
            out.extend_from_slice(&process.to_le_bytes());
            out.extend_from_slice(&worker.to_le_bytes());
            out.extend_from_slice(&number.to_le_bytes());
        }
        Relayed::Count { kind, name, subscribers } => {
            head(COUNT + kind as u8, out);
            out.extend_from_slice(&subscribers.to_le_bytes());
            out.extend_from_slice(name);
        }
        Relayed::Part { sharded, channel_bytes, total_bytes, part } => {
            head(if sharded { SHARDED_PART } else { PART }, out);
            out.extend_from_slice(&channel_bytes.to_le_bytes());
            out.extend_from_slice(&total_bytes.to_le_bytes());
            out.extend_from_slice(part);
        }
        Relayed::Notices(batch) => {
            head(NOTICES, out);
            out.extend_from_slice(batch);
        }
        Relayed::Receipt(Receipt { stream, counts, bytes, pauses }) => {
            head(if pauses { PAUSING_RECEIPT } else { RECEIPT }, out);
            out.extend([stream, counts, bytes].into_iter().flat_map(u64::to_le_bytes));
        }
        Relayed::Follow { prefix, follows } => {
            head(if follows { FOLLOW } else { UNFOLLOW }, out);
            out.extend_from_slice(prefix);
        }
        Relayed::Changed { name, version } => {
            head(if version.is_some() { CHANGED } else { GONE }, out);
            out.extend(version.into_iter().flat_map(version_bytes));
            out.extend_from_slice(name);
        }
        Relayed::AllChanged => head(ALL_CHANGED, out),
        Relayed::Announced(hash, version) => {
            head(ANNOUNCED, out);
            out.extend(hash.0.to_le_bytes().into_iter().chain(version_bytes(version)));
        }
    }
    finish_frame(start, 0, out);
}

/// Decodes what follows the header.
pub(super) fn decode<'a>(
    detail: u8,
    mut reader: Reader<'a>,
    limits: &FrameLimits,
) -> Result<Relayed<'a>, Malformed> {
    let field = Field::Operands;
    match detail {
        OPEN => {
            let process = reader.u64(field)?;
            let worker = reader.u16(field)?;
            let number = reader.u64(field)?;
            reader.end().map(|()| Relayed::Open(StreamId { process, worker, number }))
        }
        COUNT..=LAST_COUNT => {
            let kind = Subscription::ALL[usize::from(detail - COUNT)];
            let subscribers = reader.u32(field)?;
            let name = reader.rest();
            if name.len()
                > if kind == Subscription::Pattern { CHANNEL_PATTERN_BYTES_MAX } else { NAME_BYTES_MAX }
            {
                return Err(Malformed::new(Field::Key, Fault::TooLarge));
            }
            Ok(Relayed::Count { kind, name, subscribers })
        }
        PART | SHARDED_PART => {
            let channel_bytes = reader.u32(field)?;
            let total_bytes = reader.u32(field)?;
            let part = reader.rest();
            let content_bytes = total_bytes.checked_sub(channel_bytes);
            if channel_bytes as usize > ANNOUNCING_NAME_BYTES_MAX
                || content_bytes.is_none_or(|bytes| bytes > limits.value_bytes_max)
                || part.len() > total_bytes as usize
            {
                return Err(Malformed::new(Field::Value, Fault::TooLarge));
            }
            Ok(Relayed::Part { sharded: detail == SHARDED_PART, channel_bytes, total_bytes, part })
        }
        NOTICES => Ok(Relayed::Notices(reader.rest())),
        RECEIPT | PAUSING_RECEIPT => {
            let stream = reader.u64(field)?;
            let counts = reader.u64(field)?;
            let bytes = reader.u64(field)?;
            let pauses = detail == PAUSING_RECEIPT;
            reader.end().map(|()| Relayed::Receipt(Receipt { stream, counts, bytes, pauses }))
        }
        FOLLOW | UNFOLLOW => match reader.rest() {
            prefix if prefix.len() > PREFIX_BYTES_MAX => Err(Malformed::new(Field::Key, Fault::TooLarge)),
            prefix => Ok(Relayed::Follow { prefix, follows: detail == FOLLOW }),
        },
        CHANGED | GONE => {
            let version = (detail == CHANGED).then(|| reader.version(field)).transpose()?;
            Ok(Relayed::Changed { name: reader.rest(), version })
        }
        ANNOUNCED => {
            let hash = KeyHash(reader.u64(field)?);
            let version = reader.version(field)?;
            reader.end().map(|()| Relayed::Announced(hash, version))
        }
        ALL_CHANGED => reader.end().map(|()| Relayed::AllChanged),
        _ => Err(Malformed::new(Field::Opcode, Fault::Undefined)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::frame::Frame;
    use crate::codec::peer::{PeerMessage, decode_peer};
    use annulus_core::types::{Stamp, Version, WriterId};

    fn decoded(frame: &[u8]) -> Option<PeerMessage<'_>> {
        decode_peer(Frame::of_body(&frame[4..])?, &FrameLimits::default()).ok()
    }

    #[test]
    fn each_frame_has_its_bytes() {
        let number = |low: u8| [low, 0, 0, 0, 0, 0, 0, 0];
        let frames = [
            (
                Relayed::Open(StreamId { process: 1, worker: 2, number: 3 }),
                0,
                [&number(1)[..], &[2, 0], &number(3)].concat(),
            ),
            (
                Relayed::Count { kind: Subscription::Pattern, name: b"a*", subscribers: 5 },
                2,
                b"\x05\0\0\0a*".to_vec(),
            ),
            (
                Relayed::Part { sharded: true, channel_bytes: 1, total_bytes: 9, part: b"cm" },
                5,
                b"\x01\0\0\0\x09\0\0\0cm".to_vec(),
            ),
            (
                Relayed::Receipt(Receipt { stream: 1, counts: 2, bytes: 3, pauses: true }),
                7,
                [number(1), number(2), number(3)].concat(),
            ),
            (Relayed::Follow { prefix: b"p", follows: true }, 8, b"p".to_vec()),
            (Relayed::Follow { prefix: b"", follows: false }, 9, Vec::new()),
            (
                Relayed::Changed {
                    name: b"k",
                    version: Some(Version { stamp: Stamp(4), writer: WriterId(5) }),
                },
                10,
                [&number(4)[..], b"\x05\0\0\0k"].concat(),
            ),
            (Relayed::Changed { name: b"k", version: None }, 11, b"k".to_vec()),
            (Relayed::AllChanged, 12, Vec::new()),
            (Relayed::Announced(KeyHash(7), Version::default()), 13, [&[7][..], &[0; 19]].concat()),
        ];
        for (relayed, detail, fields) in frames {
            let mut frame = Vec::new();
            encode_relayed(&relayed, &mut frame);
            let head = [12 + fields.len() as u8, 0, 0, 0, 48, detail, 0, 0];
            assert_eq!(frame, [&head[..], &[0; 8], &fields].concat());
            assert_eq!(decoded(&frame), Some(PeerMessage::Relayed(relayed)));
        }
    }

    #[test]
    fn lengths_that_cannot_be_are_refused() {
        let part = |channel_bytes, total_bytes| Relayed::Part {
            sharded: false,
            channel_bytes,
            total_bytes,
            part: b"cm",
        };
        let name = &[b'*'; CHANNEL_PATTERN_BYTES_MAX + 1];
        let pattern = Relayed::Count { kind: Subscription::Pattern, name, subscribers: 1 };
        let prefix = Relayed::Follow { prefix: &[0; PREFIX_BYTES_MAX + 1], follows: true };
        let long = ANNOUNCING_NAME_BYTES_MAX as u32 + 1;
        for relayed in [part(3, 2), part(1, 1), part(1, u32::MAX), part(long, long), pattern, prefix] {
            let mut frame = Vec::new();
            encode_relayed(&relayed, &mut frame);
            assert_eq!(decoded(&frame), None, "{relayed:?}");
        }
    }
}
