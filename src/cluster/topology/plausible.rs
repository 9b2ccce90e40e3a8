//! Checks messages before the Raft library sees them, because it panics on impossible ones.
//!
//! Invariant: a message that passes does not contradict committed entries, refers to no entries that neither side has,
//! contains entries in order, and has numbers within absolute bounds and near this node's. Others come from a node that
//! lost its disk or runs other software, and are dropped. How often messages may raise the term is limited in
//! `term_limit`.

use raft::{CAMPAIGN_TRANSFER, INVALID_ID, RawNode, StateRole};

use super::convert;
use super::log::Log;
use super::term_limit::TICKET_BYTES;
use crate::config::{INDEX_JUMP_MAX, MESSAGE_ENTRIES_MAX};
use annulus_core::types::NodeNumber;
use annulus_protocol::config::{COUNTER_MAX, UNCOMMITTED_ENTRIES_MAX};
use annulus_protocol::message::consensus::{Message, MessageKind, Snapshot, Term};
use annulus_protocol::topology::validate::is_valid_entry;

/// Why a message of the topology log was dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RejectReason {
    /// It is outdated or not for this node; normal while nodes learn of each other.
    #[error("this node does not need it")]
    Useless,
    /// A number is too high.
    #[error("a term or an index is beyond the bound")]
    OutOfBounds,
    /// It has content that its kind does not have.
    #[error("it has fields that its kind does not have")]
    Misplaced,
    /// Another node leads in this term.
    #[error("another node leads in this term")]
    SecondLeader,
    /// Its entries are not consecutive, differ from committed ones, or are too many.
    #[error("its entries do not fit the log")]
    Entries,
    /// Its snapshot is not a later state of this cluster.
    #[error("its snapshot does not fit what this node knows")]
    Snapshot,
    /// Its leader relies on entries that this node does not have.
    #[error("its leader relies on log entries that this node has lost: they are requested again")]
    Ahead,
    /// It requests an election without need, or too soon after the last one.
    #[error("it starts an election too soon")]
    TooSoon,
}

/// Checks whether a correct node can have sent `message` to this one.
pub(super) fn judge(message: &Message, raft: &RawNode<Log>, own: NodeNumber) -> Result<(), RejectReason> {
    let ensure = |fits, reason| if fits { Ok(()) } else { Err(reason) };
    // The library takes a message without a term for a local one.
    let addressed = message.to == own && message.from != own && message.from.0 > 0 && message.term > 0;
    ensure(addressed, RejectReason::Useless)?;
    ensure(is_bounded(message), RejectReason::OutOfBounds)?;
    ensure(carries_what_it_may(message), RejectReason::Misplaced)?;
    let log = &raft.raft.raft_log;
    let state = raft.raft.state;
    let same_term = message.term == raft.raft.term;
    let leads = state == StateRole::Leader;
    match message.kind {
        MessageKind::Append | MessageKind::Heartbeat | MessageKind::Snapshot => {
            // There cannot be two leaders in one term.
            let leader = raft.raft.leader_id;
            let rivals = same_term && leader != INVALID_ID && leader != convert::id(message.from);
            ensure(!rivals, RejectReason::SecondLeader)?;
            match message.kind {
                MessageKind::Append => ensure(
                    follow_each_other(message) && agree_with_committed(message, raft),
                    RejectReason::Entries,
                ),
                MessageKind::Heartbeat => {
                    let outdated = message.term < raft.raft.term;
                    ensure(outdated || message.commit <= log.last_index(), RejectReason::Ahead)
                }
                _ => {
                    let fits = |snapshot: &Snapshot| is_snapshot_plausible(snapshot, message.term, raft, own);
                    ensure(message.snapshot.as_ref().is_some_and(fits), RejectReason::Snapshot)
                }
            }
        }
        // A follower never has more entries than its leader had.
        MessageKind::Appended => {
            let known = message.index.max(message.reject_hint).max(message.commit) <= log.last_index();
            ensure(known || !leads || !same_term, RejectReason::Useless)
        }
        MessageKind::HeartbeatHeard => {
            ensure(message.commit <= log.last_index() || !leads || !same_term, RejectReason::Useless)
        }
        // A node that does not know a leader yet has no vote. A candidate's entries are from terms before the requested
        // one.
        MessageKind::RequestPreVote | MessageKind::RequestVote => {
            ensure(message.log_term < message.term, RejectReason::OutOfBounds)?;
            ensure(raft.raft.term > 0, RejectReason::Useless)
        }
        MessageKind::CampaignNow => {
            let leader = raft.raft.leader_id == convert::id(message.from);
            ensure(same_term && leader && !leads, RejectReason::TooSoon)
        }
        MessageKind::PreVote | MessageKind::Vote => Ok(()),
    }
}

/// Whether every number is within the bounds.
fn is_bounded(message: &Message) -> bool {
    let numbers = [
        message.term,
        message.index,
        message.log_term,
        message.commit,
        message.commit_term,
        message.reject_hint,
    ];
    // These features are not used: nodes have no priorities, and only leaders start snapshots.
    let unused = message.request_snapshot == 0 && message.priority == 0;
    unused && numbers.into_iter().all(|number| number <= COUNTER_MAX)
}

fn carries_what_it_may(message: &Message) -> bool {
    let context = match message.kind {
        MessageKind::RequestVote => {
            message.context == CAMPAIGN_TRANSFER || message.context.len() == TICKET_BYTES
        }
        MessageKind::PreVote => message.context.len() == TICKET_BYTES,
        _ => false,
    };
    (message.context.is_empty() || context)
        && (message.kind == MessageKind::Append || message.entries.is_empty())
        && (message.kind == MessageKind::Snapshot) == message.snapshot.is_some()
}

fn follow_each_other(message: &Message) -> bool {
    // For the library, an entry that does not exist has term 0.
    if message.log_term == 0 && message.index > 0 {
        return false;
    }
    // A log begins with a snapshot, so no node sends its first entry.
    if message.index == 0 && !message.entries.is_empty() {
        return false;
    }
    let mut before = (message.index, message.log_term);
    message.entries.len() <= MESSAGE_ENTRIES_MAX
        && message.entries.iter().all(|entry| {
            let follows = before.0.checked_add(1) == Some(entry.index) && before.1 <= entry.term;
            before = (entry.index, entry.term);
            follows && entry.term <= message.term && is_valid_entry(entry)
        })
}

/// Whether no entry differs from a committed one, and not too many are uncommitted.
fn agree_with_committed(message: &Message, raft: &RawNode<Log>) -> bool {
    let log = &raft.raft.raft_log;
    let committed = message.entries.iter().take_while(|entry| entry.index <= log.committed);
    let known = |index| log.term(index).unwrap_or(0);
    let first_matches = message.index > log.committed || {
        let term = known(message.index);
        term == 0 || term == message.log_term
    };
    let last = message.entries.last().map_or(0, |entry| entry.index);
    first_matches
        && committed.into_iter().all(|entry| [0, entry.term].contains(&known(entry.index)))
        && last.saturating_sub(log.committed) <= UNCOMMITTED_ENTRIES_MAX
}

/// Whether a snapshot is valid, and a later state than this node's.
fn is_snapshot_plausible(snapshot: &Snapshot, term: Term, raft: &RawNode<Log>, own: NodeNumber) -> bool {
    let log = &raft.raft.raft_log;
    let applied = &raft.store().applied;
    let new = applied.index == 0;
    let entries = snapshot.index.saturating_sub(applied.index);
    let voter_set = &snapshot.voter_set;
    let electors = [&voter_set.voters, &voter_set.learners, &voter_set.voters_outgoing];
    snapshot.index > 0
        && (1..=term).contains(&snapshot.term)
        // A new node starts at any index, but not close to the highest possible one.
        && snapshot.index <= if new { COUNTER_MAX / 2 } else { log.last_index().saturating_add(INDEX_JUMP_MAX) }
        && electors.iter().any(|nodes| nodes.contains(&own))
        && snapshot.fault().is_none()
        // An older snapshot than this node's state is useless and harmless.
        && (snapshot.index < applied.index
            || snapshot.topology.may_follow(&applied.topology, own, (!new).then_some(entries)))
}
