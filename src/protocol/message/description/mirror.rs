//! The description of a mirror: its term, its primary, and how far each node has followed it.
//!
//! Invariant: [`MirrorDescription`] tells what the topology log says, and [`MemberDescription`] what one node says of
//! itself. The log learns of a failure only a moment later.

use serde::{Deserialize, Serialize};

/// A mirror as a node knows it.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct MirrorDescription {
    /// The present term of the mirror, which is not that of the leader.
    pub term: u64,
    /// The name of the primary, once it has opened that term.
    pub primary: Option<String>,
    /// The names of the nodes that count toward a majority. The other nodes follow without counting.
    pub members: Vec<String>,
    /// The names of the nodes that are to leave the cluster.
    pub leaving: Vec<String>,
    /// Whether the primary has been asked to hand over.
    pub switches_over: bool,
    /// The state of the node that sends the description.
    pub own: MemberDescription,
}

/// What a node of a mirror says of itself. Its layout is part of version 18 of the protocol between nodes.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct MemberDescription {
    /// Whether it runs the requests of clients as the primary.
    pub is_primary: bool,
    /// Whether it is the primary of an open term, or a whole follower that hears its primary.
    pub is_ready: bool,
    /// `whole`; `witness` while a copy replaces its keys; or `forgetful` if it may have lost writes that it had held.
    pub standing: String,
    /// The term of the last group of changes that it has.
    pub position_term: u64,
    /// The number of that group.
    pub position: u64,
    /// How many copies of all keys its process has received.
    pub copies: u64,
    /// How often its process has undone changes that were never committed.
    pub rewinds: u64,
    /// How often its process has found that its keys differ from those of the primary.
    pub differences: u64,
    /// On the primary, the followers that are connected.
    pub followers: Vec<FollowerDescription>,
}

/// What a primary knows of a follower. Its layout is part of version 18 of the protocol between nodes.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct FollowerDescription {
    /// Its name.
    pub name: String,
    /// Its standing, as in [`MemberDescription`].
    pub standing: String,
    /// The number of the last group of changes that it holds.
    pub position: u64,
    /// The bytes of the later groups.
    pub lag_bytes: u64,
    /// The age of the oldest heartbeat that it has not answered, in milliseconds. It is 0 if the follower holds all
    /// groups, unless that age is more than a second.
    pub lag_ms: u64,
}

impl FollowerDescription {
    /// Whether it is whole and has confirmed a group, which the level `all` needs.
    #[must_use]
    pub fn is_in_step(&self) -> bool {
        self.standing == "whole" && self.position > 0
    }
}

impl MemberDescription {
    /// Whether it has every change up to its position.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.standing == "whole"
    }
}
