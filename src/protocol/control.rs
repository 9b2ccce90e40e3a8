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

/// Message kinds.
mod kind {
    pub(super) const GOSSIP: u8 = 64;
    pub(super) const CONSENSUS: u8 = 65;
    pub(super) const ASK: u8 = 66;
    pub(super) const TOLD: u8 = 67;
    pub(super) const TIME: u8 = 68;
    pub(super) const RECEIVED: u8 = 69;
    pub(super) const FIND_KEY: u8 = 70;
    pub(super) const KEY_FOUND: u8 = 71;
    pub(super) const UNREACHED: u8 = 72;
    pub(super) const FIND_SLOW: u8 = 73;
    pub(super) const SLOW_FOUND: u8 = 74;
    pub(super) const SYNCED: u8 = 75;
    pub(super) const FIND_REPORT: u8 = 76;
    pub(super) const REPORT_FOUND: u8 = 77;
    pub(super) const ASK_UNTIL: u8 = 78;
    pub(super) const NEEDS: u8 = 79;
}

/// Bytes before the content: the kind, zeros, and from the fifth byte the number of a request or 0.
const HEADER_BYTES: usize = 8;

/// Appends a frame with `control` to `out`.
pub fn encode_control(control: &ControlMessage, out: &mut Vec<u8>) {
    let start = begin_frame(out);
    let (kind, id) = match control {
        ControlMessage::Gossip(_) => (kind::GOSSIP, 0),
        ControlMessage::Consensus(_) => (kind::CONSENSUS, 0),
        ControlMessage::Request { id, .. } => (kind::ASK, *id),
        ControlMessage::TimedRequest { id, .. } => (kind::ASK_UNTIL, *id),
        ControlMessage::Needs(_) => (kind::NEEDS, 0),
        ControlMessage::Response { id, .. } => (kind::TOLD, *id),
        ControlMessage::Time(_) => (kind::TIME, 0),
        ControlMessage::Received { .. } => (kind::RECEIVED, 0),
        ControlMessage::FindKey { id, .. } => (kind::FIND_KEY, *id),
        ControlMessage::KeyFound { id, .. } => (kind::KEY_FOUND, *id),
        ControlMessage::Unreached(_) => (kind::UNREACHED, 0),
        ControlMessage::FindSlow { id } => (kind::FIND_SLOW, *id),
        ControlMessage::SlowFound { id, .. } => (kind::SLOW_FOUND, *id),
        ControlMessage::Synced(_) => (kind::SYNCED, 0),
        ControlMessage::FindReport { id } => (kind::FIND_REPORT, *id),
        ControlMessage::ReportFound { id, .. } => (kind::REPORT_FOUND, *id),
    };
    out.extend_from_slice(&[kind, 0, 0, 0]);
    out.extend_from_slice(&id.to_le_bytes());
    match control {
        ControlMessage::Gossip(bytes) => out.extend_from_slice(bytes),
        ControlMessage::Consensus(message) => write(message, out),
        ControlMessage::Request { command, .. } => write(command, out),
        ControlMessage::TimedRequest { command, until, .. } => write(&(command, until), out),
        ControlMessage::Needs(needs) => write(needs, out),
        ControlMessage::Response { response, .. } => write(response, out),
        ControlMessage::Time(time) => write(time, out),
        ControlMessage::Received { permille } => write(permille, out),
        ControlMessage::FindKey { key, .. } => out.extend_from_slice(key),
        ControlMessage::KeyFound { copy, .. } => write(copy, out),
        ControlMessage::Unreached(nodes) => write(nodes, out),
        ControlMessage::FindSlow { .. } | ControlMessage::FindReport { .. } => {}
        ControlMessage::ReportFound { report, .. } => write(report, out),
        ControlMessage::SlowFound { entries, .. } => write(entries, out),
        ControlMessage::Synced(position) => write(position, out),
    }
    finish_frame(start, 0, out);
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
    let [_, reserved @ .., a, b, c, d] = *header;
    let id = u32::from_le_bytes([a, b, c, d]);
    let has_id = matches!(
        header[0],
        kind::ASK_UNTIL
            | kind::ASK
            | kind::TOLD
            | kind::FIND_KEY
            | kind::KEY_FOUND
            | kind::FIND_SLOW
            | kind::SLOW_FOUND
            | kind::FIND_REPORT
            | kind::REPORT_FOUND
    );
    if reserved != [0; 3] || id != 0 && !has_id {
        return Err(broken(Field::Reserved, Fault::Undefined));
    }
    match header[0] {
        kind::GOSSIP => Ok(ControlMessage::Gossip(content.to_vec())),
        kind::CONSENSUS => read(content).map(ControlMessage::Consensus),
        kind::ASK => read(content).map(|command| ControlMessage::Request { id, command }),
        kind::ASK_UNTIL => {
            read(content).map(|(command, until)| ControlMessage::TimedRequest { id, command, until })
        }
        kind::NEEDS => read(content).map(ControlMessage::Needs),
        kind::TOLD => read(content).map(|response| ControlMessage::Response { id, response }),
        kind::TIME => read(content).map(ControlMessage::Time),
        kind::RECEIVED => read(content).map(|permille| ControlMessage::Received { permille }),
        kind::FIND_KEY => Ok(ControlMessage::FindKey { id, key: content.to_vec() }),
        kind::KEY_FOUND => read(content).map(|copy| ControlMessage::KeyFound { id, copy }),
        kind::UNREACHED => read(content).map(ControlMessage::Unreached),
        kind::FIND_SLOW => read(content).map(|()| ControlMessage::FindSlow { id }),
        kind::SLOW_FOUND => read(content).map(|entries| ControlMessage::SlowFound { id, entries }),
        kind::SYNCED => read(content).map(ControlMessage::Synced),
        kind::FIND_REPORT => read(content).map(|()| ControlMessage::FindReport { id }),
        kind::REPORT_FOUND => read(content).map(|report| ControlMessage::ReportFound { id, report }),
        _ => Err(broken(Field::Opcode, Fault::Undefined)),
    }
}

fn write(content: &impl Serialize, out: &mut Vec<u8>) {
    let bytes = postcard::to_stdvec(content).expect("what is in memory can be written");
    out.extend_from_slice(&bytes);
}

fn read<T: DeserializeOwned>(content: &[u8]) -> Result<T, ProtocolError> {
    let (message, rest) =
        postcard::take_from_bytes(content).map_err(|_| broken(Field::Operands, Fault::Undefined))?;
    if rest.is_empty() { Ok(message) } else { Err(broken(Field::End, Fault::Misplaced)) }
}

const fn broken(field: Field, fault: Fault) -> ProtocolError {
    ProtocolError { field, fault, id: None, ends_connection: true }
}

#[test]
fn messages_for_operators_have_these_bytes() {
    use crate::message::control::{CopyState, KeyCopy, LogPosition};
    use crate::types::{NodeNumber, ProcessId, Stamp, Version, WallTime, WriterId};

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
        (ControlMessage::ReportFound { id: 7, report: Box::default() }, 77, 7, &[0; 24]),
        (ControlMessage::KeyFound { id: 7, copy: None }, 71, 7, b"\0"),
        (ControlMessage::KeyFound { id: 7, copy }, 71, 7, b"\x01\x80\x02\x09\0\x03\x01\x05"),
    ] {
        let mut bytes = Vec::new();
        encode_control(&message, &mut bytes);
        assert_eq!(bytes[4..], [&[kind, 0, 0, 0, id, 0, 0, 0], content].concat(), "{message:?}");
    }
}
