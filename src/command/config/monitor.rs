//! Limits of MONITOR.
//!
//! Invariant: lines beyond a limit of memory are dropped and counted, so no client waits for a monitor.

/// Maximum number of connections of a node that monitor.
pub const MONITORS_MAX: usize = 64;

/// Bytes of the lines that wait for one monitor. A single line may be longer.
pub const BACKLOG_BYTES_MAX: usize = 4 << 20;

/// Bytes of the lines that wait for all monitors of a node, of which each has an equal share.
pub const ALL_BACKLOGS_BYTES_MAX: usize = 16 << 20;

/// A line shows so many bytes of an argument, and the number of the others.
pub const ARGUMENT_BYTES_MAX: usize = 1 << 20;

/// A line of this length shows only the number of its further arguments.
pub const LINE_BYTES_MAX: usize = 2 << 20;
