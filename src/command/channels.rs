//! What commands about channels mean: their errors, their limits, and what a subscriber may send.
//!
//! Invariant: nothing here knows a connection. The server keeps the subscriptions and carries the messages.

pub(crate) mod audience;

use crate::command::spec::{CommandId, entry};
use crate::command::users::categories::{Action, has_subcommands};
use crate::config::channels::{
    CONNECTION_BYTES_MAX, NAME_BYTES_MAX, NODE_BYTES_MAX, PATTERN_BYTES_MAX, PATTERNS_MAX, SUBSCRIPTION_BYTES,
};
use crate::message::peer::Subscription;
use crate::protocol::resp::request::Arguments;

/// Why a command about channels failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum ChannelError {
    #[error(
        "ERR Can't execute '{0}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
         context"
    )]
    Subscribed(String),
    #[error("ERR unknown subcommand or wrong number of arguments for '{0}'. Try PUBSUB HELP.")]
    Arguments(String),
    #[error("ERR the name of a channel is longer than {NAME_BYTES_MAX} bytes")]
    NameTooLong,
    #[error("ERR a pattern for channels is longer than {PATTERN_BYTES_MAX} bytes")]
    PatternTooLong,
    #[error(
        "ERR the subscriptions of a connection may take {CONNECTION_BYTES_MAX} bytes, each {SUBSCRIPTION_BYTES} and \
         its name: name fewer channels, or use another connection"
    )]
    ConnectionFull,
    #[error(
        "ERR the subscriptions of this node would take more than {NODE_BYTES_MAX} bytes: unsubscribe from some \
         channels, or use another node"
    )]
    NodeFull,
    #[error(
        "ERR the subscribers of this node would have more than {PATTERNS_MAX} patterns: subscribe to channels by \
         their names"
    )]
    TooManyPatterns,
    #[error("ERR too many messages wait for their subscribers, and this one was not published: try again")]
    Overloaded,
}

/// What a command does with channels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ChannelUse {
    Subscribe(Subscription),
    Unsubscribe(Subscription),
    Publish { sharded: bool },
}

impl ChannelUse {
    /// What this command does with the channels that it names; `None` for other commands, and for PUBSUB.
    pub(crate) fn of(id: CommandId) -> Option<Self> {
        Some(match entry(id).name {
            "subscribe" => Self::Subscribe(Subscription::Channel),
            "psubscribe" => Self::Subscribe(Subscription::Pattern),
            "ssubscribe" => Self::Subscribe(Subscription::ShardChannel),
            "unsubscribe" => Self::Unsubscribe(Subscription::Channel),
            "punsubscribe" => Self::Unsubscribe(Subscription::Pattern),
            "sunsubscribe" => Self::Unsubscribe(Subscription::ShardChannel),
            "publish" => Self::Publish { sharded: false },
            "spublish" => Self::Publish { sharded: true },
            _ => return None,
        })
    }
}

/// Refuses a channel's name or a pattern that is too long.
pub(crate) const fn check_name(kind: Subscription, name: &[u8]) -> Result<(), ChannelError> {
    match kind {
        Subscription::Pattern if name.len() > PATTERN_BYTES_MAX => Err(ChannelError::PatternTooLong),
        _ if name.len() > NAME_BYTES_MAX => Err(ChannelError::NameTooLong),
        _ => Ok(()),
    }
}

/// The memory that is charged for a subscription to this channel or pattern.
pub(crate) const fn subscription_bytes(name: &[u8]) -> usize {
    SUBSCRIPTION_BYTES + name.len()
}

/// The error for a command that a subscriber must not send in RESP2, where it could not tell the reply from a message.
/// A malformed command fails with its own error instead.
pub(crate) fn refusal_of_subscriber(id: CommandId, arguments: &Arguments<'_>) -> Option<ChannelError> {
    let spec = entry(id);
    let is_allowed = matches!(spec.name, "ping" | "quit" | "reset")
        || matches!(ChannelUse::of(id), Some(ChannelUse::Subscribe(_) | ChannelUse::Unsubscribe(_)));
    if is_allowed || !spec.fits(arguments.len()) {
        return None;
    }
    let action = match arguments.get(1).filter(|_| has_subcommands(spec.name)) {
        Some(subcommand) => Action::subcommand(id, subcommand)?,
        None => Action::of(id),
    };
    Some(ChannelError::Subscribed(action.described().0))
}
