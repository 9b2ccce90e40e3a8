//! Encodes and decodes control messages: a kind, followed by the content in Postcard format.
//!
//! Invariant: frames were checked against their maximum length before. Lengths in the content cause no allocation
//! beyond the size of the content, and invalid bytes end the link. These messages are rare, so they are decoded into
//! owned types.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::frame::{Frame, begin_frame, finish_frame};
use super::{Fault, Field, ProtocolError};
use crate::message::control::ControlMessage;

/// Bytes before the content: the kind, zeros, and from the fifth byte the number of a request or 0.
const HEADER_BYTES: usize = 8;

/// Declares how messages are encoded and decoded. A row has the kind, the variant, `(id)` if the header carries one,
/// the fields of the content in their order, and the type that writes and reads these.
macro_rules! control_messages {
    ($($kind:literal $variant:ident $(($id:ident))? { $($field:tt: $value:ident),* } $codec:ident,)+) => {
        /// Appends a frame with `control` to `out`.
        pub fn encode_control(control: &ControlMessage, out: &mut Vec<u8>) {
            let start = begin_frame(out);
            match control {
                $(ControlMessage::$variant { $($id,)? $($field: $value),* } => {
                    out.extend_from_slice(&[$kind, 0, 0, 0]);
                    out.extend_from_slice(&u32::to_le_bytes(0 $(| *$id)?));
                    $codec::write(&($($value,)*), out);
                })+
            }
            finish_frame(start, 0, out);
        }

        fn decode(kind: u8, mut id: u32, content: &[u8]) -> Result<ControlMessage, ProtocolError> {
            let message = match kind {
                $($kind => {
                    $(let $id = std::mem::take(&mut id);)?
                    $codec::read(content).map(|($($value,)*)| ControlMessage::$variant { $($id,)? $($field: $value),* })
                })+
                _ => Err(broken(Field::Opcode, Fault::Undefined)),
            };
            if id == 0 { message } else { Err(broken(Field::Reserved, Fault::Undefined)) }
        }
    };
}

control_messages! {
    64 Gossip { 0: bytes } Raw,
    65 Consensus { 0: message } Postcard,
    66 Request(id) { command: change } Postcard,
    67 Response(id) { response: outcome } Postcard,
    68 Time { 0: clocks } Postcard,
    69 Received { permille: share } Postcard,
    70 FindKey(id) { key: bytes } Raw,
    71 KeyFound(id) { copy: found } Postcard,
    72 Unreached { 0: nodes } Postcard,
    73 FindSlow(id) {} Postcard,
    74 SlowFound(id) { entries: found } Postcard,
    75 Synced { 0: position } Postcard,
    76 FindReport(id) {} Postcard,
    78 TimedRequest(id) { command: change, until: deadline } Postcard,
    79 Needs { 0: needs } Postcard,
    81 SentinelAt { 0: address } Postcard,
    82 StateFound(id) { report: found, member: part, culprits: named } Postcard,
    83 ValueFound(id) { copy: found, value_type: kind } Postcard,
    84 TlsAt { 0: address } Postcard,
    85 AskMember(id) { question: asked } Postcard,
    86 MemberAnswers(id) { answer: reported } Postcard,
}

/// Decodes a frame.
///
/// # Errors
///
/// If the frame is not a control message. The link must be closed.
pub fn decode_control(frame: Frame<'_>) -> Result<ControlMessage, ProtocolError> {
    let Some((header, content)) = frame.body().split_first_chunk::<HEADER_BYTES>() else {
        return Err(broken(Field::Header, Fault::Truncated));
    };
    let [kind, 0, 0, 0, id @ ..] = *header else { return Err(broken(Field::Reserved, Fault::Undefined)) };
    decode(kind, u32::from_le_bytes(id), content)
}

struct Postcard;

impl Postcard {
    fn write(content: &impl Serialize, out: &mut Vec<u8>) {
        out.extend_from_slice(&postcard::to_vec(content).expect("what is in memory can be written"));
    }

    fn read<T: DeserializeOwned>(content: &[u8]) -> Result<T, ProtocolError> {
        let (message, rest) =
            postcard::take_from_bytes(content).map_err(|_| broken(Field::Operands, Fault::Undefined))?;
        if rest.is_empty() { Ok(message) } else { Err(broken(Field::End, Fault::Misplaced)) }
    }
}

/// Content that is the bytes of one field, without a length.
struct Raw;

impl Raw {
    fn write((bytes,): &(&Vec<u8>,), out: &mut Vec<u8>) {
        out.extend_from_slice(bytes);
    }

    fn read(content: &[u8]) -> Result<(Vec<u8>,), ProtocolError> {
        Ok((content.to_vec(),))
    }
}

const fn broken(field: Field, fault: Fault) -> ProtocolError {
    ProtocolError { field, fault, id: None, ends_connection: true }
}

#[test]
fn messages_for_operators_have_these_bytes() {
    use crate::message::control::{CopyState, KeyCopy, LogPosition};
    use annulus_core::types::{NodeNumber, ProcessId, Stamp, Version, WallTime, WriterId};

    let version = Version { stamp: Stamp(0x0100), writer: WriterId(9) };
    let copy = Some(KeyCopy { version, state: CopyState::Value(3), expires_at: Some(WallTime(5)) });
    let position =
        LogPosition { node: NodeNumber(2), process_id: ProcessId(std::num::NonZeroU64::MIN), group: 9 };
    for (message, kind, id, content) in [
        (ControlMessage::Received { permille: 300 }, 69, 0, &b"\xAC\x02"[..]),
        (ControlMessage::FindKey { id: 7, key: b"k".to_vec() }, 70, 7, b"k"),
        (ControlMessage::Synced(position), 75, 0, b"\x02\x01\x09"),
        (ControlMessage::FindSlow { id: 7 }, 73, 7, b""),
        (ControlMessage::SlowFound { id: 7, entries: Vec::new() }, 74, 7, b"\0"),
        (ControlMessage::FindReport { id: 7 }, 76, 7, b""),
        (ControlMessage::KeyFound { id: 7, copy: None }, 71, 7, b"\0"),
        (ControlMessage::KeyFound { id: 7, copy }, 71, 7, b"\x01\x80\x02\x09\0\x03\x01\x05"),
    ] {
        let mut bytes = Vec::new();
        encode_control(&message, &mut bytes);
        assert_eq!(bytes[4..], [&[kind, 0, 0, 0, id, 0, 0, 0], content].concat(), "{message:?}");
    }
}
