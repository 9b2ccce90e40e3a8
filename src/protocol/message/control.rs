//! Messages between the control threads of nodes: gossip, the topology log, clocks, unreachable nodes, and requests to
//! change the topology.
//!
//! Invariant: a request can be repeated without harm, and its answer describes the present state, not the effect of
//! that request.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::message::consensus;
use crate::message::description::MemberDescription;
use crate::message::description::survey::{Culprits, NodeReport};
use crate::message::endpoint::Endpoint;
use crate::message::member::{MemberAnswer, MemberQuestion};
use crate::message::topology::{Denial, Topology, TopologyChange};
use annulus_core::types::{NodeNumber, ProcessId, Timestamp, ValueType, Version, WallTime};

/// A message on a control link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ControlMessage {
    /// Gossip, encoded by the membership library.
    Gossip(Vec<u8>),
    /// A message of the topology log.
    Consensus(Box<consensus::Message>),
    /// A request to apply a command to the topology.
    Request {
        /// Identifies the answer.
        id: u32,
        /// The command.
        command: Box<TopologyChange>,
    },
    /// The answer to such a request.
    Response {
        /// The id of the request.
        id: u32,
        /// The outcome.
        response: Box<ChangeResponse>,
    },
    /// Clock readings, or a request for them.
    Time(ClockMessage),
    /// The share of its data that the sender has received in a recovery or rebalance.
    Received {
        /// The share in thousandths.
        permille: u16,
    },
    /// A request for what the node stores of a key, for an operator.
    FindKey {
        /// Identifies the answer.
        id: u32,
        /// The key.
        key: Vec<u8>,
    },
    /// The answer to such a request.
    KeyFound {
        /// The id of the request.
        id: u32,
        /// The copy; `None` if the node stores none.
        copy: Option<KeyCopy>,
    },
    /// The live nodes that the sender does not reach; repeated while there are any.
    Unreached(Vec<NodeNumber>),
    /// A request for the latest slow commands, for an operator.
    FindSlow {
        /// Identifies the answer.
        id: u32,
    },
    /// The answer to such a request.
    SlowFound {
        /// The id of the request.
        id: u32,
        /// The commands, the latest first.
        entries: Vec<SlowEntry>,
    },
    /// The position of the sender's commit log, or the last one that it knows of the receiver's.
    Synced(LogPosition),
    /// A request for the node's state at this moment, for an operator.
    FindReport {
        /// Identifies the answer.
        id: u32,
    },
    /// A [`Request`](Self::Request) whose client gives up at some time.
    TimedRequest {
        /// Identifies the answer.
        id: u32,
        /// The command.
        command: Box<TopologyChange>,
        /// The time of the cluster after which it is ignored. The remaining time would not do: a link that is cut keeps
        /// a message for minutes, and then delivers it.
        until: WallTime,
    },
    /// What the sender needs of the others; repeated while there is anything.
    Needs(Needs),
    /// Where the sender answers clients of Sentinel; repeated if it does.
    SentinelAt(Endpoint),
    /// Where the sender answers clients with TLS; repeated if it advertises its port without TLS.
    TlsAt(Endpoint),
    /// The answer to [`FindReport`](Self::FindReport).
    StateFound {
        /// The id of the request.
        id: u32,
        /// The state of the node.
        report: Box<NodeReport>,
        /// Its part in a mirror.
        member: Option<Box<MemberDescription>>,
        /// What it names as the causes of delays.
        culprits: Box<Culprits>,
    },
    /// The answer to [`FindKey`](Self::FindKey) , if the node has a value.
    ValueFound {
        /// The id of the request.
        id: u32,
        /// The copy.
        copy: KeyCopy,
        /// The type of the value.
        value_type: ValueType,
    },
    /// A question to a member of a mirror, for a client.
    AskMember {
        /// Identifies the answer.
        id: u32,
        /// The question.
        question: MemberQuestion,
    },
    /// The answer to such a question.
    MemberAnswers {
        /// The id of the question.
        id: u32,
        /// The answer.
        answer: MemberAnswer,
    },
}

/// What a node needs of the others.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Needs {
    /// It has so many dead cells that anti-entropy rounds should follow each other closely.
    pub is_crowded: bool,
    /// It will refuse new keys soon, unless dead cells are collected.
    pub needs_room: bool,
    /// Its recovery or its part of a rebalance advances, and needs time.
    pub advances: bool,
    /// Its disk is full, so it refuses clients' writes and depends on repairs.
    pub is_full: bool,
}

/// How much of a node's commit log was on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogPosition {
    /// The node.
    pub node: NodeNumber,
    /// Its process at that time.
    pub process_id: ProcessId,
    /// The last group of changes that was synced.
    pub group: u64,
}

/// An entry of the slow log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SlowEntry {
    /// Unique in the node, and rising.
    pub id: u64,
    /// When the command ended.
    pub at: WallTime,
    /// How long it took, in microseconds.
    pub duration_us: u64,
    /// Its name and arguments, truncated.
    pub arguments: Vec<Vec<u8>>,
    /// The address of its client.
    pub peer: Option<SocketAddr>,
    /// The name of its client.
    pub client_name: Box<[u8]>,
}

impl SlowEntry {
    /// Bytes of memory that it takes.
    #[must_use]
    pub fn allocated_bytes(&self) -> usize {
        let arguments = self.arguments.iter().map(|argument| size_of::<Vec<u8>>() + argument.capacity());
        size_of::<Self>() + arguments.sum::<usize>() + self.client_name.len()
    }
}

/// What a node stores of a key, without the value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyCopy {
    /// The version.
    pub version: Version,
    /// The state of the key.
    pub state: CopyState,
    /// When it expires, or has expired.
    pub expires_at: Option<WallTime>,
}

/// The state of a key on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CopyState {
    /// It has a value of this length in bytes.
    Value(u64),
    /// Its value has expired and was freed.
    Expired,
    /// It was removed.
    Removed,
}

/// The outcome of a request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "a message holds it in a box")]
pub enum ChangeResponse {
    /// The command is applied, in this topology.
    Done(Topology),
    /// The command is in progress, or no leader is known: ask again.
    Retry,
    /// The node at this address is the leader: ask there.
    NotLeader(SocketAddr),
    /// The command is refused.
    Denied(Denial),
}

/// Clock readings, or a request for them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClockMessage {
    /// The requesting node's monotonic time; the answer repeats it.
    pub asked_at: Timestamp,
    /// The readings; `None` in a request.
    pub clocks: Option<ClockReadings>,
}

/// Clock readings of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClockReadings {
    /// Its machine's clock.
    pub machine: WallTime,
    /// The time that the node uses; `None` while it does not serve.
    pub in_use: Option<WallTime>,
}
