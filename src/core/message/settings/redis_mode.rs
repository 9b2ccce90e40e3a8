//! The setting that says as what a cluster presents itself to Redis clients.
//!
//! Invariant: it changes only replies in RESP. Any node serves any key in each mode.

use serde::{Deserialize, Serialize};

/// What a cluster is for Redis clients.
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RedisMode {
    /// A Redis Cluster, of which each node answers for all keys and subscribers.
    Cluster,
    /// One server.
    Standalone,
    /// A Redis Cluster, of which each node lists and counts only its own part, so that clients can add the parts up.
    Sharded,
}

impl RedisMode {
    pub(super) const ALL: [Self; 3] = [Self::Cluster, Self::Standalone, Self::Sharded];

    /// The names of the modes, by number.
    #[doc(hidden)]
    pub const NAMES: &[&str] = &["cluster", "standalone", "sharded"];
}
