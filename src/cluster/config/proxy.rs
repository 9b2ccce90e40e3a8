//! Constants of a mirror's clients that wait for the primary, or are proxied to it.

use std::time::Duration;

/// How often a primary asks for a new lease on each mux link.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// The same while the link has no session. That still keeps the lease for the next one.
pub const UNUSED_PROBE_INTERVAL: Duration = Duration::from_millis(450);

/// For so long after it has sent a probe that the follower answers, a primary serves the blocked clients of a mux link.
pub const MUX_LINK_LEASE: Duration = Duration::from_secs(1);

/// How long the follower waits for that lease to end. The margin allows for clocks whose rates differ by a tenth.
pub const MUX_LINK_LEASE_WAIT: Duration = Duration::from_millis(1120);

/// While more bytes than these wait for a mux link's socket, long writes take turns.
pub const MUX_LINK_QUEUED_BYTES_HIGH: usize = 128 << 10;

/// The kernel holds about so many unsent bytes of a mux link.
pub const MUX_LINK_UNSENT_BYTES_MAX: u32 = 256 << 10;

/// Writes to a mux link of up to this length need no turn.
pub const SHORT_WRITE_BYTES_MAX: usize = 4 << 10;

/// Short writes need a turn too, once so many bytes of them have passed the others.
pub const OVERTAKING_BYTES_MAX: usize = 128 << 10;

/// A worker reads about so many bytes of a mux link in a turn.
pub const MUX_LINK_READ_BYTES: usize = 256 << 10;

/// How long a member keeps a CLIENT KILL for those who have missed it. One that names a user has no such limit.
pub const KILL_KEPT_FOR: Duration = Duration::from_secs(30);

/// Maximum number of kept kills that name a user, and of others.
pub const KILLS_KEPT_MAX: usize = 1024;
