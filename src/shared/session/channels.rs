//! What a session knows of its subscriptions: only their numbers. Its worker has their names.

use crate::session::Session;
use annulus_protocol::codec::resp::RespVersion;
use annulus_protocol::message::peer::Subscription;

/// The numbers of a client's subscriptions, by their kind.
pub type SubscriptionCounts = [u32; Subscription::ALL.len()];

#[derive(Default, Debug)]
pub struct SessionChannels {
    subscriptions: SubscriptionCounts,
    /// Published messages wait until the replies to earlier requests are complete.
    pub holds_messages: bool,
}

impl Session {
    /// The numbers of its subscriptions.
    pub const fn subscriptions(&self) -> SubscriptionCounts {
        self.channels.subscriptions
    }

    pub fn set_subscriptions(&mut self, subscriptions: SubscriptionCounts) {
        self.channels.subscriptions = subscriptions;
        self.update_plain();
    }

    /// Whether the client has a subscription.
    #[inline]
    pub const fn is_subscriber(&self) -> bool {
        let [channels, patterns, shard_channels] = self.channels.subscriptions;
        channels | patterns | shard_channels != 0
    }

    /// Whether the client may send only the few commands whose replies RESP2 tells from messages.
    #[inline]
    pub fn only_listens(&self) -> bool {
        self.is_subscriber() && self.resp == RespVersion::Two
    }
}
