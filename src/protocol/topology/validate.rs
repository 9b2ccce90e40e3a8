//! Validates topologies and persistent states that come from other nodes or from the disk.
//!
//! Invariant: valid data respects every bound that the rules and the Raft library rely on, so that nothing panics,
//! overflows or takes unlimited memory. It is checked for snapshots, for the topology that a joining node receives, and
//! for metadata files. Whether the content is true is not checked.

use std::collections::BTreeSet;

use crate::config::{
    COUNTER_MAX, NODES_MAX, UNCOMMITTED_ENTRIES_MAX, USERS_BYTES_MAX, USERS_MAX, VIRTUAL_NODES_MAX,
    VOTERS_MAX, ZONES_MAX,
};
use crate::message::consensus::{Change, LogEntry, Metadata, PersistentState, Role, Snapshot, VoterSet};
use crate::message::settings::CLUSTER_ROWS;
use crate::message::topology::{
    Node, NodeState, PREDECESSORS_MAX, Rebalance, Topology, TopologyChange, UserTable,
};
use annulus_core::config::REPLICAS_MAX;
use annulus_core::types::{INCARNATIONS_MAX, NodeNumber, Stamp, WallTime};

/// Maximum number of incarnations that a snapshot may add …
const INCARNATIONS_JUMP_MAX: u64 = 1 << 14;

/// … and of node numbers.
const NUMBERS_JUMP_MAX: u64 = 1 << 10;

/// Maximum increase of the epoch by one log entry: one for each node, and those that follow from its removal.
const EPOCHS_AN_ENTRY_MAX: u64 = 4 * NODES_MAX as u64;

/// Why a state is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PersistentStateError {
    /// A term, an index or an epoch is too high.
    #[error("{0} is {1}, beyond any that a cluster reaches")]
    Counter(&'static str, u64),
    /// Parts of the topology contradict each other.
    #[error("its {0} contradict each other")]
    Topology(&'static str),
    /// The set of voters is impossible.
    #[error("its voters contradict each other")]
    VoterSet,
    /// The entries do not follow the snapshot.
    #[error("its entries do not follow each other")]
    Entries,
}

/// Whether a stamp can have this time.
pub(crate) fn is_time_of_a_stamp(time: WallTime) -> bool {
    time <= Stamp(u64::MAX).wall()
}

/// Whether the number of users and the length of their rules are within the bounds.
pub fn are_few_users(table: &UserTable) -> bool {
    let bytes = table.users.iter().map(|(name, user)| name.len() + user.rules.0.len());
    table.users.len() <= USERS_MAX && bytes.sum::<usize>() <= USERS_BYTES_MAX
}

/// Whether each user was created, and changed since, by a revision up to the present one.
fn have_known_revisions(table: &UserTable) -> bool {
    let mut users = table.users.values();
    users.all(|user| user.created_at <= user.changed_at && user.changed_at <= table.revision)
}

/// Whether an entry is within the bounds of what a node proposes.
pub fn is_valid_entry(entry: &LogEntry) -> bool {
    let nodes_max = usize::from(NODES_MAX);
    let changes = match &entry.change {
        Change::Nothing => true,
        Change::Voters(roles) => roles.len() <= 2 * nodes_max,
        Change::Topology(TopologyChange::Rebalance { next, .. }) => next.owners.len() <= nodes_max,
        Change::Topology(TopologyChange::Revoke { nodes }) => nodes.len() <= nodes_max,
        Change::Topology(TopologyChange::Users { changes, .. }) => changes.len() <= USERS_MAX,
        Change::Topology(_) => true,
    };
    changes && entry.index <= COUNTER_MAX && entry.term <= COUNTER_MAX
}

fn counter(name: &'static str, value: u64) -> Option<PersistentStateError> {
    (value > COUNTER_MAX).then_some(PersistentStateError::Counter(name, value))
}

impl PersistentState {
    /// Returns the first fault.
    #[must_use]
    pub fn fault(&self) -> Option<PersistentStateError> {
        let Self { term, vote, commit, snapshot, entries } = self;
        let last = snapshot.index.saturating_add(entries.len() as u64);
        let mut before = (snapshot.index, snapshot.term);
        let mut follows = |entry: &LogEntry| {
            let follows = before.0.checked_add(1) == Some(entry.index) && before.1 <= entry.term;
            before = (entry.index, entry.term);
            follows && is_valid_entry(entry)
        };
        counter("its term", *term)
            .or_else(|| snapshot.fault())
            .or_else(|| {
                let sound = (snapshot.index..=last).contains(commit)
                    && vote.is_none_or(|vote| vote.0 > 0)
                    && entries.iter().all(&mut follows)
                    && last - commit <= UNCOMMITTED_ENTRIES_MAX;
                (!sound).then_some(PersistentStateError::Entries)
            })
            .or_else(|| (before.1 > *term).then_some(PersistentStateError::Entries))
    }
}

impl Metadata {
    /// Returns the first fault.
    #[must_use]
    pub fn fault(&self) -> Option<PersistentStateError> {
        self.persistent_state
            .fault()
            .or_else(|| (self.number.0 == 0).then_some(PersistentStateError::Topology("numbers")))
    }
}

impl Snapshot {
    /// Returns whether this change of voters is possible. Entries come from other nodes; an impossible change has no
    /// effect, on any node.
    pub fn may_change_voters(&self, roles: &[(Role, NodeNumber)]) -> bool {
        let voters: BTreeSet<NodeNumber> = self.voter_set.voters.iter().copied().collect();
        let voters = roles.iter().fold(voters, |mut voters, &(role, node)| {
            if role == Role::Voter {
                voters.insert(node)
            } else {
                voters.remove(&node)
            };
            voters
        });
        let given = |node: NodeNumber| node.0 > 0 && node < self.topology.next_node;
        (1..=VOTERS_MAX).contains(&voters.len()) && roles.iter().all(|(_, node)| given(*node))
    }

    /// Returns the first fault.
    #[must_use]
    pub fn fault(&self) -> Option<PersistentStateError> {
        let given = |node: &NodeNumber| *node < self.topology.next_node;
        let electors = self.voter_set.voters.iter().chain(&self.voter_set.learners);
        let mut electors = electors.chain(&self.voter_set.voters_outgoing);
        // A node that has just joined and received nothing knows no voters.
        let new = self.index == 0 && self.voter_set == VoterSet::default();
        counter("its index", self.index)
            .or_else(|| counter("the term of its snapshot", self.term))
            .or_else(|| self.topology.fault())
            .or_else(|| {
                let sound = new || (is_sound(&self.voter_set) && electors.all(given));
                (!sound).then_some(PersistentStateError::VoterSet)
            })
    }
}

/// Whether the Raft library can restore this set of voters and learners.
fn is_sound(voter_set: &VoterSet) -> bool {
    let VoterSet { voters, learners, voters_outgoing, learners_next, auto_leave } = voter_set;
    let distinct = |nodes: &[NodeNumber]| {
        let set: BTreeSet<_> = nodes.iter().collect();
        set.len() == nodes.len() && !nodes.contains(&NodeNumber(0))
    };
    let apart = learners.iter().all(|node| !voters.contains(node) && !voters_outgoing.contains(node));
    let leaves_for = |node: &NodeNumber| voters_outgoing.contains(node) && !voters.contains(node);
    let next = learners_next.iter().all(leaves_for) && (!auto_leave || !voters_outgoing.is_empty());
    let few = voters.len().max(voters_outgoing.len()).max(learners_next.len()) <= VOTERS_MAX
        // Removed nodes stay learners for a moment.
        && learners.len() <= 2 * usize::from(NODES_MAX);
    let lists = [voters, learners, voters_outgoing, learners_next].into_iter().all(|nodes| distinct(nodes));
    !voters.is_empty() && few && lists && apart && next
}

impl Topology {
    /// Returns the first fault.
    #[must_use]
    pub fn fault(&self) -> Option<PersistentStateError> {
        let distinct = |values: BTreeSet<u64>| values.len() == self.nodes.len();
        let of = |value: fn(&Node) -> u64| self.nodes.values().map(value).collect::<BTreeSet<_>>();
        let names: BTreeSet<_> = self.nodes.values().map(|node| &node.name).collect();
        let zones: BTreeSet<_> = self.zones.iter().collect();
        let checks = [
            ("settings", CLUSTER_ROWS.iter().all(|it| it.row.bounds.contains(&(it.get)(&self.settings)))),
            ("settings", (1..=REPLICAS_MAX).contains(&usize::from(self.replicas_per_key))),
            ("settings", (1..=NODES_MAX).contains(&self.settings.bootstrap_expect)),
            ("numbers", self.nodes.len() <= usize::from(NODES_MAX) && self.next_node.0 > 0),
            ("numbers", self.nodes.keys().all(|node| node.0 > 0 && *node < self.next_node)),
            ("members", !self.has_faulty_mirror()),
            ("names", names.len() == self.nodes.len()),
            ("incarnations", self.next_incarnation.0 <= INCARNATIONS_MAX),
            ("incarnations", distinct(of(|node| u64::from(node.incarnation.0)))),
            ("places on the ring", distinct(of(|node| u64::from(node.token_owner.0)))),
            ("zones", zones.len() == self.zones.len() && zones.len() <= ZONES_MAX),
            ("users", are_few_users(&self.users) && have_known_revisions(&self.users)),
            ("flushes", self.flush.epoch <= self.epoch && self.flush.has_possible_spaces()),
            ("flushes", self.flush.pending.len().max(self.flush.requests.len()) <= usize::from(NODES_MAX)),
            ("lineages", self.lineages.keys().all(|node| *node < self.next_node)),
            ("lineages", self.lineages.values().all(|it| it.predecessors.len() <= PREDECESSORS_MAX)),
            ("nodes", self.nodes.values().all(|node| self.is_possible(node))),
            ("protocol", self.nodes.values().all(|node| node.protocol.contain(self.protocol))),
            (
                "movements",
                self.rebalance.as_ref().is_none_or(|rebalance| self.is_possible_rebalance(rebalance)),
            ),
        ];
        counter("its epoch", self.epoch.0).or_else(|| {
            checks.iter().find(|(_, holds)| !holds).map(|(of, _)| PersistentStateError::Topology(of))
        })
    }

    fn is_possible(&self, node: &Node) -> bool {
        let state = match node.state {
            NodeState::Unassigned | NodeState::Cancelled => true,
            NodeState::Joining => self.open && self.rebalance.is_some(),
            NodeState::Active | NodeState::Recovering | NodeState::Revoked => self.open,
        };
        state
            && node.incarnation.0 > 0
            && node.incarnation < self.next_incarnation
            && node.token_owner.0 > 0
            && node.token_owner < self.next_node
            && usize::from(node.zone.0) < self.zones.len()
            && (1..=VIRTUAL_NODES_MAX).contains(&node.virtual_nodes)
            && is_time_of_a_stamp(node.streamed_until)
    }

    fn is_possible_rebalance(&self, rebalance: &Rebalance) -> bool {
        self.open
            && rebalance.since <= self.epoch
            && (1..=REPLICAS_MAX).contains(&usize::from(rebalance.next.replicas_per_key))
            && rebalance.next.owners.keys().all(|node| self.nodes.contains_key(node))
            && rebalance.next.owners.values().all(|count| (1..=VIRTUAL_NODES_MAX).contains(count))
            && rebalance.next.other_zone.is_none_or(|(_, zone)| usize::from(zone.0) < self.zones.len())
            && rebalance.pending.len() <= usize::from(NODES_MAX)
            && rebalance.pending.iter().all(|node| node.0 > 0 && *node < self.next_node)
    }

    /// Returns whether this can be a later state than `before` of the same cluster, with the node `own` as a member;
    /// `entries` is the number of log entries in between, if known.
    pub fn may_follow(&self, before: &Self, own: NodeNumber, entries: Option<u64>) -> bool {
        let within = |later: u64, earlier: u64, an_entry: u64| {
            let reach = entries.map_or(u64::MAX, |entries| entries.saturating_mul(an_entry));
            later >= earlier && later - earlier <= reach
        };
        // Numbers are never reused, so those that a snapshot skips are gone.
        let number = |later: u32, earlier: u32, jump_max: u64| {
            let jump = u64::from(later.saturating_sub(earlier));
            within(u64::from(later), u64::from(earlier), 1) && (entries.is_none() || jump <= jump_max)
        };
        let same_node = |(number, node): (&NodeNumber, &Node)| {
            let earlier = before.nodes.get(number);
            earlier.is_none_or(|earlier| {
                earlier.name == node.name
                    && earlier.incarnation <= node.incarnation
                    && (earlier.incarnation < node.incarnation || earlier.process_id == node.process_id)
            }) && (earlier.is_some() || *number >= before.next_node)
        };
        (self.cluster, self.hash_seed) == (before.cluster, before.hash_seed)
            && within(self.epoch.0, before.epoch.0, EPOCHS_AN_ENTRY_MAX)
            && number(u32::from(self.next_node.0), u32::from(before.next_node.0), NUMBERS_JUMP_MAX)
            && number(self.next_incarnation.0, before.next_incarnation.0, INCARNATIONS_JUMP_MAX)
            && within(u64::from(self.losses), u64::from(before.losses), EPOCHS_AN_ENTRY_MAX)
            && self.open >= before.open
            && self.zones.starts_with(&before.zones)
            && self.nodes.contains_key(&own)
            && self.nodes.iter().all(same_node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::topology::ProtocolVersions;
    use annulus_core::types::{ClusterId, Incarnation, ProcessId, Zone};

    /// The state of a cluster that has assigned 20 node numbers; the first three nodes vote.
    fn snapshot() -> Snapshot {
        let mut topology = Topology::new(ClusterId(7), 11, crate::node::settings(3, None));
        topology.next_node = NodeNumber(21);
        let voters = [1, 2, 3].map(NodeNumber).to_vec();
        Snapshot { index: 5, term: 1, voter_set: VoterSet { voters, ..VoterSet::default() }, topology }
    }

    #[test]
    fn voters_change_only_to_so_many_that_a_restart_can_go_on_from_them() {
        let snapshot = snapshot();
        let change = |role, nodes: std::ops::RangeInclusive<u16>| {
            snapshot.may_change_voters(&nodes.map(|node| (role, NodeNumber(node))).collect::<Vec<_>>())
        };
        assert!(
            change(Role::Voter, 4..=5) && snapshot.may_change_voters(&[]),
            "the end of a change names none"
        );
        assert!(!change(Role::Voter, 4..=6), "six");
        assert!(!change(Role::Gone, 1..=3), "no voter");
        assert!(change(Role::Learner, 20..=20) && !change(Role::Learner, 21..=21), "it was never given");
        assert!(!change(Role::Learner, 0..=0));
    }

    #[test]
    fn a_snapshot_skips_few_numbers_however_many_entries_it_claims() {
        let mut before = snapshot().topology;
        let own = NodeNumber(1);
        let node = Node {
            name: "a".parse().expect("a name"),
            incarnation: Incarnation(1),
            process_id: ProcessId(std::num::NonZeroU64::MIN),
            peer_address: "127.0.0.1:1".parse().expect("an address"),
            client_address: "127.0.0.1:2".parse().expect("an address"),
            zone: Zone(0),
            virtual_nodes: 8,
            token_owner: own,
            state: NodeState::Unassigned,
            streamed_until: WallTime(0),
            protocol: ProtocolVersions::OWN,
        };
        before.nodes.insert(own, node);
        let after = |nodes: u64, incarnations: u64| {
            let mut after = before.clone();
            after.next_node.0 += nodes as u16;
            after.next_incarnation.0 += incarnations as u32;
            after.may_follow(&before, own, Some(1 << 20))
        };
        assert!(after(NUMBERS_JUMP_MAX, INCARNATIONS_JUMP_MAX));
        assert!(!after(NUMBERS_JUMP_MAX + 1, 0) && !after(0, INCARNATIONS_JUMP_MAX + 1));
    }
}
