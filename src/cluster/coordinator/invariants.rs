//! Invariants of all operations of a worker, checked when one begins and when time passes.

use super::{Common, Coordinator};
use crate::view::RoutingView;
use annulus_core::config::REPLICAS_MAX;
use annulus_core::invariant::{assert_invariants, first_violation};

impl Coordinator {
    #[inline]
    pub(super) fn check_invariants(&self) {
        assert_invariants(self.first_violation());
    }

    /// Returns the first invariant that is violated.
    #[inline]
    fn first_violation(&self) -> Option<&'static str> {
        let Self { operations, timers, spare, common: Common { config, view, .. }, share, .. } = self;
        first_violation!([
            (operations.len() <= config.operations_max, "the number of operations is bounded"),
            (operations.len() <= timers.len(), "each operation has a timer"),
            (spare.len() <= config.spare_buffers_max, "the number of spare buffers is bounded"),
            (share.worker < share.workers, "the worker's index is below the number of workers"),
            (view.ring.replicas() <= REPLICAS_MAX, "the number of replicas is bounded"),
        ])
    }

    /// Panics unless `view` can follow the present one.
    pub(super) fn check_next_view(&self, view: &RoutingView) {
        assert_invariants(first_violation!([
            (view.epoch >= self.common.view.epoch, "the epoch never falls"),
            (view.own == self.common.view.own, "a view belongs to this node"),
        ]));
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;
    use std::sync::Arc;

    use super::*;
    use crate::coordinator::{Action, Ask, ClientTag, Effect};
    use annulus_core::hybrid_clock::HybridClock;
    use annulus_core::invariant::violated;
    use annulus_core::types::{
        Epoch, KeyHash, Level, NodeNumber, RequestContext, Timestamp, WallTime, WriterId, Zone,
    };
    use annulus_protocol::config::CoordinatorConfig;
    use annulus_protocol::ring::{Member, Ring};

    fn view(epoch: u64, own: u16, copies: usize) -> RoutingView {
        let nodes = || (1..=copies as u16).map(NodeNumber);
        let member = |node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 2 };
        let members: Vec<Member> = nodes().map(member).collect();
        let ring = Ring::new(&members, NonZeroUsize::new(copies).expect("it is not 0"), 7);
        RoutingView::new(Epoch(epoch), Arc::new(ring), NodeNumber(own), nodes())
    }

    /// A coordinator with one read.
    fn coordinator() -> Coordinator {
        let clock = HybridClock::new(WriterId(1));
        let config = CoordinatorConfig::default();
        let mut coordinator = Coordinator::new(Arc::new(view(2, 1, 3)), clock, config, 1);
        coordinator.observe(Timestamp(1), WallTime(1));
        let client = ClientTag(1);
        let hash = KeyHash(1);
        let level = Level::Quorum;
        let ask = Ask { client, key: b"k", hash, context: RequestContext::at(level), action: Action::Get };
        coordinator.begin(Timestamp(1), &ask, &mut |_: Effect<'_>| {});
        assert_eq!((coordinator.under_way(), coordinator.first_violation()), (1, None));
        coordinator
    }

    #[test]
    fn each_coordinator_invariant_is_checked() {
        let reported = |change: fn(&mut Coordinator)| {
            let mut coordinator = coordinator();
            change(&mut coordinator);
            coordinator.first_violation().unwrap_or("nothing")
        };
        let reported = [
            reported(|coordinator| coordinator.common.config.operations_max = 0),
            reported(|coordinator| while coordinator.timers.pop_due(Timestamp(u64::MAX)).is_some() {}),
            reported(|coordinator| coordinator.spare.resize(1025, Vec::new())),
            reported(|coordinator| coordinator.share.worker = 1),
            reported(|coordinator| coordinator.common.view = Arc::new(view(2, 1, 10))),
        ];
        assert_eq!(
            reported,
            [
                "the number of operations is bounded",
                "each operation has a timer",
                "the number of spare buffers is bounded",
                "the worker's index is below the number of workers",
                "the number of replicas is bounded",
            ]
        );
    }

    #[test]
    fn no_view_of_an_earlier_epoch_is_adopted_nor_one_of_another_node() {
        let adopt = |view| coordinator().adopt(Arc::new(view), &mut |_: Effect<'_>| {});
        [view(2, 1, 3), view(3, 1, 3)].into_iter().for_each(adopt);
        assert_eq!(violated(|| adopt(view(1, 1, 3))), "the epoch never falls");
        assert_eq!(violated(|| adopt(view(3, 2, 3))), "a view belongs to this node");
    }
}
