//! The effects that a coordinator requests, and the interface of the code that carries them out.
//!
//! Invariant: what an effect borrows is valid until the call that received the effect returns.

use bytes::Bytes;

use crate::coordinator::ask::ClientTag;
pub use annulus_core::cells::change::{CellAction, ChangeInput, Evaluated, OffloadedEvaluation};
use annulus_core::notification::KeyEvent;
use annulus_core::types::{KeyHash, NodeNumber, Version, WallTime};
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_protocol::message::peer::{
    Cell, Content, Kind, LastAcceptance, OperationId, Proposal, ProposalOutcome, Rank, ReplicaRefusal,
    ReplicaRequest, ReplicaResponse, ReplicaResult, Summary,
};

/// The outcome of a read or a plain write that was done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeyReply<'a> {
    /// The key does not exist.
    Absent,
    /// The key has this string.
    Value {
        /// The version that was read.
        version: Version,
        /// When the key expires, if ever.
        expires_at: Option<WallTime>,
        /// The string.
        value: &'a [u8],
    },
    /// The key has a collection. Its bytes stay where they are: commands that need them travel there.
    Collection(Summary),
    /// A majority holds the local cell that was to be confirmed.
    Same,
    /// The key was written.
    Written {
        /// Its new version.
        version: Version,
    },
    /// The key was removed.
    Removed {
        /// Whether it existed.
        existed: bool,
    },
}

/// An effect that the coordinator requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect<'a> {
    /// Send a request to a replica, which may be the local one.
    Send {
        /// The node.
        to: NodeNumber,
        /// What to send.
        request: ReplicaRequest<'a>,
        /// The answer is not needed if the other replicas answer, so the message may be delayed for a moment.
        may_wait: bool,
    },
    /// Send a proposal to the node that proposes for the key. If that is the local node, another of its workers
    /// proposes.
    Propose {
        /// The node.
        to: NodeNumber,
        /// What to send.
        proposal: Proposal<'a>,
    },
    /// Send the local replica's answer to the proposer that left the last acceptance to it.
    Respond {
        /// The node.
        to: NodeNumber,
        /// The answer. It may be delayed for a moment.
        answer: ReplicaResponse<'a>,
    },
    /// Leave the last acceptance to the node that forwarded the change; it will reply to its client. The client is
    /// kept.
    Leave {
        /// The client.
        client: ClientTag,
        /// The acceptance.
        acceptance: LastAcceptance<'a>,
    },
    /// Forget the client: the node that forwarded the change has replied to it.
    Forget {
        /// The client.
        client: ClientTag,
    },
    /// Report to the client that its change was done.
    ChangeDone {
        /// The client.
        client: ClientTag,
        /// The reply that was decided.
        reply: &'a [u8],
    },
    /// Reply to the client.
    Reply {
        /// The client.
        client: ClientTag,
        /// The outcome of its operation.
        outcome: Result<KeyReply<'a>, Failure>,
    },
}

impl<'a> Effect<'a> {
    /// Converts a reply into an answer to the node that forwarded the operation: a cell if the value was to be
    /// confirmed, a summary or `Applied` for a write or a removal, the reply for a change.
    #[must_use]
    pub fn as_answer(&self) -> Option<(ClientTag, ReplicaResult<'a>)> {
        let (client, outcome) = match self {
            Effect::Send { .. }
            | Effect::Propose { .. }
            | Effect::Respond { .. }
            | Effect::Leave { .. }
            | Effect::Forget { .. } => return None,
            Effect::ChangeDone { client, reply } => {
                return Some((*client, ReplicaResult::Proposal(ProposalOutcome::Done(reply))));
            }
            Effect::Reply { client, outcome } => (*client, outcome),
        };
        let result = match *outcome {
            Ok(KeyReply::Value { version, expires_at, value }) => {
                ReplicaResult::Cell(Some(Cell { version, content: Content::string(value, expires_at) }))
            }
            Ok(KeyReply::Written { version }) => {
                let rank = Rank { version, expired: false };
                ReplicaResult::Summary(Some(Summary { rank, kind: Kind::string(None) }))
            }
            Ok(KeyReply::Removed { existed }) => ReplicaResult::Applied { existed },
            Ok(KeyReply::Collection(summary)) => ReplicaResult::Summary(Some(summary)),
            Ok(KeyReply::Absent) => ReplicaResult::Cell(None),
            Err(Failure::Refused(Cause::NoProposer)) => ReplicaResult::Refused(ReplicaRefusal::NotServing),
            Ok(KeyReply::Same) => unreachable!("a paired read is not forwarded"),
            Err(Failure::Refused(cause)) => {
                ReplicaResult::Proposal(ProposalOutcome::Refused(cause.refusal()))
            }
            Err(Failure::Unknown(_)) => ReplicaResult::Proposal(ProposalOutcome::Unknown),
        };
        Some((client, result))
    }
}

/// The receiver of a coordinator's effects.
pub trait Effects {
    /// Carries out an effect, or stores what is needed to do so later.
    fn emit(&mut self, effect: Effect<'_>);

    /// Announces that values in later effects may be part of `bytes`, and can then be shared instead of copied.
    fn announce_shareable(&mut self, bytes: &Bytes) {
        let _ = bytes;
    }

    /// Returns bytes that contain `value`: shared if they were announced, otherwise a copy.
    fn share_or_copy(&mut self, value: &[u8]) -> Bytes {
        Bytes::copy_from_slice(value)
    }

    /// Tells the node that forwarded the change, if any, that the change is in progress and how long it may still take.
    fn extend(&mut self, client: ClientTag, remaining_ms: u16) {
        let _ = (client, remaining_ms);
    }

    /// Whether the one who waits for a change fails if its outcome is unknown, instead of trying again.
    fn needs_outcome(&self, client: ClientTag) -> bool {
        let _ = client;
        false
    }

    /// Tells that the operation goes on without a node that it has waited for. This is only for measurements.
    fn on_late(&mut self, client: ClientTag, node: NodeNumber) {
        let _ = (client, node);
    }

    /// Publishes the events of a round that has succeeded, and after which the key has this version.
    fn announce_events(&mut self, key: &[u8], version: Option<Version>, events: &[KeyEvent]) {
        let _ = (key, version, events);
    }

    /// In cache mode, has the local replica evict keys for a write of these lengths that waits for room.
    fn want_room(&mut self, key_bytes: usize, value_bytes: usize) {
        let _ = (key_bytes, value_bytes);
    }

    /// Whether the disk of this node, if it uses one, takes new values.
    fn has_disk_space(&self) -> bool {
        true
    }

    /// Whether a long message of `operation` to or from `node` is still in transfer.
    fn is_in_transfer(&self, node: NodeNumber, operation: OperationId) -> bool {
        let _ = (node, operation);
        false
    }

    /// The value of a key at the local replica, if that has this version. A large one is shared.
    fn local_value(&mut self, hash: KeyHash, key: &[u8], version: Version) -> Option<Bytes> {
        let _ = (hash, key, version);
        None
    }

    /// The length of the value of a key at the local replica, whatever its version.
    fn local_bytes(&self, hash: KeyHash, key: &[u8]) -> usize {
        let _ = (hash, key);
        0
    }

    /// Whether the local replica has promised a ballot above the cell of a key.
    fn is_promised(&self, hash: KeyHash, key: &[u8]) -> bool {
        let _ = (hash, key);
        false
    }

    /// Whether a change stores a cell, whatever the key holds, or nearly so.
    fn stores(&self, change: &[u8]) -> bool {
        let _ = change;
        false
    }

    /// Whether the local replica can be read at once.
    fn can_read_local(&self) -> bool {
        false
    }

    /// Reads the local replica at once: returns the summary of the cell of `key`, and appends its string to `value`.
    /// `None` if the replica must be sent a request instead, as for a long string or one that is not saved yet.
    fn read_local(
        &mut self,
        client: ClientTag,
        hash: KeyHash,
        key: &[u8],
        value: &mut Vec<u8>,
    ) -> Option<Option<Summary>> {
        let _ = (client, hash, key, value);
        None
    }

    /// Evaluates a change on the present value of a key, and decides the reply. May be called again with another cell;
    /// the result depends only on the arguments.
    fn decide(&mut self, input: &ChangeInput<'_>, evaluated: &mut Evaluated) -> CellAction {
        let _ = (input, evaluated);
        CellAction::Keep
    }

    /// Begins to evaluate a change that [`decide`](Self::decide) has found large. The result goes to
    /// `Coordinator::evaluated`, with this `operation`.
    fn evaluate_offloaded(&mut self, operation: OperationId, input: &ChangeInput<'_>) {
        let _ = (operation, input);
    }
}

impl<F: FnMut(Effect<'_>)> Effects for F {
    #[inline]
    fn emit(&mut self, effect: Effect<'_>) {
        self(effect);
    }
}
