//! Checks versions that other nodes report.
//!
//! Invariant: this worker's clock never moves past a time that no clock can show, or replicas would refuse every
//! version that it issues. The versions of cells are not checked: a cell is read whatever its version.

use std::time::Duration;

use annulus_core::types::{Stamp, WallTime};
use annulus_protocol::message::peer::ReplicaResult;

/// Maximum lead of a version over this node's clock, as a multiple of the allowed drift: the replica that accepted it
/// may be ahead by one, its writer by another, and this node may be behind.
const DRIFTS_MAX: u32 = 4;

/// Returns whether a clock can show the time of `stamp` while this node's clock shows `wall`.
#[inline]
pub(super) fn is_of_a_clock(stamp: Stamp, wall: WallTime, drift_max: Duration) -> bool {
    stamp.wall() <= wall.after(drift_max * DRIFTS_MAX)
}

/// Returns whether the version that `result` reports as superseding is one that a clock can have issued.
#[inline]
pub(super) fn is_credible(result: &ReplicaResult<'_>, wall: WallTime, drift_max: Duration) -> bool {
    match *result {
        ReplicaResult::Superseded { by, .. } => is_of_a_clock(by.stamp, wall, drift_max),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;
    use std::sync::Arc;

    use super::DRIFTS_MAX;
    use crate::coordinator::Coordinator;
    use crate::coordinator::ask::{Action, Ask, ClientTag};
    use crate::coordinator::effects::Effect;
    use crate::view::RoutingView;
    use annulus_core::hybrid_clock::HybridClock;
    use annulus_core::types::{
        Epoch, KeyHash, Level, NodeNumber, RequestContext, Stamp, Timestamp, Version, WallTime, WriterId,
        Zone,
    };
    use annulus_protocol::config::CoordinatorConfig;
    use annulus_protocol::message::peer::{
        OperationId, ReplicaResponse, ReplicaResult, ReplicaTask, Supersession,
    };
    use annulus_protocol::ring::{Member, Ring};

    const WALL: WallTime = WallTime(1_700_000_000_000);

    fn coordinator() -> Coordinator {
        let member = |node| Member {
            node: NodeNumber(node),
            token_owner: NodeNumber(node),
            zone: Zone(0),
            virtual_nodes: 8,
        };
        let members: Vec<Member> = (1..=3).map(member).collect();
        let ring = Arc::new(Ring::new(&members, NonZeroUsize::new(3).expect("it is not 0"), 1));
        let view = RoutingView::new(Epoch(1), ring, NodeNumber(1), (1..=3).map(NodeNumber));
        let clock = HybridClock::new(WriterId(1));
        let mut coordinator = Coordinator::new(Arc::new(view), clock, CoordinatorConfig::default(), 1);
        coordinator.observe(Timestamp(1), WALL);
        coordinator
    }

    /// Begins an operation whose write the other replicas answer with that version.
    fn superseded(coordinator: &mut Coordinator, action: Action<'_>, by: Version) {
        let proposed_here = |hash: &KeyHash| coordinator.proposer_of(*hash) == Some(NodeNumber(1));
        let mut hashes = (0..64).map(|number: u64| KeyHash(number << 50));
        let hash = hashes.find(proposed_here).expect("it proposes for a part of the ring");
        let ask =
            Ask { client: ClientTag(1), key: b"k", hash, context: RequestContext::at(Level::Quorum), action };
        let mut sent: Vec<(NodeNumber, OperationId)> = Vec::new();
        let mut note = |effect: Effect<'_>| {
            if let Effect::Send { to, request, .. } = effect
                && matches!(request.task, ReplicaTask::Write(_) | ReplicaTask::Prepare { .. })
            {
                sent.push((to, request.operation));
            }
        };
        coordinator.begin(Timestamp(1), &ask, &mut note);
        assert!(!sent.is_empty());
        for (from, operation) in std::mem::take(&mut sent) {
            let answer = ReplicaResponse { operation, result: superseding(by) };
            coordinator.answer(from, &answer, &mut |_: Effect<'_>| {});
        }
    }

    fn superseding(by: Version) -> ReplicaResult<'static> {
        ReplicaResult::Superseded { by, what: Supersession::Plain }
    }

    #[test]
    fn an_answer_with_a_stamp_that_no_clock_shows_does_not_move_the_clock() {
        let most = WALL.after(CoordinatorConfig::default().drift_max * DRIFTS_MAX);
        for action in [Action::Put { value: b"v", expires_at: None }, Action::Change { change: b"c" }] {
            for wall in [WallTime(most.0 + 1), WallTime(1 << 47), Stamp(u64::MAX).wall()] {
                let mut coordinator = coordinator();
                superseded(
                    &mut coordinator,
                    action,
                    Version { stamp: Stamp::last_of(wall), writer: WriterId(9) },
                );
                assert_eq!(coordinator.latest(), WALL, "{action:?} {wall:?}");
            }
            let mut coordinator = coordinator();
            superseded(&mut coordinator, action, Version { stamp: Stamp::at(most), writer: WriterId(9) });
            assert!(coordinator.latest() >= most, "{action:?}: this one is believed");
        }
    }
}
