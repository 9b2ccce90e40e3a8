//! Invariants of a node's topology log, checked after every call.

use super::{Leadership, TopologyLog};
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::types::Epoch;

/// The state before the call.
#[derive(Clone, Copy)]
pub(super) struct Before {
    pub(super) applied: u64,
    pub(super) epoch: Epoch,
    pub(super) leadership: Leadership,
}

impl TopologyLog {
    pub(super) fn check_invariants(&self, before: &Before) {
        assert_invariants(self.first_violation(before));
    }

    /// Returns the first invariant that is violated.
    fn first_violation(&self, before: &Before) -> Option<&'static str> {
        let log = &self.raft.raft.raft_log;
        let voter_set = self.voter_set();
        let limits = self.term_limit.first_violation(self.own);
        let votes = |node| voter_set.voters.contains(node) || voter_set.voters_outgoing.contains(node);
        limits.or(first_violation!([
            (self.applied() >= before.applied, "the applied index rises"),
            (self.topology().epoch >= before.epoch, "the epoch never falls"),
            (self.leadership.term >= before.leadership.term, "terms rise"),
            (self.applied() <= log.committed, "applied entries are committed"),
            (log.committed <= log.last_index(), "committed entries are in the log"),
            (!voter_set.learners.iter().any(votes), "a learner does not vote"),
            (!self.leads() || self.leadership.leader == Some(self.own), "a leader knows that it leads",),
        ]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::{ClusterId, NodeNumber, ProcessId, Timestamp};
    use annulus_protocol::message::consensus::PersistentState;
    use annulus_protocol::message::topology::{JoinRequest, ProtocolVersions, Topology};
    use std::num::NonZeroU64;

    fn founded() -> TopologyLog {
        let address = "127.0.0.1:1".parse().unwrap();
        let founder = JoinRequest {
            name: "n1".parse().unwrap(),
            process_id: ProcessId(NonZeroU64::MIN),
            previous_number: None,
            keeps_data: false,
            replaces: false,
            peer_address: address,
            client_address: address.into(),
            zone: "z".parse().unwrap(),
            virtual_nodes: 4,
            protocol: ProtocolVersions::OWN,
        };
        let topology = Topology::new(ClusterId(1), 7, annulus_protocol::node::settings(1, None));
        let persistent_state = PersistentState::founding(topology, founder).unwrap();
        let mut log = TopologyLog::new(&persistent_state, NodeNumber(1), 1, Timestamp(0));
        log.handle_timeout(Timestamp(1), &mut Vec::new());
        assert!(log.leads());
        log
    }

    #[test]
    fn each_log_invariant_is_checked() {
        let reported = |change: fn(&mut TopologyLog, &mut Before)| {
            let mut log = founded();
            let leadership = log.leadership;
            let mut before = Before { applied: log.applied(), epoch: log.topology().epoch, leadership };
            assert_eq!(log.first_violation(&before), None);
            change(&mut log, &mut before);
            log.first_violation(&before).expect("something does not hold")
        };
        let rules = [
            reported(|_, before| before.applied += 1),
            reported(|_, before| before.epoch.0 += 1),
            reported(|_, before| before.leadership.term += 1),
            reported(|log, _| log.raft.raft.raft_log.committed = 0),
            reported(|log, _| {
                let voter_set = &mut log.raft.mut_store().applied.voter_set;
                voter_set.learners.clone_from(&voter_set.voters);
            }),
            reported(|log, _| log.leadership.leader = None),
        ];
        let mut different = rules.to_vec();
        different.sort_unstable();
        different.dedup();
        assert_eq!(different.len(), rules.len(), "{rules:?}");
    }
}
