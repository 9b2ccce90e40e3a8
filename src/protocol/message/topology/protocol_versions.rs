//! Versions of the protocol between nodes.
//!
//! Invariant: nodes speak only versions from 17 on to each other. Stored metadata may have an earlier version, and
//! keeps its layout until every member has started with a program that knows a later one, or was removed. Until then
//! the metadata log refuses the changes that the earlier layout cannot hold.

use serde::{Deserialize, Serialize};

/// The versions of the protocol between nodes that a program speaks. Metadata files have the same versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ProtocolVersions {
    /// The oldest one.
    pub oldest: u8,
    /// The newest one.
    pub newest: u8,
}

impl ProtocolVersions {
    /// The oldest version in which this program speaks to other nodes.
    pub const OLDEST_ON_LINKS: u8 = Self::V17;

    /// The versions of the metadata that this program can go on with.
    pub const OWN: Self = Self { oldest: 12, newest: Self::V26 };

    /// The version that adds flushes, changes of zones and the durability of a cluster to the metadata.
    pub const V13: u8 = 13;

    /// The version that adds the lineages of nodes, and the revocation of live replicas.
    pub const V14: u8 = 14;

    /// The version that adds flushes of single databases.
    pub const V15: u8 = 15;

    /// The version of release 0.5.0.
    pub const V17: u8 = 17;

    /// The version that adds mirrors.
    pub const V18: u8 = 18;

    /// The version that adds the addresses for clients of Sentinel, the whole version of a write that is handed over,
    /// and the goodbye of a node that stops.
    pub const V19: u8 = 19;

    /// The version that adds the default level, and homes for programs.
    pub const V20: u8 = 20;

    /// The version that adds the remaining commands of Valkey 9, and the settings for what Redis clients are told.
    pub const V21: u8 = 21;

    /// The version that adds the culprits to a survey, the type to a key's copy, and the channels of very long keys.
    pub const V22: u8 = 22;

    /// The version that adds the addresses for clients with TLS.
    pub const V23: u8 = 23;

    /// The version that adds a mirror's links for heartbeats and for proxied clients, and commands of Redis 8.
    pub const V24: u8 = 24;

    /// The version that adds sessions that move with a mirror's primary, and the settings that a mirror shares.
    pub const V25: u8 = 25;

    /// The version in which the scripts of a mirror move with its sessions.
    pub const V26: u8 = 26;

    /// Marks a process that metadata of versions 4 to 7 names. That process has ended, and its values are gone with it.
    pub const CONVERTED: Self = Self { oldest: 4, newest: Self::V17 };

    /// Whether the program speaks this version.
    #[must_use]
    pub const fn contain(self, version: u8) -> bool {
        self.oldest <= version && version <= self.newest
    }
}
