//! Invariants of a worker's proposers, checked whenever one has acted.

use super::Proposers;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_protocol::config::CoordinatorConfig;

impl Proposers {
    #[inline]
    pub(super) fn check_invariants(&self, acted: u32, config: &CoordinatorConfig) {
        assert_invariants(self.first_violation(acted, config));
    }

    /// Returns the first invariant that is violated after the proposer in slot `acted` has acted or was removed.
    #[inline]
    fn first_violation(&self, acted: u32, config: &CoordinatorConfig) -> Option<&'static str> {
        let Self { proposers, places, idle, count, bytes, .. } = self;
        let acted = proposers.get(acted as usize);
        let waiting = acted.map_or((0, 0), |acted| (acted.waiting(), acted.waiting_bytes()));
        let proposers_max = config.proposers_max;
        let changes_max = config.operations_max;
        first_violation!([
            (
                acted.is_none_or(|acted| acted.is_unused() == (waiting.0 == 0)),
                "a proposer is idle only without waiting changes"
            ),
            (waiting.0 <= *count && waiting.1 <= *bytes, "the totals include this proposer's changes"),
            (*count > 0 || *bytes == 0, "without waiting changes, no bytes are counted"),
            (*count <= changes_max, "the number of waiting changes is bounded"),
            (places.len() == proposers.len(), "a key has one proposer"),
            (proposers.len() <= proposers_max + changes_max, "the number of proposers is bounded"),
            (idle.len() <= 2 * proposers_max + 16, "the list of idle proposers is bounded"),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::super::round::Proposer;
    use super::*;
    use crate::coordinator::context::OperationContext;
    use annulus_core::types::KeyHash;

    #[test]
    fn each_invariant_of_the_proposers_is_checked() {
        let config =
            CoordinatorConfig { proposers_max: 2, operations_max: 3, ..CoordinatorConfig::default() };
        let proposer = || Proposer::new(OperationContext::of_three().replicas);
        let reported = |change: &dyn Fn(&mut Proposers)| {
            let mut proposers = Proposers::default();
            let slot = proposers.proposers.insert(proposer()) as u32;
            proposers.places.insert(KeyHash(0), slot);
            proposers.count = 1;
            proposers.bytes = 5;
            assert_eq!(proposers.first_violation(slot, &config), None);
            change(&mut proposers);
            proposers.first_violation(slot, &config).unwrap_or("nothing")
        };
        let reported = [
            reported(&|proposers| proposers.proposers[0].pretend(0, true)),
            reported(&|proposers| proposers.proposers[0].pretend(1, false)),
            reported(&|proposers| proposers.proposers[0].pretend(2, true)),
            reported(&|proposers| proposers.count = 0),
            reported(&|proposers| proposers.count = 4),
            reported(&|proposers| _ = proposers.places.remove(&KeyHash(0))),
            reported(&|proposers| {
                for hash in 1..6 {
                    let slot = proposers.proposers.insert(proposer()) as u32;
                    proposers.places.insert(KeyHash(hash), slot);
                }
            }),
            reported(&|proposers| proposers.idle.extend([(0, 0); 21])),
        ];
        assert_eq!(
            reported,
            [
                "a proposer is idle only without waiting changes",
                "a proposer is idle only without waiting changes",
                "the totals include this proposer's changes",
                "without waiting changes, no bytes are counted",
                "the number of waiting changes is bounded",
                "a key has one proposer",
                "the number of proposers is bounded",
                "the list of idle proposers is bounded",
            ]
        );
    }
}
