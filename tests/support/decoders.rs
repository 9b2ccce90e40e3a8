//! What must hold of any bytes from outside, a function for each decoder; fuzz targets and tests call the same.
//!
//! Invariant: none panics but to report a fault, and none takes time that is not about proportional to its input.

mod collection;
mod libraries;
mod sketch;

use annulus::backup::{Found, RdbReader};
use annulus::cluster::membership::{Input, Membership};
use annulus::command::{glob, string};
use annulus::config::MembershipConfig;
use annulus::message::gossip::Peer;
use annulus::message::topology::ProtocolVersions;
use annulus::message::{Envelope, Outcome, Reply, Request};
use annulus::protocol::acknowledgement::AnswerWriter;
use annulus::protocol::chunk::{Assembly, CHUNK_HEAD_BYTES, chunk_head, is_chunk};
use annulus::protocol::client::{decode_request, decode_response, encode_request, encode_response};
use annulus::protocol::control::{decode_control, encode_control};
use annulus::protocol::frame::{Frame, Split, split_frame};
use annulus::protocol::gossip::{GossipCodec, MEMBER_BYTES};
use annulus::protocol::handshake::{HANDSHAKE_BYTES, decode_handshake, encode_handshake};
use annulus::protocol::heartbeat::MirrorHeartbeat;
use annulus::protocol::metadata::{decode_metadata, encode_metadata, seal};
use annulus::protocol::mirror::{decode_streamed, encode_streamed};
use annulus::protocol::mux_link::{decode_mux_frame, encode_mux_frame};
use annulus::protocol::page::{PageWriter, encode_fetch_beside, encode_list};
use annulus::protocol::page::{begin_inventory, encode_digests, encode_range_request};
use annulus::protocol::peer::{
    PeerMessage, decode_peer, encode_answer, encode_heartbeat, encode_last_acceptance, encode_proposal,
    encode_replica_request,
};
use annulus::protocol::preamble::{
    PREAMBLE_BYTES, decode_greeting, decode_preamble, encode_greeting, encode_preamble,
};
use annulus::protocol::proxied_session::{decode_session, encode_session};
use annulus::protocol::resp::request::{Argument, Arguments, Parsed, parse};
use annulus::protocol::{FrameLimits, ProtocolError};
use annulus::types::{Incarnation, NodeNumber, Timestamp};
use foca::Codec;

/// A decoder's name, and what must hold of it.
pub type Property = (&'static str, fn(&[u8]));

/// Every decoder of bytes from outside.
pub const PROPERTIES: [Property; 15] = [
    ("resp_request", resp_request),
    ("native_request", native_request),
    ("native_response", native_response),
    ("peer_message", peer_message),
    ("peer_chunks", peer_chunks),
    ("gossip", gossip),
    ("control", control),
    ("metadata", metadata),
    ("openings", openings),
    ("glob_pattern", glob_pattern),
    ("numbers", numbers),
    ("rdb", rdb),
    ("collection", collection::collection),
    ("sketch", sketch::sketch),
    ("libraries", libraries::libraries),
];

/// Small enough that a fuzzer finds what is beyond them.
const LIMITS: FrameLimits =
    FrameLimits { key_bytes_max: 64, value_bytes_max: 256, frame_bytes_max: 1024, batch_count_max: 16 };

/// Bytes of a RESP request at most.
const REQUEST_BYTES_MAX: usize = 1 << 12;

/// Cuts of an input that are tried.
const CUTS: usize = 24;

/// Requests of Redis clients, arrays and lines.
pub fn resp_request(bytes: &[u8]) {
    let (mut list, mut scratch) = (Vec::<Argument>::new(), Vec::new());
    let whole = parse(bytes, REQUEST_BYTES_MAX, &mut list, &mut scratch);
    // A growing vector doubles, and an argument takes at least six bytes of an array, or two of a line.
    let allocated = list.capacity() * size_of::<Argument>() + scratch.capacity();
    assert!(allocated <= 12 * bytes.len() + 128, "{allocated} bytes for {}", bytes.len());
    let step = bytes.len().div_ceil(CUTS).max(1);
    for cut in (0..bytes.len()).step_by(step) {
        let part = parse(&bytes[..cut], REQUEST_BYTES_MAX, &mut Vec::new(), &mut Vec::new());
        match (&part, &whole) {
            (Ok(Parsed::Incomplete { needed, .. }), Ok(Parsed::Complete { consumed })) => {
                assert!(*needed > cut && needed <= consumed, "{needed} of {consumed} at {cut}");
            }
            (Ok(Parsed::Incomplete { needed, .. }), _) => assert!(*needed > cut, "{needed} at {cut}"),
            // What is whole, or wrong, stays so whatever follows; why it is wrong may be told otherwise.
            (Ok(Parsed::Complete { .. }), _) => assert_eq!(part, whole, "cut at {cut}"),
            (Err(_), _) => assert!(whole.is_err(), "cut at {cut}: {part:?}, {whole:?}"),
        }
    }
    let Ok(Parsed::Complete { consumed }) = whole else { return };
    assert!(consumed > 0 && consumed <= bytes.len());
    let arguments: Vec<&[u8]> = Arguments::new(bytes, &scratch, &list).iter_from(0, 1).collect();
    let mut again = format!("*{}\r\n", arguments.len()).into_bytes();
    for argument in &arguments {
        again.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
        again.extend_from_slice(argument);
        again.extend_from_slice(b"\r\n");
    }
    let (mut list, mut scratch) = (Vec::new(), Vec::new());
    let parsed = parse(&again, 2 * REQUEST_BYTES_MAX, &mut list, &mut scratch);
    assert_eq!(parsed, Ok(Parsed::Complete { consumed: again.len() }));
    let repeated = Arguments::new(&again, &scratch, &list);
    assert!(repeated.iter_from(0, 1).eq(arguments));
}

/// Takes a frame off; the same of every part of the input, or that it is a part.
fn frame_of(bytes: &[u8]) -> Option<Frame<'_>> {
    let whole = split_frame(bytes, &LIMITS);
    let step = bytes.len().div_ceil(CUTS).max(1);
    for cut in (0..bytes.len()).step_by(step) {
        match split_frame(&bytes[..cut], &LIMITS) {
            Ok(Split::Incomplete { needed_bytes_total }) => assert!(needed_bytes_total > cut),
            part => assert_eq!(part, whole, "cut at {cut}"),
        }
    }
    match whole {
        Ok(Split::Frame(frame)) => Some(frame),
        Ok(Split::Incomplete { .. }) => None,
        Err(error) => {
            assert!(error.ends_connection);
            None
        }
    }
}

/// The frame that `encode` writes must be the one that was read: there is one way to write a message.
fn is_canonical(frame: Frame<'_>, encode: impl FnOnce(&mut Vec<u8>)) {
    let mut again = Vec::new();
    encode(&mut again);
    let generous = FrameLimits { frame_bytes_max: 2 * LIMITS.frame_bytes_max, ..LIMITS };
    assert_eq!(split_frame(&again, &generous), Ok(Split::Frame(frame)));
}

/// Requests of the native protocol.
pub fn native_request(bytes: &[u8]) {
    let Some(frame) = frame_of(bytes) else { return };
    match decode_request(frame, &LIMITS) {
        Ok(envelope) => {
            if let Envelope { request: Request::Batch(batch), .. } = envelope {
                assert_eq!(batch.requests(LIMITS).count(), batch.count() as usize);
            }
            is_canonical(frame, |out| encode_request(&envelope, out));
        }
        Err(ProtocolError { id, ends_connection, .. }) => {
            assert_eq!((id, ends_connection), (Some(frame.id()), false));
        }
    }
}

/// Responses of the native protocol.
pub fn native_response(bytes: &[u8]) {
    let Some(frame) = frame_of(bytes) else { return };
    let Ok((id, outcome)) = decode_response(frame) else { return };
    match &outcome {
        Outcome::Done(Reply::Batch(outcomes)) => {
            assert_eq!(outcomes.items().count(), outcomes.count() as usize);
        }
        Outcome::Done(Reply::Page { keys, .. }) => assert_eq!(keys.list().count(), keys.count() as usize),
        _ => {}
    }
    is_canonical(frame, |out| encode_response(id, &outcome, out));
}

/// What nodes say to each other.
pub fn peer_message(bytes: &[u8]) {
    let Some(frame) = frame_of(bytes) else { return };
    match decode_peer(frame, &LIMITS) {
        Ok(PeerMessage::ReplicaRequest(request)) => {
            assert!(request.key.len() <= LIMITS.key_bytes_max as usize);
            is_canonical(frame, |out| encode_replica_request(&request, out));
        }
        Ok(PeerMessage::Proposal(proposal)) => is_canonical(frame, |out| encode_proposal(&proposal, out)),
        Ok(PeerMessage::LastAcceptance(operation, acceptance)) => {
            is_canonical(frame, |out| encode_last_acceptance(operation, &acceptance, out));
        }
        Ok(PeerMessage::RangeRequest(request)) => {
            is_canonical(frame, |out| encode_range_request(&request, out));
        }
        Ok(PeerMessage::RangeDigests(digests)) => {
            let all: Vec<_> = digests.iter().collect();
            is_canonical(frame, |out| encode_digests(digests.operation, digests.lowest, &all, out));
        }
        Ok(PeerMessage::RangeInventory(inventory)) => is_canonical(frame, |out| {
            let mut writer = begin_inventory(inventory.operation, inventory.lowest, out);
            inventory.cells.iter().for_each(|(key, cell)| writer.push_key(key, &cell));
            writer.finish_listing(inventory.next.map_or(0, |next| next.0));
        }),
        Ok(PeerMessage::RangeCopy(copy)) => {
            is_canonical(frame, |out| copy.head.encode(copy.cells.iter(), out))
        }
        Ok(PeerMessage::Fetch(fetch, held)) => {
            is_canonical(frame, |out| encode_fetch_beside(&fetch, held.iter(), held.busy(), out))
        }
        Ok(PeerMessage::List(list)) => is_canonical(frame, |out| encode_list(&list, out)),
        Ok(PeerMessage::Listing(listing)) => is_canonical(frame, |out| {
            let mut writer = PageWriter::begin_listing(listing.operation, listing.keys, out);
            listing.cells.iter().for_each(|(key, cell)| writer.push_key(key, &cell));
            writer.finish_listing(listing.next);
        }),
        Ok(PeerMessage::Page(page)) => is_canonical(frame, |out| {
            let mut writer = PageWriter::begin(page.operation, out);
            page.cells.iter().for_each(|(key, cell)| writer.push(key, &cell));
            writer.finish(page.next, page.latest);
        }),
        Ok(PeerMessage::ReplicaResponse(answer)) => is_canonical(frame, |out| encode_answer(&answer, out)),
        Ok(PeerMessage::Acknowledgement(many)) => is_canonical(frame, |out| {
            let mut writer = AnswerWriter::default();
            many.answers().for_each(|answer| writer.write(&answer, out));
        }),
        Ok(PeerMessage::Relayed(relayed)) => {
            is_canonical(frame, |out| annulus::protocol::peer::encode_relayed(&relayed, out));
        }
        Ok(PeerMessage::Heartbeat(heartbeat)) => {
            is_canonical(frame, |out| encode_heartbeat(heartbeat, out));
        }
        Err(error) => assert!(error.ends_connection),
    }
}

/// Long messages of nodes in parts: frames, one behind the other.
pub fn peer_chunks(bytes: &[u8]) {
    let (mut assembly, mut rest, mut come) = (Assembly::default(), bytes, Vec::new());
    while let Ok(Split::Frame(frame)) = split_frame(rest, &LIMITS) {
        let (chunk, behind) = rest.split_at(frame.bytes_total());
        match assembly.add(frame, &LIMITS) {
            Err(error) => return assert!(error.ends_connection),
            Ok(whole) => {
                assert!(is_chunk(frame));
                let (head, part) = chunk.split_at(CHUNK_HEAD_BYTES);
                let total = u32::from_le_bytes([head[8], head[9], head[10], head[11]]) as usize;
                let canonical = chunk_head(total, come.len(), part.len());
                assert_eq!(head, canonical);
                come.extend_from_slice(part);
                assert_eq!(whole.is_some(), come.len() == total);
                if let Some(whole) = whole {
                    assert_eq!(whole, std::mem::take(&mut come));
                }
            }
        }
        assert_eq!(assembly.bytes(), come.len());
        rest = behind;
    }
}

/// Who is alive: headers, and members.
pub fn gossip(bytes: &[u8]) {
    let mut rest = bytes;
    if let Ok(header) = GossipCodec.decode_header(&mut rest) {
        let mut again = Vec::new();
        GossipCodec.encode_header(&header, &mut again).expect("a vector has room");
        assert_eq!(again, bytes[..bytes.len() - rest.len()]);
    }
    let mut rest = bytes;
    while let before = rest
        && let Ok(member) = GossipCodec.decode_member(&mut rest)
    {
        let mut again = Vec::new();
        GossipCodec.encode_member(&member, &mut again).expect("a vector has room");
        assert_eq!(again, before[..MEMBER_BYTES]);
        assert_eq!(rest.len() + MEMBER_BYTES, before.len());
    }
    // The machine that reads it knows the nodes that are easily spoken of, and is never the worse for it.
    let own = Peer::new(NodeNumber(0), Incarnation(0));
    let mut machine = Membership::new(own, MembershipConfig::default(), GossipCodec, 1, Timestamp(0));
    let peers = [1, 2].map(|node| Peer::new(NodeNumber(node), Incarnation(0)));
    let mut out = Vec::new();
    machine.handle(Timestamp(0), Input::Members(&peers), &mut out);
    machine.handle(Timestamp(1), Input::Message { from: NodeNumber(1), bytes }, &mut out);
    while let Some(due) = machine.next_timeout().filter(|due| due.0 < 1_000_000_000) {
        machine.handle_timeout(due, &mut out);
    }
    assert!(machine.backlog() < 32 && out.len() < 256, "{} and {}", machine.backlog(), out.len());
}

/// How connections open: clients', and nodes'.
pub fn openings(bytes: &[u8]) {
    if let Some(opening) = bytes.first_chunk::<PREAMBLE_BYTES>() {
        if let Ok(preamble) = decode_preamble(*opening) {
            assert_eq!(encode_preamble(preamble), *opening);
        }
        if let Ok(greeting) = decode_greeting(*opening) {
            assert_eq!(decode_greeting(encode_greeting(greeting)), Ok(greeting));
        }
    }
    if let Some(opening) = bytes.first_chunk::<HANDSHAKE_BYTES>()
        && let Ok(handshake) = decode_handshake(opening)
    {
        assert_eq!(decode_handshake(&encode_handshake(&handshake)), Ok(handshake));
    }
    if let Some((heartbeat, _)) = decode_streamed::<MirrorHeartbeat>(bytes) {
        assert_eq!(decode_streamed(&encode_streamed(&heartbeat, &[])), Some((heartbeat, &[][..])));
    }
    // Random bytes rarely begin with their own length.
    for bytes in [bytes, &[&(bytes.len() as u32).to_le_bytes(), bytes].concat()] {
        if let Ok(Some((session, _))) = decode_session(bytes) {
            let again = encode_session(&session);
            assert_eq!(decode_session(&again), Ok(Some((session, again.len()))));
        }
        let frame = [&[bytes.last().map_or(0, |kind| kind % 12); 9], bytes].concat();
        if let Ok(Some((decoded, length))) = decode_mux_frame(&frame) {
            let mut again = Vec::new();
            encode_mux_frame(&decoded, &mut again);
            assert_eq!(again, frame[..length]);
        }
    }
}

/// What control threads say to each other: a frame.
pub fn control(bytes: &[u8]) {
    let Ok(Split::Frame(frame)) = split_frame(bytes, &LIMITS) else { return };
    let Ok(message) = decode_control(frame) else { return };
    let mut again = Vec::new();
    encode_control(&message, &mut again);
    let Ok(Split::Frame(frame)) = split_frame(&again, &FrameLimits::default()) else {
        panic!("it was encoded")
    };
    assert_eq!(decode_control(frame), Ok(message));
}

/// A node's metadata: as they are, and as the content of a sound header, which nobody finds by chance.
pub fn metadata(bytes: &[u8]) {
    for bytes in [bytes, &seal(bytes, ProtocolVersions::OWN.newest, 7)] {
        if let Ok((metadata, sequence)) = decode_metadata(bytes) {
            assert_eq!(decode_metadata(&encode_metadata(&metadata, sequence)), Ok((metadata, sequence)));
        }
    }
}

/// Patterns of keys: the first byte says how much of the rest is the pattern.
pub fn glob_pattern(bytes: &[u8]) {
    let Some((&length, rest)) = bytes.split_first() else { return };
    let (pattern, text) = rest.split_at(usize::from(length).min(rest.len()));
    let matched = glob::matches(pattern, text);
    if !pattern.iter().any(|byte| b"*?[\\".contains(byte)) {
        assert_eq!(matched, pattern == text, "without wildcards it is a comparison");
    }
    let literal: Vec<u8> = text.iter().flat_map(|byte| [b'\\', *byte]).collect();
    assert!(glob::matches(&literal, text), "what is meant literally matches itself");
    // A star before a pattern matches whatever it matched, and any text in front of it.
    let anywhere = [b"*", pattern].concat();
    let longer = [b"front", text].concat();
    assert!(!matched || (glob::matches(&anywhere, text) && glob::matches(&anywhere, &longer)));
}

/// Numbers that clients write.
pub fn numbers(bytes: &[u8]) {
    if let Some(number) = string::parse_integer(bytes) {
        assert_eq!(number.to_string().as_bytes(), bytes, "there is one way to write a number");
    }
    if let Ok(text) = std::str::from_utf8(bytes)
        && let Ok(number) = text.parse::<i64>()
        && number.to_string() == text
    {
        assert_eq!(string::parse_integer(bytes), Some(number));
    }
    let mut sum = String::new();
    let added = string::increment_float(None, bytes, 1 << 10, &mut sum).is_ok();
    if added {
        // What was written is read as what it is: adding nothing changes nothing any more.
        let mut once = String::new();
        assert!(string::increment_float(None, sum.as_bytes(), 1 << 10, &mut once).is_ok(), "{sum}");
        assert_eq!(once, sum);
    }
    let (start, end) = (bytes.len() as i64 - 5, 3 - bytes.len() as i64);
    assert!(string::range(bytes, start, end).len() <= bytes.len());
}

/// Snapshots of Redis and Valkey.
pub fn rdb(bytes: &[u8]) {
    let Ok(mut file) = RdbReader::open(bytes, 0) else { return };
    let mut read = 0;
    while let Ok(Some(found)) = file.read_next() {
        // Three compressed bytes stand for 264 at most, and each key takes bytes of the file. A collection may repeat
        // the fields of a stream's node or of a template, up to its limit.
        if let Found::Key(key) = found {
            read += 1 + key.key.len() + if key.value_type.is_collection() { 0 } else { key.value.len() };
        }
        assert!(read <= 88 * bytes.len(), "{read} bytes of {}", bytes.len());
    }
}
