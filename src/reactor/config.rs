//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

use annulus_machine::config::KEPT_DESCRIPTORS;
use annulus_protocol::config::HOLD;

// Limits of the buffers of clients' connections. Their total is limited by a setting of the node, `buffered_bytes_max`
// in `Limits`.

/// Capacity kept between turns for arguments and bytes of inline commands.
pub const KEPT_ARGUMENTS_MAX: usize = 64 << 10;

// Limits and times of captures, with which backups and exports read the keys of one moment.

const _: () = assert!(HOLD.as_nanos() > HOUSEKEEPING_INTERVAL.as_nanos());

// Limits and times of the node's process: its descriptors, its idle connections, its start and its files of secrets.

/// Length of the kernel's queue of connections for each worker.
pub const LISTEN_BACKLOG: i32 = 1024;

/// Silence after which the system asks a client's machine whether the connection still exists, as in Redis.
pub const CLIENT_KEEPALIVE_AFTER: Duration = Duration::from_secs(300);

/// The descriptors that a node needs besides those of its clients.
#[must_use]
pub const fn other_descriptors(workers: usize, is_member: bool) -> u64 {
    /// Standard streams, signals, locks, the open segment of the commit log and the HTTP endpoint.
    const OF_PROCESS: u64 = 32;
    /// An event loop, its waker, its listeners and its statistics.
    const OF_WORKER: u64 = 6;
    /// Other nodes that are reckoned with. The links with further ones leave fewer descriptors to clients.
    const NODES: u64 = 8;
    let workers = workers as u64;
    // Each worker and the control thread have a link to each node, and one from it.
    let links = if is_member { 2 * NODES * (workers + 1) } else { 0 };
    KEPT_DESCRIPTORS + OF_PROCESS + OF_WORKER * workers + links
}

// Limits of an event loop's turn.

/// Maximum number of reply bytes written to one socket in a turn, so that others are served too.
pub const WRITTEN_BYTES: usize = 1 << 20;

/// Maximum number of kernel events per call.
pub const EVENTS: usize = 256;

/// Interval at which deadlines are checked and expired cells removed.
pub const HOUSEKEEPING_INTERVAL: Duration = Duration::from_millis(100);

/// A sweep pauses for at least this long, and longer if the budget for background work says so.
pub const SWEEP_PAUSE: Duration = Duration::from_millis(1);

/// How long a stopping worker waits for clients to read their replies.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a stopping worker works on the programs for which it is a home. They take seconds if they contend on a slow
/// network.
pub const VISITORS_WAIT_MAX: Duration = Duration::from_secs(10);

/// Capacity of a worker's mailbox.
pub const MAILBOX_MESSAGES: usize = 1024;

/// Maximum number of spare buffers of each kind.
pub const SPARES_MAX: usize = 64;
