//! Why a command about channels, or MONITOR, can fail, in the words that its client reads.

use crate::config::{MONITORS_MAX, PATTERNS_MAX};
use annulus_protocol::config::{
    CHANNEL_PATTERN_BYTES_MAX, CONNECTION_BYTES_MAX, NAME_BYTES_MAX, SUBSCRIPTION_BYTES,
};

/// Why a command about channels failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChannelError {
    #[error(
        "ERR Can't execute '{0}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
         context"
    )]
    Subscribed(String),
    #[error("ERR unknown subcommand or wrong number of arguments for '{0}'. Try PUBSUB HELP.")]
    Arguments(String),
    #[error("ERR the name of a channel is longer than {NAME_BYTES_MAX} bytes")]
    NameTooLong,
    #[error("ERR a pattern for channels is longer than {CHANNEL_PATTERN_BYTES_MAX} bytes")]
    PatternTooLong,
    #[error(
        "ERR the subscriptions of a connection may take {CONNECTION_BYTES_MAX} bytes, each {SUBSCRIPTION_BYTES} and \
         its name: name fewer channels, or use another connection"
    )]
    ConnectionFull,
    #[error(
        "ERR the subscriptions of this node would take more than {0} bytes: unsubscribe from some \
         channels, or use another node"
    )]
    NodeFull(usize),
    #[error(
        "ERR the subscribers of this node would have more than {PATTERNS_MAX} patterns: subscribe to channels by \
         their names"
    )]
    TooManyPatterns,
    #[error("ERR too many messages wait for their subscribers, and this one was not published: try again")]
    Overloaded,
    #[error("ERR SAMPLE takes a number from 1 to {}: MONITOR SAMPLE 100 shows one command in 100", u32::MAX)]
    Sample,
    #[error(
        "ERR this node has {MONITORS_MAX} monitors already: close one of those with flags=O in CLIENT LIST"
    )]
    TooManyMonitors,
    #[error("ERR MONITOR isn't allowed for DENY BLOCKING client")]
    MonitorInTransaction,
    #[error("ERR Replica can't interact with the keyspace")]
    Monitoring,
}
