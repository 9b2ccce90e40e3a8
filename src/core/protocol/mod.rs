//! Encodes and decodes all messages; no sockets. `docs/reference/protocol.md` specifies the format.
//!
//! Invariant: received bytes never cause a panic, and lengths that they declare never cause an allocation. Decoding
//! borrows from its input. `frame` splits a stream into messages, `preamble` opens a client's connection and
//! `handshake` a link between nodes, `chunk` splits long messages, `client` encodes requests and responses,
//! `peer` messages between nodes, and `codec` contains the primitives. None of it interprets messages.

#[cfg(feature = "store")]
mod cell;
mod codec;
#[cfg(feature = "store")]
mod peer_head;
#[cfg(feature = "store")]
mod proposal;

#[cfg(feature = "store")]
pub mod acknowledgement;
#[cfg(feature = "node")]
pub mod addresses;
#[cfg(feature = "store")]
pub mod chunk;
pub mod client;
#[cfg(feature = "node")]
pub mod control;
pub mod frame;
#[cfg(feature = "node")]
pub mod gossip;
#[cfg(feature = "node")]
pub mod handshake;
#[cfg(feature = "node")]
pub mod heartbeat;
#[cfg(feature = "store")]
pub mod logged_groups;
#[cfg(feature = "node")]
pub mod metadata;
#[cfg(feature = "store")]
pub mod mirror;
#[cfg(feature = "store")]
pub mod page;
#[cfg(feature = "node")]
pub mod passed_session;
#[cfg(feature = "store")]
pub mod peer;
pub mod preamble;
#[cfg(feature = "store")]
pub mod range_copy;
#[cfg(feature = "store")]
pub mod record;
#[cfg(feature = "node")]
pub mod resp;
#[cfg(feature = "node")]
pub mod trunk;

use crate::message::{Refusal, RequestId};

/// Maximum sizes of received messages. Larger ones are refused, not stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FrameLimits {
    /// Maximum length of a key, in bytes.
    pub key_bytes_max: u32,
    /// Maximum length of a value, in bytes.
    pub value_bytes_max: u32,
    /// Maximum length of a frame without its length field. A longer frame ends the connection, so this should have room
    /// for the largest key and value and a hundred more bytes.
    pub frame_bytes_max: u32,
    /// Maximum number of requests in a batch.
    pub batch_count_max: u32,
}

/// Deprecated: the earlier name of [`FrameLimits`].
pub use FrameLimits as Limits;

impl Default for FrameLimits {
    fn default() -> Self {
        Self {
            key_bytes_max: 65_536,
            value_bytes_max: 64 << 20,
            frame_bytes_max: 65 << 20,
            batch_count_max: 4096,
        }
    }
}

/// A message violates the protocol. No part of it was applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{field} {fault}")]
pub struct ProtocolError {
    /// The invalid field.
    pub field: Field,
    /// What is wrong with the field.
    pub fault: Fault,
    /// The message's id, if it could be read.
    pub id: Option<RequestId>,
    /// Whether the connection must be closed, because the start of the next message is unknown or not reliable.
    pub ends_connection: bool,
}

impl ProtocolError {
    /// The refusal to send, if [`id`](Self::id) is known.
    #[must_use]
    pub const fn refusal(&self) -> Refusal {
        match (self.field, self.fault) {
            (Field::Key, Fault::TooLarge) => Refusal::KeyTooLarge,
            (Field::Value | Field::FrameLength, Fault::TooLarge) => Refusal::ValueTooLarge,
            _ => Refusal::BadRequest,
        }
    }
}

/// A field of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Field {
    /// The magic number of a connection.
    Magic,
    /// The protocol version.
    ProtocolVersion,
    /// A node's reply to a new connection.
    Greeting,
    /// Reserved bits or bytes, which must be zero.
    Reserved,
    /// The length of a frame.
    FrameLength,
    /// The header of a frame.
    Header,
    /// The opcode of a request.
    Opcode,
    /// The consistency level.
    Level,
    /// The flags for optional fields.
    Flags,
    /// The fixed fields of an opcode or of a kind of reply.
    Operands,
    /// The condition of a write.
    Condition,
    /// The expiry of a key.
    Expiry,
    /// A version.
    Version,
    /// A key.
    Key,
    /// A value.
    Value,
    /// The number of requests or outcomes in a batch.
    BatchCount,
    /// A request or an outcome in a batch.
    BatchItem,
    /// The outcome: done, refused or unknown.
    Outcome,
    /// The kind of a reply.
    ReplyKind,
    /// The reason for a refusal.
    Reason,
    /// Text for users.
    Message,
    /// A statistics counter or latency.
    Stats,
    /// The description of a cluster in JSON.
    Description,
    /// Bytes after the last field.
    End,
}

impl std::fmt::Display for Field {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Magic => "the magic number",
            Self::ProtocolVersion => "the protocol version",
            Self::Greeting => "the greeting",
            Self::Reserved => "the reserved bytes",
            Self::FrameLength => "the frame length",
            Self::Header => "the header",
            Self::Opcode => "the opcode",
            Self::Level => "the level",
            Self::Flags => "the flags",
            Self::Operands => "the operands",
            Self::Condition => "the condition",
            Self::Expiry => "the expiry",
            Self::Version => "the version",
            Self::Key => "the key",
            Self::Value => "the value",
            Self::BatchCount => "the batch count",
            Self::BatchItem => "the batch item",
            Self::Outcome => "the outcome",
            Self::ReplyKind => "the reply kind",
            Self::Reason => "the reason",
            Self::Message => "the message",
            Self::Stats => "the stats",
            Self::Description => "the description of the cluster",
            Self::End => "the end of the frame",
        })
    }
}

/// What is wrong with a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The message ends before the field does.
    Truncated,
    /// The field exceeds its limit.
    TooLarge,
    /// The number is undefined, or reserved bits are set.
    Undefined,
    /// The field is not allowed in this message.
    Misplaced,
    /// The text is not UTF-8.
    NotText,
}

impl std::fmt::Display for Fault {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Truncated => "is cut short",
            Self::TooLarge => "is too large",
            Self::Undefined => "is not defined",
            Self::Misplaced => "does not belong here",
            Self::NotText => "is not UTF-8",
        })
    }
}
