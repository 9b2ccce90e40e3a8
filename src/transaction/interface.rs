//! What the transactions of a worker get from it, and what they ask of it.

use std::time::Duration;

use bytes::Bytes;

use crate::cells::lock::AttemptId;
use crate::command::{CommandError, Scan};
use crate::program::Outcome;
use crate::program::evaluate::{Environment, Evaluator};
use crate::types::{Epoch, KeyHash, NodeNumber, Timestamp, ValueType, Version, WallTime};

/// Where the reply to a program goes, chosen by the caller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ProgramTag(pub(crate) usize);

/// Where the answer to a step goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ticket {
    pub(super) task: u32,
    /// The index of the key within its task.
    pub(super) key: u32,
    /// Whether the program cannot be tried again if the outcome of this step is unknown.
    pub(crate) is_final: bool,
}

/// What the caller must do.
pub(crate) enum Output {
    /// Propose a change, and pass its outcome to `Transactions::answer` if there is a ticket. In cache mode, a
    /// change that `adds` data waits for room.
    Change { ticket: Option<Ticket>, key: Vec<u8>, change: Vec<u8>, durable: bool, adds: bool },
    /// Find out whether a majority of the key's replicas holds this version as its newest one. The answer has no bytes
    /// if it does, and is a refusal otherwise.
    Check { ticket: Ticket, key: Vec<u8>, version: Version, durable: bool },
    /// Evict keys until so many bytes more are free.
    MakeRoom { bytes: usize },
    /// Scan the keys for a program, and pass the reply in RESP2 to `Transactions::add_listing`.
    Scan { task: usize, tag: ProgramTag, scan: Box<Scan> },
    /// Repair the key at all its replicas.
    Repair { key: Vec<u8> },
    /// Tell the trace that the program which is answered next has waited for others at this key.
    Contended { tag: ProgramTag, key: Vec<u8>, until: Timestamp },
    /// Reply to the client.
    Reply { tag: ProgramTag, result: Result<Outcome, CommandError> },
    /// Answer the worker that has sent a program here; `None` if its outcome is unknown.
    Answer { tag: ProgramTag, answer: Option<Vec<u8>> },
}

/// A value of the local replica, whether or not it has expired. Of a locked key it is the one under the lock.
pub(crate) struct LocalValue {
    pub(crate) version: Version,
    pub(crate) locked_by: Option<AttemptId>,
    /// While these bytes are kept, a patch has to copy them.
    pub(crate) bytes: Bytes,
    pub(crate) expires_at: Option<WallTime>,
    pub(crate) value_type: ValueType,
}

/// The replica of this node, which may be behind or may not hold a key at all.
pub(crate) trait LocalCells {
    fn value(&self, hash: KeyHash, key: &[u8]) -> Option<LocalValue>;

    fn is_locked(&self, hash: KeyHash, key: &[u8]) -> bool;
}

/// Where keys are, in the present view of the ring.
pub(crate) trait Placement {
    fn own(&self) -> NodeNumber;

    /// The nodes that have a key, and serve it.
    fn replicas(&self, hash: KeyHash) -> Vec<NodeNumber>;

    /// Whether this node is one of them.
    fn is_local(&self, hash: KeyHash) -> bool;

    fn proposer(&self, hash: KeyHash) -> Option<NodeNumber>;

    /// Whether all nodes take the programs of others.
    fn has_homes(&self) -> bool;
}

/// What the machine needs from its worker in a turn.
pub(crate) struct Surroundings<'a> {
    pub(crate) now: Timestamp,
    /// The latest time of any version that the worker knows, or the wall time if that is later.
    pub(crate) wall: WallTime,
    /// The timeout of an operation, or longer if replicas answer slowly.
    pub(crate) timeout: Duration,
    pub(crate) flushed: Epoch,
    pub(crate) hash_seed: u64,
    /// In a cache, the largest growth for which keys are evicted, so that memory which is lacking will soon be there.
    pub(crate) evicted_bytes_max: Option<usize>,
    /// The size of this node's reserve for writes that drain it. Those of the other nodes are taken to be the same.
    pub(crate) reserve_bytes: i64,
    /// The number of the last attempt. No other worker has its writer.
    pub(crate) last_number: &'a mut Version,
    pub(crate) evaluator: &'a mut Evaluator,
    pub(crate) environment: &'a mut dyn Environment,
    pub(crate) local: &'a dyn LocalCells,
    pub(crate) placement: &'a dyn Placement,
}

/// Number of events of each kind.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Counts {
    /// Programs that were evaluated at the proposer of their only key.
    pub(crate) programs_at_proposer: u64,
    /// Programs that a home has carried out for this worker.
    pub(crate) programs_at_home: u64,
    pub(crate) attempts: u64,
    pub(crate) attempts_committed: u64,
    /// Attempts that ended without effect, because of another transaction, a write or their deadline.
    pub(crate) attempts_conflicting: u64,
    /// Attempts whose locks or record were still there after their deadline, and that this worker has finished.
    pub(crate) attempts_resolved: u64,
}
