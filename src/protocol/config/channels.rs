//! Limits and times of publishing and subscribing.

use annulus_core::config::KEY_BYTES_MAX;

/// Maximum length of a channel's name.
pub const NAME_BYTES_MAX: usize = 4 << 10;

/// The same for the channel on which the events of a key are published.
pub const ANNOUNCING_NAME_BYTES_MAX: usize = KEY_BYTES_MAX + "__keyspace@15__:".len();

/// Maximum length of a pattern for channels.
pub const PATTERN_BYTES_MAX: usize = 512;

/// Memory that is charged for a subscription, in addition to its name.
pub const SUBSCRIPTION_BYTES: usize = 512;

/// Maximum memory of the subscriptions of one connection …
pub const CONNECTION_BYTES_MAX: usize = 32 << 20;

/// … and of all connections of a node.
pub const NODE_BYTES_MAX: usize = 256 << 20;
