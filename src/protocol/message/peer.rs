//! Messages between nodes about cells, as types.
//!
//! Invariant: every request has the epoch in which it was sent, so answers of different epochs are never counted
//! together. An answer names its operation and nothing else. [`crate::codec`] encodes the messages, and the state
//! machines of the cluster handle them. `value` and `with_value` take the long part out of a message, to send it
//! separately, and put it back.

mod anti_entropy;
mod relay;
mod results;

use crate::message::Refusal;
pub use annulus_core::cells::cell::{Cell, Content, Kind, Rank, Room, Summary, Supersession};
pub use annulus_core::cells::ranges::SpanDigest;
use annulus_core::space::Space;
use annulus_core::types::{Epoch, NodeNumber, Stamp, Token, Version};

pub use annulus_core::cells::patch_chain::PatchChain;
pub use anti_entropy::{CollectionFloor, RangeRequest, RangeStep, SliceDigest};
pub use relay::{Publication, Receipt, Relayed, StreamId, Subscription};

/// Identifies a request to other nodes. The worker that sends it chooses the id, and the answer repeats it. `slot` is
/// the index of an operation, and `round` distinguishes its rounds, and earlier operations in the same slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum OperationId {
    /// An operation of a coordinator.
    Operation {
        /// Its slot.
        slot: u32,
        /// The round.
        round: u32,
    },
    /// A round of a proposer.
    Proposal {
        /// Slot of the proposer.
        slot: u32,
        /// The round.
        round: u32,
    },
    /// A page of cells for a recovery, or a step of an anti-entropy round.
    Page {
        /// Number of the node that answers.
        slot: u32,
        /// The round.
        round: u32,
    },
    /// A page of keys for a scan.
    Keys {
        /// Slot of the scan.
        slot: u32,
        /// The round.
        round: u32,
    },
}

/// Number of bits of a slot; the higher bits are the kind of operation.
const SLOT_BITS: u32 = 30;

impl OperationId {
    /// Returns the id as two numbers.
    #[inline]
    #[must_use]
    pub const fn as_numbers(self) -> (u32, u32) {
        match self {
            Self::Operation { slot, round } => (slot, round),
            Self::Keys { slot, round } => (1 << SLOT_BITS | slot, round),
            Self::Proposal { slot, round } => (2 << SLOT_BITS | slot, round),
            Self::Page { slot, round } => (3 << SLOT_BITS | slot, round),
        }
    }

    /// Returns the id from its two numbers.
    #[inline]
    #[must_use]
    pub const fn from_numbers(place: u32, round: u32) -> Self {
        let slot = place & ((1 << SLOT_BITS) - 1);
        match place >> SLOT_BITS {
            0 => Self::Operation { slot, round },
            1 => Self::Keys { slot, round },
            2 => Self::Proposal { slot, round },
            _ => Self::Page { slot, round },
        }
    }
}

/// A request to a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaRequest<'a> {
    /// The id of the answer.
    pub operation: OperationId,
    /// The sender's epoch.
    pub epoch: Epoch,
    /// Time until the operation times out, in milliseconds; later answers are ignored.
    pub remaining_ms: u16,
    /// The key.
    pub key: &'a [u8],
    /// The task.
    pub task: ReplicaTask<'a>,
    /// Whether the answer waits until a loss of power cannot undo what was done or found.
    pub durable: bool,
}

/// The task of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaTask<'a> {
    /// Return the cell, but of a collection only what `ReadVersion` returns.
    Read,
    /// Return the cell, also of a collection.
    ReadWhole,
    /// Return the cell without its value.
    ReadVersion,
    /// Store a cell for a client, unless a higher version is present or promised.
    Write(Cell<'a>),
    /// Store a cell that another replica already holds, unless a higher version is present.
    Repair(Cell<'a>),
    /// Refuse all versions below a ballot from now on, and return the present cell.
    Prepare {
        /// The ballot.
        ballot: Version,
        /// Whether to return the value too.
        whole: bool,
    },
    /// Store a cell, if its version is a ballot that the replica has promised.
    Accept {
        /// The cell.
        cell: Cell<'a>,
        /// The next ballot, to be promised at the same time.
        next: Option<Version>,
    },
    /// Promise the version of a cell, and accept the cell unless the present one ranks above its base. Otherwise return
    /// the present one without its value.
    AcceptOver {
        /// The rank of the cell that the decision was based on, if the key had one.
        base: Option<Rank>,
        /// The cell.
        cell: Cell<'a>,
        /// The next ballot, to be promised with the acceptance.
        next: Option<Version>,
    },
    /// Promise a ballot unless a proposer is at work on the key, and return the present cell without its value. A
    /// coordinator asks its own replica for this, to make a [`Report`].
    Offer {
        /// The ballot.
        ballot: Version,
    },
    /// Promise the version of a cell, and accept the cell if the present one is its base. Otherwise return the present
    /// one without its value.
    Patch {
        /// The version of the base.
        base: Version,
        /// The cell, with a [`PatchChain`] of patches in the place of its value.
        cell: Cell<'a>,
        /// The next ballot, to be promised with the acceptance.
        next: Option<Version>,
    },
    /// Store a cell that a majority holds, whatever was promised, and return the one that is present afterwards without
    /// its value.
    CatchUp {
        /// If there is one, the cell has a [`PatchChain`] of patches of this version in the place of its value.
        base: Option<Version>,
        /// The cell.
        cell: Cell<'a>,
    },
}

/// A request to the node that proposes for a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Proposal<'a> {
    /// The id of the answer.
    pub operation: OperationId,
    /// The sender's epoch.
    pub epoch: Epoch,
    /// Time until the operation times out, in milliseconds.
    pub remaining_ms: u16,
    /// The key.
    pub key: &'a [u8],
    /// What the sender's replica has answered about the key of a change.
    pub report: Option<Report>,
    /// What is proposed.
    pub proposed: Proposed<'a>,
    /// Whether replicas answer only when a loss of power cannot undo what they have done or found.
    pub durable: bool,
}

/// The answer of a coordinator's own replica, which travels with a change so that the proposer need not ask for it.
/// The replica gave it after the client's request had arrived, in the epoch of the proposal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Report {
    /// The node of the replica.
    pub node: NodeNumber,
    /// The rank of its cell, if it has one.
    pub rank: Option<Rank>,
    /// The ballot that it has promised, which only this proposal may use, and its memory for the new cell.
    pub promise: Option<(Version, Room)>,
}

/// The content of a proposal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Proposed<'a> {
    /// Confirm the present value: afterwards a majority holds it.
    Confirm,
    /// A change that depends on the present value, encoded for the proposer.
    Change(&'a [u8]),
    /// A plain write that met a ballot or a promise.
    Write {
        /// The new content of the key.
        content: Content<'a>,
        /// The highest version of the write that a replica may have applied, or zero. The ballot must be above it, or
        /// that copy could win over later changes.
        above: Version,
    },
}

impl<'a> Proposed<'a> {
    /// The change or value, or an empty one.
    #[inline]
    #[must_use]
    pub const fn value(&self) -> &'a [u8] {
        match self {
            Self::Confirm => &[],
            Self::Change(change) => change,
            Self::Write { content, .. } => content.value(),
        }
    }

    /// The stamp that the ballot must exceed; zero for any ballot.
    #[must_use]
    pub const fn above(&self) -> Stamp {
        match self {
            Self::Confirm | Self::Change(_) => Stamp(0),
            Self::Write { above, .. } => above.stamp,
        }
    }

    /// Returns the proposal with another change or value.
    #[must_use]
    pub const fn with_value(self, value: &[u8]) -> Proposed<'_> {
        match self {
            Self::Confirm => Proposed::Confirm,
            Self::Change(_) => Proposed::Change(value),
            Self::Write { content, above } => Proposed::Write { content: content.kind().with(value), above },
        }
    }
}

impl<'a> ReplicaTask<'a> {
    /// The value, or an empty one.
    #[inline]
    #[must_use]
    pub const fn value(&self) -> &'a [u8] {
        match self {
            Self::Write(cell) | Self::Repair(cell) | Self::Accept { cell, .. } => cell.value(),
            Self::Patch { cell, .. } | Self::CatchUp { cell, .. } | Self::AcceptOver { cell, .. } => {
                cell.value()
            }
            Self::Read | Self::ReadWhole | Self::ReadVersion | Self::Prepare { .. } | Self::Offer { .. } => {
                &[]
            }
        }
    }

    /// Returns the task with another value.
    #[must_use]
    pub const fn with_value(self, value: &[u8]) -> ReplicaTask<'_> {
        match self {
            Self::Read => ReplicaTask::Read,
            Self::ReadWhole => ReplicaTask::ReadWhole,
            Self::ReadVersion => ReplicaTask::ReadVersion,
            Self::Write(cell) => ReplicaTask::Write(cell.summary().with(value)),
            Self::Repair(cell) => ReplicaTask::Repair(cell.summary().with(value)),
            Self::Prepare { ballot, whole } => ReplicaTask::Prepare { ballot, whole },
            Self::Accept { cell, next } => ReplicaTask::Accept { cell: cell.summary().with(value), next },
            Self::AcceptOver { base, cell, next } => {
                ReplicaTask::AcceptOver { base, cell: cell.summary().with(value), next }
            }
            Self::Offer { ballot } => ReplicaTask::Offer { ballot },
            Self::Patch { base, cell, next } => {
                ReplicaTask::Patch { base, cell: cell.summary().with(value), next }
            }
            Self::CatchUp { base, cell } => ReplicaTask::CatchUp { base, cell: cell.summary().with(value) },
        }
    }

    /// Whether the answer describes the present cell.
    #[must_use]
    pub const fn returns_cell(&self) -> bool {
        match self {
            Self::Read | Self::ReadWhole | Self::ReadVersion | Self::Prepare { .. } => true,
            Self::Patch { .. } | Self::CatchUp { .. } | Self::AcceptOver { .. } | Self::Offer { .. } => true,
            Self::Write(_) | Self::Repair(_) | Self::Accept { .. } => false,
        }
    }

    /// The highest version that the task stores or promises.
    #[inline]
    #[must_use]
    pub fn version(&self) -> Option<Version> {
        match *self {
            Self::Read | Self::ReadWhole | Self::ReadVersion => None,
            Self::Write(cell) | Self::Repair(cell) | Self::CatchUp { cell, .. } => Some(cell.version),
            // The next ballot of a faulty sender may be the lower one.
            Self::Accept { cell, next }
            | Self::AcceptOver { cell, next, .. }
            | Self::Patch { cell, next, .. } => next.max(Some(cell.version)),
            Self::Prepare { ballot: version, .. } | Self::Offer { ballot: version } => Some(version),
        }
    }
}

/// The answer of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaResponse<'a> {
    /// The operation that it belongs to.
    pub operation: OperationId,
    /// The result.
    pub result: ReplicaResult<'a>,
}

/// The result of a task.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaResult<'a> {
    /// To `Read`: the present cell, if any.
    Cell(Option<Cell<'a>>),
    /// To `ReadVersion` and `CatchUp`, to a `Patch` or `AcceptOver` with another base, and to an `Offer`
    /// that is not promised: the present cell without its value.
    Summary(Option<Summary>),
    /// To `Prepare` and `Offer`: the ballot is promised.
    Promised(Promise<'a>),
    /// To `Write` and `Repair`: the cell is stored, or was already.
    Applied {
        /// Whether it replaced a live value.
        existed: bool,
    },
    /// To `Write`, `Prepare` and `Accept`: nothing has changed, because a higher version is present or promised. To
    /// `Repair`: because a higher version is present.
    Superseded {
        /// The highest version that is present or promised.
        by: Version,
        /// Its kind.
        what: Supersession,
    },
    /// To `Accept`, `AcceptOver` and `Patch`: the cell is stored, or was already.
    Accepted {
        /// Whether the next ballot is promised too.
        promises_next: bool,
    },
    /// To a [`Proposal`].
    Proposal(ProposalOutcome<'a>),
    /// Nothing has changed.
    Refused(ReplicaRefusal),
}

impl<'a> ReplicaResult<'a> {
    /// The value or reply, or an empty one.
    #[inline]
    #[must_use]
    pub const fn value(&self) -> &'a [u8] {
        match self {
            Self::Cell(Some(cell)) => cell.value(),
            Self::Promised(Promise { value: Some(value), .. }) => value,
            Self::Proposal(ProposalOutcome::Done(reply)) => reply,
            _ => &[],
        }
    }

    /// Returns the result with another value.
    #[must_use]
    pub const fn with_value(self, value: &[u8]) -> ReplicaResult<'_> {
        match self {
            Self::Cell(Some(cell)) => ReplicaResult::Cell(Some(cell.summary().with(value))),
            Self::Cell(None) => ReplicaResult::Cell(None),
            Self::Summary(summary) => ReplicaResult::Summary(summary),
            Self::Promised(Promise { summary, value: held, room }) => {
                let value = if held.is_some() { Some(value) } else { None };
                ReplicaResult::Promised(Promise { summary, value, room })
            }
            Self::Applied { existed } => ReplicaResult::Applied { existed },
            Self::Superseded { by, what } => ReplicaResult::Superseded { by, what },
            Self::Accepted { promises_next } => ReplicaResult::Accepted { promises_next },
            Self::Proposal(ProposalOutcome::Done(_)) => ReplicaResult::Proposal(ProposalOutcome::Done(value)),
            Self::Proposal(ProposalOutcome::Refused(reason)) => {
                ReplicaResult::Proposal(ProposalOutcome::Refused(reason))
            }
            Self::Proposal(ProposalOutcome::Unknown) => ReplicaResult::Proposal(ProposalOutcome::Unknown),
            Self::Proposal(ProposalOutcome::Extended { remaining_ms }) => {
                ReplicaResult::Proposal(ProposalOutcome::Extended { remaining_ms })
            }
            Self::Refused(refusal) => ReplicaResult::Refused(refusal),
        }
    }
}

/// Why a replica refused a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaRefusal {
    /// The request has another epoch than the replica, which is in this one.
    Epoch(Epoch),
    /// The version is further ahead of the replica's clock than is allowed.
    Drift,
    /// The replica's memory limit is reached.
    OutOfMemory,
    /// The replica's limit of dead cells is reached: no new key is created there.
    DeadCells,
    /// The replica does not serve such requests now.
    NotServing,
    /// The replica's persisted clock bound is below the version. It is being raised: ask again.
    ClockBound,
    /// The replica's process was suspended for longer than the operation had left.
    Overdue,
    /// To `Accept`: the ballot is not promised, or a higher one has replaced it.
    NotPromised,
    /// To `Repair`: a higher ballot is promised.
    Promised,
    /// To `Patch` and `CatchUp`: the replica holds the version of the base, but the patch does not fit. It needs the
    /// whole cell.
    NeedsWhole,
}

impl ReplicaRefusal {
    /// Whether to repeat the request after a moment.
    #[inline]
    #[must_use]
    pub const fn passes(self) -> bool {
        matches!(self, Self::Epoch(_) | Self::ClockBound)
    }
}

/// The answer of a replica that has promised a ballot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Promise<'a> {
    /// The present cell without its value, if any.
    pub summary: Option<Summary>,
    /// The value, if it was requested and there is one.
    pub value: Option<&'a [u8]>,
    /// The memory available for the new cell.
    pub room: Room,
}

/// A request for the next page of cells, from a node that recovers or receives new keys.
/// It can be repeated, and its source keeps nothing between two.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fetch {
    /// The id of the page.
    pub operation: OperationId,
    /// The sender's epoch.
    pub epoch: Epoch,
    /// The token at which the page begins.
    pub from: Token,
}

/// A request for a list of keys without values, for a scan of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct List {
    /// The id of the list.
    pub operation: OperationId,
    /// The sender's epoch.
    pub epoch: Epoch,
    /// The database whose keys are listed.
    pub space: Space,
    /// The cursor at which the list begins.
    pub cursor: u64,
    /// Approximate number of keys; 0 requests only the total.
    pub count: u32,
}

/// The outcome of a proposal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProposalOutcome<'a> {
    /// It was done, with this reply.
    Done(&'a [u8]),
    /// Nothing was changed.
    Refused(Refusal),
    /// It may take effect.
    Unknown,
    /// It is in progress; the final outcome follows.
    Extended {
        /// Time until it times out, in milliseconds.
        remaining_ms: u16,
    },
}

/// The last acceptance of a change, which the proposer leaves to the node that forwarded the change: all other replicas
/// of the majority have already accepted it. When the receiver's replica has accepted the cell, the change is done, and
/// the receiver replies to its client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastAcceptance<'a> {
    /// The id of the replica's answer.
    pub round: OperationId,
    /// The sender's epoch.
    pub epoch: Epoch,
    /// The cell to accept.
    pub cell: Cell<'a>,
    /// The next ballot, to be promised at the same time.
    pub next: Option<Version>,
    /// The reply to the client.
    pub reply: &'a [u8],
}

#[cfg(any(test, feature = "examples"))]
impl<'a> ReplicaRequest<'a> {
    /// A request about the key `k` in epoch 1, for tests.
    pub const fn example(operation: OperationId, task: ReplicaTask<'a>) -> Self {
        Self { operation, epoch: Epoch(1), remaining_ms: 1000, key: b"k", task, durable: false }
    }
}

#[cfg(any(test, feature = "examples"))]
impl<'a> Proposal<'a> {
    /// A proposal about the key `k` in epoch 1, for tests.
    pub const fn example(slot: u32, proposed: Proposed<'a>) -> Self {
        let operation = OperationId::Operation { slot, round: 0 };
        Self {
            operation,
            epoch: Epoch(1),
            remaining_ms: 1000,
            key: b"k",
            report: None,
            proposed,
            durable: false,
        }
    }
}
