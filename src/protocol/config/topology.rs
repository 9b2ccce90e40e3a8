//! Limits and times of the topology log.

/// Maximum number of nodes in a cluster.
pub const NODES_MAX: u16 = 128;
/// Maximum number of virtual nodes of one node.
pub const VIRTUAL_NODES_MAX: u16 = 4096;
/// Maximum number of voters. The other nodes are learners.
pub const VOTERS_MAX: usize = 5;
/// Incarnations and epochs that are skipped when a node continues without the only voter, because it may have assigned
/// ones that are unknown here.
pub const SURVIVOR_SKIPS: u32 = 1000;
/// Maximum number of log entries that are not known to be committed.
pub const UNCOMMITTED_ENTRIES_MAX: u64 = 8192;

/// The highest term, index and epoch: enough for 900,000 years at ten per second.
pub const COUNTER_MAX: u64 = 1 << 48;
/// Maximum number of incarnations that a snapshot may add …
pub const INCARNATIONS_JUMP_MAX: u64 = 1 << 14;
/// … and of node numbers.
pub const NUMBERS_JUMP_MAX: u64 = 1 << 10;
/// Maximum increase of the epoch by one log entry: one for each node, and those that follow from its removal.
pub const EPOCHS_AN_ENTRY_MAX: u64 = 4 * NODES_MAX as u64;
/// Maximum number of users that operators create.
pub const USERS_MAX: usize = 1024;
/// Maximum total length of their names and rules, in bytes: they are written to disk with every change of the log.
pub const USERS_BYTES_MAX: usize = 128 << 10;
/// Maximum number of zone names that a cluster stores.
pub const ZONES_MAX: usize = 1024;
