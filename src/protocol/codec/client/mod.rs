//! Frames between clients and nodes: requests, responses and the lists in both.
//!
//! Invariant: encoded messages decode to the same message, and each message has one valid encoding: reserved bits are
//! zero, and no bytes are missing or left over. Encoding appends to a buffer; decoding borrows from it. Matching
//! responses to requests is the caller's task.

mod list;
mod request;
mod response;

pub use list::{BatchWriter, RequestBatchWriter, Requests};
pub use request::{decode_request, encode_request, key_of};
pub use response::{
    VALUE_HEAD_BYTES_MAX, decode_response, encode_absent, encode_page_head, encode_page_key,
    encode_protocol_error, encode_refused, encode_response, encode_value, encode_value_head, encode_written,
};

/// Opcodes.
mod opcode {
    pub(super) const PING: u8 = 1;
    pub(super) const AUTHENTICATE: u8 = 2;
    pub(super) const STATS: u8 = 3;
    pub(super) const SCAN: u8 = 4;
    pub(super) const BATCH: u8 = 5;
    pub(super) const CLUSTER: u8 = 6;
    pub(super) const GET: u8 = 16;
    pub(super) const GET_RANGE: u8 = 17;
    pub(super) const PUT: u8 = 32;
    pub(super) const REMOVE: u8 = 33;
    pub(super) const INCREMENT: u8 = 34;
    pub(super) const APPEND: u8 = 35;
    pub(super) const EXPIRE: u8 = 36;
}

/// Flags for the optional fields of a request, in the order of the fields.
mod request_flag {
    pub(super) const IF_ABSENT: u16 = 1 << 0;
    pub(super) const IF_PRESENT: u16 = 1 << 1;
    pub(super) const IF_VERSION: u16 = 1 << 2;
    pub(super) const KEEP_EXPIRY: u16 = 1 << 3;
    pub(super) const EXPIRES_AT: u16 = 1 << 4;
    pub(super) const EXPIRES_AFTER: u16 = 1 << 5;

    pub(super) const CONDITION: u16 = IF_ABSENT | IF_PRESENT | IF_VERSION;
    pub(super) const EXPIRY: u16 = KEEP_EXPIRY | EXPIRES_AT | EXPIRES_AFTER;
    pub(super) const DEFINED: u16 = CONDITION | EXPIRY;
}

/// Numbers of outcomes: done, refused or unknown.
mod outcome {
    pub(super) const DONE: u8 = 0;
    pub(super) const REFUSED: u8 = 1;
    pub(super) const UNKNOWN: u8 = 2;
}

/// Numbers of reply kinds.
mod reply_kind {
    pub(super) const PONG: u8 = 1;
    pub(super) const AUTHENTICATED: u8 = 2;
    pub(super) const STATS: u8 = 3;
    pub(super) const PAGE: u8 = 4;
    pub(super) const BATCH: u8 = 5;
    pub(super) const CLUSTER: u8 = 6;
    pub(super) const ABSENT: u8 = 16;
    pub(super) const VALUE: u8 = 17;
    pub(super) const WRITTEN: u8 = 32;
    pub(super) const REMOVED: u8 = 33;
    pub(super) const INTEGER: u8 = 34;
    pub(super) const LENGTH: u8 = 35;
}

/// Flags for the optional fields of a response, in the order of the fields.
mod response_flag {
    pub(super) const VERSION: u16 = 1 << 0;
    pub(super) const EXPIRES_AT: u16 = 1 << 1;

    pub(super) const DEFINED: u16 = VERSION | EXPIRES_AT;
}

/// Whether a frame is on its own or in a batch. Batches contain neither batches nor requests about the connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Place {
    Single,
    InBatch,
}
