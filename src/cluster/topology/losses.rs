//! Continues after losses that Raft does not tolerate: of log entries that a follower had confirmed, of the only voter
//! of a cluster of two nodes, and of a majority of the voters.
//!
//! Invariants: a follower reports missing entries, and the leader sends them again, even if nothing new is committed.
//! The Raft library has neither, because it assumes durable logs. This does not restore safety: if a majority loses an
//! entry, committed changes can be lost. A node continues alone only if it knows no leader and an operator has
//! confirmed that the only voter has stopped for good. A voter that returned would lead a second cluster with the same
//! id. Changes that the voter had committed and this node does not know are lost, so it skips numbers that may have
//! been assigned. After the loss of a majority an operator makes one node a new cluster instead. It has another id, so
//! lost nodes that return stay apart from it.

use super::{TopologyLog, convert};
use annulus_core::types::NodeNumber;
use annulus_protocol::config::SURVIVOR_SKIPS;
use annulus_protocol::message::consensus::{Message, MessageKind, PersistentState, Snapshot, VoterSet};
use annulus_protocol::message::topology::Name;

impl TopologyLog {
    /// The answer to a leader that relies on entries which this node has lost.
    pub(super) fn lacks(&self, heartbeat: &Message) -> Message {
        let log = &self.raft.raft.raft_log;
        Message {
            kind: MessageKind::Appended,
            from: self.own,
            to: heartbeat.from,
            index: heartbeat.commit,
            log_term: log.last_term(),
            commit: log.committed,
            commit_term: 0,
            reject: true,
            reject_hint: log.last_index(),
            ..heartbeat.clone()
        }
    }

    /// As the leader, resends entries to a follower that reports that it has lost them. The library would continue to
    /// rely on the earlier confirmation.
    pub(super) fn resend_lost(&mut self, message: &Message) {
        let refuses =
            message.kind == MessageKind::Appended && message.reject && message.term == self.raft.raft.term;
        if !refuses || !self.leads() {
            return;
        }
        let progress = self.raft.raft.mut_prs().get_mut(convert::id(message.from));
        if let Some(progress) = progress.filter(|progress| progress.matched > message.reject_hint) {
            progress.matched = message.reject_hint;
            progress.become_probe();
        }
    }

    /// The only voter, if it has this name and this node is the only other one.
    #[must_use]
    pub fn only_voter_named(&self, name: &Name) -> Option<NodeNumber> {
        let (holder, _) = self.topology().node_named(name)?;
        let two = self.topology().nodes.len() == 2 && holder != self.own;
        (two && self.voter_set().voters == [holder] && self.voter_set().voters_outgoing.is_empty())
            .then_some(holder)
    }

    /// The state from which this node continues as the only voter.
    #[must_use]
    pub fn surviving(&self) -> PersistentState {
        let applied = &self.raft.store().applied;
        let mut topology = applied.topology.clone();
        topology.epoch.0 += u64::from(SURVIVOR_SKIPS);
        topology.next_incarnation.0 += SURVIVOR_SKIPS;
        topology.skip_terms(SURVIVOR_SKIPS.into());
        let index = applied.index;
        let term = self.raft.raft.term + 1;
        let voter_set = VoterSet { voters: vec![self.own], ..VoterSet::default() };
        let snapshot = Snapshot { index, term: applied.term, voter_set, topology };
        PersistentState { term, vote: Some(self.own), commit: index, snapshot, entries: Vec::new() }
    }
}
