//! RESP, the protocol of Redis clients, versions 2 and 3: decodes requests (`request`) and encodes replies (`reply`).
//!
//! Invariant: received bytes never cause a panic, nor an allocation by a declared length. This module knows the format
//! of a request, not its meaning: commands are in the server.

pub mod inline;
pub mod reply;
pub mod request;
pub mod slot;

use serde::{Deserialize, Serialize};

/// The protocol version of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum RespVersion {
    /// RESP2, the initial version of a connection.
    #[default]
    Two,
    /// RESP3, after `HELLO 3`.
    Three,
}
