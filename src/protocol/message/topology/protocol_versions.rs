//! Versions of the protocol between nodes.
//!
//! Invariant: nodes speak only versions from 26 on to each other. Stored metadata may have an earlier version, and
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
    pub const OLDEST_ON_LINKS: u8 = Self::V26;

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

    /// The version that adds the settings for what Redis clients are told, and a password for the default user.
    pub const V21: u8 = 21;

    /// The version that adds the settings that a mirror shares.
    pub const V25: u8 = 25;

    /// The version of release 0.8.0.
    pub const V26: u8 = 26;

    /// Marks a process that metadata of versions 4 to 7 names. That process has ended, and its values are gone with it.
    pub const CONVERTED: Self = Self { oldest: 4, newest: Self::V17 };

    /// Whether the program speaks this version.
    #[must_use]
    pub const fn contain(self, version: u8) -> bool {
        self.oldest <= version && version <= self.newest
    }
}
