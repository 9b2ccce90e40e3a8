//! Limits and times of the node's process: its descriptors, its idle connections, its start and its files of secrets.

use std::time::Duration;

/// Descriptors that no accepted socket may take, so that the commit log, snapshots and metadata can be opened.
pub const FILE_DESCRIPTORS: u64 = 32;

/// Descriptors that no client may take: those, and as many for links with other nodes and for health checks.
pub const KEPT_DESCRIPTORS: u64 = 2 * FILE_DESCRIPTORS;

/// Pause before work is repeated for which the system has lacked descriptors, threads or memory, …
pub const SHORTAGE_PAUSE: Duration = Duration::from_millis(20);

/// … and how long a node that stops goes on repeating it.
pub const SHORTAGE_WAIT_AT_STOP: Duration = Duration::from_secs(5);
