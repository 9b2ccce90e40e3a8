//! The header with which every message on a link between workers begins, and the kinds that it names.

use crate::message::peer::OperationId;

/// Message kinds: requests from 1, responses from 16. Those for many keys are in `page` and `range_copy`.
pub(super) mod kind {
    pub(in crate::protocol) const READ: u8 = 1;
    pub(in crate::protocol) const READ_VERSION: u8 = 2;
    pub(in crate::protocol) const WRITE: u8 = 3;
    pub(in crate::protocol) const REPAIR: u8 = 4;
    pub(in crate::protocol) const HEARTBEAT_CALL: u8 = 5;
    pub(in crate::protocol) const PREPARE: u8 = 6;
    pub(in crate::protocol) const ACCEPT: u8 = 7;
    pub(in crate::protocol) const PROPOSE: u8 = 8;
    pub(in crate::protocol) const SPLICE: u8 = 11;
    /// Added to the kind of a durable request about one key. Since version 13.
    pub(in crate::protocol) const DURABLE: u8 = 128;
    pub(in crate::protocol) const CELL: u8 = 16;
    pub(in crate::protocol) const SUMMARY: u8 = 17;
    pub(in crate::protocol) const APPLIED: u8 = 18;
    pub(in crate::protocol) const SUPERSEDED: u8 = 19;
    pub(in crate::protocol) const REFUSED: u8 = 20;
    pub(in crate::protocol) const HEARTBEAT_RESPONSE: u8 = 21;
    pub(in crate::protocol) const ACCEPTED: u8 = 22;
    pub(in crate::protocol) const TOLD: u8 = 23;
    pub(in crate::protocol) const PROMISED: u8 = 26;
    pub(in crate::protocol) const LAST_ACCEPTANCE: u8 = 27;
}

/// Appends the header; `remaining_ms` is 0 except in requests.
pub(super) fn put_head(kind: u8, detail: u8, remaining_ms: u16, operation: OperationId, out: &mut Vec<u8>) {
    let [low, high] = remaining_ms.to_le_bytes();
    out.extend_from_slice(&[kind, detail, low, high]);
    let (place, round) = operation.as_numbers();
    out.extend_from_slice(&place.to_le_bytes());
    out.extend_from_slice(&round.to_le_bytes());
}
