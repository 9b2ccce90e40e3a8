//! A command about a mirror that needs other members, or the topology log, in several steps.
//!
//! Invariant: this only holds data. The command chooses the steps, and `cluster_request_task` takes them.

use std::collections::VecDeque;
use std::time::Duration;

use annulus_core::types::NodeNumber;
use annulus_protocol::message::member::MemberQuestion;
use annulus_protocol::message::topology::SharedSettings;
use annulus_shared::Shared;
use annulus_value::glob::Pattern;

/// The command. Its reply is `OK` after the last step, unless a step has one.
#[derive(Default, Debug)]
pub(crate) struct ClusterRequest {
    pub(crate) steps: VecDeque<RequestStep>,
    /// The patterns of a CONFIG GET.
    pub(crate) patterns: Vec<Pattern>,
    /// Whether that asks the primary for a follower's own client, and not the member of a client that was passed on.
    pub(crate) asks_primary: bool,
    /// The number that is the reply in the place of `OK`.
    pub(crate) number: Option<i64>,
    /// What the audit lines say of a CONFIG SET: its words, and if it is refused only its names.
    pub(crate) audited: Option<(String, String)>,
}

/// A step, which begins when the one before it has succeeded.
#[derive(Debug)]
pub(crate) enum RequestStep {
    /// Ask these members, of which this node may be one.
    Ask(Vec<NodeNumber>, MemberQuestion),
    /// Put settings into the topology log.
    Share(SharedSettings),
    /// Let this time pass.
    Wait(Duration),
}

impl ClusterRequest {
    /// A cluster request of one question.
    pub(crate) fn asking(members: Vec<NodeNumber>, question: MemberQuestion) -> Self {
        Self { steps: [RequestStep::Ask(members, question)].into(), ..Self::default() }
    }
}

/// The nodes of this node's mirror that can be asked now, including this one; `None` if it can ask no other.
pub(crate) fn living_members(shared: &Shared) -> Option<Vec<NodeNumber>> {
    let cluster = shared.mirror.as_ref().and(shared.cluster.as_ref())?;
    let snapshot = cluster.snapshot();
    let lives =
        |node: &NodeNumber| *node == cluster.own.node || !snapshot.suspected_or_dead.contains_key(node);
    // A node that starts may have outdated users.
    snapshot.admitted.then(|| snapshot.topology.nodes.keys().copied().filter(lives).collect())
}
