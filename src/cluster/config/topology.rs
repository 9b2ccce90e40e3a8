//! Limits and times of the topology log.
//!
//! Invariant: fixed, because nodes with different limits would reject each other's messages.

use std::time::Duration;

/// Raft's unit of time.
pub const TICK: Duration = Duration::from_millis(1);
/// Interval of a leader's heartbeats.
pub const HEARTBEAT_TICKS: usize = 75;
/// The same in a mirror, whose requests and leases do not depend on this log. They are most of an idle member's work.
pub const MIRROR_HEARTBEAT_TICKS: usize = 99;
/// Range of the random election timeout: from this …
pub const ELECTION_TICKS_MIN: usize = 300;
/// … to less than this.
pub const ELECTION_TICKS_MAX: usize = 600;
/// Maximum delay of an event loop that still counts toward the election timeout. After a longer one, the process was
/// paused itself, and heartbeats may be waiting in its socket.
pub const LATE_TICKS_MAX: u64 = 75;
/// Maximum extension of the election timeout on a machine that runs late.
pub const ELECTION_GRACE_TICKS_MAX: u64 = 450;
/// Half-life of a recorded delay.
pub const ELECTION_GRACE_HALVED_AFTER: Duration = Duration::from_secs(30);
/// Number of log entries after which a snapshot replaces them.
pub const ENTRIES_MAX: usize = 64;
/// The same while a node recovers, in a cluster that uses a protocol before version 14.
pub const ENTRIES_WHILE_RECOVERING_MAX: usize = 1024;
/// Maximum size of the entries in one message, approximately.
pub const MESSAGE_BYTES_MAX: u64 = 256 << 10;
/// A message with more entries is rejected as invalid.
pub const MESSAGE_ENTRIES_MAX: usize = 4096;
/// Maximum size of a leader's uncommitted commands.
pub const UNCOMMITTED_BYTES_MAX: u64 = 1 << 20;

/// Burst of the rate limit for commands that a leader proposes on request.
pub const PROPOSALS_MAX: u32 = 64;
/// Interval of the rate limit for commands that a leader proposes on request. Each command is written to disk, and the
/// leader must send heartbeats meanwhile.
pub const PROPOSAL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum increase of the term by one message. A node that is further behind catches up in steps.
pub const TERM_JUMP_MAX: u64 = 1 << 20;
/// Maximum distance between a snapshot and the log that it replaces.
pub const INDEX_JUMP_MAX: u64 = 1 << 20;
/// Burst of the rate limit for snapshots that advance a node …
pub const SNAPSHOTS_MAX: u32 = 8;
/// … and its interval.
pub const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(2);
/// Burst of the rate limit for messages that raise the term …
pub const TERM_RAISES_MAX: u32 = 32;
/// … and its interval.
pub const TERM_RAISE_INTERVAL: Duration = Duration::from_secs(2);
/// After a request to transfer leadership, a follower ignores further ones for this long.
pub const TRANSFER_INTERVAL: Duration = Duration::from_secs(10);
/// A node that leaves has at least so long to finish the rounds and programs that it has begun for other nodes. On a
/// slow network, one attempt of a contended program can take more than a second.
pub const LEAVE_LASTS_MIN: Duration = Duration::from_secs(3);

const _: () = assert!(ELECTION_TICKS_MIN > 3 * MIRROR_HEARTBEAT_TICKS);
const _: () = assert!(ELECTION_TICKS_MIN > 3 * HEARTBEAT_TICKS && ELECTION_TICKS_MAX > ELECTION_TICKS_MIN);

/// Maximum number of unacknowledged messages to one node.
pub const INFLIGHT_MAX: usize = 64;
