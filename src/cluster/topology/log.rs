//! The log as the Raft library stores it, in memory: a snapshot, the entries after it, and the applied state.
//!
//! Invariant: entries follow the snapshot without a gap, and the applied index is between the snapshot's and the last
//! entry's. An [`PersistentState`] of it is all that a restart needs. The caller writes images to disk.

use std::collections::BTreeSet;

use raft::{GetEntriesContext, RaftState, Storage, StorageError, eraftpb};

use super::convert;
use crate::config::{ENTRIES_MAX, ENTRIES_WHILE_RECOVERING_MAX};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::NodeNumber;
use annulus_protocol::message::consensus::{
    Index, Message, MessageKind, PersistentState, Snapshot, Term, VoterSet,
};
use annulus_protocol::message::topology::{NodeState, ProtocolVersions};

/// The log of one node.
pub(super) struct Log {
    term: Term,
    vote: Option<NodeNumber>,
    commit: Index,
    /// The state before the first entry.
    snapshot: Snapshot,
    entries: Vec<eraftpb::Entry>,
    /// The state after the last applied entry.
    pub(super) applied: Snapshot,
    /// The followers whose last answer showed an empty log.
    empty_followers: BTreeSet<NodeNumber>,
}

impl Log {
    /// Restores the log from its persistent state.
    pub(super) fn new(persistent_state: &PersistentState) -> Self {
        Self {
            term: persistent_state.term,
            vote: persistent_state.vote,
            commit: persistent_state.commit,
            applied: persistent_state.snapshot.clone(),
            snapshot: persistent_state.snapshot.clone(),
            entries: persistent_state.entries.iter().map(convert::to_entry).collect(),
            empty_followers: BTreeSet::new(),
        }
    }

    /// Returns the state that must survive a restart.
    pub(super) fn persistent_state(&self) -> PersistentState {
        PersistentState {
            term: self.term,
            vote: self.vote,
            commit: self.commit,
            snapshot: self.snapshot.clone(),
            entries: self.entries.iter().map(convert::from_own_entry).collect(),
        }
    }

    pub(super) fn set_hard_state(&mut self, state: &eraftpb::HardState) {
        self.term = state.term;
        self.vote = convert::node(state.vote);
        self.commit = state.commit;
    }

    pub(super) fn set_commit(&mut self, commit: Index) {
        self.commit = commit;
    }

    /// Notes whether the sender of an answer has an empty log. Every log begins with a committed snapshot, so only an
    /// empty one has committed nothing.
    pub(super) fn note_answer(&mut self, message: &Message) {
        seeded_bug!(OlderStateForEmptyLog => return);
        if !matches!(message.kind, MessageKind::Appended | MessageKind::HeartbeatHeard) {
            return;
        }
        if message.commit == 0 {
            self.empty_followers.insert(message.from);
        } else {
            self.empty_followers.remove(&message.from);
        }
    }

    /// Appends entries. They replace existing ones from the first index on.
    pub(super) fn append(&mut self, entries: &[eraftpb::Entry]) {
        let Some(first) = entries.first() else { return };
        let kept = first.index.checked_sub(self.snapshot.index + 1).expect("nothing committed is replaced");
        self.entries.truncate(kept as usize);
        assert_eq!(self.entries.len() as u64, kept, "entries follow each other");
        self.entries.extend_from_slice(entries);
    }

    /// Replaces the log by a snapshot.
    pub(super) fn restore(&mut self, snapshot: Snapshot) {
        self.entries.clear();
        self.commit = self.commit.max(snapshot.index);
        self.applied = snapshot.clone();
        self.snapshot = snapshot;
    }

    /// Drops applied entries if there are many, and if a restart can continue from the applied state. Before
    /// version 14 a snapshot has no lineages, so a node that recovers needs the entries for longer: they show whether
    /// it may keep the values that it has saved.
    pub(super) fn compact(&mut self) {
        let topology = &self.applied.topology;
        let recovers = topology.nodes.values().any(|node| node.state == NodeState::Recovering);
        let waits = recovers && topology.protocol < ProtocolVersions::V14;
        seeded_bug!(CompactedWhileRecovering => let waits = false);
        let is_long = self.entries.len() > if waits { ENTRIES_WHILE_RECOVERING_MAX } else { ENTRIES_MAX };
        if is_long && self.applied.fault().is_none() {
            let applied = (self.applied.index - self.snapshot.index) as usize;
            self.entries.drain(..applied);
            self.snapshot = self.applied.clone();
        }
    }

    /// The term of the entry at `index`, if known.
    fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.snapshot.index {
            return Some(self.snapshot.term);
        }
        let place = index.checked_sub(self.snapshot.index + 1)?;
        self.entries.get(place as usize).map(|entry| entry.term)
    }

    fn last(&self) -> Index {
        self.snapshot.index + self.entries.len() as u64
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let vote = self.vote.map_or(0, convert::id);
        let hard_state =
            eraftpb::HardState { term: self.term, commit: self.commit, vote, ..Default::default() };
        // A node that has just joined does not know the voters before the leader sends them.
        let voter_set =
            if self.snapshot.index == 0 { &VoterSet::default() } else { &self.snapshot.voter_set };
        Ok(RaftState::new(hard_state, convert::to_conf_state(voter_set)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<eraftpb::Entry>> {
        let Some(from) = low.checked_sub(self.snapshot.index + 1) else {
            return Err(StorageError::Compacted.into());
        };
        let to = high - self.snapshot.index - 1;
        let mut entries =
            self.entries.get(from as usize..to as usize).ok_or(StorageError::Unavailable)?.to_vec();
        raft::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index < self.snapshot.index {
            return Err(StorageError::Compacted.into());
        }
        self.term_at(index).ok_or_else(|| StorageError::Unavailable.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.snapshot.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<eraftpb::Snapshot> {
        if request_index > self.applied.index {
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        // The entries after the older state show a node that has restarted whether it may keep its values. A node takes
        // no state that does not have it, and one with an empty log no state that is older than its admission.
        let VoterSet { voters, learners, .. } = &self.snapshot.voter_set;
        let has_restarted = |node: &NodeNumber| {
            let then = self.snapshot.topology.nodes.get(node);
            let now = self.applied.topology.nodes.get(node);
            then.zip(now).is_some_and(|(then, now)| {
                then.process_id != now.process_id && now.state == NodeState::Recovering
            })
        };
        let node = voters.iter().chain(learners).find(|node| convert::id(**node) == to);
        let is_enough = node.is_some_and(|node| has_restarted(node) && !self.empty_followers.contains(node))
            && self.snapshot.index >= request_index.max(1);
        Ok(convert::to_snapshot(if is_enough { &self.snapshot } else { &self.applied }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_protocol::message::topology::JoinRequest;
    use annulus_protocol::topology::examples::{join, join_request, topology};

    #[test]
    fn only_a_node_that_has_restarted_is_sent_the_state_before_the_entries() {
        let mut topology = topology(3);
        for (name, process_id) in [("a", 1), ("b", 2), ("c", 3)] {
            join(&mut topology, &join_request(name, process_id)).unwrap();
        }
        let voter_set = VoterSet { voters: topology.nodes.keys().copied().collect(), ..VoterSet::default() };
        let [_, steady, restarted] = voter_set.voters[..] else { panic!("there are three") };
        let mut state = PersistentState::admitted(topology.clone());
        state.snapshot = Snapshot { index: 5, term: 1, voter_set, topology };
        let mut log = Log::new(&state);
        let again = JoinRequest { previous_number: Some(restarted), ..join_request("c", 4) };
        join(&mut log.applied.topology, &again).unwrap();
        log.applied.index = 9;
        let sent = |least, node| log.snapshot(least, convert::id(node)).unwrap().get_metadata().index;
        assert_eq!((sent(0, restarted), sent(6, restarted)), (5, 9));
        // It may be new, and have been admitted with a later topology than that.
        assert_eq!(sent(0, steady), 9);
    }
}
