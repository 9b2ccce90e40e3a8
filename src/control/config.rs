//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

use annulus_cluster::config::{CLOCK_BOUND_AHEAD, MIRROR_HEARTBEAT_TICKS, RAFT_MESSAGE_BYTES_MAX, RAFT_TICK};

// Limits and times of the control thread.

/// Interval of requests to join, and of repeated requests for missing information.
pub const ASK_PAUSE: Duration = Duration::from_millis(100);

/// How long a node waits for the outcome of a topology command; less than the timeout of the command-line tools.
pub const ORDER_TIMEOUT: Duration = Duration::from_secs(4);

/// How long before that timeout a leader may receive a request, so that what it proposes is committed in time.
pub const LAST_REQUEST_BEFORE: Duration = Duration::from_millis(500);

/// A joining process that has not repeated its request for this long is forgotten.
pub const JOINING_SILENCE_MAX: Duration = Duration::from_secs(5);

/// The bound is raised when the latest version comes this close to it.
pub const CLOCK_BOUND_NEAR: Duration = Duration::from_secs(2);

/// Interval at which an active node requests the clocks of other nodes.
pub const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a starting node that knows the leader waits for the clocks of unreachable nodes.
pub const CLOCK_WAIT_MAX: Duration = Duration::from_secs(5);

const _: () = assert!(CLOCK_BOUND_AHEAD.as_millis() > CLOCK_BOUND_NEAR.as_millis());

/// Interval at which the control thread checks idle links.
pub const TICK_INTERVAL: Duration = Duration::from_millis(50);

/// The same in a mirror where all is well. The heartbeats of the topology log come sooner, and so begin every turn.
pub const CALM_TICK_INTERVAL: Duration = Duration::from_millis(125);

/// The timers of gossip then wait so long for such a turn, before they wake the thread themselves.
pub const GOSSIP_SLACK: Duration = RAFT_TICK.saturating_mul(MIRROR_HEARTBEAT_TICKS as u32);

const _: () = assert!(CALM_TICK_INTERVAL.as_nanos() > GOSSIP_SLACK.as_nanos());

/// Shorter waits for the clock are not logged.
pub const WAIT_LOGGED_MIN: Duration = Duration::from_secs(1);

/// Processes that a joining node answers in one turn, and the pause after it.
pub const PROBES_AT_ONCE: usize = 4;

/// See [`PROBES_AT_ONCE`].
pub const ANSWER_PAUSE: Duration = Duration::from_millis(10);

// Limits of received messages. They are fixed, because all nodes and clients must agree on them.

/// Maximum length of a control frame, in bytes.
pub const CONTROL_BYTES_MAX: u32 = 4 << 20;

const _: () = assert!(CONTROL_BYTES_MAX as u64 >= 2 * RAFT_MESSAGE_BYTES_MAX);
