//! The first state of a node's topology log, and what follows from a stored one.

use crate::config::SURVIVOR_SKIPS;
use crate::message::consensus::{Change, Index, Metadata, PersistentState, Snapshot, VoterSet};
use crate::message::topology::{Denial, JoinRequest, NodeState, Topology, TopologyChange};
use annulus_core::types::ClusterId;

impl PersistentState {
    /// The state of the first node of a new cluster.
    ///
    /// # Errors
    /// [`Denial`], if the cluster could not admit the node.
    pub fn founding(mut topology: Topology, founder: JoinRequest) -> Result<Self, Denial> {
        let first = topology.next_node;
        topology.apply(&TopologyChange::Join(founder))?;
        let voter_set = VoterSet { voters: vec![first], ..VoterSet::default() };
        let snapshot = Snapshot { index: 1, term: 1, voter_set, topology };
        Ok(Self { term: 1, vote: Some(first), commit: 1, snapshot, entries: Vec::new() })
    }

    /// The state of a node that was admitted to a cluster with this topology; the log is empty.
    #[must_use]
    pub fn admitted(topology: Topology) -> Self {
        let snapshot = Snapshot { index: 0, term: 0, voter_set: VoterSet::default(), topology };
        Self { term: 0, vote: None, commit: 0, snapshot, entries: Vec::new() }
    }

    /// The topology with all changes that this node has in its log. Those that it does not know to be committed are
    /// included: a leader may have confirmed them, and a new one would commit them.
    #[must_use]
    pub fn latest_topology(&self) -> Topology {
        self.topology_at(Index::MAX)
    }

    /// The topology with the changes that this node knows to be committed.
    pub fn committed_topology(&self) -> Topology {
        self.topology_at(self.commit)
    }

    /// No kind of change may be skipped, because each is judged by the state that the earlier ones have left.
    fn topology_at(&self, index: Index) -> Topology {
        let mut topology = self.snapshot.topology.clone();
        for entry in self.entries.iter().filter(|entry| entry.index <= index) {
            if let Change::Topology(change) = &entry.change {
                // A denied change has no effect, here as there.
                let _ = topology.apply(change);
            }
        }
        topology
    }
}

impl Metadata {
    /// The metadata with which this node continues as the only member of the new cluster `cluster`; `None` if the old
    /// cluster had not admitted it. Settings, users and the clock bound stay. A node without saved values starts as a
    /// recovering one without sources, and counts the loss then; for one that `may_have_values` it is counted here.
    #[must_use]
    pub fn alone_in(&self, cluster: ClusterId, may_have_values: bool) -> Option<Self> {
        let PersistentState { term, snapshot, entries, .. } = &self.persistent_state;
        let mut topology = self.persistent_state.latest_topology();
        topology.nodes.retain(|number, _| *number == self.number);
        topology.nodes.get_mut(&self.number)?.state = NodeState::Active;
        topology.cluster = cluster;
        topology.open = true;
        topology.rebalance = None;
        topology.replicas_per_key = topology.settings.replication_factor;
        topology.paused = false;
        // What only the others had is gone, even if this node has its values on disk.
        topology.losses +=
            u32::from(may_have_values && self.persistent_state.latest_topology().nodes.len() > 1);
        topology.forces_factor = false;
        topology.epoch.0 += u64::from(SURVIVOR_SKIPS);
        topology.next_incarnation.0 += SURVIVOR_SKIPS;
        topology.skip_terms(SURVIVOR_SKIPS.into());
        let index = entries.last().map_or(snapshot.index, |entry| entry.index).max(1);
        let voter_set = VoterSet { voters: vec![self.number], ..VoterSet::default() };
        let term = term + 1;
        let snapshot = Snapshot { index, term, voter_set, topology };
        let persistent_state =
            PersistentState { term, vote: Some(self.number), commit: index, snapshot, entries: Vec::new() };
        Some(Self { persistent_state, ..self.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::consensus::LogEntry;
    use crate::message::topology::{ProtocolVersions, Setting, TopologyChange, UserChange, UserRules};
    use crate::topology::examples::join_request;
    use annulus_core::types::{NodeNumber, WallTime};

    fn join(name: &str, process: u64) -> TopologyChange {
        TopologyChange::Join(join_request(name, process))
    }

    #[test]
    fn the_committed_users_have_a_password_that_needed_an_upgrade() {
        let mut topology = Topology::new(ClusterId(7), 8, crate::node::settings(1, None));
        topology.apply(&join("n1", 1)).expect("it is let in");
        topology.protocol = ProtocolVersions::V21 - 1;
        let set = |name: &str| {
            let rules = Some(UserRules(format!("on #{} ~* +@all", "a".repeat(64)).into()));
            TopologyChange::Users { since: 0, changes: vec![UserChange { name: name.into(), rules }] }
        };
        let changes = [TopologyChange::UseProtocol(ProtocolVersions::V21), set("default"), set("later")];
        let entry = |(index, change)| LogEntry { index, term: 1, change: Change::Topology(change) };
        let entries = (1..).zip(changes).map(entry).collect();
        let state = PersistentState { commit: 2, entries, ..PersistentState::admitted(topology) };
        let names = |topology: Topology| topology.users.users.into_keys().collect::<Vec<_>>();
        assert_eq!(names(state.committed_topology()), ["default"]);
        assert_eq!(names(state.latest_topology()), ["default", "later"]);
    }

    #[test]
    fn the_last_node_makes_a_cluster_of_its_own_with_the_settings_and_without_the_others() {
        let mut topology = Topology::new(ClusterId(7), 8, crate::node::settings(3, None));
        for (process, name) in ["n1", "n2", "n3"].into_iter().enumerate() {
            topology.apply(&join(name, process as u64 + 1)).expect("it is let in");
        }
        let voters = vec![NodeNumber(1), NodeNumber(2), NodeNumber(3)];
        let snapshot =
            Snapshot { index: 9, term: 4, voter_set: VoterSet { voters, ..VoterSet::default() }, topology };
        let change = Change::Topology(TopologyChange::Set(Setting::DriftMaxMs(321)));
        let entries = vec![LogEntry { index: 10, term: 4, change }];
        let persistent_state = PersistentState { term: 4, vote: None, commit: 9, snapshot, entries };
        let name = "n3".parse().expect("a name");
        let number = NodeNumber(3);
        let clock_bound = WallTime(5);
        let before = Metadata { name, number, clock_bound, persistent_state };
        let alone = before.alone_in(ClusterId(99), true).expect("it is a member");
        let PersistentState { snapshot, entries, commit, vote, .. } = &alone.persistent_state;
        assert_eq!((alone.fault(), entries.len(), *commit, *vote), (None, 0, 10, Some(number)));
        assert_eq!((alone.clock_bound, &snapshot.voter_set.voters[..]), (clock_bound, &[number][..]));
        let topology = &snapshot.topology;
        assert_eq!((topology.cluster, topology.settings.drift_max_ms), (ClusterId(99), 321));
        assert_eq!(topology.nodes.keys().copied().collect::<Vec<_>>(), [number]);
        assert!(topology.open && topology.clone().apply(&join("n1", 9)).is_ok(), "the name is free again");
        let stranger = Metadata { number: NodeNumber(9), ..before };
        assert_eq!(stranger.alone_in(ClusterId(99), true), None);
    }
}
