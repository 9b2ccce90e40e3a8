//! The frames of a mux link: the link on which one worker of a follower proxies all its clients to the primary.
//!
//! Invariant: a frame is bounded, and frames take effect in their order. A mux stream is the same in both directions:
//! bytes under flow control, and a mark of their end. What the bytes mean is left to the two workers.
//!
//! ```text
//! kind 1 | number 8 | length 4 | payload
//! ```

use super::{Fault, Field, ProtocolError};
use annulus_core::encoding::codec::wire_length;
use annulus_core::types::Timestamp;

/// Maximum length of a payload.
pub const PAYLOAD_BYTES_MAX: usize = 64 << 10;

/// Each end may send so many bytes on a new mux stream before it needs credit.
pub const WINDOW_BYTES: usize = 256 << 10;

/// Length of a frame without its payload.
pub const HEAD_BYTES: usize = 13;

/// Names a mux stream. The follower counts them up, so a late frame never reaches another client.
pub type MuxStreamId = u64;

/// What happens on a mux stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MuxStreamFrame<'a> {
    /// The next bytes.
    Data(&'a [u8]),
    /// The sender has read so many further bytes, and has room for as many.
    Credit(u32),
    /// The sender's bytes end here. It still reads.
    Finish,
    /// The sender has forgotten the mux stream.
    Close,
}

/// A frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MuxFrame<'a> {
    /// The follower opens a mux stream, whose bytes begin with the session of its client.
    Open(MuxStreamId),
    /// A frame of an open mux stream.
    MuxStream(MuxStreamId, MuxStreamFrame<'a>),
    /// The follower asks whether the primary serves, at this time of the follower's clock.
    Knock(Timestamp),
    /// The primary serves, and has received this knock.
    Admit(Timestamp),
    /// The primary asks for a lease, at this time of its clock.
    Probe(Timestamp),
    /// The follower has received this probe, and keeps its clients until the lease has ended.
    Grant(Timestamp),
    /// A CLIENT KILL, which the receiver applies unless it knows the id.
    Kill {
        /// A random number.
        id: u64,
        /// How long ago the command ran.
        age_ns: u64,
        /// Its filter, in postcard.
        filter: &'a [u8],
    },
    /// The answer to the oldest unanswered kill: how many connections the sending worker has closed.
    Killed(u64),
    /// As [`Self::Open`], but the bytes begin with a session that a primary has handed back.
    Resume(MuxStreamId),
    /// The primary runs no further request of this mux stream, and asks for the end of the follower's bytes.
    HandBack(MuxStreamId),
    /// The replies of this mux stream end here. Its further bytes are its session, and the requests that have not run.
    Return(MuxStreamId),
    /// The primary waits for the sessions that the primary of this term has handed back.
    Gather(u64),
    /// The answer: this one of so many workers has passed on all such sessions.
    Gathered {
        /// The term of the question.
        term: u64,
        /// The index of the sender.
        worker: u16,
        /// The number of workers of its node.
        workers: u16,
    },
    /// The primary asks for the connections that match this filter of CLIENT LIST, in postcard.
    List(&'a [u8]),
    /// A line of the answer to the oldest such question. An empty one ends that answer.
    Listed(&'a [u8]),
    /// Whether the primary has a monitor.
    Monitored(bool),
    /// A request that the follower has answered itself meanwhile.
    Shown {
        /// How many were left out before it.
        dropped: u64,
        /// Its line for monitors, or nothing.
        line: &'a [u8],
    },
    /// The seconds after which the follower's idle clients are closed; 0 means never. Since version 26.
    IdleTimeout(u64),
}

fn head(kind: u8, number: u64, length: usize) -> [u8; HEAD_BYTES] {
    assert!(length <= PAYLOAD_BYTES_MAX, "data is divided, and filters are bounded");
    let mut head = [kind; HEAD_BYTES];
    head[1..9].copy_from_slice(&number.to_le_bytes());
    head[9..].copy_from_slice(&wire_length(length).to_le_bytes());
    head
}

/// The bytes that precede so many bytes of a mux stream's data.
#[must_use]
pub fn data_head(id: MuxStreamId, length: usize) -> [u8; HEAD_BYTES] {
    head(1, id, length)
}

/// Appends a frame.
///
/// # Panics
/// If its payload is too long.
pub fn encode_mux_frame(frame: &MuxFrame<'_>, out: &mut Vec<u8>) {
    let mut put = |kind: u8, number: u64, payload: &[&[u8]]| {
        let length = payload.iter().map(|part| part.len()).sum();
        out.extend_from_slice(&head(kind, number, length));
        payload.iter().for_each(|part| out.extend_from_slice(part));
    };
    match *frame {
        MuxFrame::Open(id) => put(0, id, &[]),
        MuxFrame::MuxStream(id, MuxStreamFrame::Data(bytes)) => put(1, id, &[bytes]),
        MuxFrame::MuxStream(id, MuxStreamFrame::Credit(bytes)) => put(2, id, &[&bytes.to_le_bytes()]),
        MuxFrame::MuxStream(id, MuxStreamFrame::Finish) => put(3, id, &[]),
        MuxFrame::MuxStream(id, MuxStreamFrame::Close) => put(4, id, &[]),
        MuxFrame::Knock(at) => put(5, at.0, &[]),
        MuxFrame::Admit(at) => put(6, at.0, &[]),
        MuxFrame::Probe(at) => put(7, at.0, &[]),
        MuxFrame::Grant(at) => put(8, at.0, &[]),
        MuxFrame::Kill { id, age_ns, filter } => put(9, id, &[&age_ns.to_le_bytes(), filter]),
        MuxFrame::Killed(count) => put(10, count, &[]),
        MuxFrame::Resume(id) => put(11, id, &[]),
        MuxFrame::HandBack(id) => put(12, id, &[]),
        MuxFrame::Return(id) => put(13, id, &[]),
        MuxFrame::Gather(term) => put(14, term, &[]),
        MuxFrame::Gathered { term, worker, workers } => {
            put(15, term, &[&worker.to_le_bytes(), &workers.to_le_bytes()]);
        }
        MuxFrame::List(filter) => put(16, 0, &[filter]),
        MuxFrame::Listed(line) => put(17, 0, &[line]),
        MuxFrame::Monitored(is_monitored) => put(18, is_monitored.into(), &[]),
        MuxFrame::Shown { dropped, line } => put(19, dropped, &[line]),
        MuxFrame::IdleTimeout(seconds) => put(20, seconds, &[]),
    }
}

/// Decodes the frame at the beginning of `input`, and returns it with its length; `None` if it is incomplete.
///
/// # Errors
/// The frame is too long or malformed. The mux link must be closed.
pub fn decode_mux_frame(input: &[u8]) -> Result<Option<(MuxFrame<'_>, usize)>, ProtocolError> {
    let broken = |field, fault| ProtocolError { field, fault, id: None, ends_connection: true };
    let Some((&[kind, number @ .., a, b, c, d], rest)) = input.split_first_chunk::<HEAD_BYTES>() else {
        return Ok(None);
    };
    let number = u64::from_le_bytes(number);
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    if length > PAYLOAD_BYTES_MAX {
        return Err(broken(Field::FrameLength, Fault::TooLarge));
    }
    let Some(payload) = rest.get(..length) else { return Ok(None) };
    let frame = match (kind, payload) {
        (0, []) => MuxFrame::Open(number),
        (1, _) => MuxFrame::MuxStream(number, MuxStreamFrame::Data(payload)),
        (2, &[a, b, c, d]) => {
            MuxFrame::MuxStream(number, MuxStreamFrame::Credit(u32::from_le_bytes([a, b, c, d])))
        }
        (3, []) => MuxFrame::MuxStream(number, MuxStreamFrame::Finish),
        (4, []) => MuxFrame::MuxStream(number, MuxStreamFrame::Close),
        (5, []) => MuxFrame::Knock(Timestamp(number)),
        (6, []) => MuxFrame::Admit(Timestamp(number)),
        (7, []) => MuxFrame::Probe(Timestamp(number)),
        (8, []) => MuxFrame::Grant(Timestamp(number)),
        (9, _) if let Some((age, filter)) = payload.split_first_chunk() => {
            MuxFrame::Kill { id: number, age_ns: u64::from_le_bytes(*age), filter }
        }
        (10, []) => MuxFrame::Killed(number),
        (11, []) => MuxFrame::Resume(number),
        (12, []) => MuxFrame::HandBack(number),
        (13, []) => MuxFrame::Return(number),
        (14, []) => MuxFrame::Gather(number),
        (15, &[a, b, c, d]) => {
            let worker = u16::from_le_bytes([a, b]);
            let workers = u16::from_le_bytes([c, d]);
            MuxFrame::Gathered { term: number, worker, workers }
        }
        (16, _) => MuxFrame::List(payload),
        (17, _) => MuxFrame::Listed(payload),
        (18, []) => MuxFrame::Monitored(number > 0),
        (19, _) => MuxFrame::Shown { dropped: number, line: payload },
        (20, []) => MuxFrame::IdleTimeout(number),
        _ => return Err(broken(Field::Opcode, Fault::Undefined)),
    };
    Ok(Some((frame, HEAD_BYTES + length)))
}

#[test]
fn frames_have_the_documented_bytes_and_others_are_refused() {
    let at = Timestamp(258);
    let frames: [(MuxFrame<'_>, &[u8]); 16] = [
        (MuxFrame::Open(258), b""),
        (MuxFrame::MuxStream(258, MuxStreamFrame::Data(b"abc")), b"abc"),
        (MuxFrame::MuxStream(258, MuxStreamFrame::Credit(7)), b"\x07\0\0\0"),
        (MuxFrame::MuxStream(258, MuxStreamFrame::Finish), b""),
        (MuxFrame::MuxStream(258, MuxStreamFrame::Close), b""),
        (MuxFrame::Knock(at), b""),
        (MuxFrame::Admit(at), b""),
        (MuxFrame::Probe(at), b""),
        (MuxFrame::Grant(at), b""),
        (MuxFrame::Kill { id: 258, age_ns: 9, filter: b"f" }, b"\x09\0\0\0\0\0\0\0f"),
        (MuxFrame::Killed(258), b""),
        (MuxFrame::Resume(258), b""),
        (MuxFrame::HandBack(258), b""),
        (MuxFrame::Return(258), b""),
        (MuxFrame::Gather(258), b""),
        (MuxFrame::Gathered { term: 258, worker: 1, workers: 2 }, b"\x01\0\x02\0"),
    ];
    for (kind, (frame, payload)) in (0..).zip(frames) {
        let mut bytes = Vec::new();
        encode_mux_frame(&frame, &mut bytes);
        assert_eq!(bytes, [&[kind, 2, 1, 0, 0, 0, 0, 0, 0, payload.len() as u8, 0, 0, 0], payload].concat());
        assert_eq!(decode_mux_frame(&bytes), Ok(Some((frame, bytes.len()))));
        assert!((0..bytes.len()).all(|end| decode_mux_frame(&bytes[..end]) == Ok(None)));
    }
    let with_other_numbers: [(MuxFrame<'_>, u8, &[u8]); 4] = [
        (MuxFrame::List(b"f"), 0, b"f"),
        (MuxFrame::Listed(b"f"), 0, b"f"),
        (MuxFrame::Monitored(true), 1, b""),
        (MuxFrame::Shown { dropped: 2, line: b"f" }, 2, b"f"),
    ];
    for (kind, (frame, number, payload)) in (16..).zip(with_other_numbers) {
        let mut bytes = Vec::new();
        encode_mux_frame(&frame, &mut bytes);
        assert_eq!(
            bytes,
            [&[kind, number, 0, 0, 0, 0, 0, 0, 0, payload.len() as u8, 0, 0, 0], payload].concat()
        );
        assert_eq!(decode_mux_frame(&bytes), Ok(Some((frame, bytes.len()))));
    }
    let mut bytes = Vec::new();
    encode_mux_frame(&MuxFrame::IdleTimeout(258), &mut bytes);
    assert_eq!(bytes, [20, 2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(decode_mux_frame(&bytes), Ok(Some((MuxFrame::IdleTimeout(258), HEAD_BYTES))));
    for (kind, length) in [(99, 0), (15, 0), (2, 0), (9, 0), (1, 2)] {
        assert!(decode_mux_frame(&[kind, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, length, 0]).is_err(), "{kind}");
    }
}
