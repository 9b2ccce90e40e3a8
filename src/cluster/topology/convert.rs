//! Converts between the Raft library's types and ours.
//!
//! Invariant: the library's protobuf parser reads only bytes that this process has encoded from our types, never bytes
//! of another node or of the disk. The data of snapshots and entries has our own encoding. The library's node ids are
//! our node numbers.

use protobuf::Message as _;
use raft::eraftpb::{self, ConfChangeSingle, ConfChangeType, ConfChangeV2, EntryType, MessageType};

use annulus_core::types::NodeNumber;
use annulus_protocol::message::consensus::{
    Change, LogEntry, Message, MessageKind, Role, Snapshot, VoterSet,
};

const KINDS: [(MessageKind, MessageType); 10] = [
    (MessageKind::Append, MessageType::MsgAppend),
    (MessageKind::Appended, MessageType::MsgAppendResponse),
    (MessageKind::RequestPreVote, MessageType::MsgRequestPreVote),
    (MessageKind::PreVote, MessageType::MsgRequestPreVoteResponse),
    (MessageKind::RequestVote, MessageType::MsgRequestVote),
    (MessageKind::Vote, MessageType::MsgRequestVoteResponse),
    (MessageKind::Heartbeat, MessageType::MsgHeartbeat),
    (MessageKind::HeartbeatHeard, MessageType::MsgHeartbeatResponse),
    (MessageKind::Snapshot, MessageType::MsgSnapshot),
    (MessageKind::CampaignNow, MessageType::MsgTimeoutNow),
];

const ROLES: [(Role, ConfChangeType); 3] = [
    (Role::Voter, ConfChangeType::AddNode),
    (Role::Learner, ConfChangeType::AddLearnerNode),
    (Role::Gone, ConfChangeType::RemoveNode),
];

pub(super) fn id(node: NodeNumber) -> u64 {
    u64::from(node.0)
}

/// The node with this id of the library; `None` for 0, which means no node.
pub(super) fn node(id: u64) -> Option<NodeNumber> {
    u16::try_from(id).ok().filter(|&number| number > 0).map(NodeNumber)
}

fn nodes(ids: &[u64]) -> Vec<NodeNumber> {
    ids.iter().copied().filter_map(node).collect()
}

fn ids(nodes: &[NodeNumber]) -> Vec<u64> {
    nodes.iter().copied().map(id).collect()
}

pub(super) fn to_conf_state(voter_set: &VoterSet) -> eraftpb::ConfState {
    let mut state = eraftpb::ConfState::default();
    state.set_voters(ids(&voter_set.voters));
    state.set_learners(ids(&voter_set.learners));
    state.set_voters_outgoing(ids(&voter_set.voters_outgoing));
    state.set_learners_next(ids(&voter_set.learners_next));
    state.auto_leave = voter_set.auto_leave;
    state
}

pub(super) fn from_conf_state(state: &eraftpb::ConfState) -> VoterSet {
    VoterSet {
        voters: nodes(state.get_voters()),
        learners: nodes(state.get_learners()),
        voters_outgoing: nodes(state.get_voters_outgoing()),
        learners_next: nodes(state.get_learners_next()),
        auto_leave: state.auto_leave,
    }
}

/// Encodes a change of voters for the library.
pub(super) fn to_conf_change(roles: &[(Role, NodeNumber)]) -> ConfChangeV2 {
    let change = |&(role, node): &(Role, NodeNumber)| {
        let (_, kind) = ROLES[role as usize];
        let mut single = ConfChangeSingle::default();
        single.set_change_type(kind);
        single.node_id = id(node);
        single
    };
    let mut change_of_all = ConfChangeV2::default();
    change_of_all.set_changes(roles.iter().map(change).collect::<Vec<_>>().into());
    change_of_all
}

/// Encodes a change as the data of an entry.
pub(super) fn command_bytes(change: &Change) -> Vec<u8> {
    postcard::to_vec(change).expect("what is in memory can be written")
}

pub(super) fn to_entry(entry: &LogEntry) -> eraftpb::Entry {
    let mut mirrored = eraftpb::Entry { term: entry.term, index: entry.index, ..Default::default() };
    match &entry.change {
        Change::Nothing => {}
        Change::Topology(_) => mirrored.data = command_bytes(&entry.change).into(),
        Change::Voters(roles) => {
            mirrored.set_entry_type(EntryType::EntryConfChangeV2);
            let bytes = to_conf_change(roles).write_to_bytes().expect("what is in memory can be written");
            mirrored.data = bytes.into();
        }
    }
    mirrored
}

/// Converts an entry that this process has encoded or proposed.
pub(super) fn from_own_entry(entry: &eraftpb::Entry) -> LogEntry {
    let change = if entry.get_entry_type() == EntryType::EntryNormal {
        if entry.data.is_empty() { Change::Nothing } else { command(&entry.data) }
    } else {
        let change = conf_change(entry);
        let role = |single: &ConfChangeSingle| {
            let (role, _) = ROLES.iter().find(|(_, kind)| *kind == single.get_change_type())?;
            Some((*role, node(single.node_id)?))
        };
        Change::Voters(change.get_changes().iter().filter_map(role).collect())
    };
    LogEntry { term: entry.term, index: entry.index, change }
}

/// The change of voters in an entry of this process.
pub(super) fn conf_change(entry: &eraftpb::Entry) -> ConfChangeV2 {
    ConfChangeV2::parse_from_bytes(&entry.data).expect("this process wrote it")
}

fn command(bytes: &[u8]) -> Change {
    postcard::from_bytes(bytes).expect("this process wrote it")
}

pub(super) fn to_snapshot(snapshot: &Snapshot) -> eraftpb::Snapshot {
    let data = postcard::to_vec(snapshot).expect("what is in memory can be written");
    let mut mirrored = eraftpb::Snapshot { data: data.into(), ..eraftpb::Snapshot::default() };
    let metadata = mirrored.mut_metadata();
    metadata.index = snapshot.index;
    metadata.term = snapshot.term;
    metadata.set_conf_state(to_conf_state(&snapshot.voter_set));
    mirrored
}

/// Converts a snapshot that this process has encoded.
pub(super) fn from_own_snapshot(snapshot: &eraftpb::Snapshot) -> Snapshot {
    postcard::from_bytes(&snapshot.data).expect("this process wrote it")
}

pub(super) fn to_message(message: &Message) -> eraftpb::Message {
    let mut mirrored = eraftpb::Message::default();
    let kind = KINDS.iter().find(|(kind, _)| *kind == message.kind);
    mirrored.set_msg_type(kind.expect("each kind has its row").1);
    mirrored.from = id(message.from);
    mirrored.to = id(message.to);
    mirrored.term = message.term;
    mirrored.index = message.index;
    mirrored.log_term = message.log_term;
    mirrored.commit = message.commit;
    mirrored.commit_term = message.commit_term;
    mirrored.reject = message.reject;
    mirrored.reject_hint = message.reject_hint;
    mirrored.request_snapshot = message.request_snapshot;
    mirrored.priority = message.priority;
    mirrored.context = message.context.clone().into();
    mirrored.set_entries(message.entries.iter().map(to_entry).collect::<Vec<_>>().into());
    if let Some(snapshot) = &message.snapshot {
        mirrored.set_snapshot(to_snapshot(snapshot));
    }
    mirrored
}

/// Converts a message that the library wants to send; `None` if it is not for another node.
pub(super) fn from_message(message: &eraftpb::Message) -> Option<Message> {
    let (kind, _) = KINDS.iter().find(|(_, kind)| *kind == message.get_msg_type())?;
    let snapshot = message.get_snapshot();
    Some(Message {
        kind: *kind,
        from: node(message.from)?,
        to: node(message.to)?,
        term: message.term,
        index: message.index,
        log_term: message.log_term,
        commit: message.commit,
        commit_term: message.commit_term,
        reject: message.reject,
        reject_hint: message.reject_hint,
        request_snapshot: message.request_snapshot,
        priority: message.priority,
        context: message.context.to_vec(),
        entries: message.get_entries().iter().map(from_own_entry).collect(),
        snapshot: (!snapshot.data.is_empty()).then(|| from_own_snapshot(snapshot)),
    })
}
