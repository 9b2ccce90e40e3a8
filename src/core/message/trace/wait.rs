//! Why a request waits.

use serde::{Deserialize, Serialize};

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
