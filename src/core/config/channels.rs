//! Limits and times of publishing and subscribing.
//!
//! Invariant: all nodes have the same limits, so a node closes the link of another one that exceeds them.

use std::time::Duration;

use crate::config::KEY_BYTES_MAX;
use crate::config::link::{HEARTBEAT_INTERVAL, SILENCE_MAX};

/// Maximum length of a channel's name.
pub const NAME_BYTES_MAX: usize = 4 << 10;

/// The same for the channel on which the events of a key are published.
pub const ANNOUNCING_NAME_BYTES_MAX: usize = KEY_BYTES_MAX + "__keyspace@15__:".len();

/// Maximum length of a pattern for channels.
pub const PATTERN_BYTES_MAX: usize = 512;

/// Maximum number of patterns of a node's subscribers. A pattern counts once for each worker that has it. Each message
/// is compared with all patterns of the cluster.
pub const PATTERNS_MAX: usize = 4096;

/// Memory that is charged for a subscription, in addition to its name.
pub const SUBSCRIPTION_BYTES: usize = 512;

/// Maximum memory of the subscriptions of one connection …
pub const CONNECTION_BYTES_MAX: usize = 32 << 20;

/// … and of all connections of a node.
pub const NODE_BYTES_MAX: usize = 256 << 20;

/// Memory that is charged for a waiting message, in addition to its channel and its content.
pub const MESSAGE_BYTES: usize = 64;

/// Bytes of messages that wait for one worker or one link, above which their publishers wait …
pub const BACKLOG_BYTES_HIGH: usize = 1 << 20;

/// … and above which PUBLISH is refused, and other messages are dropped.
pub const BACKLOG_BYTES_MAX: usize = 256 << 20;

/// Maximum number of a message's bytes in one frame between nodes.
pub const PART_BYTES: usize = 32 << 10;

/// Bytes that a link carries for subscribers before the other node must confirm some. Requests for replicas wait behind
/// at most so many.
pub const WINDOW_BYTES: u64 = 512 << 10;

/// How long a subscriber waits for other nodes to confirm, and a publisher for room. A link to a node that does not
/// answer is closed before that.
pub const WAIT_MAX: Duration = Duration::from_secs(3);
const _: () = assert!(WAIT_MAX.as_nanos() > SILENCE_MAX.as_nanos() + HEARTBEAT_INTERVAL.as_nanos());

/// Cost of handing a message to a subscriber, in addition to its bytes, in steps.
pub const STEPS_PER_DELIVERY: usize = 20;

/// Bytes of messages that are handed to subscribers per step, including their way into the socket.
pub const DELIVERED_BYTES_PER_STEP: usize = 2;

/// Cost of adding or removing a subscription, in steps.
pub const STEPS_PER_SUBSCRIPTION: usize = 1000;
