//! Encodes and decodes proposals to the proposer of a key, and the proposer's last accept request.
//!
//! Invariant: after the header follow the epoch and the length of the key; for a write, the stamp that its ballot must
//! exceed, and the expiry if there is one; for a change, the report of the sender's replica, if
//! there is one; then the key, and the change or the value. A last accept request contains the round, the epoch, the
//! next ballot, the cell without its value, the length of the reply, the reply and the value. How errors end the link
//! is defined in [`super::peer`].

use super::frame::{begin_frame, finish_frame};
use super::peer_head::{kind, put_head};
use super::{Fault, Field, FrameLimits};
use crate::codec::cell_parts::{cell, put_rank, put_room, put_summary, rank, room, summary};
use crate::message::peer::{Content, Kind, LastAcceptance, OperationId, Proposal, Proposed, Report};
use annulus_core::encoding::cell::{content_of, kind_of};
use annulus_core::encoding::codec::{Malformed, Reader, version_bytes, wire_length};
use annulus_core::types::{Epoch, NodeNumber, Stamp, Version, WriterId};

/// Numbers of proposals; that of the cell's content follows for a write.
mod proposed {
    pub(super) const SETTLE: u8 = 0;
    pub(super) const CHANGE: u8 = 1;
    pub(super) const CHANGE_REPORTED: u8 = 3;
    pub(super) const CHANGE_PROMISED: u8 = 4;
    pub(super) const WRITE: u8 = 16;
    /// A write that names the writer of its version too.
    pub(super) const NAMED_WRITE: u8 = 128;
}

/// Appends a frame with `proposal` to `out`.
pub fn encode_proposal(proposal: &Proposal<'_>, out: &mut Vec<u8>) {
    let start = begin_frame(out);
    let (detail, tail) = match proposal.proposed {
        Proposed::Confirm => (proposed::SETTLE, &[][..]),
        Proposed::Change(change) => match proposal.report {
            Some(Report { promise: Some(_), .. }) => (proposed::CHANGE_PROMISED, change),
            Some(_) => (proposed::CHANGE_REPORTED, change),
            None => (proposed::CHANGE, change),
        },
        Proposed::Write { content, above } => {
            let first =
                if above.writer == WriterId::default() { proposed::WRITE } else { proposed::NAMED_WRITE };
            (first + content_of(&content.kind()), content.value())
        }
    };
    let kind = if proposal.durable { kind::PROPOSE | kind::DURABLE } else { kind::PROPOSE };
    put_head(kind, detail, proposal.remaining_ms, proposal.operation, out);
    out.extend_from_slice(&proposal.epoch.0.to_le_bytes());
    out.extend_from_slice(&wire_length(proposal.key.len()).to_le_bytes());
    if let Proposed::Write { content, above } = proposal.proposed {
        match detail {
            proposed::NAMED_WRITE.. => out.extend_from_slice(&version_bytes(above)),
            _ => out.extend_from_slice(&above.stamp.0.to_le_bytes()),
        }
        if let Content::Value { expires_at: Some(at), .. } = content {
            out.extend_from_slice(&at.0.to_le_bytes());
        }
    }
    if let (Proposed::Change(_), Some(Report { node, rank, promise })) = (proposal.proposed, proposal.report)
    {
        out.extend_from_slice(&node.0.to_le_bytes());
        put_rank(rank, out);
        if let Some((ballot, room)) = promise {
            out.extend_from_slice(&version_bytes(ballot));
            put_room(room, out);
        }
    }
    out.extend_from_slice(proposal.key);
    out.extend_from_slice(tail);
    finish_frame(start, 0, out);
}

/// Decodes the report of the sender's replica, if the proposal has one.
#[inline]
pub(super) fn decode_report(detail: u8, reader: &mut Reader<'_>) -> Result<Option<Report>, Malformed> {
    if !matches!(detail, proposed::CHANGE_REPORTED | proposed::CHANGE_PROMISED) {
        return Ok(None);
    }
    let node = NodeNumber(reader.u16(Field::Operands)?);
    let rank = rank(reader)?;
    let is_promised = detail == proposed::CHANGE_PROMISED;
    let promise = is_promised.then(|| Ok((reader.version(Field::Version)?, room(reader)?))).transpose()?;
    if promise.is_some_and(|(ballot, _): (Version, _)| !ballot.is_ballot()) {
        return Err(Malformed::new(Field::Version, Fault::Undefined));
    }
    Ok(Some(Report { node, rank, promise }))
}

/// Decodes what follows that: the key and the proposal.
pub(super) fn decode<'a>(
    detail: u8,
    key_bytes: u32,
    mut reader: Reader<'a>,
    limits: &FrameLimits,
) -> Result<(&'a [u8], Proposed<'a>), Malformed> {
    if detail >= proposed::WRITE {
        let (content, above) = match detail.checked_sub(proposed::NAMED_WRITE) {
            Some(content) => (content, reader.version(Field::Version)?),
            None => {
                let stamp = Stamp(reader.u64(Field::Version)?);
                (detail - proposed::WRITE, Version { stamp, writer: WriterId::default() })
            }
        };
        if detail >= proposed::NAMED_WRITE && (above.writer == WriterId::default() || above.is_ballot()) {
            return Err(Malformed::new(Field::Version, Fault::Undefined));
        }
        let kind = kind_of(content, &mut reader)?;
        let key = reader.bytes(key_bytes, Field::Key)?;
        let value = reader.rest();
        let writes = match kind {
            Kind::Value { .. } => value.len() <= limits.value_bytes_max as usize,
            Kind::Tombstone => value.is_empty(),
            Kind::Expired | Kind::Hollow { .. } => false,
        };
        let proposed = Proposed::Write { content: kind.with(value), above };
        return if writes { Ok((key, proposed)) } else { Err(Malformed::new(Field::Value, Fault::TooLarge)) };
    }
    let key = reader.bytes(key_bytes, Field::Key)?;
    let change = reader.rest();
    let is_change =
        matches!(detail, proposed::CHANGE | proposed::CHANGE_REPORTED | proposed::CHANGE_PROMISED);
    match detail {
        proposed::SETTLE if change.is_empty() => Ok((key, Proposed::Confirm)),
        _ if is_change && change.len() <= limits.frame_bytes_max as usize => {
            Ok((key, Proposed::Change(change)))
        }
        _ if is_change || detail == proposed::SETTLE => Err(Malformed::new(Field::Value, Fault::TooLarge)),
        _ => Err(Malformed::new(Field::Header, Fault::Undefined)),
    }
}

/// Appends a frame with `acceptance` to `out`, for the coordinator of the operation.
pub fn encode_last_acceptance(operation: OperationId, acceptance: &LastAcceptance<'_>, out: &mut Vec<u8>) {
    let LastAcceptance { round, epoch, cell, next, reply } = *acceptance;
    let start = begin_frame(out);
    let summary = cell.summary();
    put_head(kind::LAST_ACCEPTANCE, content_of(&summary.kind), 0, operation, out);
    let (place, round) = round.as_numbers();
    out.extend_from_slice(&place.to_le_bytes());
    out.extend_from_slice(&round.to_le_bytes());
    out.extend_from_slice(&epoch.0.to_le_bytes());
    out.extend_from_slice(&version_bytes(next.unwrap_or_default()));
    put_summary(Some(summary), out);
    out.extend_from_slice(&wire_length(reply.len()).to_le_bytes());
    out.extend_from_slice(reply);
    out.extend_from_slice(cell.value());
    finish_frame(start, 0, out);
}

/// Decodes what follows the header of a last accept request.
pub(super) fn decode_last_acceptance<'a>(
    detail: u8,
    mut reader: Reader<'a>,
    limits: &FrameLimits,
) -> Result<LastAcceptance<'a>, Malformed> {
    let round = OperationId::from_numbers(reader.u32(Field::Operands)?, reader.u32(Field::Operands)?);
    let epoch = Epoch(reader.u64(Field::Operands)?);
    let next = reader.version(Field::Version)?;
    let summary = summary(detail, &mut reader)?;
    let reply_bytes = reader.u32(Field::Operands)?;
    let reply = reader.bytes(reply_bytes, Field::Operands)?;
    let next = (next != Version::default()).then_some(next);
    match cell(summary, reader, limits)? {
        Some(cell) => Ok(LastAcceptance { round, epoch, cell, next, reply }),
        None => Err(Malformed::new(Field::Value, Fault::Misplaced)),
    }
}
