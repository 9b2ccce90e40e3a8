//! What the transactions of a worker get from it, and what they ask of it.

use std::time::Duration;

use bytes::Bytes;

use crate::Outcome;
use crate::evaluate::{Environment, Evaluator};
use annulus_command::{CommandError, Scan};
use annulus_core::cells::lock::AttemptId;
use annulus_core::types::{Epoch, KeyHash, NodeNumber, Timestamp, ValueType, Version, WallTime};

/// Where the reply to a program goes, chosen by the caller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProgramTag(pub usize);

/// Where the answer to a step goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ticket {
    pub(super) task: u32,
    /// The index of the key within its task.
    pub(super) key: u32,
    /// Whether the program cannot be tried again if the outcome of this step is unknown.
    pub is_final: bool,
}

/// What the caller must do.
pub enum Output {
    /// Propose a change, and pass its outcome to `Transactions::answer` if there is a ticket. In cache mode, a
    /// change that `adds` data waits for room.
    Change { ticket: Option<Ticket>, key: Vec<u8>, change: Vec<u8>, durable: bool, adds: bool },
    /// Find out whether a majority of the key's replicas holds this version as its newest one. The answer has no bytes
    /// if it does, and is a refusal otherwise.
    Check { ticket: Ticket, key: Vec<u8>, version: Version, durable: bool },
    /// Evict keys until so many bytes more are free.
    MakeRoom { bytes: usize },
    /// Scan the keys for a program, and pass the result to `Transactions::add_listing`.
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
pub struct LocalValue {
    pub version: Version,
    pub locked_by: Option<AttemptId>,
    /// While these bytes are kept, a patch has to copy them.
    pub bytes: Bytes,
    pub expires_at: Option<WallTime>,
    pub value_type: ValueType,
}

/// The replica of this node, which may be behind or may not hold a key at all.
pub trait LocalCells {
    fn value(&self, hash: KeyHash, key: &[u8]) -> Option<LocalValue>;

    fn is_locked(&self, hash: KeyHash, key: &[u8]) -> bool;
}

/// Where keys are, in the present view of the ring.
pub trait Placement {
    fn own(&self) -> NodeNumber;

    /// The nodes that have a key, and serve it.
    fn replicas(&self, hash: KeyHash) -> Vec<NodeNumber>;

    /// Whether this node is one of them.
    fn is_local(&self, hash: KeyHash) -> bool;

    fn proposer(&self, hash: KeyHash) -> Option<NodeNumber>;
}

/// What the machine needs from its worker in a turn.
pub struct Surroundings<'a> {
    pub now: Timestamp,
    /// The latest time of any version that the worker knows, or the wall time if that is later.
    pub wall: WallTime,
    /// The timeout of an operation, or longer if replicas answer slowly.
    pub timeout: Duration,
    pub flushed: Epoch,
    pub hash_seed: u64,
    /// In a cache, the largest growth for which keys are evicted, so that memory which is lacking will soon be there.
    pub evicted_bytes_max: Option<usize>,
    /// The size of this node's reserve for writes that drain it. Those of the other nodes are taken to be the same.
    pub reserve_bytes: i64,
    /// The number of the last attempt. No other worker has its writer.
    pub last_number: &'a mut Version,
    pub evaluator: &'a mut Evaluator,
    pub environment: &'a mut dyn Environment,
    pub local: &'a dyn LocalCells,
    pub placement: &'a dyn Placement,
}

/// Number of events of each kind.
#[derive(Clone, Copy, Default, Debug)]
pub struct Counts {
    /// Programs that were evaluated at the proposer of their only key.
    pub programs_at_proposer: u64,
    /// Programs that a home has carried out for this worker.
    pub programs_at_home: u64,
    pub attempts: u64,
    pub attempts_committed: u64,
    /// Attempts that ended without effect, because of another transaction, a write or their deadline.
    pub attempts_conflicting: u64,
    /// Attempts whose locks or record were still there after their deadline, and that this worker has finished.
    pub attempts_resolved: u64,
}
