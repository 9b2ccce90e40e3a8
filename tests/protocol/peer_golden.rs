//! Pins the bytes that nodes say to each other about keys: a change that fails here makes nodes of before and
//! after unable to talk, and needs another version number.

use annulus::message::Refusal;
use annulus::message::peer::ReplicaResult::{Accepted, Promised, Refused};
use annulus::message::peer::{
    Cell, Content, Kind, LastAcceptance, OperationId, Promise, Proposal, ProposalOutcome as Became, Proposed,
    Rank, ReplicaRefusal, ReplicaRequest, ReplicaResponse, ReplicaResult, ReplicaTask, Room, Summary,
    Supersession,
};
use annulus::protocol::FrameLimits;
use annulus::protocol::acknowledgement::AnswerWriter;
use annulus::protocol::chunk::{Assembly, chunk_head};
use annulus::protocol::peer::{
    Heartbeat, PeerMessage, decode_peer, encode_answer, encode_heartbeat, encode_last_acceptance,
    encode_proposal, encode_replica_request,
};
use annulus::types::{Epoch, Stamp, Version, WriterId};

use crate::protocol::{EXPIRES_AT, OPERATION, VERSION, cell, hex, only_frame};

fn request(task: ReplicaTask<'_>) -> ReplicaRequest<'_> {
    let epoch = Epoch(5);
    ReplicaRequest { operation: OPERATION, epoch, remaining_ms: 1000, key: b"key", task, durable: false }
}

#[track_caller]
fn request_is(task: ReplicaTask<'_>, golden: &str) {
    let request = request(task);
    let mut out = Vec::new();
    encode_replica_request(&request, &mut out);
    assert_eq!(hex(&out), golden, "{task:?}");
    assert_eq!(decode_peer(only_frame(&out), &Default::default()), Ok(PeerMessage::ReplicaRequest(request)));
}

/// A patch that makes a value of 7 bytes, with `v` at offset 6, as a series of one.
const PATCH_CHAIN: &[u8] = b"\x11\0\0\0\x07\0\0\0\xA1\xA2\xA3\xA4\x06\0\0\0\x01\0\0\0v";

#[test]
fn patches_are_these_bytes() {
    let patch_chain = "11 00 00 00 07 00 00 00 A1 A2 A3 A4 06 00 00 00 01 00 00 00 76";
    let (head, key) = ("E8 03 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00", "6B 65 79");
    let [next, base, version, none] = [
        "03 00 00 E5 68 C8 98 01 01 04",
        "01 00 00 E5 68 C8 98 01 01 04",
        "02 00 00 E5 68 C8 98 01 01 04",
        "00 00 00 00 00 00 00 00 00 00",
    ]
    .map(|bytes| format!("{bytes} 00 00"));
    let [before, after] =
        [VERSION.stamp.0 - 1, VERSION.stamp.0 + 1].map(|stamp| Version { stamp: Stamp(stamp), ..VERSION });
    let cell = Cell { version: VERSION, content: Content::string(PATCH_CHAIN, None) };
    request_is(
        ReplicaTask::Patch { base: before, cell, next: Some(after) },
        &format!("54 00 00 00 0F 01 {head} {next} {base} {version} {key} {patch_chain}"),
    );
    request_is(
        ReplicaTask::CatchUp { base: Some(before), cell },
        &format!("48 00 00 00 21 01 {head} {base} {version} {key} {patch_chain}"),
    );
    request_is(
        ReplicaTask::CatchUp { base: None, cell: cell.summary().with(b"v") },
        &format!("34 00 00 00 21 01 {head} {none} {version} {key} 76"),
    );
}

#[test]
fn patches_that_are_malformed_or_make_a_value_too_long_are_refused() {
    let limits = FrameLimits { value_bytes_max: 100, ..FrameLimits::default() };
    let with =
        |at: usize, byte: u8| [PATCH_CHAIN, &PATCH_CHAIN[..at], &[byte], &PATCH_CHAIN[at + 1..]].concat();
    for (patch_chain, is_valid) in [
        (with(4, 100), true),
        (with(4, 101), false),
        (with(4, 6), false),
        (with(0, 18), false),
        (Vec::new(), false),
    ] {
        let cell = Cell { version: VERSION, content: Content::string(&patch_chain, None) };
        for task in [
            ReplicaTask::Patch { base: VERSION, cell, next: None },
            ReplicaTask::CatchUp { base: Some(VERSION), cell },
        ] {
            let mut out = Vec::new();
            encode_replica_request(&ReplicaRequest { remaining_ms: 1, key: b"k", ..request(task) }, &mut out);
            assert_eq!(decode_peer(only_frame(&out), &limits).is_ok(), is_valid, "{task:?}");
        }
    }
}

#[track_caller]
fn answer_is(result: ReplicaResult<'_>, golden: &str) {
    let answer = ReplicaResponse { operation: OPERATION, result };
    let mut out = Vec::new();
    encode_answer(&answer, &mut out);
    assert_eq!(hex(&out), golden, "{result:?}");
    assert_eq!(decode_peer(only_frame(&out), &Default::default()), Ok(PeerMessage::ReplicaResponse(answer)));
}

#[test]
fn replica_requests() {
    request_is(
        ReplicaTask::Read,
        "1B 00 00 00 01 00 E8 03 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 6B 65 79",
    );
    request_is(
        ReplicaTask::ReadVersion,
        "1B 00 00 00 02 00 E8 03 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 6B 65 79",
    );
    request_is(
        ReplicaTask::Write(cell(Content::string(b"v", Some(EXPIRES_AT)))),
        "30 00 00 00 03 02 E8 03 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 02 00 00 E5 \
        68 C8 98 01 01 04 00 00 00 F0 68 C8 98 01 00 00 6B 65 79 76",
    );
    request_is(
        ReplicaTask::Write(cell(Content::Tombstone)),
        "27 00 00 00 03 04 E8 03 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 02 00 00 E5 \
        68 C8 98 01 01 04 00 00 6B 65 79",
    );
    request_is(
        ReplicaTask::Repair(cell(Content::string(b"v", None))),
        "28 00 00 00 04 01 E8 03 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 02 00 00 E5 \
        68 C8 98 01 01 04 00 00 6B 65 79 76",
    );
    request_is(
        ReplicaTask::Repair(cell(Content::Expired)),
        "27 00 00 00 04 03 E8 03 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 02 00 00 E5 \
        68 C8 98 01 01 04 00 00 6B 65 79",
    );
}

#[test]
fn acknowledgements() {
    let (mut writer, mut out) = (AnswerWriter::default(), Vec::new());
    for slot in [0x0201, 0x0605] {
        let operation = OperationId::Operation { slot, round: 0x0403 };
        let result = ReplicaResult::Applied { existed: true };
        writer.write(&ReplicaResponse { operation, result }, &mut out);
    }
    assert_eq!(hex(&out), "14 00 00 00 12 01 00 00 01 02 00 00 03 04 00 00 05 06 00 00 03 04 00 00");
}

#[test]
fn answers() {
    answer_is(ReplicaResult::Cell(None), "0C 00 00 00 10 00 00 00 01 02 00 00 03 04 00 00");
    answer_is(
        ReplicaResult::Cell(Some(cell(Content::string(b"v", None)))),
        "19 00 00 00 10 01 00 00 01 02 00 00 03 04 00 00 02 00 00 E5 68 C8 98 01 01 04 00 00 76",
    );
    let rank = Rank { version: VERSION, expired: false };
    let kind = Kind::string(Some(EXPIRES_AT));
    answer_is(
        ReplicaResult::Summary(Some(Summary { rank, kind })),
        "20 00 00 00 11 02 00 00 01 02 00 00 03 04 00 00 02 00 00 E5 68 C8 98 01 01 04 00 00 00 F0 68 C8 \
        98 01 00 00",
    );
    answer_is(ReplicaResult::Applied { existed: true }, "0C 00 00 00 12 01 00 00 01 02 00 00 03 04 00 00");
    answer_is(
        ReplicaResult::Superseded { by: VERSION, what: Supersession::Promise },
        "18 00 00 00 13 02 00 00 01 02 00 00 03 04 00 00 02 00 00 E5 68 C8 98 01 01 04 00 00",
    );
    answer_is(
        Refused(ReplicaRefusal::Epoch(Epoch(6))),
        "14 00 00 00 14 01 00 00 01 02 00 00 03 04 00 00 06 00 00 00 00 00 00 00",
    );
    answer_is(Refused(ReplicaRefusal::Drift), "0C 00 00 00 14 02 00 00 01 02 00 00 03 04 00 00");
    answer_is(Refused(ReplicaRefusal::OutOfMemory), "0C 00 00 00 14 03 00 00 01 02 00 00 03 04 00 00");
    answer_is(Refused(ReplicaRefusal::NotServing), "0C 00 00 00 14 04 00 00 01 02 00 00 03 04 00 00");
    let hollow = Content::Hollow { expires_at: EXPIRES_AT };
    answer_is(
        ReplicaResult::Cell(Some(cell(hollow))),
        "20 00 00 00 10 05 00 00 01 02 00 00 03 04 00 00 02 00 00 E5 68 C8 98 01 01 04 00 00 00 F0 68 C8 \
        98 01 00 00",
    );
    let promise = Promise { summary: None, value: None, room: Room::NoNewKeys };
    answer_is(Promised(promise), "10 00 00 00 1A 00 00 00 01 02 00 00 03 04 00 00 FF FF FF FF");
    let summary = Some(Summary { rank, kind: Kind::string(None) });
    let promise = Promise { summary, value: Some(b"v"), room: Room::Bytes(513) };
    answer_is(
        Promised(promise),
        "1D 00 00 00 1A 81 00 00 01 02 00 00 03 04 00 00 01 02 00 00 02 00 00 E5 68 C8 98 01 01 04 00 00 76",
    );
    answer_is(Refused(ReplicaRefusal::DeadCells), "0C 00 00 00 14 08 00 00 01 02 00 00 03 04 00 00");
    answer_is(Refused(ReplicaRefusal::Overdue), "0C 00 00 00 14 05 00 00 01 02 00 00 03 04 00 00");
}

#[test]
fn a_durable_request() {
    let mut out = Vec::new();
    let request = ReplicaRequest { remaining_ms: 9, durable: true, ..request(ReplicaTask::Read) };
    encode_replica_request(&request, &mut out);
    assert_eq!(
        hex(&out),
        "1B 00 00 00 81 00 09 00 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 6B 65 79"
    );
}

#[test]
fn agreement() {
    request_is(
        ReplicaTask::Prepare { ballot: VERSION, whole: true },
        "27 00 00 00 06 01 E8 03 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 02 00 00 E5 \
        68 C8 98 01 01 04 00 00 6B 65 79",
    );
    let value = cell(Content::string(b"v", None));
    request_is(
        ReplicaTask::Accept { cell: value, next: None },
        "34 00 00 00 07 01 E8 03 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 00 00 00 00 \
        00 00 00 00 00 00 00 00 02 00 00 E5 68 C8 98 01 01 04 00 00 6B 65 79 76",
    );
    request_is(
        ReplicaTask::Accept { cell: cell(Content::Tombstone), next: Some(VERSION) },
        "33 00 00 00 07 04 E8 03 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 02 00 00 E5 \
        68 C8 98 01 01 04 00 00 02 00 00 E5 68 C8 98 01 01 04 00 00 6B 65 79",
    );
    answer_is(Refused(ReplicaRefusal::NeedsWhole), "0C 00 00 00 14 09 00 00 01 02 00 00 03 04 00 00");
    answer_is(Refused(ReplicaRefusal::ClockBound), "0C 00 00 00 14 0A 00 00 01 02 00 00 03 04 00 00");
    answer_is(Accepted { promises_next: true }, "0C 00 00 00 16 01 00 00 01 02 00 00 03 04 00 00");
    let done = Became::Done(b":1");
    answer_is(ReplicaResult::Proposal(done), "0E 00 00 00 17 00 00 00 01 02 00 00 03 04 00 00 3A 31");
    answer_is(
        ReplicaResult::Proposal(Became::Extended { remaining_ms: 0x0203 }),
        "0E 00 00 00 17 06 00 00 01 02 00 00 03 04 00 00 03 02",
    );
    answer_is(ReplicaResult::Proposal(Became::Unknown), "0C 00 00 00 17 01 00 00 01 02 00 00 03 04 00 00");
    answer_is(
        ReplicaResult::Proposal(Became::Refused(Refusal::Unavailable)),
        "0C 00 00 00 17 02 00 00 01 02 00 00 03 04 00 00",
    );
    answer_is(Refused(ReplicaRefusal::NotPromised), "0C 00 00 00 14 06 00 00 01 02 00 00 03 04 00 00");
    answer_is(Refused(ReplicaRefusal::Promised), "0C 00 00 00 14 07 00 00 01 02 00 00 03 04 00 00");
}

#[test]
fn proposals() {
    let epoch = Epoch(5);
    let proposal = |proposed| {
        let proposal = Proposal {
            operation: OPERATION,
            epoch,
            remaining_ms: 9,
            key: b"key",
            report: None,
            proposed,
            durable: false,
        };
        let mut out = Vec::new();
        encode_proposal(&proposal, &mut out);
        hex(&out)
    };
    assert_eq!(
        proposal(Proposed::Confirm),
        "1B 00 00 00 08 00 09 00 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 6B 65 79"
    );
    assert_eq!(
        proposal(Proposed::Change(b"c")),
        "1C 00 00 00 08 01 09 00 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 6B 65 79 63"
    );
    let unnamed = Version { stamp: Stamp(7), writer: WriterId(0) };
    assert_eq!(
        proposal(Proposed::Write {
            content: Content::Tombstone,
            above: Version { writer: WriterId(6), ..unnamed }
        }),
        "27 00 00 00 08 84 09 00 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 07 00 00 00 \
        00 00 00 00 06 00 00 00 6B 65 79"
    );
    assert_eq!(
        proposal(Proposed::Write { content: Content::string(b"v", Some(EXPIRES_AT)), above: unnamed }),
        "2C 00 00 00 08 12 09 00 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 07 00 00 00 \
        00 00 00 00 00 F0 68 C8 98 01 00 00 6B 65 79 76"
    );
    assert_eq!(
        proposal(Proposed::Write { content: Content::Tombstone, above: Version::default() }),
        "23 00 00 00 08 14 09 00 01 02 00 00 03 04 00 00 05 00 00 00 00 00 00 00 03 00 00 00 00 00 00 00 \
        00 00 00 00 6B 65 79"
    );
}

#[test]
fn last_acceptance() {
    let round = OperationId::Proposal { slot: 0x0201, round: 0x0403 };
    let value = cell(Content::string(b"v", None));
    let acceptance =
        LastAcceptance { round, epoch: Epoch(5), cell: value, next: Some(VERSION), reply: b":1" };
    let mut out = Vec::new();
    encode_last_acceptance(OPERATION, &acceptance, &mut out);
    assert_eq!(
        hex(&out),
        "3B 00 00 00 1B 01 00 00 01 02 00 00 03 04 00 00 01 02 00 80 03 04 00 00 05 00 00 00 00 00 00 00 \
        02 00 00 E5 68 C8 98 01 01 04 00 00 02 00 00 E5 68 C8 98 01 01 04 00 00 02 00 00 00 3A 31 76"
    );
}

#[test]
fn heartbeats() {
    for (heartbeat, golden) in [
        (Heartbeat::Call, "0C 00 00 00 05 00 00 00 00 00 00 00 00 00 00 00"),
        (Heartbeat::Response, "0C 00 00 00 15 00 00 00 00 00 00 00 00 00 00 00"),
        (Heartbeat::Goodbye, "0C 00 00 00 34 00 00 00 00 00 00 00 00 00 00 00"),
    ] {
        let mut out = Vec::new();
        encode_heartbeat(heartbeat, &mut out);
        assert_eq!(hex(&out), golden);
    }
}

#[test]
fn parts_of_long_messages() {
    let mut heartbeat = Vec::new();
    encode_heartbeat(Heartbeat::Call, &mut heartbeat);
    let body = &heartbeat[4..];
    let (mut assembly, limits) = (Assembly::default(), FrameLimits::default());
    let mut part = |from: usize, to: usize, golden: &str| {
        let bytes = [&chunk_head(body.len(), from, to - from)[..], &body[from..to]].concat();
        assert_eq!(hex(&bytes), golden);
        assembly.add(only_frame(&bytes), &limits).unwrap()
    };
    assert_eq!(part(0, 3, "0F 00 00 00 20 00 00 00 0C 00 00 00 00 00 00 00 05 00 00"), None);
    let whole = part(3, 12, "15 00 00 00 20 00 00 00 0C 00 00 00 03 00 00 00 00 00 00 00 00 00 00 00 00");
    assert_eq!(whole.as_deref(), Some(body));
}
