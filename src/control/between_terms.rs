//! Holds a client's departure or switch-over while a mirror is between two terms, as after each change of its members.
//!
//! Invariant: a request means after the wait what it meant when it arrived. A removal takes out no node that has
//! returned, and a switch-over without a name deposes no other primary.

use std::ops::ControlFlow;
use std::time::Duration;

use crate::config::{ASK_PAUSE, LAST_REQUEST_BEFORE, ORDER_TIMEOUT};
use annulus_cluster::topology::ChangeStatus;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::NodeNumber;
use annulus_protocol::message::topology::{Denial, Mirror, MirrorChange, Topology, TopologyChange};

/// How long a switch-over waits for changes of a mirror's members. A new node may need minutes for its copy.
const MEMBERS_AWAITED_FOR: Duration = Duration::from_secs(2);

/// How a request has found the mirror.
pub(super) struct Arrival {
    /// The primary, or the last one.
    primary: Option<NodeNumber>,
    dead: Vec<NodeNumber>,
}

impl Arrival {
    pub(super) fn new(mirror: &Mirror, dead: Vec<NodeNumber>) -> Self {
        Self { primary: mirror.primary.or(mirror.last_primary).map(|reign| reign.process.node), dead }
    }

    /// Whether the command is a switch-over for a term that its primary has ended in order to stay.
    pub(super) fn has_lapsed(&self, mirror: &Mirror, command: &TopologyChange) -> bool {
        seeded_bug!(LapsedSwitchOverIsDone => return false);
        let TopologyChange::Mirror(MirrorChange::SwitchOver { term, .. }) = command else { return false };
        *term < mirror.term && self.primary.is_some() && mirror.succession.prefers == self.primary
    }

    /// Continues if the leader may get the command, which then names the present term. Otherwise it breaks with the
    /// outcome, or with `None` while the command waits. `left` is the time until its timeout.
    pub(super) fn admit(
        &self,
        topology: &Topology,
        command: &mut TopologyChange,
        dead: &[NodeNumber],
        left: Duration,
    ) -> ControlFlow<Option<ChangeStatus>> {
        if let Err(denial) = topology.judge_primary(command, dead) {
            let is_late = left <= LAST_REQUEST_BEFORE + ASK_PAUSE;
            seeded_bug!(RefusedBetweenTerms => let is_late = true);
            return ControlFlow::Break(is_late.then_some(ChangeStatus::Denied(denial)));
        }
        let (Some(mirror), TopologyChange::Mirror(change)) = (&topology.mirror, command) else {
            return ControlFlow::Continue(());
        };
        let primary = self.primary;
        let were_dead = &self.dead[..];
        seeded_bug!(ArrivalForgotten => let primary = mirror.primary_node());
        seeded_bug!(ArrivalForgotten => let were_dead = dead);
        match change {
            MirrorChange::Leave { node } if were_dead.contains(node) && !dead.contains(node) => {
                if let Some(node) = topology.nodes.get(node) {
                    return ControlFlow::Break(Some(ChangeStatus::Denied(Denial::IsAlive(
                        node.name.clone(),
                    ))));
                }
            }
            MirrorChange::SwitchOver { to: None, .. }
                if primary.is_some() && primary != mirror.primary_node() =>
            {
                return ControlFlow::Break(Some(ChangeStatus::Done));
            }
            MirrorChange::SwitchOver { term, .. } => {
                *term = mirror.term;
                seeded_bug!(SwitchOverRacesMembers => return ControlFlow::Continue(()));
                // The log drops a switch-over when its term ends.
                if topology.awaits_change_of_members() && left > ORDER_TIMEOUT - MEMBERS_AWAITED_FOR {
                    return ControlFlow::Break(None);
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}
