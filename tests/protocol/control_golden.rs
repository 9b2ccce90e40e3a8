//! Pins the bytes of control messages, of handshakes and of a node's metadata, as `peer_golden` does for messages
//! about keys.

use annulus::message::consensus::{
    Change, LogEntry, Message, MessageKind as RaftKind, Metadata, PersistentState, Role, Snapshot, VoterSet,
};
use annulus::message::control::{
    ChangeResponse, ClockMessage, ClockReadings, ControlMessage, CopyState, KeyCopy, Needs,
};
use annulus::message::description::survey::{AwaitedKey, Culprits, KeyName, LargeKey, StayingLock};
use annulus::message::topology::{
    ClusterLayout, Denial, GroupPosition, JoinRequest, Lineage, MEMORY_POLICIES, MemberProcess, MemberReport,
    Mirror, MirrorChange, ModeSetting, NodeState, ProtocolVersions, Rebalance, Reign, RingMembers, Setting,
    Settings, SharedSetting, SharedSettings, Standing, Succession, Topology, TopologyChange,
};
use annulus::protocol::control::{decode_control, encode_control};
use annulus::protocol::handshake::{Handshake, Purpose, decode_handshake, encode_handshake};
use annulus::protocol::metadata::{decode_metadata, encode_metadata};
use annulus::types::{
    ClusterId, Epoch, Incarnation, NodeNumber, ProcessId, Timestamp, ValueType, Version, WallTime, Zone,
};

use crate::protocol::{hex, only_frame};

#[track_caller]
fn control_is(control: ControlMessage, golden: &str) {
    let mut out = Vec::new();
    encode_control(&control, &mut out);
    assert_eq!(hex(&out), golden, "{control:?}");
    assert_eq!(decode_control(only_frame(&out)), Ok(control));
}

fn change_is(change: TopologyChange, golden: &str) {
    control_is(ControlMessage::Request { id: 0, command: Box::new(change) }, golden);
}

#[track_caller]
fn response_is(id: u32, response: ChangeResponse, golden: &str) {
    control_is(ControlMessage::Response { id, response: Box::new(response) }, golden);
}

/// The bytes of a topology, which must decode to the same topology.
#[track_caller]
fn bytes_of(topology: &Topology) -> Vec<u8> {
    let bytes = postcard::to_vec(topology).expect("it can be written");
    assert_eq!(postcard::from_bytes(&bytes).as_ref(), Ok(topology));
    bytes
}

fn join_request() -> JoinRequest {
    JoinRequest {
        name: "n1".parse().expect("a name"),
        process_id: ProcessId(0x0102.try_into().expect("not zero")),
        previous_number: Some(NodeNumber(1)),
        keeps_data: false,
        replaces: false,
        peer_address: "127.0.0.1:7500".parse().expect("an address"),
        client_address: "[::1]:7400".parse().expect("an address"),
        zone: "a".parse().expect("a name"),
        virtual_nodes: 256,
        protocol: ProtocolVersions { oldest: 12, newest: 12 },
    }
}

fn topology() -> Topology {
    let settings = Settings {
        replication_factor: 3,
        bootstrap_expect: 1,
        drift_max_ms: 500,
        primary_timeout_ms: 500,
        operation_timeout_ms: 1000,
        value_bytes_max: 16 << 20,
        durability: annulus::types::Durability::None,
        default_level: annulus::types::Level::Quorum,
        redis_mode: ModeSetting::Cluster,
        notify_keyspace_events: annulus::message::notification::EventClasses::default(),
    };
    let mut topology = Topology::new(ClusterId(7), 8, settings);
    topology.protocol = 12;
    let join_request = JoinRequest { previous_number: None, ..join_request() };
    topology.apply(&TopologyChange::Join(join_request)).expect("it may enter");
    topology
}

fn persistent_state() -> PersistentState {
    let voter_set = VoterSet { voters: vec![NodeNumber(1)], ..VoterSet::default() };
    let snapshot = Snapshot { index: 9, term: 2, voter_set, topology: topology() };
    let change = Change::Voters(vec![(Role::Learner, NodeNumber(2))]);
    let entries = vec![LogEntry { term: 3, index: 10, change }];
    PersistentState { term: 3, vote: Some(NodeNumber(1)), commit: 9, snapshot, entries }
}

#[test]
fn control_messages() {
    control_is(ControlMessage::Gossip(vec![1, 2]), "0A 00 00 00 40 00 00 00 00 00 00 00 01 02");
    change_is(
        TopologyChange::Join(join_request()),
        "2A 00 00 00 42 00 00 00 00 00 00 00 00 02 6E 31 82 02 01 01 00 00 00 7F 00 00 01 CC 3A 0A 5B 3A \
         3A 31 5D 3A 37 34 30 30 01 61 80 02 0C 0C",
    );
    change_is(
        TopologyChange::Set(Setting::DriftMaxMs(500)),
        "0C 00 00 00 42 00 00 00 00 00 00 00 01 00 F4 03",
    );
    change_is(TopologyChange::Remove { node: NodeNumber(3) }, "0A 00 00 00 42 00 00 00 00 00 00 00 03 03");
    response_is(
        0,
        ChangeResponse::Done(topology()),
        "48 00 00 00 43 00 00 00 00 00 00 00 00 0C 07 08 02 01 00 03 01 F4 03 E8 07 80 80 80 08 03 00 00 \
         00 01 01 02 6E 31 01 82 02 00 7F 00 00 01 CC 3A 0A 5B 3A 3A 31 5D 3A 37 34 30 30 00 80 02 01 02 \
         00 0C 0C 01 01 61 02 02 00 00 00 00",
    );
    response_is(0, ChangeResponse::Retry, "09 00 00 00 43 00 00 00 00 00 00 00 01");
    response_is(
        0,
        ChangeResponse::NotLeader("127.0.0.1:7501".parse().expect("an address")),
        "10 00 00 00 43 00 00 00 00 00 00 00 02 00 7F 00 00 01 CD 3A",
    );
    response_is(0, ChangeResponse::Denied(Denial::NumbersSpent), "0A 00 00 00 43 00 00 00 00 00 00 00 03 05");
    let response = ClockReadings { machine: WallTime(0x0300), in_use: Some(WallTime(0x0100)) };
    control_is(
        ControlMessage::Time(ClockMessage { asked_at: Timestamp(0x0200), clocks: Some(response) }),
        "10 00 00 00 44 00 00 00 00 00 00 00 80 04 01 80 06 01 80 02",
    );
    control_is(ControlMessage::Unreached(vec![NodeNumber(3)]), "0A 00 00 00 48 00 00 00 00 00 00 00 01 03");
    control_is(
        ControlMessage::SentinelAt("n:1".parse().expect("an address")),
        "0C 00 00 00 51 00 00 00 00 00 00 00 03 6E 3A 31",
    );
    control_is(
        ControlMessage::TlsAt("n:1".parse().expect("an address")),
        "0C 00 00 00 54 00 00 00 00 00 00 00 03 6E 3A 31",
    );
    let message = Message {
        kind: RaftKind::Append,
        from: NodeNumber(1),
        to: NodeNumber(2),
        term: 3,
        index: 9,
        log_term: 2,
        commit: 9,
        commit_term: 0,
        reject: false,
        reject_hint: 0,
        request_snapshot: 0,
        priority: 0,
        context: vec![5],
        entries: persistent_state().entries,
        snapshot: None,
    };
    control_is(
        ControlMessage::Consensus(Box::new(message)),
        "1E 00 00 00 41 00 00 00 00 00 00 00 00 01 02 03 09 02 09 00 00 00 00 00 01 05 01 03 0A 02 01 01 \
        02 00",
    );
}

#[test]
fn movements() {
    let node = NodeNumber(3);
    let next = RingMembers { owners: [(node, 64)].into(), replicas_per_key: 3, other_zone: None };
    change_is(
        TopologyChange::Rebalance { epoch: Epoch(7), next },
        "0E 00 00 00 42 00 00 00 00 00 00 00 04 07 01 03 40 03",
    );
    change_is(TopologyChange::PauseRebalances(true), "0A 00 00 00 42 00 00 00 00 00 00 00 0D 01");
    let (incarnation, latest) = (Incarnation(4), WallTime(0x0300));
    change_is(
        TopologyChange::Recovered { node, incarnation, epoch: Epoch(7), latest, complete: true },
        "0F 00 00 00 42 00 00 00 00 00 00 00 02 03 04 07 80 06 01",
    );
    change_is(
        TopologyChange::Transferred { node, incarnation, since: Epoch(5), epoch: Epoch(7), latest },
        "0F 00 00 00 42 00 00 00 00 00 00 00 05 03 04 05 07 80 06",
    );
    change_is(
        TopologyChange::StepClocks { epoch: Epoch(5), to: WallTime(0x0198_C868_F000) },
        "10 00 00 00 42 00 00 00 00 00 00 00 0A 05 80 E0 A3 C3 8C 33",
    );
    change_is(
        TopologyChange::Recover { node, incarnation, epoch: Epoch(7) },
        "0C 00 00 00 42 00 00 00 00 00 00 00 0C 03 04 07",
    );
    change_is(
        TopologyChange::CancelRebalance { since: Epoch(5), keeps_out: true },
        "0B 00 00 00 42 00 00 00 00 00 00 00 06 05 01",
    );
    change_is(
        TopologyChange::Revoke { nodes: [node].into() },
        "0B 00 00 00 42 00 00 00 00 00 00 00 07 01 03",
    );
    change_is(
        TopologyChange::RevokeReplica { node, epoch: Epoch(7) },
        "0B 00 00 00 42 00 00 00 00 00 00 00 0F 03 07",
    );
    change_is(
        TopologyChange::SetForced(Setting::ReplicationFactor(1)),
        "0B 00 00 00 42 00 00 00 00 00 00 00 08 02 01",
    );
    change_is(
        TopologyChange::Set(Setting::ValueBytesMax(16 << 20)),
        "0E 00 00 00 42 00 00 00 00 00 00 00 01 03 80 80 80 08",
    );
    change_is(
        TopologyChange::BoundStreamed { node, incarnation, until: latest },
        "0D 00 00 00 42 00 00 00 00 00 00 00 09 03 04 80 06",
    );
    let denied = Denial::NodesMissing { nodes: "n3 is".into(), permille: 400 };
    response_is(
        7,
        ChangeResponse::Denied(denied),
        "12 00 00 00 43 00 00 00 07 00 00 00 03 0E 05 6E 33 20 69 73 90 03",
    );
}

#[test]
fn metadata() {
    let name = "n1".parse().expect("a name");
    let (clock_bound, persistent_state) = (WallTime(5), persistent_state());
    let metadata = Metadata { name, number: NodeNumber(1), clock_bound, persistent_state };
    let bytes = encode_metadata(&metadata, 9);
    assert_eq!(
        hex(&bytes),
        "41 4E 4E 55 4C 55 53 4D 0C 00 00 00 57 00 00 00 ED 6C 71 BC E0 78 E1 69 09 00 00 00 00 00 00 00 \
         02 6E 31 01 05 03 01 01 09 09 02 01 01 00 00 00 00 0C 07 08 02 01 00 03 01 F4 03 E8 07 80 80 80 \
         08 03 00 00 00 01 01 02 6E 31 01 82 02 00 7F 00 00 01 CC 3A 0A 5B 3A 3A 31 5D 3A 37 34 30 30 00 \
         80 02 01 02 00 0C 0C 01 01 61 02 02 00 00 00 00 01 03 0A 02 01 01 02"
    );
    assert_eq!(decode_metadata(&bytes), Ok((metadata, 9)));
}

#[test]
fn what_version_13_adds() {
    let (node, incarnation, epoch) = (NodeNumber(1), Incarnation(1), Epoch(2));
    let flush = TopologyChange::Flush { node, incarnation, requested_at: Timestamp(5) };
    change_is(flush.clone(), "0C 00 00 00 42 00 00 00 00 00 00 00 10 01 01 05");
    change_is(
        TopologyChange::Flushed { node, incarnation, epoch },
        "0C 00 00 00 42 00 00 00 00 00 00 00 11 01 01 02",
    );
    let zone = "b".parse().expect("a name");
    change_is(
        TopologyChange::ChangeZone { epoch, node, zone },
        "0D 00 00 00 42 00 00 00 00 00 00 00 12 02 01 01 62",
    );
    let mut topology = persistent_state().snapshot.topology;
    topology.protocol = 13;
    topology.apply(&flush).expect("it is possible");
    let next = Box::new(RingMembers { other_zone: Some((node, Zone(7))), ..topology.members() });
    topology.rebalance = Some(Rebalance { since: epoch, next, pending: [node].into() });
    let bytes = bytes_of(&topology);
    assert!(hex(&bytes).ends_with("03 01 01 01 01 01 05 01 01 07 00"), "{}", hex(&bytes));
}

#[test]
fn what_version_14_adds() {
    let (node, incarnation, epoch) = (NodeNumber(1), Incarnation(1), Epoch(2));
    let keeps = TopologyChange::KeepsValues { node, incarnation };
    change_is(keeps.clone(), "0B 00 00 00 42 00 00 00 00 00 00 00 13 01 01");
    change_is(TopologyChange::LeaveOut { node, epoch }, "0B 00 00 00 42 00 00 00 00 00 00 00 14 01 02");
    control_is(
        ControlMessage::TimedRequest { id: 7, command: Box::new(keeps), until: WallTime(5) },
        "0C 00 00 00 4E 00 00 00 07 00 00 00 13 01 01 05",
    );
    let needs = Needs { is_crowded: true, needs_room: false, advances: true, is_full: false };
    control_is(ControlMessage::Needs(needs), "0C 00 00 00 4F 00 00 00 00 00 00 00 01 00 01 00");
    let mut topology = persistent_state().snapshot.topology;
    let predecessors = vec![(NodeState::Revoked, topology.nodes[&node].process_id)];
    (topology.protocol, topology.lineages) =
        (14, [(node, Lineage { predecessors, keeps_values: true })].into());
    let bytes = bytes_of(&topology);
    assert!(hex(&bytes).ends_with("01 01 01 04 82 02 01"), "{}", hex(&bytes));
}

#[test]
fn what_version_15_adds() {
    let (node, incarnation, spaces) =
        (NodeNumber(1), Incarnation(1), annulus::space::Spaces::from_bits(1 << 3));
    let flush = TopologyChange::FlushSpaces { node, incarnation, requested_at: Timestamp(5), spaces };
    change_is(flush.clone(), "0D 00 00 00 42 00 00 00 00 00 00 00 15 01 01 05 08");
    let mut topology = persistent_state().snapshot.topology;
    topology.protocol = 15;
    topology.apply(&flush).expect("it is possible");
    let bytes = bytes_of(&topology);
    assert!(hex(&bytes).ends_with("01 03 03 01 01 00"), "{}", hex(&bytes));
}

#[test]
fn the_changes_that_version_18_adds() {
    let mirror_change_is = |change, golden| change_is(TopologyChange::Mirror(change), golden);
    let (term, node) = (5, NodeNumber(2));
    let process = MemberProcess { node, incarnation: Incarnation(4) };
    let succession = Succession { prefers: Some(node), avoids: None };
    mirror_change_is(
        MirrorChange::Seal { term, succession, toggles: Some(NodeNumber(3)) },
        "10 00 00 00 42 00 00 00 00 00 00 00 16 00 05 01 02 00 01 03",
    );
    for (standing, golden) in [
        (Standing::InSync, "11 00 00 00 42 00 00 00 00 00 00 00 16 01 05 02 04 03 09 00 07"),
        (
            Standing::Witness { has_files: true },
            "12 00 00 00 42 00 00 00 00 00 00 00 16 01 05 02 04 03 09 01 01 07",
        ),
        (Standing::Recovering, "11 00 00 00 42 00 00 00 00 00 00 00 16 01 05 02 04 03 09 02 07"),
    ] {
        let report =
            MemberReport { position: GroupPosition { term: 3, number: 9 }, standing, time: WallTime(7) };
        mirror_change_is(MirrorChange::Report { term, process, report }, golden);
    }
    mirror_change_is(MirrorChange::Opened { term }, "0B 00 00 00 42 00 00 00 00 00 00 00 16 02 05");
    mirror_change_is(
        MirrorChange::Doubt { term, process, doubts: true },
        "0E 00 00 00 42 00 00 00 00 00 00 00 16 03 05 02 04 01",
    );
    mirror_change_is(
        MirrorChange::SwitchOver { term, to: Some(node) },
        "0D 00 00 00 42 00 00 00 00 00 00 00 16 04 05 01 02",
    );
    mirror_change_is(MirrorChange::Leave { node }, "0B 00 00 00 42 00 00 00 00 00 00 00 16 05 02");
    let denied = ChangeResponse::Denied(Denial::OtherLayout(ClusterLayout::Mirror, "x".into()));
    response_is(7, denied, "0D 00 00 00 43 00 00 00 07 00 00 00 03 20 01 01 78");
}

#[test]
fn the_state_that_version_18_adds() {
    // Only the first byte, the version, differs in what version 17 has too.
    let earlier = hex(&bytes_of(&Topology { protocol: 17, ..topology() })).replacen("11", "12", 1);
    assert_eq!(hex(&bytes_of(&Topology { protocol: 18, ..topology() })), format!("{earlier} 00"));
    let [one, two, three] = [1, 2, 3].map(NodeNumber);
    let reign =
        |node, is_open| Reign { process: MemberProcess { node, incarnation: Incarnation(4) }, is_open };
    let position = GroupPosition { term: 3, number: 9 };
    let mirror = Mirror {
        term: 5,
        members: [one, two].into(),
        primary: Some(reign(one, false)),
        last_primary: Some(reign(two, true)),
        waits_out_lease: true,
        succession: Succession { prefers: None, avoids: Some(two) },
        reports: [(one, MemberReport { position, standing: Standing::InSync, time: WallTime(7) })].into(),
        doubts: [two].into(),
        switch_over: Some(Succession { prefers: Some(two), avoids: None }),
        changing: Some(three),
        leaving: [three].into(),
        has_opened: true,
        lost_in: 2,
        settings: SharedSettings::new(),
    };
    let golden = "01 05 02 01 02 01 01 04 00 01 02 04 01 01 00 01 02 01 01 03 09 00 07 01 02 01 01 02 00 01 03 01 03 \
                  01 02";
    let topology = Topology { protocol: 18, mirror: Some(Box::new(mirror)), ..topology() };
    assert_eq!(hex(&bytes_of(&topology)), format!("{earlier} {golden}"));
}

#[test]
fn what_version_20_adds() {
    let mut topology = Topology { protocol: 19, ..topology() };
    let earlier = postcard::to_vec(&topology).expect("it can be written");
    (topology.protocol, topology.settings.default_level) = (20, annulus::types::Level::Linearizable);
    let bytes = bytes_of(&topology);
    let added = (1..earlier.len()).find(|&at| bytes[at] != earlier[at]).unwrap_or(earlier.len());
    assert_eq!((bytes[0], bytes[added], &bytes[added + 1..]), (20, 3, &earlier[added..]));
}

#[test]
fn what_version_21_adds() {
    let mut topology = Topology { protocol: 20, ..topology() };
    let earlier = postcard::to_vec(&topology).expect("it can be written");
    let mode = ModeSetting::Sharded;
    let classes = annulus::message::notification::EventClasses::parse(b"EnAK").expect("they are letters");
    (topology.protocol, topology.settings.redis_mode) = (21, mode);
    topology.settings.notify_keyspace_events = classes;
    let bytes = bytes_of(&topology);
    assert_eq!(bytes, [&[21], &earlier[1..], b"\x02\x04AnKE"].concat());
    assert_eq!(postcard::to_vec(&Setting::RedisMode(mode)), Ok(vec![6, 2]));
    assert_eq!(postcard::to_vec(&Setting::NotifyKeyspaceEvents(classes)), Ok(b"\x07\x04AnKE".to_vec()));
}

#[test]
fn what_version_25_adds_is_refused_before() {
    let settings =
        SharedSettings::from([(SharedSetting::MemoryPolicy, 2), (SharedSetting::SlowThreshold, -1)]);
    let changes =
        [TopologyChange::Share(settings), TopologyChange::Set(Setting::RedisMode(ModeSetting::Replicated))];
    assert_eq!(
        changes.each_ref().map(|it| hex(&postcard::to_vec(it).unwrap())),
        ["17 02 00 04 04 01", "01 06 03"]
    );
    let ring = |protocol| Topology { protocol, ..topology() };
    assert_eq!(bytes_of(&ring(25))[1..], bytes_of(&ring(24))[1..]);
    let mut mirror = Topology { mirror: Some(Box::default()), ..ring(24) };
    let earlier = bytes_of(&mirror);
    for change in &changes {
        assert_eq!(mirror.judge(change), Err(Denial::NeedsUpgrade(25)));
        assert!(matches!(ring(25).judge(change), Err(Denial::OtherLayout(..))));
    }
    mirror.protocol = 25;
    assert_eq!(mirror.apply(&changes[0]), Ok(()));
    assert_eq!(bytes_of(&mirror), [&[25], &earlier[1..], &[2, 0, 4, 4, 1]].concat());
    assert!(MEMORY_POLICIES.iter().all(|name| annulus::config::Eviction::named(name).is_some()));
    let unknown = TopologyChange::Share([(SharedSetting::MemoryPolicy, 10)].into());
    assert!(matches!(mirror.judge(&unknown), Err(Denial::OutOfBounds(_))));
}

#[test]
fn what_a_node_has_found() {
    let key = || KeyName { database: 3, name: "k".into() };
    let culprits = Culprits {
        staying_lock: Some(StayingLock { key: key(), overdue_ms: 4 }),
        largest_keys: vec![LargeKey { key: key(), value_type: "set".into(), bytes: 5 }],
        blocked_clients: 6,
        awaited_keys: vec![AwaitedKey { key: key(), clients: 7 }],
    };
    let state =
        ControlMessage::StateFound { id: 9, report: Box::default(), member: None, culprits: culprits.into() };
    let copy = KeyCopy { version: Version::default(), state: CopyState::Value(8), expires_at: None };
    let value = ControlMessage::ValueFound { id: 9, copy, value_type: ValueType::List };
    for (control, end) in [
        (state, "00 01 03 01 6B 04 01 03 01 6B 03 73 65 74 05 06 01 03 01 6B 07"),
        (value, "00 00 00 08 00 04"),
    ] {
        let mut out = Vec::new();
        encode_control(&control, &mut out);
        assert!(hex(&out).ends_with(end), "{}", hex(&out));
        assert_eq!(decode_control(only_frame(&out)), Ok(control));
    }
}

#[test]
fn handshakes() {
    let process_id = ProcessId(0x0102.try_into().expect("not zero"));
    for (purpose, number) in [
        (Purpose::Hello, "00"),
        (Purpose::Welcome, "01"),
        (Purpose::Control, "06"),
        (Purpose::Join, "07"),
        (Purpose::Follow, "09"),
        (Purpose::Heartbeats, "0C"),
        (Purpose::Pass, "0A"),
        (Purpose::MuxLink, "0B"),
    ] {
        let handshake = Handshake::new(purpose, ClusterId(7), NodeNumber(3), process_id);
        let mut bytes = encode_handshake(&handshake);
        let rest = "03 00 07 00 00 00 00 00 00 00 02 01 00 00 00 00 00 00 1A 00 00 00 00 00 00 00";
        assert_eq!(hex(&bytes), format!("8B 41 4E 50 1A {number} {rest}"));
        assert_eq!(decode_handshake(&bytes), Ok(handshake));
        // Release 0.8.0 speaks the versions 17 to 26, and release 0.7.0 those up to 25.
        bytes[24] = 17;
        assert_eq!(decode_handshake(&bytes), Ok(Handshake { oldest_protocol: 17, ..handshake }));
        bytes[4] = 25;
        assert!(decode_handshake(&bytes).is_err());
    }
}
