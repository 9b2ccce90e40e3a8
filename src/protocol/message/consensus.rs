//! Messages, entries and snapshots of the topology log (Raft).
//!
//! Invariant: these types mirror those of the Raft library, so that only our own bounded codec reads bytes from the
//! network. `annulus_cluster::topology` checks messages before the library sees them.
//!
//! Source: Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm" (2014); PreVote, CheckQuorum
//! and leadership transfer: Ongaro's dissertation (2014), sections 3.10, 6.2 and 9.6.

use serde::{Deserialize, Serialize};

use crate::message::topology::{Name, Topology, TopologyChange};
use annulus_core::types::{NodeNumber, WallTime};

/// Rises with each election.
pub type Term = u64;

/// Position in the log.
pub type Index = u64;

/// The kind of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MessageKind {
    /// Entries to append.
    Append,
    /// Its answer.
    Appended,
    /// Requests a pre-vote.
    RequestPreVote,
    /// Its answer.
    PreVote,
    /// Requests a vote.
    RequestVote,
    /// Its answer.
    Vote,
    /// Shows that the leader is alive.
    Heartbeat,
    /// Its answer.
    HeartbeatHeard,
    /// A snapshot instead of entries.
    Snapshot,
    /// Tells a voter to start an election at once (leadership transfer).
    CampaignNow,
}

/// A message from one node to another.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Message {
    /// The kind.
    pub kind: MessageKind,
    /// The sender.
    pub from: NodeNumber,
    /// The receiver.
    pub to: NodeNumber,
    /// The sender's term, or the one that a pre-vote is about.
    pub term: Term,
    /// The position in the log that the message refers to.
    pub index: Index,
    /// The term of the entry there.
    pub log_term: Term,
    /// The highest position that the sender knows to be committed.
    pub commit: Index,
    /// The term of the entry there.
    pub commit_term: Term,
    /// Whether the request is rejected.
    pub reject: bool,
    /// The position from which the leader should continue.
    pub reject_hint: Index,
    /// Unused: the minimum index of a requested snapshot.
    pub request_snapshot: Index,
    /// Unused: the sender's priority in elections.
    pub priority: i64,
    /// Bytes that the answer repeats.
    pub context: Vec<u8>,
    /// Entries of the log.
    pub entries: Vec<LogEntry>,
    /// A snapshot.
    pub snapshot: Option<Snapshot>,
}

/// An entry of the log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogEntry {
    /// The term in which it was proposed.
    pub term: Term,
    /// Its position.
    pub index: Index,
    /// Its content.
    pub change: Change,
}

/// The content of an entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Change {
    /// An empty entry, with which a leader begins its term.
    Nothing,
    /// A change of the topology.
    Topology(TopologyChange),
    /// A change of the voters; an empty list ends a joint configuration.
    Voters(Vec<(Role, NodeNumber)>),
}

/// The role of a node in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Role {
    /// A voter.
    Voter,
    /// A learner: receives the log and has no vote.
    Learner,
    /// Not a member.
    Gone,
}

/// The voters and learners of the log.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct VoterSet {
    /// They vote.
    pub voters: Vec<NodeNumber>,
    /// Nodes that receive the log and have no vote.
    pub learners: Vec<NodeNumber>,
    /// The previous voters, while a joint configuration lasts.
    pub voters_outgoing: Vec<NodeNumber>,
    /// Voters that become learners when the joint configuration ends.
    pub learners_next: Vec<NodeNumber>,
    /// Whether the joint configuration ends automatically.
    pub auto_leave: bool,
}

/// The state up to a position in the log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Snapshot {
    /// The last position that it includes.
    pub index: Index,
    /// The term of the entry there.
    pub term: Term,
    /// The voters and learners.
    pub voter_set: VoterSet,
    /// The topology.
    pub topology: Topology,
}

/// The persistent state of a node's log (Raft, figure 2).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PersistentState {
    /// The latest known term.
    pub term: Term,
    /// The node that got this node's vote in that term.
    pub vote: Option<NodeNumber>,
    /// The highest position known to be committed.
    pub commit: Index,
    /// The state before the first entry.
    pub snapshot: Snapshot,
    /// The entries after it.
    pub entries: Vec<LogEntry>,
}

/// A node's metadata.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Metadata {
    /// The node's name.
    pub name: Name,
    /// Its number.
    pub number: NodeNumber,
    /// The persisted clock bound: no version that the node has issued or stored is beyond this time.
    pub clock_bound: WallTime,
    /// The state of its topology log.
    pub persistent_state: PersistentState,
}
