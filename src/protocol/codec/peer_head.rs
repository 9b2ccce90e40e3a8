//! The header that every message between nodes begins with: its kind, and the operation that it belongs to.

use crate::message::peer::OperationId;

/// The operation id of messages that belong to no operation.
pub(super) const NO_OPERATION: OperationId = OperationId::Operation { slot: 0, round: 0 };

/// Message kinds: requests from 1, responses from 16. Those for many keys are in `page` and `range_copy`.
pub(super) mod kind {
    pub(crate) const READ: u8 = 1;
    pub(crate) const READ_VERSION: u8 = 2;
    pub(crate) const WRITE: u8 = 3;
    pub(crate) const REPAIR: u8 = 4;
    pub(crate) const HEARTBEAT_CALL: u8 = 5;
    pub(crate) const PREPARE: u8 = 6;
    pub(crate) const ACCEPT: u8 = 7;
    pub(crate) const PROPOSE: u8 = 8;
    pub(crate) const READ_WHOLE: u8 = 49;
    pub(crate) const PATCH: u8 = 15;
    pub(crate) const CATCH_UP: u8 = 33;
    pub(crate) const ACCEPT_OVER: u8 = 50;
    pub(crate) const OFFER: u8 = 51;
    /// Added to the kind of a durable request about one key.
    pub(crate) const DURABLE: u8 = 128;
    pub(crate) const CELL: u8 = 16;
    pub(crate) const SUMMARY: u8 = 17;
    pub(crate) const APPLIED: u8 = 18;
    pub(crate) const SUPERSEDED: u8 = 19;
    pub(crate) const REFUSED: u8 = 20;
    pub(crate) const HEARTBEAT_RESPONSE: u8 = 21;
    pub(crate) const GOODBYE: u8 = 52;
    pub(crate) const ACCEPTED: u8 = 22;
    pub(crate) const REPORTED: u8 = 23;
    pub(crate) const PROMISED: u8 = 26;
    pub(crate) const LAST_ACCEPTANCE: u8 = 27;
    /// In both directions.
    pub(crate) const RELAYED: u8 = 48;
}

/// Appends the header; `remaining_ms` is 0 except in requests.
pub(super) fn put_head(kind: u8, detail: u8, remaining_ms: u16, operation: OperationId, out: &mut Vec<u8>) {
    let [low, high] = remaining_ms.to_le_bytes();
    out.extend_from_slice(&[kind, detail, low, high]);
    let (place, round) = operation.as_numbers();
    out.extend_from_slice(&place.to_le_bytes());
    out.extend_from_slice(&round.to_le_bytes());
}
