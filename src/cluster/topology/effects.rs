//! The effects that the topology log requests, and the outcomes of commands.
//!
//! Invariant: effects are carried out in the order in which they were requested. This file has only types.

use super::plausible::RejectReason;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::consensus::{Message, PersistentState, Term};
use annulus_protocol::message::topology::Denial;

/// The present leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leadership {
    /// The leader, if one is known.
    pub leader: Option<NodeNumber>,
    /// The term.
    pub term: Term,
    /// Since when this node has known it.
    pub since: Timestamp,
}

/// An effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RaftEffect {
    /// Write this to disk, and continue only when it is durable.
    Persist(Box<PersistentState>),
    /// Send a message.
    Send(Box<Message>),
    /// The topology has changed.
    Changed,
    /// The leader or the term has changed.
    Elected(Leadership),
    /// A message was dropped.
    Rejected {
        /// The sender.
        from: NodeNumber,
        /// The reason.
        reason: RejectReason,
    },
}

/// The outcome of a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChangeStatus {
    /// The command has been applied.
    Done,
    /// It is in progress, as far as this node knows: ask again.
    InProgress,
    /// This node is not the leader: ask that one, or ask again if none is known.
    NotLeader(Option<NodeNumber>),
    /// It is refused.
    Denied(Denial),
}
