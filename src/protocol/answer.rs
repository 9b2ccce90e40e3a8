//! Encodes and decodes responses of replicas and proposers.
//!
//! Invariant: the header contains the kind of the response and a detail; further fields follow, a value or reply last.
//! How errors end the link is defined in [`super::peer`].

use super::cell::{cell, content, content_of, put_summary, summary};
use super::codec::{Malformed, Reader, version_bytes};
use super::frame::{begin_frame, finish_frame};
use super::head::{kind, put_head};
use super::{Fault, Field, FrameLimits};
use crate::message::Refusal;
use crate::message::peer::{
    Cell, Content, Promise, ProposalOutcome, ReplicaRefusal, ReplicaResponse, ReplicaResult, Room,
    Supersession,
};
use crate::types::Epoch;

/// Flag in the content of a promise that includes the value.
const WITH_VALUE: u8 = 128;

/// Free memory that means: the replica accepts no new keys.
const NO_NEW_KEYS: u32 = u32::MAX;

/// Numbers of the reasons for a rejection.
mod refusal {
    pub(super) const EPOCH: u8 = 1;
    pub(super) const DRIFT: u8 = 2;
    pub(super) const OUT_OF_MEMORY: u8 = 3;
    pub(super) const NOT_SERVING: u8 = 4;
    pub(super) const OVERDUE: u8 = 5;
    pub(super) const NOT_PROMISED: u8 = 6;
    pub(super) const PROMISED: u8 = 7;
    pub(super) const DEAD_CELLS: u8 = 8;
    pub(super) const NEEDS_WHOLE: u8 = 9;
    pub(super) const CLOCK_BOUND: u8 = 10;
}

/// Numbers of the reasons why a version is superseded.
mod supersession {
    pub(super) const PLAIN: u8 = 0;
    pub(super) const BALLOT: u8 = 1;
    pub(super) const PROMISE: u8 = 2;
    pub(super) const FENCE: u8 = 3;
    pub(super) const HELD: u8 = 4;
}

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
            let room = match room {
                Room::Bytes(bytes) => bytes.min(NO_NEW_KEYS - 1),
                Room::NoNewKeys => NO_NEW_KEYS,
            };
            out.extend_from_slice(&room.to_le_bytes());
            put_summary(summary, out);
            out.extend_from_slice(value.unwrap_or_default());
        }
        ReplicaResult::Applied { existed } => head(kind::APPLIED, u8::from(existed), out),
        ReplicaResult::Superseded { by, what } => {
            let number = match what {
                Supersession::Plain => supersession::PLAIN,
                Supersession::Ballot => supersession::BALLOT,
                Supersession::Promise => supersession::PROMISE,
                Supersession::Fence => supersession::FENCE,
                Supersession::Held => supersession::HELD,
            };
            head(kind::SUPERSEDED, number, out);
            out.extend_from_slice(&version_bytes(by));
        }
        ReplicaResult::Accepted { promises_next } => head(kind::ACCEPTED, u8::from(promises_next), out),
        ReplicaResult::Proposal(told) => {
            head(kind::TOLD, number_of_told(&told), out);
            match told {
                ProposalOutcome::Done(reply) => out.extend_from_slice(reply),
                ProposalOutcome::Extended { remaining_ms } => {
                    out.extend_from_slice(&remaining_ms.to_le_bytes());
                }
                ProposalOutcome::Unknown | ProposalOutcome::Refused(_) => {}
            }
        }
        ReplicaResult::Refused(refusal) => {
            let (number, epoch) = match refusal {
                ReplicaRefusal::Epoch(epoch) => (refusal::EPOCH, Some(epoch)),
                ReplicaRefusal::Drift => (refusal::DRIFT, None),
                ReplicaRefusal::OutOfMemory => (refusal::OUT_OF_MEMORY, None),
                ReplicaRefusal::NotServing => (refusal::NOT_SERVING, None),
                ReplicaRefusal::ClockBound => (refusal::CLOCK_BOUND, None),
                ReplicaRefusal::Overdue => (refusal::OVERDUE, None),
                ReplicaRefusal::NotPromised => (refusal::NOT_PROMISED, None),
                ReplicaRefusal::Promised => (refusal::PROMISED, None),
                ReplicaRefusal::DeadCells => (refusal::DEAD_CELLS, None),
                ReplicaRefusal::NeedsWhole => (refusal::NEEDS_WHOLE, None),
            };
            head(kind::REFUSED, number, out);
            if let Some(epoch) = epoch {
                out.extend_from_slice(&epoch.0.to_le_bytes());
            }
        }
    }
    finish_frame(start, 0, out);
}

/// The number of a proposal's outcome.
const fn number_of_told(told: &ProposalOutcome<'_>) -> u8 {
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
pub(super) fn decode<'a>(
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
    if (kind, detail) == (kind::TOLD, told::DONE) {
        return Ok(ReplicaResult::Proposal(ProposalOutcome::Done(reader.rest())));
    }
    let result = match (kind, detail) {
        (kind::ACCEPTED, 0 | 1) => ReplicaResult::Accepted { promises_next: detail == 1 },
        (kind::TOLD, told::UNKNOWN) => ReplicaResult::Proposal(ProposalOutcome::Unknown),
        (kind::TOLD, told::EXTENDED) => {
            ReplicaResult::Proposal(ProposalOutcome::Extended { remaining_ms: reader.u16(Field::Operands)? })
        }
        (kind::TOLD, told::UNAVAILABLE) => {
            ReplicaResult::Proposal(ProposalOutcome::Refused(Refusal::Unavailable))
        }
        (kind::TOLD, told::OVERLOADED) => {
            ReplicaResult::Proposal(ProposalOutcome::Refused(Refusal::Overloaded))
        }
        (kind::TOLD, told::OUT_OF_MEMORY) => {
            ReplicaResult::Proposal(ProposalOutcome::Refused(Refusal::OutOfMemory))
        }
        (kind::TOLD, told::DEAD_CELLS) => {
            ReplicaResult::Proposal(ProposalOutcome::Refused(Refusal::DeadCells))
        }
        (kind::SUMMARY, _) => ReplicaResult::Summary(summary(detail, &mut reader)?),
        (kind::APPLIED, 0 | 1) => ReplicaResult::Applied { existed: detail == 1 },
        (kind::SUPERSEDED, number) => {
            let what = match number {
                supersession::PLAIN => Supersession::Plain,
                supersession::BALLOT => Supersession::Ballot,
                supersession::PROMISE => Supersession::Promise,
                supersession::FENCE => Supersession::Fence,
                supersession::HELD => Supersession::Held,
                _ => return Err(Malformed::new(Field::Reason, Fault::Undefined)),
            };
            ReplicaResult::Superseded { by: reader.version(Field::Version)?, what }
        }
        (kind::REFUSED, refusal::EPOCH) => {
            ReplicaResult::Refused(ReplicaRefusal::Epoch(Epoch(reader.u64(Field::Operands)?)))
        }
        (kind::REFUSED, refusal::DRIFT) => ReplicaResult::Refused(ReplicaRefusal::Drift),
        (kind::REFUSED, refusal::OUT_OF_MEMORY) => ReplicaResult::Refused(ReplicaRefusal::OutOfMemory),
        (kind::REFUSED, refusal::NOT_SERVING) => ReplicaResult::Refused(ReplicaRefusal::NotServing),
        (kind::REFUSED, refusal::CLOCK_BOUND) => ReplicaResult::Refused(ReplicaRefusal::ClockBound),
        (kind::REFUSED, refusal::OVERDUE) => ReplicaResult::Refused(ReplicaRefusal::Overdue),
        (kind::REFUSED, refusal::NOT_PROMISED) => ReplicaResult::Refused(ReplicaRefusal::NotPromised),
        (kind::REFUSED, refusal::PROMISED) => ReplicaResult::Refused(ReplicaRefusal::Promised),
        (kind::REFUSED, refusal::DEAD_CELLS) => ReplicaResult::Refused(ReplicaRefusal::DeadCells),
        (kind::REFUSED, refusal::NEEDS_WHOLE) => ReplicaResult::Refused(ReplicaRefusal::NeedsWhole),
        _ => return Err(Malformed::new(Field::Reason, Fault::Undefined)),
    };
    reader.end()?;
    Ok(result)
}

fn promise<'a>(detail: u8, mut reader: Reader<'a>, limits: &FrameLimits) -> Result<Promise<'a>, Malformed> {
    let room = match reader.u32(Field::Operands)? {
        NO_NEW_KEYS => Room::NoNewKeys,
        bytes => Room::Bytes(bytes),
    };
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
