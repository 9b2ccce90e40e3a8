//! Messages that a process without any credential can send at the port for nodes in the name of a node: whatever they
//! say, no process ends by them, none is kept from starting again, and the cluster serves.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::num::NonZeroU64;
use std::time::Duration;

use annulus::config::CONTROL_BYTES_MAX;
use annulus::message::consensus::{Message, MessageKind, Snapshot};
use annulus::message::control::{ChangeResponse, ClockMessage, ClockReadings, ControlMessage};
use annulus::message::gossip::Peer;
use annulus::message::peer::ReplicaRequest;
use annulus::message::topology::{Denial, JoinRequest, ProtocolVersions, Setting, Topology, TopologyChange};
use annulus::protocol::FrameLimits;
use annulus::protocol::control::{decode_control, encode_control};
use annulus::protocol::frame::{Split, split_frame};
use annulus::protocol::gossip::GossipCodec;
use annulus::protocol::handshake::{
    HANDSHAKE_BYTES, Handshake, Purpose, decode_handshake, encode_handshake, extension_bytes,
};
use annulus::protocol::peer::{decode_peer, encode_replica_request};
use annulus::types::{ClusterId, Epoch, Incarnation, NodeNumber, ProcessId, Timestamp, WallTime};
use foca::{Codec, Header, Member, Message as Gossip, State};
use rustix::process::Signal;
use support::harness::{Reply, assert_serves, wait_until};

use crate::cluster::machine_clocks::now;
use crate::cluster::nodes::{Cluster, topology};

/// A link of a process that says that it is a node.
pub(crate) struct Forger {
    pub(crate) stream: TcpStream,
    input: Vec<u8>,
}

/// How a process introduces itself.
pub(crate) fn introduction(purpose: Purpose, cluster: ClusterId, node: u16, process_id: u64) -> Handshake {
    Handshake::new(purpose, cluster, NodeNumber(node), ProcessId(NonZeroU64::new(process_id).unwrap()))
}

impl Forger {
    /// Introduces itself, and returns what the node answers.
    pub(crate) fn greet(address: SocketAddr, own: &Handshake) -> (Self, Handshake) {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream.write_all(&encode_handshake(own)).unwrap();
        let mut answer = [0; HANDSHAKE_BYTES];
        stream.read_exact(&mut answer).unwrap();
        // Where nodes listen is of no use here.
        stream.read_exact(&mut vec![0; extension_bytes(&answer)]).unwrap();
        (Self { stream, input: Vec::new() }, decode_handshake(&answer).unwrap())
    }

    /// Which cluster a node is of: it says so when it refuses.
    pub(crate) fn cluster_of(address: SocketAddr) -> ClusterId {
        Self::greet(address, &introduction(Purpose::Control, ClusterId(1), 1, 1)).1.cluster
    }

    /// A control link to `to`, which is the node of that number, in the name of another.
    pub(crate) fn control(cluster: &Cluster, to: usize, from: u16) -> Self {
        let id = Self::cluster_of(cluster.peer(to));
        let (forger, answer) = Self::greet(cluster.peer(to), &introduction(Purpose::Control, id, from, 99));
        assert_eq!(answer.purpose, Purpose::Welcome);
        forger
    }

    pub(crate) fn send_message(&mut self, control: &ControlMessage) {
        let mut bytes = Vec::new();
        encode_control(control, &mut bytes);
        // One that is closed for what it says takes no more.
        let _ = self.stream.write_all(&bytes);
    }

    /// A link for requests to `to`, in the name of another node that lives.
    pub(crate) fn requests(cluster: &Cluster, to: usize, from: u16, known: &Topology) -> Self {
        let process_id = known.nodes[&NodeNumber(from)].process_id.0.get();
        let own = introduction(Purpose::Hello, known.cluster, from, process_id);
        let (forger, answer) = Self::greet(cluster.peer(to), &own);
        assert_eq!(answer.purpose, Purpose::Welcome);
        forger
    }

    /// Sends bytes as they are, and waits until something is answered.
    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap();
        self.stream.read_exact(&mut [0; 4]).unwrap();
    }

    /// Asks a replica for something; returns its answer, as text.
    pub(crate) fn inquire(&mut self, request: &ReplicaRequest<'_>) -> String {
        let mut bytes = Vec::new();
        encode_replica_request(request, &mut bytes);
        self.stream.write_all(&bytes).unwrap();
        let limits = FrameLimits::default();
        loop {
            if let Split::Frame(frame) = split_frame(&self.input, &limits).unwrap() {
                let (bytes, answer) = (frame.bytes_total(), format!("{:?}", decode_peer(frame, &limits)));
                self.input.drain(..bytes);
                return answer;
            }
            let mut part = [0; 4096];
            let count = self.stream.read(&mut part).unwrap();
            assert!(count > 0, "the link is closed");
            self.input.extend_from_slice(&part[..count]);
        }
    }

    /// The next message, unless the link is closed.
    pub(crate) fn receive(&mut self) -> Option<ControlMessage> {
        let limits = FrameLimits { frame_bytes_max: CONTROL_BYTES_MAX, ..FrameLimits::default() };
        loop {
            if let Split::Frame(frame) = split_frame(&self.input, &limits).unwrap() {
                let bytes = frame.bytes_total();
                let message = decode_control(frame).unwrap();
                self.input.drain(..bytes);
                return Some(message);
            }
            let mut part = [0; 4096];
            match self.stream.read(&mut part) {
                Ok(0) | Err(_) => return None,
                Ok(count) => self.input.extend_from_slice(&part[..count]),
            }
        }
    }

    /// What a command is answered with.
    pub(crate) fn ask(&mut self, command: TopologyChange) -> Option<ChangeResponse> {
        self.send_message(&ControlMessage::Request { id: 1, command: Box::new(command) });
        loop {
            if let ControlMessage::Response { response, .. } = self.receive()? {
                return Some(*response);
            }
        }
    }
}

pub(crate) fn message(kind: MessageKind, from: u16, to: u16, term: u64) -> Message {
    Message {
        kind,
        from: NodeNumber(from),
        to: NodeNumber(to),
        term,
        index: 0,
        log_term: 0,
        commit: 0,
        commit_term: 0,
        reject: false,
        reject_hint: 0,
        request_snapshot: 0,
        priority: 0,
        context: Vec::new(),
        entries: Vec::new(),
        snapshot: None,
    }
}

/// Every node runs, serves, and does so when it is started anew.
pub(crate) fn assert_unharmed(cluster: &mut Cluster) {
    for (index, node) in cluster.nodes[..3].iter_mut().enumerate() {
        assert_eq!(node.child.try_wait().unwrap(), None, "node {index} runs");
        assert_serves(node.address);
    }
    for node in 0..3 {
        cluster.nodes[node].end(Signal::TERM);
        cluster.restart(node);
        wait_until("it is active again", || cluster.state(node) == "active");
        cluster.serves_again(node);
    }
    let mut client = cluster.resp(0);
    wait_until("settings are changed", || {
        client.call(&["CONFIG", "SET", "cluster-drift-max-ms", "501"]);
        let response = client.call(&["CONFIG", "GET", "cluster-drift-max-ms"]);
        matches!(response, Reply::List(response) if response.last() == Some(&Reply::bulk("501")))
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn votes_of_terms_that_no_election_reaches_end_no_node_now_or_at_the_next_start() {
    let mut cluster = Cluster::start(3);
    // What comes together with the end of its link is not taken in, so the links stay.
    let mut forgers = Vec::new();
    for term in [u64::MAX, 1 << 63, (1 << 48) + 1, 1 << 40] {
        for to in 0..3_u16 {
            let from = 1 + (to + 1) % 3;
            let mut forger = Forger::control(&cluster, usize::from(to), from);
            let (index, log_term) = (1 << 40, 1 << 39);
            let context = b"CampaignTransfer".to_vec();
            let vote =
                Message { index, log_term, context, ..message(MessageKind::RequestVote, from, to + 1, term) };
            forger.send_message(&ControlMessage::Consensus(Box::new(vote)));
            forgers.push(forger);
        }
    }
    cluster.logs(0, &["rejected a Raft message", "beyond the bound"]);
    assert_unharmed(&mut cluster);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn forged_snapshots_of_the_topology_end_no_node_now_or_at_the_next_start() {
    type Forgery = fn(&mut Topology);
    let mut cluster = Cluster::start(3);
    let known = topology(&cluster);
    let forgeries: [Forgery; 6] = [
        |it| it.nodes.values_mut().for_each(|node| node.incarnation = Incarnation(1 << 22)),
        |it| it.nodes.clear(),
        |it| _ = it.nodes.remove(&NodeNumber(3)),
        |it| it.nodes.values_mut().for_each(|node| node.virtual_nodes = u16::MAX),
        |it| it.replicas_per_key = 0,
        |it| it.epoch.0 = u64::MAX - 1,
    ];
    // What comes together with the end of its link is not taken in, so the links stay.
    let mut forgers = Vec::new();
    for (round, forge) in (0..).zip(forgeries) {
        let mut forged = known.clone();
        forged.epoch.0 += 1;
        forge(&mut forged);
        let voter_set = annulus::message::consensus::VoterSet {
            voters: (1..=3).map(NodeNumber).collect(),
            ..Default::default()
        };
        let snapshot = Some(Snapshot { index: 1_000_000, term: 50, voter_set, topology: forged });
        let mut forger = Forger::control(&cluster, 2, 2);
        forger.send_message(&ControlMessage::Consensus(Box::new(Message {
            snapshot,
            ..message(MessageKind::Snapshot, 2, 3, 50 + round)
        })));
        forgers.push(forger);
    }
    cluster.logs(2, &["rejected a Raft message", "snapshot"]);
    assert_unharmed(&mut cluster);
}

pub(crate) fn join_request(name: &str, process_id: u64, was: Option<u16>, peers: SocketAddr) -> JoinRequest {
    JoinRequest {
        name: name.parse().unwrap(),
        process_id: ProcessId(NonZeroU64::new(process_id).unwrap()),
        previous_number: was.map(NodeNumber),
        keeps_data: true,
        replaces: false,
        peer_address: peers,
        client_address: peers.into(),
        zone: "default".parse().unwrap(),
        virtual_nodes: 256,
        protocol: ProtocolVersions::OWN,
    }
}

pub(crate) fn joiner(address: SocketAddr, process_id: u64) -> Forger {
    let (forger, answer) = Forger::greet(address, &introduction(Purpose::Join, ClusterId(0), 0, process_id));
    assert_eq!(answer.purpose, Purpose::Welcome);
    forger
}

#[test]
fn a_process_without_a_number_says_what_time_it_is_and_that_it_wants_in_and_nothing_else() {
    let cluster = Cluster::start(3);
    let peer = cluster.peer(0);
    let asked_at = Timestamp(7);
    let time = |clocks| ControlMessage::Time(ClockMessage { asked_at, clocks });
    let ask = |command| ControlMessage::Request { id: 1, command: Box::new(command) };
    let mut honest = joiner(peer, 5);
    honest.send_message(&time(None));
    assert!(
        matches!(honest.receive(), Some(ControlMessage::Time(response)) if response.asked_at == asked_at)
    );
    let forged = [
        time(Some(ClockReadings { machine: now(), in_use: None })),
        ask(TopologyChange::Set(Setting::DriftMaxMs(500))),
        ask(TopologyChange::Set(Setting::ReplicationFactor(1))),
        ask(TopologyChange::Remove { node: NodeNumber(2) }),
        ask(TopologyChange::Revoke { nodes: [NodeNumber(2)].into() }),
        ask(TopologyChange::Recovered {
            node: NodeNumber(2),
            incarnation: Incarnation(2),
            epoch: Epoch(2),
            latest: WallTime(1),
            complete: true,
        }),
        ask(TopologyChange::Join(join_request("n2", 5, Some(2), peer))),
        ControlMessage::Response { id: 1, response: Box::new(ChangeResponse::Denied(Denial::NumbersSpent)) },
        ControlMessage::Gossip(vec![0; 40]),
        ControlMessage::Consensus(Box::new(message(MessageKind::RequestVote, 2, 1, 9))),
    ];
    for said in forged {
        let mut forger = joiner(peer, 6);
        forger.send_message(&said);
        assert_eq!(forger.receive(), None, "{said:?} ends the link");
    }
    cluster.logs(0, &["closed a link of a joining process", "only nodes of the cluster may send"]);
    assert_eq!(topology(&cluster).settings.replication_factor, 3);
    cluster.nodes.iter().for_each(|node| assert_serves(node.address));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_link_without_a_number_ends_however_much_is_said_on_it() {
    let cluster = Cluster::start(1);
    let mut forger = joiner(cluster.peer(0), 5);
    let mut answers = 0;
    loop {
        forger.send_message(&ControlMessage::Time(ClockMessage { asked_at: Timestamp(7), clocks: None }));
        match forger.receive() {
            Some(_) => answers += 1,
            None => break,
        }
        // It is asked again when the answer is here, some thousand times a second.
        assert!(answers < 100_000_000, "it never ends");
    }
    cluster.logs(0, &["closed a link of a joining process", "did not ask to join in time"]);
}

#[test]
fn a_process_that_does_not_answer_at_its_address_gets_no_number() {
    let cluster = Cluster::start(3);
    let leader = cluster.leader(0).expect("a node leads");
    let before = topology(&cluster);
    // One that listens, and never answers; one where no process listens; one of another process.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let addresses = [silent.local_addr().unwrap(), closed, cluster.peer((leader + 1) % 3)];
    for number in 0..300_u64 {
        let mut forger = joiner(cluster.peer(leader), 1000 + number);
        let wants = join_request(&format!("x{number}"), 1000 + number, None, addresses[number as usize % 3]);
        for _ in 0..3 {
            let response = forger.ask(TopologyChange::Join(wants.clone()));
            let is_taken = matches!(response, Some(ChangeResponse::Denied(Denial::AddressTaken { .. })));
            assert!(response == Some(ChangeResponse::Retry) && number % 3 < 2 || is_taken, "{response:?}");
        }
    }
    let after = topology(&cluster);
    assert_eq!((after.next_node, after.next_incarnation), (before.next_node, before.next_incarnation));
    cluster.nodes.iter().for_each(|node| assert_serves(node.address));
}

#[test]
fn no_process_takes_the_place_of_a_node_that_lives() {
    let cluster = Cluster::start(3);
    let leader = cluster.leader(0).expect("a node leads");
    let other = (leader + 1) % 3;
    let number = other as u16 + 1;
    let before = topology(&cluster);
    let mut forger = Forger::control(&cluster, leader, number);
    let wants = join_request(&crate::cluster::nodes::name(other), 77, Some(number), cluster.peer(other));
    let response = forger.ask(TopologyChange::Join(wants));
    assert!(matches!(response, Some(ChangeResponse::Denied(Denial::HolderAlive(_)))), "{response:?}");
    // Neither does another node speak for it.
    let mut forger = Forger::control(&cluster, leader, 1 + (number % 3));
    let latest = WallTime(1);
    for command in [
        TopologyChange::Recovered {
            node: NodeNumber(number),
            incarnation: Incarnation(number.into()),
            epoch: before.epoch,
            latest,
            complete: true,
        },
        TopologyChange::Join(join_request(
            &crate::cluster::nodes::name(other),
            77,
            Some(number),
            cluster.peer(other),
        )),
    ] {
        assert!(matches!(forger.ask(command), Some(ChangeResponse::Denied(_) | ChangeResponse::Done(_))));
    }
    let after = topology(&cluster);
    assert_eq!(after.nodes, before.nodes);
    cluster.nodes.iter().for_each(|node| assert_serves(node.address));
}

#[test]
fn an_answer_to_nothing_that_was_asked_ends_no_node_that_starts() {
    let mut cluster = Cluster::start_to_fail(3);
    cluster.nodes[2].end(Signal::TERM);
    // No node leads, so it starts for as long as this takes.
    (0..2).for_each(|node| cluster.nodes[node].signal(Signal::STOP));
    cluster.restart(2);
    let peers = cluster.peers_at(2);
    let mut forgers = Vec::new();
    for from in [1, 2] {
        let id = Forger::cluster_of(peers);
        let (mut forger, answer) = Forger::greet(peers, &introduction(Purpose::Control, id, from, 99));
        assert_eq!(answer.purpose, Purpose::Welcome);
        let name = "n3".parse().unwrap();
        for denial in [Denial::NumbersSpent, Denial::NotThatNode(name), Denial::OutOfBounds("no".into())] {
            forger.send_message(&ControlMessage::Response {
                id: 1,
                response: Box::new(ChangeResponse::Denied(denial)),
            });
        }
        forgers.push(forger);
    }
    cluster.logs(2, &["ignored an answer that matches no request"]);
    assert_eq!(cluster.nodes[2].child.try_wait().unwrap(), None, "it runs");
    (0..2).for_each(|node| cluster.nodes[node].signal(Signal::CONT));
    wait_until("it is active", || cluster.state(2) == "active");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn deaths_that_are_made_up_are_survived() {
    let mut cluster = Cluster::start(3);
    let known = topology(&cluster);
    let peer = |node: u16, renewal| {
        let incarnation = known.nodes[&NodeNumber(node)].incarnation;
        Peer { node: NodeNumber(node), incarnation, renewal }
    };
    let gossip = |from: u16, to: u16, said: Gossip<Peer>, news: &[Member<Peer>]| {
        let mut bytes = Vec::new();
        let (src, dst) = (peer(from, 0), peer(to, 0));
        GossipCodec
            .encode_header(&Header { src, src_incarnation: 0, dst, message: said }, &mut bytes)
            .unwrap();
        if !news.is_empty() {
            bytes.extend_from_slice(&u16::try_from(news.len()).unwrap().to_be_bytes());
            news.iter().for_each(|one| GossipCodec.encode_member(one, &mut bytes).unwrap());
        }
        ControlMessage::Gossip(bytes)
    };
    let renewals = [0, 1, 2, 65_535, u32::MAX - 1, u32::MAX];
    let news: Vec<Member<Peer>> = renewals
        .iter()
        .flat_map(|&renewal| {
            [State::Down, State::Suspect, State::Alive]
                .map(|state| Member::new(peer(3, renewal), 65_535, state))
        })
        .collect();
    let mut forgers: Vec<(u16, u16, Forger)> = [(2, 1), (3, 1), (1, 2), (3, 2), (1, 3), (2, 3)]
        .map(|(from, to)| (from, to, Forger::control(&cluster, usize::from(to) - 1, from)))
        .into();
    for _ in 0..200 {
        for (from, to, forger) in &mut forgers {
            forger.send_message(&gossip(*from, *to, Gossip::Gossip, &news));
            forger.send_message(&gossip(*from, *to, Gossip::TurnUndead, &[]));
        }
    }
    for (node, other) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
        wait_until("all are alive", || cluster.described(node, other).get("liveness") == "alive");
    }
    let mut client = cluster.resp(0);
    wait_until("all replicas take part", || client.call(&["AT", "all", "SET", "x", "1"]) == Reply::ok());
    drop(forgers);
    assert_unharmed(&mut cluster);
}
