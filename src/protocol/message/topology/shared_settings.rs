//! The settings of a node that decide replies, and that the members of a mirror therefore share.
//!
//! Invariant: a topology has only those that a client has set. For the others each member keeps its own option.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::message::settings::of_node::{NODE_ROWS, NodeRow};

/// Values in the units of their rows. That of the memory policy is a place in [`MEMORY_POLICIES`].
pub type SharedSettings = BTreeMap<SharedSetting, i64>;

/// The names of the memory policies, which CONFIG GET returns as they were given. A new one comes last.
pub const MEMORY_POLICIES: &[&str] = &[
    "noeviction",
    "allkeys",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];

/// Such a setting. The order of the variants is their encoding: a new one comes last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the table of a node's settings describes them")]
pub enum SharedSetting {
    MemoryPolicy,
    CollectionMax,
    ProgramTimeMax,
    ProgramMemoryMax,
    SlowThreshold,
    SlowEntriesMax,
    StallThreshold,
    IsNamedRedis,
}

impl SharedSetting {
    const NAMES: [(Self, &str); 8] = [
        (Self::MemoryPolicy, "maxmemory-policy"),
        (Self::CollectionMax, "collection-max"),
        (Self::ProgramTimeMax, "program-time-max"),
        (Self::ProgramMemoryMax, "program-memory-max"),
        (Self::SlowThreshold, "slowlog-log-slower-than"),
        (Self::SlowEntriesMax, "slowlog-max-len"),
        (Self::StallThreshold, "latency-monitor-threshold"),
        (Self::IsNamedRedis, "extended-redis-compatibility"),
    ];

    /// The setting that has this name in CONFIG.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|(_, known)| *known == name).map(|(setting, _)| *setting)
    }

    /// Its name in CONFIG.
    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    /// Its row in the table of a node's settings; `None` for the memory policy.
    #[must_use]
    pub fn row(self) -> Option<&'static NodeRow> {
        NODE_ROWS.iter().find(|it| it.redis.is_some_and(|(name, _)| name == self.name()))
    }

    /// Whether it can have this value.
    #[must_use]
    pub fn allows(self, number: i64) -> bool {
        let policies = 0..MEMORY_POLICIES.len() as i64;
        self.row().map_or_else(|| policies.contains(&number), |it| it.row.bounds.contains(&number))
    }
}

#[test]
fn each_setting_has_its_name_and_its_values() {
    for (setting, name) in SharedSetting::NAMES {
        assert_eq!((setting.name(), SharedSetting::named(name)), (name, Some(setting)));
        assert_eq!(setting.row().is_none(), setting == SharedSetting::MemoryPolicy, "{name}");
        assert!(!setting.allows(-2), "{name}");
    }
}
