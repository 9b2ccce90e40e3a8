//! Requests to a coordinator.

use annulus_core::types::{KeyHash, RequestContext, WallTime};

/// Where a reply goes, chosen by the caller.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ClientTag(pub u64);

/// A client's operation on a key.
#[derive(Clone, Copy, Debug)]
pub struct Ask<'a> {
    /// Where the reply goes.
    pub client: ClientTag,
    /// The key.
    pub key: &'a [u8],
    /// Its hash.
    pub hash: KeyHash,
    /// The context of the client's request.
    pub context: RequestContext,
    /// What is to be done.
    pub action: Action<'a>,
}

/// The kinds of operations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action<'a> {
    /// Read the value.
    Get,
    /// Read the value from all replicas but revoked ones, and repair it there, for an anti-entropy round.
    Repair,
    /// Write a value.
    Put {
        /// The value.
        value: &'a [u8],
        /// When it expires, if ever.
        expires_at: Option<WallTime>,
    },
    /// Remove the key.
    Remove,
    /// Change the key by consensus, depending on its present value. Always linearizable.
    Change {
        /// The change, encoded for [`Effects::decide`](super::Effects::decide).
        change: &'a [u8],
    },
    /// Confirm the present value by consensus, and return it.
    Confirm,
}
