//! Encodes and decodes all messages; no sockets. `docs/reference/protocol.md` specifies the format.
//!
//! Invariant: received bytes never cause a panic, and lengths that they declare never cause an allocation. Decoding
//! borrows from its input. `frame` splits a stream into messages, `preamble` opens a client's connection and
//! `handshake` a link between nodes, `chunk` splits long messages, `client` encodes requests and responses,
//! `peer` messages between nodes and `resp` those of Redis. None of it interprets messages.

#[cfg(feature = "node")]
mod cell_parts;
#[cfg(feature = "node")]
mod peer_head;
#[cfg(feature = "node")]
mod proposal;

#[cfg(feature = "node")]
pub mod acknowledgement;
#[cfg(feature = "node")]
pub mod addresses;
#[cfg(feature = "node")]
pub mod boundaries;
#[cfg(feature = "node")]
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
#[cfg(feature = "node")]
pub mod metadata;
#[cfg(feature = "node")]
pub mod mirror;
#[cfg(feature = "node")]
pub mod mux_link;
#[cfg(feature = "node")]
pub mod page;
#[cfg(feature = "node")]
pub mod peer;
#[cfg(feature = "node")]
pub mod percent;
pub mod preamble;
#[cfg(feature = "node")]
pub mod proxied_session;
#[cfg(feature = "node")]
pub mod range_copy;
#[cfg(feature = "node")]
pub mod resp;

use crate::message::{Refusal, RequestId};
pub use annulus_core::encoding::error::{Fault, Field};
#[cfg(feature = "node")]
pub use annulus_core::encoding::record;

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
