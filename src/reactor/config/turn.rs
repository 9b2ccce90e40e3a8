//! Limits of an event loop's turn.

use std::time::Duration;

/// Maximum number of reply bytes written to one socket in a turn, so that others are served too.
pub const WRITTEN_BYTES: usize = 1 << 20;
/// Maximum number of kernel events per call.
pub const EVENTS: usize = 256;
/// Interval at which deadlines are checked and expired cells removed.
pub const HOUSEKEEPING_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum duration of a sweep before it pauses.
pub const SWEEP_TIME_MAX: Duration = Duration::from_millis(1);
/// A sweep pauses for at least this long, and longer if the budget for background work says so.
pub const SWEEP_PAUSE: Duration = Duration::from_millis(1);
/// How long a stopping worker waits for clients to read their replies.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping worker works on the programs for which it is a home. They take seconds if they contend on a slow
/// network.
pub const VISITORS_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a stopping worker then works on the proposals of other nodes.
pub const PROPOSALS_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a stopping worker waits for other nodes to close their links.
pub const GOODBYE_WAIT_MAX: Duration = Duration::from_millis(250);
/// A connection with a final error is closed after the client has sent nothing for this long …
pub const HALF_CLOSED_SILENCE: Duration = Duration::from_millis(500);
/// … and at the latest after this time.
pub const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(2);
/// Capacity of a worker's mailbox.
pub const MAILBOX_MESSAGES: usize = 1024;
/// Time of a turn for TLS handshakes, if the turn has little other work …
pub const HANDSHAKES_TIME_MIN: Duration = Duration::from_millis(1);
/// … and if it has much.
pub const HANDSHAKES_TIME_MAX: Duration = Duration::from_millis(10);
/// Maximum number of connections accepted in a turn.
pub const ACCEPTED_MAX: usize = 64;
/// Maximum number of spare buffers of each kind.
pub const SPARES_MAX: usize = 64;

/// If the slow log's threshold is below this, in microseconds, every command is timed; otherwise only those that can
/// take this long.
pub const TIMES_ALL_BELOW_US: i64 = 1_000;
