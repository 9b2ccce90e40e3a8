//! Limits and times of the control thread.
//!
//! Invariant: values only. The code that uses them explains them.

use std::time::Duration;

use annulus_cluster::config::control::CLOCK_BOUND_AHEAD;
use annulus_cluster::config::topology::{MIRROR_HEARTBEAT_TICKS, TICK};

/// Interval of requests to join, and of repeated requests for missing information.
pub const ASK_PAUSE: Duration = Duration::from_millis(100);
/// How long a node waits for the outcome of a topology command; less than the timeout of the command-line tools.
pub const ORDER_TIMEOUT: Duration = Duration::from_secs(4);
/// How long before that timeout a leader may receive a request, so that what it proposes is committed in time.
pub const LAST_REQUEST_BEFORE: Duration = Duration::from_millis(500);
/// How long a switch-over waits for changes of a mirror's members. A new node may need minutes for its copy.
pub const MEMBERS_AWAITED_FOR: Duration = Duration::from_secs(2);
/// Minimum time without a leader before a node may continue without the only voter.
pub const LEADERLESS_MIN: Duration = Duration::from_secs(2);
/// Maximum number of clients that wait for the outcome of one command.
pub const REQUESTERS_MAX: usize = 64;
/// How long a node may take to answer a joining process.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which a node that finds no other resolves the names in `--join` again.
pub const SEED_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of resolved addresses that are tried.
pub const SEEDS_MAX: usize = 64;
/// Maximum number of control links from other nodes.
pub const INBOUND_MAX: usize = 1024;
/// How many of those may belong to joining processes.
pub const JOINERS_MAX: usize = 64;
/// Maximum duration of a joining process's link.
pub const JOINER_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum length of a frame from a joining process, in bytes.
pub const JOINER_FRAME_BYTES_MAX: u32 = 4 << 10;
/// Maximum number of joining processes whose addresses a leader checks at the same time.
pub const JOINING_MAX: usize = 64;
/// A joining process that has not repeated its request for this long is forgotten.
pub const JOINING_SILENCE_MAX: Duration = Duration::from_secs(5);
/// Burst and interval of the rate limit for admitting nodes. It exists because node numbers are never reused.
pub const ENTRIES_MAX: u32 = 128;
/// See [`ENTRIES_MAX`].
pub const ENTRY_INTERVAL: Duration = Duration::from_secs(10);
/// Capacity of the control thread's mailbox.
pub const MAILBOX_MESSAGES: usize = 4096;
/// The bound is raised when the latest version comes this close to it.
pub const CLOCK_BOUND_NEAR: Duration = Duration::from_secs(2);
/// Interval at which the bound is checked.
pub const CLOCK_BOUND_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which a starting node requests the clocks of other nodes.
pub const CLOCK_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which an active node requests the clocks of other nodes.
pub const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long most machines must agree on a time later than the one in use before all nodes step to it.
pub const CLOCK_AGREED_FOR: Duration = Duration::from_secs(10);
/// How long a starting node that knows the leader waits for the clocks of unreachable nodes.
pub const CLOCK_WAIT_MAX: Duration = Duration::from_secs(5);
/// Burst and interval of the rate limit for processes that return as the node they were.
pub const RETURNS_MAX: u32 = 16;
/// See [`RETURNS_MAX`].
pub const RETURN_INTERVAL: Duration = Duration::from_secs(10);
/// How long a stopping leader waits for another node to take over leadership.
pub const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(300);

const _: () = assert!(CLOCK_BOUND_AHEAD.as_millis() > CLOCK_BOUND_NEAR.as_millis());

/// Interval at which the control thread checks idle links.
pub const TICK_INTERVAL: Duration = Duration::from_millis(50);

/// The same in a mirror where all is well. The heartbeats of the topology log come sooner, and so begin every turn.
pub const CALM_TICK_INTERVAL: Duration = Duration::from_millis(125);
/// The timers of gossip then wait so long for such a turn, before they wake the thread themselves.
pub const GOSSIP_SLACK: Duration = TICK.saturating_mul(MIRROR_HEARTBEAT_TICKS as u32);

const _: () = assert!(CALM_TICK_INTERVAL.as_nanos() > GOSSIP_SLACK.as_nanos());

/// Interval at which a stopping control thread checks whether it is finished.
pub const STOP_PAUSE: Duration = Duration::from_millis(5);

/// Shorter waits for the clock are not logged.
pub const WAIT_LOGGED_MIN: Duration = Duration::from_secs(1);
/// The time without a leader after which that is a warning. An election or a hand-over takes less.
pub const LEADERLESS_WARNED_MIN: Duration = Duration::from_secs(2);

/// Processes that a joining node answers in one turn, and the pause after it.
pub const PROBES_AT_ONCE: usize = 4;
/// See [`PROBES_AT_ONCE`].
pub const ANSWER_PAUSE: Duration = Duration::from_millis(10);

/// How long a process that calls a joining node may take for its handshake.
pub const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

/// Pause before a redirected node contacts the next leader, so that circular redirects are not followed at full speed.
pub const REDIRECT_PAUSE: Duration = Duration::from_millis(5);

/// Interval at which a removed node is notified of its removal.
pub const REMOVAL_PAUSE: Duration = Duration::from_secs(1);

/// Interval at which a node checks how long others have been dead.
pub const ABSENCE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Pause after the leader has tried to remove a dead node.
pub const ABSENCE_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// A recovery or rebalance that has not advanced for this long may be ended if dead cells need room.
pub const TRANSFER_STALL_MAX: Duration = Duration::from_secs(2);
/// So may one that advances, once it has taken this long. A short one spends some seconds on the wait for its clock.
pub const TRANSFER_PATIENCE: Duration = Duration::from_secs(8);

/// Interval at which a node that starts looks whether it is ready.
pub const READY_PAUSE: Duration = Duration::from_millis(10);
/// How long a node that is told to stop goes on serving for a node that recovers from it …
pub const STOP_WAIT_MAX: Duration = Duration::from_secs(60);
/// … unless that node has not advanced for this long.
pub const STOP_STALL_MAX: Duration = Duration::from_secs(10);
/// How long a node without durability waits for a sign of a node that is away, when it is told to stop.
pub const RETURN_WAIT: Duration = Duration::from_secs(1);

/// How long a revoked node lets the others drop dead cells, at most, before it recovers.
pub const RECOVERY_DEFERRED_MAX: Duration = Duration::from_secs(5);
/// The pause before the next recovery if one was revoked. It doubles each time …
pub const RECOVERY_PAUSE_MIN: Duration = Duration::from_secs(8);
/// … up to this.
pub const RECOVERY_PAUSE_MAX: Duration = Duration::from_secs(64);

/// Shards from which one turn of the control thread removes keys that this node does not own.
pub const TIDIED_SHARDS: usize = 64;

/// How long to wait before looking again whether the values on disk are marked.
pub const MARK_PAUSE: Duration = Duration::from_millis(5);

/// Pause between two turns that remove keys which this node does not own.
pub const TIDY_PAUSE: Duration = Duration::from_millis(1);

/// Interval at which a flush checks whether the workers and the disk have followed.
pub const FLUSH_PAUSE: Duration = Duration::from_millis(1);
