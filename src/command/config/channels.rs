//! Limits and times of publishing and subscribing.

/// Maximum number of patterns of a node's subscribers. A pattern counts once for each worker that has it. Each message
/// is compared with all patterns of the cluster.
pub const PATTERNS_MAX: usize = 4096;
