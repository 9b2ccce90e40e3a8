//! Limits and times of publishing and subscribing.
//!
//! Invariant: all nodes have the same limits, so a node closes the link of another one that exceeds them.

use std::time::Duration;

use annulus_cluster::config::link::{HEARTBEAT_INTERVAL, SILENCE_MAX};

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
