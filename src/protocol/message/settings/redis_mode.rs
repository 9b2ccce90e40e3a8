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

/// A value of the setting. [`RedisMode`] gets no further variant, because the clients of release 0.8.0 decode it.
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ModeSetting {
    /// A Redis Cluster, of which each node answers for all keys and subscribers.
    Cluster,
    /// One server.
    Standalone,
    /// A Redis Cluster, of which each node lists and counts only its own part, so that clients can add the parts up.
    Sharded,
    /// A primary with replicas, which pass writes on; only for a mirror.
    Replicated,
}

impl ModeSetting {
    /// All modes, by number.
    pub const ALL: [Self; 4] = [Self::Cluster, Self::Standalone, Self::Sharded, Self::Replicated];

    /// The names of the modes, by number.
    pub const NAMES: &[&str] = &["cluster", "standalone", "sharded", "replicated"];

    /// Whether a mirror can have this mode.
    #[must_use]
    pub const fn fits_mirror(self) -> bool {
        matches!(self, Self::Standalone | Self::Replicated)
    }
}

impl From<ModeSetting> for RedisMode {
    fn from(setting: ModeSetting) -> Self {
        match setting {
            ModeSetting::Cluster => Self::Cluster,
            // Redis too calls a server with replicas standalone.
            ModeSetting::Standalone | ModeSetting::Replicated => Self::Standalone,
            ModeSetting::Sharded => Self::Sharded,
        }
    }
}

impl From<RedisMode> for ModeSetting {
    fn from(mode: RedisMode) -> Self {
        Self::ALL[mode as usize]
    }
}
