//! Encodes and decodes messages between nodes about cells.
//!
//! Invariant: a message in a valid frame is either decoded or an error that ends the link, because later messages of
//! such a peer are not reliable. The order of fields is fixed: kind, content, operation, fields of the kind, key,
//! value.

mod relay;

use super::acknowledgement::Acknowledgement;
use super::frame::{Frame, begin_frame, finish_frame};
use super::page::{self, Listing, Page, RangeDigests, RangeInventory};
pub use super::proposal::{encode_last_acceptance, encode_proposal};
use super::range_copy::{self, CopyStep, RangeCopy};
use super::{Fault, Field, FrameLimits, ProtocolError, proposal};
use crate::codec::cell_parts::{cell, put_rank, put_room, put_summary, rank, room, summary};
use crate::codec::peer_head::{NO_OPERATION, kind, put_head};
use crate::message::Refusal;
use crate::message::peer::{
    Cell, Content, Fetch, LastAcceptance, List, OperationId, PatchChain, Promise, Proposal, ProposalOutcome,
    RangeRequest, Relayed, ReplicaRefusal, ReplicaRequest, ReplicaResponse, ReplicaResult, ReplicaTask,
    Supersession,
};
use annulus_core::encoding::cell::{content, content_of};
use annulus_core::encoding::codec::{Malformed, Reader, version_bytes, wire_length};
use annulus_core::types::{Epoch, Version};
pub use relay::encode_relayed;

/// A message on a link between nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerMessage<'a> {
    /// A coordinator's request to a replica.
    ReplicaRequest(ReplicaRequest<'a>),
    /// A coordinator's request to a proposer.
    Proposal(Proposal<'a>),
    /// A proposer's last accept request, sent to the coordinator of the operation.
    LastAcceptance(OperationId, LastAcceptance<'a>),
    /// A recovering node's request for a page of cells.
    Fetch(Fetch, page::SpanDigests<'a>),
    /// A request for a page of keys.
    List(List),
    /// A page of cells for a recovering node.
    Page(Page<'a>),
    /// A page of keys.
    Listing(Listing<'a>),
    /// A step of an anti-entropy round.
    RangeRequest(RangeRequest),
    /// The answer to it, in most cases.
    RangeDigests(RangeDigests<'a>),
    /// The answer to the request for a list.
    RangeInventory(RangeInventory<'a>),
    /// Cells that a round copies from one replica to another.
    RangeCopy(RangeCopy<'a>),
    /// A replica's response to a coordinator.
    ReplicaResponse(ReplicaResponse<'a>),
    /// Several responses in one frame.
    Acknowledgement(Acknowledgement<'a>),
    /// A heartbeat on an idle link.
    Heartbeat(Heartbeat),
    /// A frame of a stream for subscribers, or the answer to some.
    Relayed(Relayed<'a>),
}

/// A heartbeat or the response to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Heartbeat {
    /// From the node that sends requests on this link.
    Call,
    /// From the node that sends responses.
    Response,
    /// The last message of that node, because it stops. It has not acted on any proposal that it has not answered.
    Goodbye,
}

/// Maximum length of a message without its length field, key and value.
pub const PEER_OVERHEAD_BYTES_MAX: u32 = 69;

/// Appends a frame with `request` to `out`.
pub fn encode_replica_request(request: &ReplicaRequest<'_>, out: &mut Vec<u8>) {
    let start = begin_frame(out);
    let (kind, cell) = match request.task {
        ReplicaTask::Read => (kind::READ, None),
        ReplicaTask::ReadWhole => (kind::READ_WHOLE, None),
        ReplicaTask::ReadVersion => (kind::READ_VERSION, None),
        ReplicaTask::Write(cell) => (kind::WRITE, Some(cell)),
        ReplicaTask::Repair(cell) => (kind::REPAIR, Some(cell)),
        ReplicaTask::Prepare { .. } => (kind::PREPARE, None),
        ReplicaTask::Accept { cell, .. } => (kind::ACCEPT, Some(cell)),
        ReplicaTask::AcceptOver { cell, .. } => (kind::ACCEPT_OVER, Some(cell)),
        ReplicaTask::Offer { .. } => (kind::OFFER, None),
        ReplicaTask::Patch { cell, .. } => (kind::PATCH, Some(cell)),
        ReplicaTask::CatchUp { cell, .. } => (kind::CATCH_UP, Some(cell)),
    };
    let detail = match request.task {
        ReplicaTask::Prepare { whole, .. } => u8::from(whole),
        _ => cell.map_or(content::NONE, |cell| content_of(&cell.summary().kind)),
    };
    let kind = if request.durable { kind | kind::DURABLE } else { kind };
    put_head(kind, detail, request.remaining_ms, request.operation, out);
    out.extend_from_slice(&request.epoch.0.to_le_bytes());
    out.extend_from_slice(&wire_length(request.key.len()).to_le_bytes());
    match request.task {
        ReplicaTask::Prepare { ballot, .. } | ReplicaTask::Offer { ballot } => {
            out.extend_from_slice(&version_bytes(ballot));
        }
        ReplicaTask::AcceptOver { base, next, .. } => {
            out.extend_from_slice(&version_bytes(next.unwrap_or_default()));
            put_rank(base, out);
        }
        ReplicaTask::Accept { next, .. } => out.extend_from_slice(&version_bytes(next.unwrap_or_default())),
        ReplicaTask::Patch { base, next, .. } => {
            out.extend_from_slice(&version_bytes(next.unwrap_or_default()));
            out.extend_from_slice(&version_bytes(base));
        }
        ReplicaTask::CatchUp { base, .. } => out.extend_from_slice(&version_bytes(base.unwrap_or_default())),
        ReplicaTask::Read | ReplicaTask::ReadWhole | ReplicaTask::ReadVersion => {}
        ReplicaTask::Write(_) | ReplicaTask::Repair(_) => {}
    }
    put_summary(cell.as_ref().map(Cell::summary), out);
    out.extend_from_slice(request.key);
    out.extend_from_slice(cell.as_ref().map_or(&[], |cell| cell.content.value()));
    finish_frame(start, 0, out);
}

/// Appends a frame with `heartbeat` to `out`.
pub fn encode_heartbeat(heartbeat: Heartbeat, out: &mut Vec<u8>) {
    let start = begin_frame(out);
    let kind = match heartbeat {
        Heartbeat::Call => kind::HEARTBEAT_CALL,
        Heartbeat::Response => kind::HEARTBEAT_RESPONSE,
        Heartbeat::Goodbye => kind::GOODBYE,
    };
    put_head(kind, 0, 0, NO_OPERATION, out);
    finish_frame(start, 0, out);
}

/// The operation that a frame answers with a summary, if it does. The rest of the frame is not checked.
#[inline]
#[must_use]
pub fn summarized_operation(frame: Frame<'_>) -> Option<OperationId> {
    let body = frame.body();
    (body[0] == kind::SUMMARY).then(|| super::chunk::operation_in(body))?
}

/// Decodes the message in `frame` without copying.
///
/// # Errors
///
/// If the frame is invalid. The link must be closed.
pub fn decode_peer<'a>(frame: Frame<'a>, limits: &FrameLimits) -> Result<PeerMessage<'a>, ProtocolError> {
    decode(frame.body(), limits).map_err(|malformed| ProtocolError {
        field: malformed.field,
        fault: malformed.fault,
        id: None,
        ends_connection: true,
    })
}

/// Checks that a cell has a chain of patches in the place of its value, and that none makes a value that is too long.
fn patched<'a>(cell: Cell<'a>, limits: &FrameLimits) -> Result<Cell<'a>, Malformed> {
    let patch_chain =
        PatchChain::decode(cell.value()).ok_or(Malformed::new(Field::Value, Fault::Undefined))?;
    let fits = patch_chain.patches().all(|patch| patch.new_bytes() <= limits.value_bytes_max as usize);
    if fits { Ok(cell) } else { Err(Malformed::new(Field::Value, Fault::TooLarge)) }
}

/// Whether messages of this kind are requests to a replica.
const fn is_task(kind: u8) -> bool {
    matches!(kind, kind::READ..=kind::REPAIR | kind::PREPARE | kind::ACCEPT)
        || matches!(kind, kind::READ_WHOLE | kind::PATCH | kind::CATCH_UP | kind::ACCEPT_OVER | kind::OFFER)
}

fn decode<'a>(body: &'a [u8], limits: &FrameLimits) -> Result<PeerMessage<'a>, Malformed> {
    let mut reader = Reader::new(body);
    let kind = reader.u8(Field::Header)?;
    let (kind, durable) = (kind & !kind::DURABLE, kind & kind::DURABLE != 0);
    let detail = reader.u8(Field::Header)?;
    let remaining_ms = u16::from_le_bytes([reader.u8(Field::Header)?, reader.u8(Field::Header)?]);
    let asks = is_task(kind) || kind == kind::PROPOSE;
    if (remaining_ms != 0 || durable) && !asks {
        return Err(Malformed::new(Field::Reserved, Fault::Undefined));
    }
    let operation = OperationId::from_numbers(reader.u32(Field::Header)?, reader.u32(Field::Header)?);
    match kind {
        kind if is_task(kind) => {
            let epoch = Epoch(reader.u64(Field::Operands)?);
            let (key, task) = task(kind, detail, reader, limits)?;
            let request = ReplicaRequest { operation, epoch, remaining_ms, key, task, durable };
            Ok(PeerMessage::ReplicaRequest(request))
        }
        kind::PROPOSE => {
            let epoch = Epoch(reader.u64(Field::Operands)?);
            let key_bytes = key_bytes(&mut reader, limits)?;
            let report = proposal::decode_report(detail, &mut reader)?;
            let (key, proposed) = proposal::decode(detail, key_bytes, reader, limits)?;
            let proposal = Proposal { operation, epoch, remaining_ms, key, report, proposed, durable };
            Ok(PeerMessage::Proposal(proposal))
        }
        kind if page::KINDS.contains(&kind) => page::decode(kind, detail, operation, reader, limits),
        kind if let Some(step) = CopyStep::of_kind(kind) => {
            range_copy::decode(step, detail, operation, reader, limits).map(PeerMessage::RangeCopy)
        }
        kind::APPLIED if detail <= 1 && !reader.is_empty() => {
            let acknowledgement = Acknowledgement::decode(detail == 1, operation, reader)?;
            Ok(PeerMessage::Acknowledgement(acknowledgement))
        }
        kind::CELL..=kind::REFUSED | kind::ACCEPTED | kind::REPORTED | kind::PROMISED => {
            let result = decode_answer(kind, detail, reader, limits)?;
            Ok(PeerMessage::ReplicaResponse(ReplicaResponse { operation, result }))
        }
        kind::LAST_ACCEPTANCE => {
            let acceptance = proposal::decode_last_acceptance(detail, reader, limits)?;
            Ok(PeerMessage::LastAcceptance(operation, acceptance))
        }
        kind::RELAYED if operation == NO_OPERATION => {
            relay::decode(detail, reader, limits).map(PeerMessage::Relayed)
        }
        kind::HEARTBEAT_CALL | kind::HEARTBEAT_RESPONSE | kind::GOODBYE => {
            if (detail, operation) != (0, NO_OPERATION) {
                return Err(Malformed::new(Field::Reserved, Fault::Undefined));
            }
            reader.end()?;
            Ok(PeerMessage::Heartbeat(match kind {
                kind::HEARTBEAT_CALL => Heartbeat::Call,
                kind::HEARTBEAT_RESPONSE => Heartbeat::Response,
                _ => Heartbeat::Goodbye,
            }))
        }
        _ => Err(Malformed::new(Field::Opcode, Fault::Undefined)),
    }
}

/// Decodes what follows the epoch in a request to a replica: its key and its task.
#[inline]
fn task<'a>(
    kind: u8,
    detail: u8,
    mut reader: Reader<'a>,
    limits: &FrameLimits,
) -> Result<(&'a [u8], ReplicaTask<'a>), Malformed> {
    let key_bytes = key_bytes(&mut reader, limits)?;
    let ballot = match kind {
        kind::READ..=kind::REPAIR | kind::READ_WHOLE => Version::default(),
        _ => reader.version(Field::Version)?,
    };
    let optional = || (ballot != Version::default()).then_some(ballot);
    let base = if kind == kind::PATCH { reader.version(Field::Version)? } else { Version::default() };
    let over = if kind == kind::ACCEPT_OVER { rank(&mut reader)? } else { None };
    let summary = if kind == kind::PREPARE { None } else { summary(detail, &mut reader)? };
    let key = reader.bytes(key_bytes, Field::Key)?;
    let cell = cell(summary, reader, limits)?;
    let task = match (kind, cell) {
        (kind::PREPARE, None) if detail <= 1 => ReplicaTask::Prepare { ballot, whole: detail == 1 },
        (kind::ACCEPT, Some(cell)) => ReplicaTask::Accept { cell, next: optional() },
        (kind::ACCEPT_OVER, Some(cell)) => ReplicaTask::AcceptOver { base: over, cell, next: optional() },
        (kind::OFFER, None) => ReplicaTask::Offer { ballot },
        (kind::PATCH, Some(cell)) => {
            ReplicaTask::Patch { base, cell: patched(cell, limits)?, next: optional() }
        }
        (kind::CATCH_UP, Some(cell)) if optional().is_none() => ReplicaTask::CatchUp { base: None, cell },
        (kind::CATCH_UP, Some(cell)) => {
            ReplicaTask::CatchUp { base: optional(), cell: patched(cell, limits)? }
        }
        (kind::READ, None) => ReplicaTask::Read,
        (kind::READ_WHOLE, None) => ReplicaTask::ReadWhole,
        (kind::READ_VERSION, None) => ReplicaTask::ReadVersion,
        (kind::WRITE, Some(cell)) => ReplicaTask::Write(cell),
        (kind::REPAIR, Some(cell)) => ReplicaTask::Repair(cell),
        _ => return Err(Malformed::new(Field::Value, Fault::Misplaced)),
    };
    Ok((key, task))
}

/// Decodes the length of the key.
fn key_bytes(reader: &mut Reader<'_>, limits: &FrameLimits) -> Result<u32, Malformed> {
    let bytes = reader.u32(Field::Key)?;
    if bytes > limits.key_bytes_max {
        return Err(Malformed::new(Field::Key, Fault::TooLarge));
    }
    Ok(bytes)
}

/// Flag in the content of a promise that includes the value.
const WITH_VALUE: u8 = 128;

/// Declares the numbers of an enum's variants, and the functions that convert in each direction.
macro_rules! numbers {
    ($type:ident, $number_of:ident, $numbered:ident: $($variant:ident $(($value:expr))? = $number:literal),+) => {
        const fn $number_of(reason: $type) -> u8 {
            match reason { $($type::$variant { .. } => $number),+ }
        }

        const fn $numbered(number: u8) -> Result<$type, Malformed> {
            match number {
                $($number => Ok($type::$variant $(($value))?),)+
                _ => Err(Malformed::new(Field::Reason, Fault::Undefined)),
            }
        }
    };
}

numbers!(Supersession, supersession_number, supersession: Plain = 0, Ballot = 1, Promise = 2, Fence = 3, Held = 4);
// The replica's epoch follows the first of these.
numbers!(ReplicaRefusal, refusal_number, refusal: Epoch(Epoch(0)) = 1, Drift = 2, OutOfMemory = 3, NotServing = 4,
    Overdue = 5, NotPromised = 6, Promised = 7, DeadCells = 8, NeedsWhole = 9, ClockBound = 10);

/// Numbers of a proposal's outcomes: done, unknown, or the reason for a refusal.
mod told {
    pub(super) const DONE: u8 = 0;
    pub(super) const UNKNOWN: u8 = 1;
    pub(super) const UNAVAILABLE: u8 = 2;
    pub(super) const OVERLOADED: u8 = 3;
    pub(super) const OUT_OF_MEMORY: u8 = 4;
    pub(super) const DEAD_CELLS: u8 = 5;
    pub(super) const EXTENDED: u8 = 6;
}

/// Appends a frame with `answer` to `out`.
pub fn encode_answer(answer: &ReplicaResponse<'_>, out: &mut Vec<u8>) {
    let start = begin_frame(out);
    let head = |kind, detail, out: &mut Vec<u8>| put_head(kind, detail, 0, answer.operation, out);
    match answer.result {
        ReplicaResult::Cell(cell) => {
            let summary = cell.as_ref().map(Cell::summary);
            head(kind::CELL, summary.map_or(content::NONE, |summary| content_of(&summary.kind)), out);
            put_summary(summary, out);
            out.extend_from_slice(cell.as_ref().map_or(&[], |cell| cell.content.value()));
        }
        ReplicaResult::Summary(summary) => {
            head(kind::SUMMARY, summary.map_or(content::NONE, |summary| content_of(&summary.kind)), out);
            put_summary(summary, out);
        }
        ReplicaResult::Promised(Promise { summary, value, room }) => {
            let content = summary.map_or(content::NONE, |summary| content_of(&summary.kind));
            head(kind::PROMISED, content | value.map_or(0, |_| WITH_VALUE), out);
            put_room(room, out);
            put_summary(summary, out);
            out.extend_from_slice(value.unwrap_or_default());
        }
        ReplicaResult::Applied { existed } => head(kind::APPLIED, u8::from(existed), out),
        ReplicaResult::Superseded { by, what } => {
            head(kind::SUPERSEDED, supersession_number(what), out);
            out.extend_from_slice(&version_bytes(by));
        }
        ReplicaResult::Accepted { promises_next } => head(kind::ACCEPTED, u8::from(promises_next), out),
        ReplicaResult::Proposal(told) => {
            head(kind::REPORTED, number_of_reported(&told), out);
            match told {
                ProposalOutcome::Done(reply) => out.extend_from_slice(reply),
                ProposalOutcome::Extended { remaining_ms } => {
                    out.extend_from_slice(&remaining_ms.to_le_bytes());
                }
                ProposalOutcome::Unknown | ProposalOutcome::Refused(_) => {}
            }
        }
        ReplicaResult::Refused(refusal) => {
            head(kind::REFUSED, refusal_number(refusal), out);
            if let ReplicaRefusal::Epoch(epoch) = refusal {
                out.extend_from_slice(&epoch.0.to_le_bytes());
            }
        }
    }
    finish_frame(start, 0, out);
}

/// The number of a proposal's outcome.
const fn number_of_reported(told: &ProposalOutcome<'_>) -> u8 {
    match told {
        ProposalOutcome::Done(_) => told::DONE,
        ProposalOutcome::Unknown => told::UNKNOWN,
        ProposalOutcome::Extended { .. } => told::EXTENDED,
        ProposalOutcome::Refused(Refusal::Overloaded) => told::OVERLOADED,
        ProposalOutcome::Refused(Refusal::OutOfMemory) => told::OUT_OF_MEMORY,
        ProposalOutcome::Refused(Refusal::DeadCells) => told::DEAD_CELLS,
        ProposalOutcome::Refused(_) => told::UNAVAILABLE,
    }
}

/// Decodes what follows the header of a response.
fn decode_answer<'a>(
    kind: u8,
    detail: u8,
    mut reader: Reader<'a>,
    limits: &FrameLimits,
) -> Result<ReplicaResult<'a>, Malformed> {
    if kind == kind::CELL {
        let summary = summary(detail, &mut reader)?;
        return Ok(ReplicaResult::Cell(cell(summary, reader, limits)?));
    }
    if kind == kind::PROMISED {
        return promise(detail, reader, limits).map(ReplicaResult::Promised);
    }
    if (kind, detail) == (kind::REPORTED, told::DONE) {
        return Ok(ReplicaResult::Proposal(ProposalOutcome::Done(reader.rest())));
    }
    let refused = |reason| ReplicaResult::Proposal(ProposalOutcome::Refused(reason));
    let result = match (kind, detail) {
        (kind::ACCEPTED, 0 | 1) => ReplicaResult::Accepted { promises_next: detail == 1 },
        (kind::REPORTED, told::UNKNOWN) => ReplicaResult::Proposal(ProposalOutcome::Unknown),
        (kind::REPORTED, told::EXTENDED) => {
            ReplicaResult::Proposal(ProposalOutcome::Extended { remaining_ms: reader.u16(Field::Operands)? })
        }
        (kind::REPORTED, told::UNAVAILABLE) => refused(Refusal::Unavailable),
        (kind::REPORTED, told::OVERLOADED) => refused(Refusal::Overloaded),
        (kind::REPORTED, told::OUT_OF_MEMORY) => refused(Refusal::OutOfMemory),
        (kind::REPORTED, told::DEAD_CELLS) => refused(Refusal::DeadCells),
        (kind::SUMMARY, _) => ReplicaResult::Summary(summary(detail, &mut reader)?),
        (kind::APPLIED, 0 | 1) => ReplicaResult::Applied { existed: detail == 1 },
        (kind::SUPERSEDED, _) => {
            ReplicaResult::Superseded { what: supersession(detail)?, by: reader.version(Field::Version)? }
        }
        (kind::REFUSED, _) => ReplicaResult::Refused(match refusal(detail)? {
            ReplicaRefusal::Epoch(_) => ReplicaRefusal::Epoch(Epoch(reader.u64(Field::Operands)?)),
            refusal => refusal,
        }),
        _ => return Err(Malformed::new(Field::Reason, Fault::Undefined)),
    };
    reader.end()?;
    Ok(result)
}

fn promise<'a>(detail: u8, mut reader: Reader<'a>, limits: &FrameLimits) -> Result<Promise<'a>, Malformed> {
    let room = room(&mut reader)?;
    let summary = summary(detail & !WITH_VALUE, &mut reader)?;
    if detail & WITH_VALUE == 0 {
        return reader.end().map(|()| Promise { summary, value: None, room });
    }
    match cell(summary, reader, limits)? {
        Some(Cell { content: Content::Value { value, .. }, .. }) => {
            Ok(Promise { summary, value: Some(value), room })
        }
        _ => Err(Malformed::new(Field::Value, Fault::Misplaced)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::acknowledgement::AnswerWriter;
    use super::page::{encode_fetch, encode_list};
    use super::*;
    use crate::codec::frame::{Split, split_frame};
    use crate::message::peer::{CollectionFloor, Proposed, RangeStep, Report, Room};
    use annulus_core::types::{NodeNumber, Stamp, Token, TokenSpan, WallTime, WriterId};

    const OPERATION: OperationId = OperationId::Operation { slot: 7, round: 0x0102_0304 };
    const VERSION: Version = Version { stamp: Stamp(0x1122_3344_5566), writer: WriterId(9) };

    fn cells() -> Vec<Cell<'static>> {
        let value = |value, expires_at| Content::string(value, expires_at);
        [
            value(&b""[..], None),
            value(b"some value", Some(WallTime(77))),
            Content::Expired,
            Content::Hollow { expires_at: WallTime(78) },
            Content::Tombstone,
        ]
        .map(|content| Cell { version: VERSION, content })
        .to_vec()
    }

    fn proposed() -> [Proposed<'static>; 6] {
        let write = |content| Proposed::Write {
            content,
            above: Version { stamp: Stamp(0x0605), writer: WriterId(7) },
        };
        let value = |value, expires_at| write(Content::string(value, expires_at));
        [
            Proposed::Confirm,
            Proposed::Change(b""),
            Proposed::Change(b"a change"),
            write(Content::Tombstone),
            value(&b""[..], None),
            value(b"some value", Some(WallTime(77))),
        ]
    }

    /// Responses without a cell.
    fn verdicts() -> Vec<ReplicaResult<'static>> {
        vec![
            ReplicaResult::Cell(None),
            ReplicaResult::Summary(None),
            ReplicaResult::Applied { existed: false },
            ReplicaResult::Applied { existed: true },
            ReplicaResult::Superseded { by: VERSION, what: Supersession::Plain },
            ReplicaResult::Superseded { by: VERSION, what: Supersession::Ballot },
            ReplicaResult::Superseded { by: VERSION, what: Supersession::Promise },
            ReplicaResult::Superseded { by: VERSION, what: Supersession::Fence },
            ReplicaResult::Superseded { by: VERSION, what: Supersession::Held },
            ReplicaResult::Refused(ReplicaRefusal::Epoch(Epoch(5))),
            ReplicaResult::Refused(ReplicaRefusal::Drift),
            ReplicaResult::Refused(ReplicaRefusal::OutOfMemory),
            ReplicaResult::Refused(ReplicaRefusal::NotServing),
            ReplicaResult::Refused(ReplicaRefusal::Overdue),
            ReplicaResult::Refused(ReplicaRefusal::NotPromised),
            ReplicaResult::Refused(ReplicaRefusal::Promised),
            ReplicaResult::Refused(ReplicaRefusal::DeadCells),
            ReplicaResult::Refused(ReplicaRefusal::NeedsWhole),
            ReplicaResult::Accepted { promises_next: false },
            ReplicaResult::Accepted { promises_next: true },
            ReplicaResult::Promised(Promise { summary: None, value: None, room: Room::NoNewKeys }),
            ReplicaResult::Promised(Promise { summary: None, value: None, room: Room::Bytes(0) }),
            ReplicaResult::Proposal(ProposalOutcome::Done(b"")),
            ReplicaResult::Proposal(ProposalOutcome::Done(b"some reply")),
            ReplicaResult::Proposal(ProposalOutcome::Unknown),
            ReplicaResult::Proposal(ProposalOutcome::Refused(Refusal::Unavailable)),
            ReplicaResult::Proposal(ProposalOutcome::Refused(Refusal::Overloaded)),
            ReplicaResult::Proposal(ProposalOutcome::Refused(Refusal::OutOfMemory)),
            ReplicaResult::Proposal(ProposalOutcome::Refused(Refusal::DeadCells)),
            ReplicaResult::Proposal(ProposalOutcome::Extended { remaining_ms: 0x0102 }),
        ]
    }

    fn requests_about_ranges() -> impl Iterator<Item = PeerMessage<'static>> {
        let fetch = Fetch { operation: OPERATION, epoch: Epoch(3), from: Token(0x0102) };
        let list = List {
            operation: OPERATION,
            epoch: Epoch(3),
            space: annulus_core::space::Space::DEFAULT,
            cursor: 0x0304,
            count: 5,
        };
        let span = TokenSpan { first: Token(0x0102), last: Token(0x0304_0506) };
        let above = Stamp(0x0708);
        let steps = [
            RangeStep::Fence,
            RangeStep::Digest { span, above, bits: 12 },
            RangeStep::List { span, above },
            RangeStep::Raise { span },
        ];
        let floor = CollectionFloor { stamp: Stamp(0x0910), expired: WallTime(0x1112) };
        let requests = steps.into_iter().map(move |step| {
            PeerMessage::RangeRequest(RangeRequest { operation: OPERATION, epoch: Epoch(3), floor, step })
        });
        requests.chain([PeerMessage::Fetch(fetch, page::SpanDigests::default()), PeerMessage::List(list)])
    }

    fn messages() -> Vec<PeerMessage<'static>> {
        let prepare = |whole| ReplicaTask::Prepare { ballot: VERSION, whole };
        let mut left = Vec::new();
        let mut tasks = vec![ReplicaTask::Read, ReplicaTask::ReadVersion, prepare(false), prepare(true)];
        let mut verdicts = verdicts();
        tasks.push(ReplicaTask::Offer { ballot: VERSION });
        for cell in cells() {
            tasks.extend([
                ReplicaTask::Write(cell),
                ReplicaTask::Repair(cell),
                ReplicaTask::Accept { cell, next: None },
            ]);
            tasks.push(ReplicaTask::Accept { cell, next: Some(VERSION) });
            tasks.push(ReplicaTask::CatchUp { base: None, cell });
            tasks.push(ReplicaTask::AcceptOver { base: None, cell, next: None });
            tasks.push(ReplicaTask::AcceptOver { base: Some(cell.rank()), cell, next: Some(VERSION) });
            for next in [None, Some(VERSION)] {
                let round = OperationId::Proposal { slot: 8, round: 9 };
                let reply = &b"a reply"[..];
                let acceptance = LastAcceptance { round, epoch: Epoch(3), cell, next, reply };
                left.push(PeerMessage::LastAcceptance(OPERATION, acceptance));
            }
            verdicts.extend([ReplicaResult::Cell(Some(cell)), ReplicaResult::Summary(Some(cell.summary()))]);
            let value = matches!(cell.content, Content::Value { .. }).then(|| cell.content.value());
            for value in [None, value] {
                let summary = Some(cell.summary());
                let room = Room::Bytes(u32::MAX - 1);
                verdicts.push(ReplicaResult::Promised(Promise { summary, value, room }));
            }
        }
        let request = |task| {
            let request = ReplicaRequest::example(OPERATION, task);
            let durable = task == ReplicaTask::ReadVersion;
            PeerMessage::ReplicaRequest(ReplicaRequest { key: b"the key", durable, ..request })
        };
        let answer = |result| PeerMessage::ReplicaResponse(ReplicaResponse { operation: OPERATION, result });
        let heartbeats = [Heartbeat::Call, Heartbeat::Response].map(PeerMessage::Heartbeat);
        let example =
            |proposed| Proposal { operation: OPERATION, key: b"the key", ..Proposal::example(0, proposed) };
        let over = example(Proposed::Change(b"a change"));
        let ballot = Version { writer: VERSION.writer.of_ballots(), ..VERSION };
        let reported = [(None, None), (Some(cells()[0].rank()), Some((ballot, Room::Bytes(7))))].map(
            |(rank, promise)| Proposal {
                report: Some(Report { node: NodeNumber(3), rank, promise }),
                ..over
            },
        );
        let proposals = proposed().map(example).map(PeerMessage::Proposal);
        tasks
            .into_iter()
            .map(request)
            .chain(requests_about_ranges())
            .chain(proposals)
            .chain([over, Proposal { durable: true, ..over }].map(PeerMessage::Proposal))
            .chain(reported.map(PeerMessage::Proposal))
            .chain(left)
            .chain(verdicts.into_iter().map(answer))
            .chain(heartbeats)
            .collect()
    }

    fn encode(message: &PeerMessage<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        match message {
            PeerMessage::ReplicaRequest(request) => encode_replica_request(request, &mut out),
            PeerMessage::Proposal(proposal) => encode_proposal(proposal, &mut out),
            PeerMessage::LastAcceptance(operation, acceptance) => {
                encode_last_acceptance(*operation, acceptance, &mut out);
            }
            PeerMessage::Fetch(fetch, held) => encode_fetch(fetch, held.iter(), &mut out),
            PeerMessage::RangeRequest(request) => page::encode_range_request(request, &mut out),
            PeerMessage::RangeDigests(digests) => {
                let all: Vec<_> = digests.iter().collect();
                page::encode_digests(digests.operation, digests.lowest, &all, &mut out);
            }
            PeerMessage::RangeInventory(inventory) => {
                let mut writer = page::begin_inventory(inventory.operation, inventory.lowest, &mut out);
                inventory.cells.iter().for_each(|(key, cell)| writer.push_key(key, &cell));
                writer.finish_listing(inventory.next.map_or(0, |next| next.0));
            }
            PeerMessage::RangeCopy(copy) => copy.head.encode(copy.cells.iter(), &mut out),
            PeerMessage::List(list) => encode_list(list, &mut out),
            PeerMessage::Listing(listing) => {
                let mut writer = page::PageWriter::begin_listing(listing.operation, listing.keys, &mut out);
                listing.cells.iter().for_each(|(key, cell)| writer.push_key(key, &cell));
                writer.finish_listing(listing.next);
            }
            PeerMessage::Page(page) => {
                let mut writer = page::PageWriter::begin(page.operation, &mut out);
                page.cells.iter().for_each(|(key, cell)| writer.push(key, &cell));
                writer.finish(page.next, page.latest);
            }
            PeerMessage::ReplicaResponse(answer) => encode_answer(answer, &mut out),
            PeerMessage::Acknowledgement(many) => {
                let mut writer = AnswerWriter::default();
                many.answers().for_each(|answer| writer.write(&answer, &mut out));
            }
            PeerMessage::Heartbeat(heartbeat) => encode_heartbeat(*heartbeat, &mut out),
            PeerMessage::Relayed(relayed) => encode_relayed(relayed, &mut out),
        }
        out
    }

    fn frame(bytes: &[u8]) -> Frame<'_> {
        match split_frame(bytes, &FrameLimits::default()) {
            Ok(Split::Frame(frame)) if frame.bytes_total() == bytes.len() => frame,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn every_message_comes_back_as_it_was() {
        for message in messages() {
            let bytes = encode(&message);
            assert_eq!(decode_peer(frame(&bytes), &FrameLimits::default()), Ok(message));
        }
    }

    #[test]
    fn heartbeats_are_these_bytes() {
        let golden = |kind| [12, 0, 0, 0, kind, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        for (heartbeat, kind) in [(Heartbeat::Call, 5), (Heartbeat::Response, 21)] {
            assert_eq!(encode(&PeerMessage::Heartbeat(heartbeat)), golden(kind));
        }
    }

    #[test]
    fn no_message_is_cut_short_changed_or_lengthened_unnoticed() {
        for message in messages() {
            let whole = encode(&message);
            let body = &whole[4..];
            let limits = FrameLimits::default();
            for end in 0..body.len() {
                assert_ne!(decode(&body[..end], &limits).ok(), Some(message), "cut at {end}: {message:?}");
            }
            for (at, byte) in body.iter().enumerate() {
                let mut changed = body.to_vec();
                changed[at] = byte ^ 0x81;
                assert_ne!(decode(&changed, &limits).ok(), Some(message), "changed at {at}: {message:?}");
            }
            let longer = [body, b"x"].concat();
            assert_ne!(decode(&longer, &limits).ok(), Some(message));
        }
    }

    #[test]
    fn what_exceeds_the_limits_is_an_error() {
        let limits = FrameLimits { key_bytes_max: 3, value_bytes_max: 5, ..FrameLimits::default() };
        let value = Content::string(b"longer", None);
        let task = ReplicaTask::Write(Cell { version: VERSION, content: value });
        for (key, field) in [(&b"long"[..], Field::Key), (b"key", Field::Value)] {
            let operation = OPERATION;
            let epoch = Epoch(1);
            let request = ReplicaRequest { operation, epoch, remaining_ms: 1, key, task, durable: false };
            let bytes = encode(&PeerMessage::ReplicaRequest(request));
            let error = decode_peer(frame(&bytes), &limits).unwrap_err();
            assert_eq!((error.field, error.fault), (field, Fault::TooLarge));
        }
    }

    #[test]
    fn the_overhead_is_bounded() {
        for message in messages() {
            assert!(
                encode(&message).len() <= 4 + PEER_OVERHEAD_BYTES_MAX as usize + b"the keysome value".len()
            );
        }
    }
}
