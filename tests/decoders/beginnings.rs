//! What fuzzing begins with, for each decoder.

use annulus::message::consensus::{
    self, Change, LogEntry, MessageKind, Metadata, PersistentState, Role, Snapshot, VoterSet,
};
use annulus::message::control::{
    ChangeResponse, ClockMessage, ClockReadings, ControlMessage, CopyState, KeyCopy,
};
use annulus::message::gossip::Peer;
use annulus::message::member::{MemberAnswer, MemberQuestion};
use annulus::message::peer::{
    Cell, Content, OperationId, Promise, ReplicaRefusal, ReplicaRequest, ReplicaResponse, ReplicaResult,
    ReplicaTask, Room, Supersession,
};
use annulus::message::topology::{
    ClusterLayout, Denial, GroupPosition, JoinRequest, MemberProcess, MemberReport, MirrorChange,
    ProtocolVersions, Setting, Standing, Succession, Topology, TopologyChange,
};
use annulus::message::{Condition, Envelope, ExpiryChange, Outcome, Refusal, Reply, Request, RequestId};
use annulus::protocol::chunk::chunk_head;
use annulus::protocol::client::{RequestBatchWriter, encode_request, encode_response};
use annulus::protocol::control::encode_control;
use annulus::protocol::gossip::GossipCodec;
use annulus::protocol::handshake::{Handshake, LinkRefusal, Purpose, encode_handshake};
use annulus::protocol::metadata::{METADATA_HEADER_BYTES, encode_metadata};
use annulus::protocol::peer::{Heartbeat, encode_answer, encode_heartbeat, encode_replica_request};
use annulus::protocol::preamble::{Greeting, Preamble, encode_greeting, encode_preamble};
use annulus::types::{
    ClusterId, Epoch, Incarnation, Level, NodeNumber, ProcessId, Timestamp, Version, WallTime,
};
use foca::{Codec, Header, Member, Message, State};

pub(crate) fn inputs() -> Vec<(&'static str, Vec<Vec<u8>>)> {
    vec![
        ("resp_request", resp()),
        ("native_request", requests()),
        ("native_response", responses()),
        ("peer_message", messages()),
        ("peer_chunks", chunks()),
        ("gossip", gossip()),
        ("control", control()),
        (
            "metadata",
            vec![
                metadata(a_snapshot(ClusterLayout::Ring), entries()),
                metadata(a_snapshot(ClusterLayout::Mirror), entries_of_mirror()),
            ],
        ),
        ("openings", openings()),
        ("glob_pattern", patterns()),
        ("numbers", numbers()),
        ("rdb", crate::decoders::rdb::FILES.map(<[u8]>::to_vec).into()),
        ("collection", collections()),
        ("sketch", sketches()),
        ("libraries", libraries()),
    ]
}

/// Payloads without their ends: a plain source, two with quotes, and a compressed one.
fn libraries() -> Vec<Vec<u8>> {
    let quoted = b"\xF5\x12#!lua name=\"\\x41\"\n\xF5\x0F#!LUA name='b'\n";
    vec![
        b"\xF5\x0E#!lua name=a\nx".to_vec(),
        quoted.to_vec(),
        b"\xF5\xC3\x11\x16\x0D#!lua name=a\n-\xC0\x00".to_vec(),
    ]
}

/// An empty sketch, one with each kind of run, one whose runs are too long, and a dense one.
fn sketches() -> Vec<Vec<u8>> {
    let sparse = |runs: &[u8]| [b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80", runs].concat();
    let dense = b"HYLL\0\0\0\0\0\0\0\0\0\0\0\x80\x41\x10\x04".to_vec();
    vec![sparse(b"\x7f\xff"), sparse(b"\x03\x87\x7f\xf7"), sparse(b"\x7f\xff\x80"), dense]
}

/// A few changes of each large sample, and of a packed collection.
fn collections() -> Vec<Vec<u8>> {
    let packed = b"\x01\x21\x02\x00\x01\x00\x04nameAdaflagjob\x0e\x80\x12\x00\x15\x00";
    let changes = [2, 3, 4, 5, 108, 109, 126, 127];
    vec![[&[0], &changes[..]].concat(), [&[1], &changes[..]].concat(), [&[7], &changes[..], packed].concat()]
}

/// Messages of 8, 100 and 1000 bytes in parts, together and each cut short.
fn chunks() -> Vec<Vec<u8>> {
    let mut inputs = Vec::new();
    for (total, step) in [(8, 8), (8, 3), (100, 40), (1000, 400)] {
        let message: Vec<u8> = (0..total).map(|byte| byte as u8).collect();
        let mut bytes = Vec::new();
        for from in (0..total).step_by(step) {
            let part = &message[from..total.min(from + step)];
            bytes.extend_from_slice(&chunk_head(total, from, part.len()));
            bytes.extend_from_slice(part);
        }
        inputs.push(bytes[..bytes.len() - 1].to_vec());
        inputs.push(bytes);
    }
    inputs.push(inputs.concat());
    inputs
}

fn gossip() -> Vec<Vec<u8>> {
    let [own, one, other] = [0, 1, 2].map(|node| Peer::new(NodeNumber(node), Incarnation(0)));
    let messages = [
        Message::Ping(1),
        Message::Ack(1),
        Message::PingReq { target: other, probe_number: 1 },
        Message::IndirectPing { origin: other, probe_number: 1 },
        Message::IndirectAck { target: other, probe_number: 1 },
        Message::ForwardedAck { origin: other, probe_number: 1 },
        Message::Announce,
        Message::Feed,
        Message::Gossip,
        Message::TurnUndead,
    ];
    let members = [State::Alive, State::Suspect, State::Down]
        .into_iter()
        .flat_map(|state| [own, other].map(|peer| Member::new(peer, 1, state)));
    let mut news = Vec::from(6_u16.to_be_bytes());
    for member in members {
        GossipCodec.encode_member(&member, &mut news).expect("a vector has room");
    }
    let mut inputs = vec![news[2..].to_vec()];
    for message in messages {
        let mut bytes = Vec::new();
        let header = Header { src: one, src_incarnation: 1, dst: own, message };
        GossipCodec.encode_header(&header, &mut bytes).expect("a vector has room");
        inputs.push([&bytes[..], &news].concat());
        inputs.push(bytes);
    }
    inputs
}

fn a_snapshot(layout: ClusterLayout) -> Snapshot {
    let mut topology = Topology::new(ClusterId(7), 8, annulus::config::settings(3, Some(1)));
    topology.mirror = (layout == ClusterLayout::Mirror).then(Box::default);
    let founded = PersistentState::founding(
        topology,
        JoinRequest { previous_number: None, replaces: false, ..an_entrance() },
    )
    .expect("a founder");
    let [one, two, three] = [1, 2, 3].map(NodeNumber);
    let voter_set = VoterSet {
        voters: vec![one, two],
        learners: vec![three],
        voters_outgoing: vec![one],
        learners_next: vec![],
        auto_leave: true,
    };
    Snapshot { voter_set, ..founded.snapshot }
}

fn an_entrance() -> JoinRequest {
    let address = "127.0.0.1:7500".parse().expect("an address");
    JoinRequest {
        name: "n1".parse().expect("a name"),
        process_id: ProcessId(std::num::NonZeroU64::MIN),
        previous_number: Some(NodeNumber(1)),
        keeps_data: false,
        replaces: true,
        peer_address: address,
        client_address: address.into(),
        zone: "z".parse().expect("a name"),
        virtual_nodes: 4,
        protocol: ProtocolVersions::OWN,
    }
}

fn entries() -> Vec<LogEntry> {
    let command = TopologyChange::Set(Setting::DriftMaxMs(7));
    let roles = vec![(Role::Voter, NodeNumber(2)), (Role::Gone, NodeNumber(3))];
    let changes = [Change::Nothing, Change::Topology(command), Change::Voters(roles)];
    let entry = |(index, change)| LogEntry { term: 2, index, change };
    (2..).zip(changes).map(entry).collect()
}

fn entries_of_mirror() -> Vec<LogEntry> {
    let (term, node) = (1, NodeNumber(1));
    let process = MemberProcess { node, incarnation: Incarnation(1) };
    let (position, standing) = (GroupPosition { term, number: 9 }, Standing::Witness { has_files: true });
    let changes = [
        MirrorChange::Report {
            term,
            process,
            report: MemberReport { position, standing, time: WallTime(5) },
        },
        MirrorChange::Opened { term },
        MirrorChange::Doubt { term, process, doubts: true },
        MirrorChange::SwitchOver { term, to: Some(node) },
        MirrorChange::Seal { term, succession: Succession::default(), toggles: Some(NodeNumber(2)) },
        MirrorChange::Leave { node },
    ];
    let changes = changes.map(|change| Change::Topology(TopologyChange::Mirror(change)));
    (2..).zip(changes).map(|(index, change)| LogEntry { term: 2, index, change }).collect()
}

fn metadata(snapshot: Snapshot, entries: Vec<LogEntry>) -> Vec<u8> {
    let name = "n1".parse().expect("a name");
    let persistent_state =
        PersistentState { term: 2, vote: Some(NodeNumber(1)), commit: 3, snapshot, entries };
    let whole = encode_metadata(
        &Metadata { name, number: NodeNumber(1), clock_bound: WallTime(5), persistent_state },
        1,
    );
    // The property puts a header in front.
    whole[METADATA_HEADER_BYTES..].to_vec()
}

fn control() -> Vec<Vec<u8>> {
    let message = |kind, entries, snapshot| {
        ControlMessage::Consensus(Box::new(consensus::Message {
            kind,
            from: NodeNumber(1),
            to: NodeNumber(2),
            term: 2,
            index: 1,
            log_term: 1,
            commit: 1,
            commit_term: 1,
            reject: false,
            reject_hint: 0,
            request_snapshot: 0,
            priority: -1,
            context: vec![1],
            entries,
            snapshot,
        }))
    };
    let copy = KeyCopy { version: Version::default(), state: CopyState::Value(9), expires_at: None };
    let clocks = ClockReadings { machine: WallTime(2), in_use: Some(WallTime(3)) };
    let time = ClockMessage { asked_at: Timestamp(1), clocks: Some(clocks) };
    let denied = ChangeResponse::Denied(Denial::NameTaken("n1".parse().expect("a name")));
    let other_layout = Denial::OtherLayout(ClusterLayout::Mirror, "a rebalance".into());
    let respond = |response| ControlMessage::Response { id: 0, response: Box::new(response) };
    let said = [
        ControlMessage::Gossip(vec![1, 2, 3]),
        message(MessageKind::Append, entries(), None),
        message(MessageKind::Snapshot, vec![], Some(a_snapshot(ClusterLayout::Ring))),
        message(MessageKind::Append, entries_of_mirror(), None),
        message(MessageKind::Snapshot, vec![], Some(a_snapshot(ClusterLayout::Mirror))),
        message(MessageKind::Vote, vec![], None),
        ControlMessage::Request { id: 0, command: Box::new(TopologyChange::Join(an_entrance())) },
        ControlMessage::Request { id: 0, command: Box::new(TopologyChange::Remove { node: NodeNumber(2) }) },
        respond(ChangeResponse::Done(a_snapshot(ClusterLayout::Ring).topology)),
        respond(ChangeResponse::NotLeader("127.0.0.1:7500".parse().expect("an address"))),
        respond(denied),
        respond(ChangeResponse::Denied(other_layout)),
        ControlMessage::Time(time),
        ControlMessage::Received { permille: 300 },
        ControlMessage::FindKey { id: 1, key: b"key".to_vec() },
        ControlMessage::KeyFound { id: 1, copy: Some(copy.clone()) },
        ControlMessage::ValueFound { id: 1, copy, value_type: annulus::types::ValueType::Hash },
        ControlMessage::StateFound { id: 1, report: Box::default(), member: None, culprits: Box::default() },
        ControlMessage::Unreached(vec![NodeNumber(1), NodeNumber(300)]),
        ControlMessage::SentinelAt("n1.example:26379".parse().expect("an address")),
        ControlMessage::AskMember {
            id: 1,
            question: MemberQuestion::Change(vec![("hz".into(), "5".into())]),
        },
        ControlMessage::MemberAnswers {
            id: 1,
            answer: MemberAnswer::Settings(vec![("hz".into(), "5".into())]),
        },
        ControlMessage::TlsAt("n1.example:7440".parse().expect("an address")),
    ];
    encode_each(&said, encode_control)
}

/// One input for each message.
fn encode_each<T>(messages: &[T], encode: impl Fn(&T, &mut Vec<u8>)) -> Vec<Vec<u8>> {
    let mut inputs = vec![Vec::new(); messages.len()];
    messages.iter().zip(&mut inputs).for_each(|(message, input)| encode(message, input));
    inputs
}

fn texts(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

fn resp() -> Vec<Vec<u8>> {
    texts(&[
        "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nvalue\r\n",
        "*0\r\n",
        "*-1\r\n",
        "*1\r\n$0\r\n\r\n",
        "*2\r\n$3\r\nGET\r\n$9999999999\r\n",
        "*1000000\r\n$1\r\na\r\n",
        "PING\r\n",
        "set \"a\\x00\\n\" 'b\\'c' plain\n",
        "set \"open\r\n",
        "\r\n",
        "*1\r\n:5\r\n",
        "*01\r\n$4\r\nPING\r\n",
    ])
}

fn requests() -> Vec<Vec<u8>> {
    let id = RequestId(7);
    let (key, value) = (&b"key"[..], &b"value"[..]);
    let put = |condition, expiry| Request::Put { key, value, condition, expiry };
    let list = [
        Request::Ping,
        Request::Authenticate { user: b"", password: b"secret" },
        Request::Stats,
        Request::Cluster,
        Request::Scan { cursor: 1 << 40, count: 10 },
        Request::Get { key },
        Request::GetRange { key, start: -3, end: 2 },
        put(Condition::Always, ExpiryChange::Clear),
        put(Condition::Absent, ExpiryChange::AfterMs(5)),
        put(Condition::VersionIs(Version::default()), ExpiryChange::At(WallTime(9))),
        Request::Remove { key, condition: Condition::Present },
        Request::Increment { key, delta: -1 },
        Request::Append { key, value },
        Request::Expire { key, expiry: ExpiryChange::Keep },
    ];
    let mut inputs: Vec<Vec<u8>> = Vec::new();
    let mut batch = Vec::new();
    let mut writer = RequestBatchWriter::begin(id, Some(Level::All), false, &mut batch);
    for request in list {
        let envelope = Envelope { id, level: Some(Level::Quorum), request, durable: false };
        let mut input = Vec::new();
        encode_request(&envelope, &mut input);
        inputs.push(input);
        if matches!(request, Request::Get { .. } | Request::Put { .. }) {
            writer.push(&Envelope { id, level: None, request, durable: false }, &mut batch);
        }
    }
    writer.finish(&mut batch);
    inputs.push(batch);
    inputs
}

fn responses() -> Vec<Vec<u8>> {
    let version = Version::default();
    let outcomes = [
        Outcome::Done(Reply::Pong),
        Outcome::Done(Reply::Absent),
        Outcome::Done(Reply::Value { version, expires_at: Some(WallTime(5)), value: b"value" }),
        Outcome::Done(Reply::Value { version, expires_at: None, value: b"" }),
        Outcome::Done(Reply::Written { version }),
        Outcome::Done(Reply::Removed { existed: true }),
        Outcome::Refused { reason: Refusal::OutOfMemory, message: "full" },
        Outcome::Refused { reason: Refusal::ConditionFailed { current: Some(version) }, message: "" },
        Outcome::Unknown { message: "late" },
    ];
    encode_each(&outcomes, |outcome, out| encode_response(RequestId(3), outcome, out))
}

fn messages() -> Vec<Vec<u8>> {
    let operation = OperationId::Operation { slot: 3, round: 9 };
    let version = Version::default();
    let contents = [
        Content::string(b"value", None),
        Content::string(b"v", Some(WallTime(77))),
        Content::Expired,
        Content::Hollow { expires_at: WallTime(78) },
        Content::Tombstone,
    ];
    let cells = contents.map(|content| Cell { version, content });
    let mut tasks = vec![ReplicaTask::Read, ReplicaTask::ReadVersion];
    let mut verdicts = vec![
        ReplicaResult::Cell(None),
        ReplicaResult::Summary(None),
        ReplicaResult::Applied { existed: true },
        ReplicaResult::Superseded { by: version, what: Supersession::Plain },
        ReplicaResult::Promised(Promise { summary: None, value: None, room: Room::NoNewKeys }),
        ReplicaResult::Refused(ReplicaRefusal::Epoch(Epoch(4))),
        ReplicaResult::Refused(ReplicaRefusal::Drift),
    ];
    for cell in cells {
        tasks.extend([ReplicaTask::Write(cell), ReplicaTask::Repair(cell)]);
        verdicts.extend([ReplicaResult::Cell(Some(cell)), ReplicaResult::Summary(Some(cell.summary()))]);
    }
    let requests = encode_each(&tasks, |&task, out| {
        let (epoch, key) = (Epoch(2), b"key");
        let request = ReplicaRequest { operation, epoch, remaining_ms: 7, key, task, durable: false };
        encode_replica_request(&request, out);
    });
    let answers =
        encode_each(&verdicts, |&result, out| encode_answer(&ReplicaResponse { operation, result }, out));
    let heartbeats = [Heartbeat::Call, Heartbeat::Response, Heartbeat::Goodbye];
    [requests, answers, encode_each(&heartbeats, |&heartbeat, out| encode_heartbeat(heartbeat, out))].concat()
}

fn openings() -> Vec<Vec<u8>> {
    let handshake = |purpose| {
        let process_id = ProcessId(std::num::NonZeroU64::MAX);
        encode_handshake(&Handshake::new(purpose, ClusterId(1), NodeNumber(2), process_id)).to_vec()
    };
    vec![
        encode_preamble(Preamble { level: None }).to_vec(),
        encode_preamble(Preamble { level: Some(Level::Linearizable) }).to_vec(),
        encode_greeting(Greeting::Welcome { authentication_required: true }).to_vec(),
        encode_greeting(Greeting::VersionUnsupported { spoken: 1 }).to_vec(),
        handshake(Purpose::Hello),
        handshake(Purpose::Follow),
        handshake(Purpose::Pass),
        handshake(Purpose::Welcome),
        handshake(Purpose::Refused(LinkRefusal::OtherProcess)),
    ]
}

fn patterns() -> Vec<Vec<u8>> {
    let patterns = [
        ("*", "anything"),
        ("h?llo", "hello"),
        ("h[a-e]llo", "hello"),
        ("h[^e]llo", "hallo"),
        ("\\*", "*"),
        ("a*b*c*d", "aXbYcZd"),
        ("[", "["),
        ("*****************x", "aaaaaaaaaaaaaaaaaaaaaaaa"),
        ("[a-", "a"),
    ];
    let input = |(pattern, text): &(&str, &str)| {
        [&[pattern.len() as u8], pattern.as_bytes(), text.as_bytes()].concat()
    };
    patterns.iter().map(input).collect()
}

fn numbers() -> Vec<Vec<u8>> {
    texts(&[
        "0",
        "-1",
        "9223372036854775807",
        "-9223372036854775808",
        "9223372036854775808",
        "+1",
        "01",
        "1.5",
        "-0.1e10",
        "0x1p3",
        "1e4932",
        "nan",
        "inf",
        "3.0000000000000000000000001",
        " 1",
        "1 ",
    ])
}
