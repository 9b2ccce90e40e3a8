//! Why a request waits, and the record of one wait.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::culprit::{Culprit, Work};
use annulus_core::types::{NodeNumber, Timestamp};

/// The reason of a wait. The order of the variants is their encoding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum WaitReason {
    /// The request could go on, but other requests of its worker come first.
    Turn,
    /// Another thread has locked one of its shards.
    Shard,
    /// A large command or a woken client has locked one of its keys.
    Key,
    /// A helper thread has its job.
    Helper,
    /// Its changes are being saved, or the disk is behind.
    Log,
    /// The followers of a mirror or the replicas of a ring have not answered.
    Replicas,
    /// The mirror has no primary for it yet.
    Primary,
    /// `CLIENT PAUSE` holds it back, or a log that has no room for its audit line.
    ClientPause,
    /// A password is being checked, or the refusal of a wrong one is not due yet.
    Login,
    /// Its own blocking command has found nothing yet.
    Blocked,
    /// The other workers of the node have not answered.
    Workers,
    /// Other nodes have not answered, or have not agreed on a change of the cluster.
    Cluster,
    /// The receivers of its messages, or its own client, read too slowly.
    Receivers,
}

impl WaitReason {
    /// All reasons, in the order of the variants.
    pub const ALL: [Self; 13] = [
        Self::Turn,
        Self::Shard,
        Self::Key,
        Self::Helper,
        Self::Log,
        Self::Replicas,
        Self::Primary,
        Self::ClientPause,
        Self::Login,
        Self::Blocked,
        Self::Workers,
        Self::Cluster,
        Self::Receivers,
    ];

    /// Its name in metrics, its event in `LATENCY LATEST`, and the words for people.
    const fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Turn => ("turn", Work::Requests.event(), "other requests of the worker"),
            Self::Shard => ("shard", "shard-lock", "a locked shard"),
            Self::Key => ("key", "key-lock", "a locked key"),
            Self::Helper => ("helper", Work::Command.event(), "a command on a helper"),
            Self::Log => ("log", Work::Sync.event(), "a sync of the commit log"),
            Self::Replicas => ("replicas", "replicas", "followers or replicas"),
            Self::Primary => ("primary", "no-primary", "a mirror without a primary"),
            Self::ClientPause => ("client_pause", Work::Pause.event(), "a pause"),
            Self::Login => ("login", "login", "the check of a password"),
            Self::Blocked => ("blocked", "blocked", "a blocking command"),
            Self::Workers => ("workers", "workers", "the other workers"),
            Self::Cluster => ("cluster", "cluster", "the other nodes"),
            Self::Receivers => ("receivers", "receivers", "a client that reads slowly"),
        }
    }

    /// Its name in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.names().0
    }

    /// The event in `LATENCY LATEST` of a wait that has no culprit.
    #[must_use]
    pub const fn event(self) -> &'static str {
        self.names().1
    }

    /// What the request has waited for, in words.
    #[must_use]
    pub const fn description(self) -> &'static str {
        self.names().2
    }
}

/// A stretch of time in which a request has waited for one reason.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecordedWait {
    /// The id of its connection.
    pub connection: u64,
    /// Why it has waited.
    pub reason: WaitReason,
    /// When it has waited.
    pub time: Range<Timestamp>,
    /// The request that has caused the wait, if one has. On a helper, that is the waiting request itself.
    pub culprit: Option<Culprit>,
    /// The follower or replica whose answer it has waited for, if that is known.
    pub member: Option<NodeNumber>,
}

#[test]
fn each_reason_is_listed_at_its_index() {
    assert!(WaitReason::ALL.iter().enumerate().all(|(index, reason)| *reason as usize == index));
}
