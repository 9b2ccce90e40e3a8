//! Constants of a mirror's clients that wait for the primary, or are proxied to it.

use std::time::Duration;

/// A request waits this long for a primary, or for the timeout of operations if that is longer. It outlasts a failover.
pub const WAIT_MIN: Duration = Duration::from_secs(3);

/// After a vain wait for a primary, the connection's further requests are refused at once for this time, unless a
/// primary appears.
pub const REFUSAL_PERIOD: Duration = Duration::from_secs(1);

/// A follower keeps the times of so many unanswered reads of one client. Further requests share the last of them.
pub const TIMED_READS_MAX: usize = 256;

/// How often a worker that gives up serving checks whether its last commands have ended.
pub const ADOPTION_INTERVAL: Duration = Duration::from_millis(1);

/// The pause after a worker has failed to open a connection to the primary.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A former primary's replies are forwarded until it closes the connection, or has been silent for this long.
pub const ENDING_SILENCE: Duration = Duration::from_millis(50);

/// A former primary's replies are forwarded until its mux link has been silent for this long, which outlasts the gap
/// between two probes and a lost packet.
pub const MUX_LINK_SILENCE: Duration = Duration::from_millis(700);

/// The forwarding of a former primary's replies ends in any case when the client has got nothing for this long.
pub const ENDING_MAX: Duration = Duration::from_secs(3);

/// How often a worker checks whether a former primary has fallen silent.
pub const ENDING_INTERVAL: Duration = Duration::from_millis(10);

/// The pause after a worker has failed to open its mux link while no client waits for it.
pub const IDLE_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// How often a blocked client that was passed over looks whether its mux link has a lease again.
pub const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long the reply to CLIENT KILL waits for the other members, and how often it looks for their answers.
pub const KILL_WAIT_MAX: Duration = Duration::from_secs(2);
/// See [`KILL_WAIT_MAX`].
pub const KILL_CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// A primary that hands over cancels the scripts and large commands that still run after this time.
pub const LARGE_COMMAND_WAIT_MAX: Duration = Duration::from_millis(400);

/// No step of a hand-over waits longer for one connection. The margin is for commands that have waited for large ones.
pub const CONNECTION_WAIT_MAX: Duration = Duration::from_millis(500);

/// A session that takes more bytes than these to move is bulky, and so has only `CONNECTION_WAIT_MAX`.
pub const BULKY_SESSION_BYTES: usize = 64 << 10;

/// A worker hands back bulky sessions of at most so many bytes in all, because it copies them in one turn.
pub const BULKY_SESSIONS_BYTES_MAX: usize = 32 << 20;
