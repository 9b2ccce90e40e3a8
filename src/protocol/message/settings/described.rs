//! The settings in the description of a cluster.
//!
//! Invariant: [`ClusterSettings`] gets no further field, because programs build it with literals. Clients read the
//! later settings with CONFIG GET.

use serde::{Deserialize, Serialize};

use super::{ClusterRow, RedisMode, Settings};
use annulus_core::notification::EventClasses;
use annulus_core::types::{Durability, Level};

/// The last version of the protocol whose settings a description has.
const DESCRIBED_UNTIL: u8 = 23;

macro_rules! described_settings {
    ($($(#[$doc:meta])+ $field:ident: $type:ty,)+) => {
        /// Settings that all nodes share.
        #[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
        pub struct ClusterSettings {
            $($(#[$doc])+ pub $field: $type,)+
        }

        impl Settings {
            /// The settings as clients see them.
            pub fn described(&self) -> ClusterSettings {
                ClusterSettings { $($field: self.$field.into()),+ }
            }
        }

        impl ClusterRow {
            /// The value of this setting, if descriptions have it.
            pub fn described_in(&self, described: &ClusterSettings) -> Option<i64> {
                let settings = Settings { $($field: described.$field.into(),)+ ..Settings::new(0) };
                (self.since <= DESCRIBED_UNTIL).then(|| (self.get)(&settings))
            }
        }
    };
}

described_settings! {
    /// Replicas of each key, if there are enough nodes.
    replication_factor: u8,
    /// How far ahead of a replica's clock a new version may be, in milliseconds.
    drift_max_ms: u32,
    /// The timeout of an operation, in milliseconds.
    operation_timeout_ms: u32,
    /// Maximum length of a value in bytes.
    value_bytes_max: u32,
    /// What writes survive on every node; a node may be stricter.
    durability: Durability,
    /// The level of the connections to a ring that have not chosen one.
    default_level: Level,
    /// What the cluster is for Redis clients. A mirror is `Standalone`, also if its setting is `replicated`.
    redis_mode: RedisMode,
    /// Which keyspace notifications are published.
    notify_keyspace_events: EventClasses,
}
