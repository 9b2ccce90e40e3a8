//! Limits and times of captures, with which backups and exports read the keys of one moment.

/// Maximum number of captures of a node. Each makes every write dearer.
pub const CAPTURES_MAX: usize = 16;
