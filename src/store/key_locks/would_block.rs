//! Why an access to a key was not made.

use crate::{ReadSetId, ShardWouldBlock};
use annulus_core::types::KeyHash;

/// Why an access was not made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WouldBlock {
    /// Another thread holds one of its shards.
    Shard,
    /// A woken client has locked this key.
    Woken(KeyHash),
    /// It writes this key, which a ticket has locked.
    Owned(KeyHash),
    /// It concerns all keys, and a woken client has locked one.
    AnyWoken,
    /// It would wake a client, and a command about all keys waits for a moment without woken ones.
    Keyspace,
    /// It would outdate the evaluation of a large command.
    ReadSet(ReadSetId),
}

impl WouldBlock {
    /// The locked key, if the cause is one.
    #[must_use]
    pub const fn key(self) -> Option<KeyHash> {
        if let Self::Woken(hash) | Self::Owned(hash) = self { Some(hash) } else { None }
    }
}

impl From<ShardWouldBlock> for WouldBlock {
    fn from(_: ShardWouldBlock) -> Self {
        Self::Shard
    }
}
