//! Limits and times of the node's process: its descriptors, its idle connections, its start and its files of secrets.

use std::time::Duration;

use annulus_machine::config::process::KEPT_DESCRIPTORS;

/// Length of the kernel's queue of connections for each worker.
pub const LISTEN_BACKLOG: i32 = 1024;

/// Silence after which the system asks a client's machine whether the connection still exists, as in Redis.
pub const CLIENT_KEEPALIVE_AFTER: Duration = Duration::from_secs(300);

/// Unanswered probes, within the time of the silence before them, after which the connection is closed.
pub const CLIENT_KEEPALIVE_PROBES: u32 = 3;

/// Maximum number of clients that a node answers at a time while it waits to join or loads its values.
pub const EARLY_CLIENTS_MAX: usize = 32;

/// How long such a client may be silent.
pub const EARLY_CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval at which the files with secrets and certificates are read, to notice their renewal.
pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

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

/// How often a starting node tries to lock the directory of its Unix socket, and the pause after each attempt.
pub const SOCKET_LOCK_ATTEMPTS: u32 = 100;
/// See [`SOCKET_LOCK_ATTEMPTS`].
pub const SOCKET_LOCK_PAUSE: Duration = Duration::from_millis(2);
