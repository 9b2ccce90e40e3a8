//! Versions of the protocol between nodes.
//!
//! Invariant: two releases that follow each other have a version in common. Whatever one version has that the one
//! before lacks is sent, and written to disk, only while the topology says that all nodes use it.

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
    /// Those of this program: every version from that of the last release to its own.
    pub const OWN: Self = Self { oldest: 12, newest: Self::V17 };

    /// The version that adds flushes, changes of zones, pages without what their receiver holds, the slow log of
    /// other nodes, durable requests, the durability of a cluster, and the positions of commit logs.
    pub const V13: u8 = 13;

    /// The version that adds the lineages of nodes, requests with a deadline, the revocation of live replicas, and
    /// reports on the health of nodes.
    pub const V14: u8 = 14;

    /// The version that adds databases, programs, transactions, and messages for subscribers.
    pub const V15: u8 = 15;

    /// The version that adds collections, patches, blocking commands and client-side caching.
    pub const V16: u8 = 16;

    /// The version in which a change carries the report of its sender's replica, and replicas promise and accept a
    /// whole cell in one step.
    pub const V17: u8 = 17;

    /// Marks a process that metadata of versions 4 to 7 names. That process has ended, and its values are gone with it.
    pub const CONVERTED: Self = Self { oldest: 4, newest: Self::V17 };

    /// Whether the program speaks this version.
    #[must_use]
    pub const fn contain(self, version: u8) -> bool {
        self.oldest <= version && version <= self.newest
    }
}
