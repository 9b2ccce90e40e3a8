//! What commands about channels mean: their limits, and what a subscriber may send.
//!
//! Invariant: nothing here knows a connection. The server keeps the subscriptions and carries the messages.

pub mod audience;
pub mod error;

use crate::role::ChannelUse;
use crate::spec::{CommandId, NodeCommand, Subject, entry};
use crate::users::actions::Action;
use crate::users::categories::has_subcommands;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::config::{CHANNEL_PATTERN_BYTES_MAX, NAME_BYTES_MAX, SUBSCRIPTION_BYTES};
use annulus_protocol::message::peer::Subscription;
pub use error::ChannelError;

/// Refuses a channel's name or a pattern that is too long.
pub const fn check_name(kind: Subscription, name: &[u8]) -> Result<(), ChannelError> {
    match kind {
        Subscription::Pattern if name.len() > CHANNEL_PATTERN_BYTES_MAX => Err(ChannelError::PatternTooLong),
        _ if name.len() > NAME_BYTES_MAX => Err(ChannelError::NameTooLong),
        _ => Ok(()),
    }
}

/// The memory that is charged for a subscription to this channel or pattern.
pub const fn subscription_bytes(name: &[u8]) -> usize {
    SUBSCRIPTION_BYTES + name.len()
}

/// The error for a command that a subscriber must not send in RESP2, where it could not tell the reply from a message.
/// A malformed command fails with its own error instead.
pub fn refusal_of_subscriber(id: CommandId, arguments: &Arguments<'_>) -> Option<ChannelError> {
    let spec = entry(id);
    let is_allowed =
        matches!(spec.subject, Subject::Node(NodeCommand::Ping | NodeCommand::Quit | NodeCommand::Reset))
            || matches!(spec.channel_use(), Some(ChannelUse::Subscribe(_) | ChannelUse::Unsubscribe(_)));
    if is_allowed || !spec.fits(arguments.len()) {
        return None;
    }
    let action = match arguments.get(1).filter(|_| has_subcommands(spec.name)) {
        Some(subcommand) => Action::subcommand(id, subcommand)?,
        None => Action::of(id),
    };
    Some(ChannelError::Subscribed(action.described().0))
}
