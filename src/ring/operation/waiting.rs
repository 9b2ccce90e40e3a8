//! The parties that wait for the outcome of an operation.
//!
//! Invariant: every operation has one, and the outbox passes the outcome to it once.

use bytes::Bytes;

use crate::operation::reply_to::ReplyTo;
use annulus_cluster::coordinator::ClientTag;
use annulus_core::types::{KeyHash, NodeNumber, Timestamp};
use annulus_program::transaction::Ticket;
use annulus_protocol::message::peer::{OperationId, ReplicaResponse};

/// The requester of a proposal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProposalRequester {
    pub(crate) destination: Destination,
    /// The id of the answer.
    pub(crate) operation: OperationId,
}

/// The destination of an answer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Destination {
    /// An inbound link in this slot, if its serial number is still the same.
    InboundLink { node: NodeNumber, slot: usize, serial: u64 },
    /// Another worker, which identifies the proposal by this ticket, and may have got it from another `node`.
    Worker { index: usize, ticket: usize, node: Option<NodeNumber> },
    /// This worker's own coordinator.
    Own,
}

/// Who waits for an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Waiting {
    /// A client of this worker.
    Client(ReplyTo),
    /// Several requests that share the operation; `place` is their index in `combined`.
    Clients { place: usize, begun: Timestamp },
    /// Another node or worker.
    Requester(ProposalRequester),
    /// Nobody, as when replicas are compared after the reply to a read.
    Nobody,
    /// The command at this place in the command batch of a session, whose local cell is to be confirmed.
    LocalRead { session: u64, place: usize },
    /// A program of this worker, which has made a step.
    Step(Ticket),
    /// This worker itself.
    Own { operation: OwnOperation, begun: Timestamp },
}

/// An operation that no client has requested.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OwnOperation {
    /// The anti-entropy round with this number repairs a key.
    Repair { round: u32 },
    /// The key with this hash is removed to make room.
    Eviction { hash: KeyHash },
}

/// An answer of the local replica that waits until changes are saved, and its value.
pub(crate) struct OwnAnswer {
    pub(crate) answer: ReplicaResponse<'static>,
    pub(crate) value: Bytes,
    /// The client that waits for it, and since when.
    pub(crate) client: Option<ClientTag>,
    pub(crate) since: Timestamp,
}

impl Waiting {
    /// The other node that waits, if it is one.
    pub(crate) const fn node(self) -> Option<NodeNumber> {
        let Self::Requester(ProposalRequester { destination, .. }) = self else { return None };
        match destination {
            Destination::InboundLink { node, .. } => Some(node),
            Destination::Worker { node, .. } => node,
            Destination::Own => None,
        }
    }

    /// The same for an operation that begins later than was planned.
    pub(crate) const fn begun_at(self, begun: Timestamp) -> Self {
        match self {
            Self::Client(reply_to) => Self::Client(ReplyTo { begun, ..reply_to }),
            Self::Clients { place, .. } => Self::Clients { place, begun },
            Self::Own { .. } | Self::LocalRead { .. } | Self::Step(_) | Self::Requester(_) | Self::Nobody => {
                self
            }
        }
    }
}
