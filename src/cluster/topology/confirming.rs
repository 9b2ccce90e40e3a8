//! Has a leader confirm that a majority follows it before it logs a flush.
//!
//! A leader whose followers are paused or cut off still appends entries for a moment. They are committed whenever a
//! majority is back, and a flush among them would remove keys that were written long after its client got `-TIMEOUT`.
//!
//! Invariant: a flush is proposed only when an empty entry has been committed that was appended after the request
//! arrived, and only while the request is still being repeated.

use super::{ChangeStatus, RaftEffect, TopologyLog, convert};
use crate::config::{REQUEST_STANDS_FOR, WANTED_MAX};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_protocol::message::consensus::{Change, Index, Term};
use annulus_protocol::message::topology::TopologyChange;

/// A flush that waits for an empty entry.
pub(super) struct Unconfirmed {
    command: TopologyChange,
    /// The term and the index of that entry.
    entry: (Term, Index),
    /// When the request is dropped, unless it is repeated.
    until: Timestamp,
}

impl TopologyLog {
    /// Requests a command like [`ask`](Self::ask), for a node that gives up after some time.
    pub fn ask_in_time(
        &mut self,
        now: Timestamp,
        command: &TopologyChange,
        out: &mut Vec<RaftEffect>,
    ) -> ChangeStatus {
        let topology = self.topology();
        let is_new_flush =
            matches!(command, TopologyChange::Flush { .. } | TopologyChange::FlushSpaces { .. })
                && !topology.has(command)
                && topology.judge(command).is_ok();
        seeded_bug!(FlushNotConfirmed => return self.ask(now, command, out));
        if !is_new_flush || !self.leads() {
            return self.ask(now, command, out);
        }
        let until = now.after(REQUEST_STANDS_FOR);
        if let Some(waiting) = self.unconfirmed.iter_mut().find(|waiting| waiting.command == *command) {
            waiting.until = until;
        } else if self.unconfirmed.len() < WANTED_MAX && self.propose(now, Vec::new(), false) {
            let entry = (self.raft.raft.term, self.raft.raft.raft_log.last_index());
            self.unconfirmed.push(Unconfirmed { command: command.clone(), entry, until });
        }
        self.resume(now, out);
        ChangeStatus::InProgress
    }

    /// Proposes the flushes whose empty entries are committed. Returns whether it has proposed anything.
    pub(super) fn propose_confirmed(&mut self, now: Timestamp) -> bool {
        let term = self.raft.raft.term;
        let applied = self.applied();
        let leads = self.leads();
        self.unconfirmed.retain(|waiting| leads && waiting.entry.0 == term && now < waiting.until);
        let confirmed: Vec<_> =
            self.unconfirmed.extract_if(.., |waiting| waiting.entry.1 <= applied).collect();
        let mut has_proposed = false;
        for Unconfirmed { command, .. } in confirmed {
            has_proposed |= self.propose(now, convert::command_bytes(&Change::Topology(command)), true);
        }
        has_proposed
    }
}
