//! Published messages, and what nodes tell each other about them and about their subscribers.
//!
//! Invariant: a worker sends its subscriptions and the messages of its publishers as one *stream* on its link to a
//! node. A stream ends with its link, and the receiver then forgets its subscriptions.
//! The stream also names the keys that the worker's clients may cache, and the receiver answers with their changes.

use bytes::Bytes;

use annulus_core::types::{KeyHash, Version};

/// What a client subscribes to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Subscription {
    /// A channel of PUBLISH.
    Channel,
    /// All channels of PUBLISH that match a pattern.
    Pattern,
    /// A channel of SPUBLISH.
    ShardChannel,
}

impl Subscription {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::ShardChannel];
}

/// A published message. Its clones share the bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Publication {
    /// Whether SPUBLISH has sent it.
    pub sharded: bool,
    /// Length of the channel's name.
    pub channel_bytes: usize,
    /// The name of the channel, followed by the content.
    pub bytes: Bytes,
    /// For a keyspace notification of a ring: the hash of its key, and the version that the key had then.
    pub change: Option<(KeyHash, Version)>,
}

impl Publication {
    /// Copies a channel's name and a content into a message.
    #[must_use]
    pub fn new(channel: &[u8], content: &[u8], sharded: bool) -> Self {
        Self {
            sharded,
            channel_bytes: channel.len(),
            bytes: [channel, content].concat().into(),
            change: None,
        }
    }

    /// The name of its channel.
    #[must_use]
    pub fn channel(&self) -> &[u8] {
        &self.bytes[..self.channel_bytes]
    }

    /// What the publisher has sent to the channel.
    #[must_use]
    pub fn content(&self) -> &[u8] {
        &self.bytes[self.channel_bytes..]
    }
}

/// Identifies a stream among those of its node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamId {
    /// The id of the sending process.
    pub process: u64,
    /// The index of the sending worker.
    pub worker: u16,
    /// A later stream of the same worker has a higher number.
    pub number: u64,
}

/// A frame of a stream, or the answer to some.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Relayed<'a> {
    /// The first frame. The stream replaces earlier ones of its worker.
    Open(StreamId),
    /// The present number of the worker's subscribers to a channel or pattern.
    Count {
        /// What they have subscribed to.
        kind: Subscription,
        /// The channel or pattern.
        name: &'a [u8],
        /// Their number, which may be 0.
        subscribers: u32,
    },
    /// The next part of a message.
    Part {
        /// Whether SPUBLISH has sent the message.
        sharded: bool,
        /// Length of the channel's name, with which the message begins.
        channel_bytes: u32,
        /// Length of the name and the content together.
        total_bytes: u32,
        /// The next of these bytes.
        part: &'a [u8],
    },
    /// A batch of notices about blocked clients.
    Notices(&'a [u8]),
    /// The answer of the receiver.
    Receipt(Receipt),
    /// Whether the worker wants to be told of the changes of keys with a prefix.
    Follow {
        /// The first bytes of the keys' names.
        prefix: &'a [u8],
        /// Whether it wants that from now on.
        follows: bool,
    },
    /// An answer of the receiver: its replica has changed a key that the worker follows.
    Changed {
        /// The name of the key, without its database.
        name: &'a [u8],
        /// The new version; `None` if the key is gone without one.
        version: Option<Version>,
    },
    /// An answer of the receiver: any key may have changed.
    AllChanged,
    /// The next message is a keyspace notification of the key with this hash, which had this version.
    Announced(KeyHash, Version),
}

/// How much of a stream its receiver has handled.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Receipt {
    /// The number of the stream.
    pub stream: u64,
    /// The number of [`Relayed::Count`] and [`Relayed::Follow`] frames.
    pub counts: u64,
    /// The total length of all frames.
    pub bytes: u64,
    /// Whether the sender must keep further messages until another receipt allows them.
    pub pauses: bool,
}
