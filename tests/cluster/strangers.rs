//! Processes that are no nodes of the cluster, at the port for nodes: silent, noisy, or pretending to be several nodes.
//! The cluster serves on.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::num::NonZeroU64;
use std::process::Stdio;
use std::time::Duration;

use annulus::config::settings;
use annulus::message::control::{ChangeResponse, ControlMessage};
use annulus::message::peer::{Content, OperationId, Proposal, Proposed};
use annulus::message::topology::{Denial, JoinRequest, Setting, Topology, TopologyChange};
use annulus::protocol::FrameLimits;
use annulus::protocol::control::{decode_control, encode_control};
use annulus::protocol::frame::{Split, split_frame};
use annulus::protocol::handshake::{
    HANDSHAKE_BYTES, Handshake, LinkRefusal, Purpose, decode_handshake, encode_handshake,
};
use annulus::protocol::peer::encode_proposal;
use annulus::types::{ClusterId, Epoch, NodeNumber, ProcessId, Stamp, WallTime};
use rustix::process::Signal;
use support::harness::{Process, Reply, assert_serves, wait_until};
use support::scratch::Scratch;

use crate::cluster::forged::{Forger, assert_unharmed, join_request, joiner};
use crate::cluster::machine_clocks::now;
use crate::cluster::nodes::{Cluster, joining, name, topology};

/// Says `bytes` at the port for nodes and returns all that is answered until the node closes.
fn send_message(address: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    stream.write_all(bytes).unwrap();
    let mut answer = Vec::new();
    // A reset is an end as well.
    let _ = stream.read_to_end(&mut answer);
    answer
}

#[test]
fn strangers_are_told_what_is_wrong_and_do_no_harm() {
    let cluster = Cluster::start(3);
    let peer = cluster.peer(0);
    let handshake = |cluster, node, process_id| {
        Handshake::new(
            Purpose::Hello,
            ClusterId(cluster),
            NodeNumber(node),
            ProcessId(NonZeroU64::new(process_id).unwrap()),
        )
    };
    let refusal = |bytes: &[u8]| {
        let answer: [u8; HANDSHAKE_BYTES] = send_message(peer, bytes).try_into().expect("one introduction");
        decode_handshake(&answer).unwrap()
    };
    let stranger = refusal(&encode_handshake(&handshake(7, 1, 1)));
    assert_eq!(stranger.purpose, Purpose::Refused(LinkRefusal::Cluster));
    let id = stranger.cluster.0;
    for (node, process_id, reason) in
        [(1, 1, LinkRefusal::Node), (9, 1, LinkRefusal::Node), (2, 1, LinkRefusal::OtherProcess)]
    {
        let answer = refusal(&encode_handshake(&handshake(id, node, process_id)));
        assert_eq!(answer.purpose, Purpose::Refused(reason));
    }
    let mut other_version = encode_handshake(&handshake(id, 1, 1));
    other_version[4] = 1;
    assert_eq!(refusal(&other_version).purpose, Purpose::Refused(LinkRefusal::Version));
    // What a later version adds to its introduction is passed over.
    let mut later = encode_handshake(&handshake(id, 9, 1));
    (later[4], later[26]) = (99, 3);
    let answer = refusal(&[&later[..], b"new"].concat());
    assert_eq!(answer.purpose, Purpose::Refused(LinkRefusal::Node));
    let mut random = fastrand::Rng::with_seed(4);
    assert!(send_message(peer, b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n    ").is_empty());
    for length in [32, 100, 10_000] {
        let noise: Vec<u8> = std::iter::repeat_with(|| random.u8(..)).take(length).collect();
        assert!(send_message(peer, &noise).is_empty());
    }
    // Whoever wants to join may speak of the cluster, and of nothing else, at no length it likes.
    let join = Handshake { purpose: Purpose::Join, ..handshake(0, 0, 5) };
    let oversize = [&u32::MAX.to_le_bytes()[..], &[0; 64]].concat();
    let mut stream = TcpStream::connect(peer).unwrap();
    stream.write_all(&encode_handshake(&join)).unwrap();
    let mut welcome = [0; HANDSHAKE_BYTES];
    stream.read_exact(&mut welcome).unwrap();
    assert_eq!(decode_handshake(&welcome).unwrap().purpose, Purpose::Welcome);
    stream.write_all(&oversize).unwrap();
    assert!(!matches!(stream.read(&mut welcome), Ok(1..)), "it is the end");
    assert!(send_message(peer, &[&encode_handshake(&join)[..], &oversize].concat()).is_empty());
    for words in [
        &["closed a link", "belongs to another cluster"][..],
        &["closed a link", "no member of the cluster"],
        &["closed a link", "no version of the protocol"],
        &["closed a link", "it sent an invalid message", "magic"],
        &["closed a link of a joining process", "it sent an invalid message", "frame length", "too large"],
        &["closed a link", "before the handshake was complete"],
    ] {
        cluster.logs(0, words);
    }
    for node in &cluster.nodes {
        assert_serves(node.address);
    }
}

#[test]
fn a_stranger_that_speaks_of_the_cluster_is_refused_with_a_line() {
    let cluster = Cluster::start(1);
    let control = Handshake::new(Purpose::Control, ClusterId(7), NodeNumber(3), ProcessId(NonZeroU64::MIN));
    let answer: [u8; HANDSHAKE_BYTES] =
        send_message(cluster.peer(0), &encode_handshake(&control)).try_into().unwrap();
    let refused = decode_handshake(&answer).unwrap();
    assert_eq!(refused.purpose, Purpose::Refused(LinkRefusal::Cluster));
    cluster.logs(0, &["closed a link of a process that claims to be node 3", "another cluster", "--join"]);
    assert_serves(cluster.nodes[0].address);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn silence_at_the_port_for_nodes_ends_in_time() {
    let cluster = Cluster::start(3);
    assert!(send_message(cluster.peer(1), b"").is_empty());
    cluster.logs(1, &["closed a link", "did not complete the handshake in time"]);
}

/// A node that is to join, through a process of this test.
struct Joining {
    process: Process,
    log: Box<dyn Iterator<Item = String>>,
    seed: TcpListener,
    _directory: Scratch,
}

impl Joining {
    fn start() -> Self {
        let seed = TcpListener::bind("127.0.0.1:0").unwrap();
        let directory = Scratch::unused();
        let mut command = joining(seed.local_addr().unwrap(), &directory);
        let mut process = Process::launch(command.stdout(Stdio::null()).stderr(Stdio::piped()));
        let log = BufReader::new(process.child.stderr.take().unwrap()).lines().map_while(Result::ok);
        Self { process, log: Box::new(log), seed, _directory: directory }
    }

    /// Welcomes it as a node of a cluster; returns the link.
    fn welcome(&self) -> TcpStream {
        let (mut stream, _) = self.seed.accept().unwrap();
        let mut introduction = [0; HANDSHAKE_BYTES];
        stream.read_exact(&mut introduction).unwrap();
        let theirs = decode_handshake(&introduction).unwrap();
        assert_eq!(theirs.purpose, Purpose::Join);
        let own =
            Handshake { purpose: Purpose::Welcome, cluster: ClusterId(1), node: NodeNumber(1), ..theirs };
        stream.write_all(&encode_handshake(&own)).unwrap();
        stream
    }

    /// Waits for a line of its log that has these words, and sees that it runs on.
    fn logs(&mut self, words: &str) -> String {
        let line = self.log.find(|line| line.contains(words)).expect("it says why");
        assert_eq!(self.process.child.try_wait().unwrap(), None, "it tries on");
        line
    }
}

/// The one message that has come.
fn receive(stream: &mut TcpStream) -> ControlMessage {
    let mut question = vec![0; 512];
    let length = stream.read(&mut question).unwrap();
    let Ok(Split::Frame(frame)) = split_frame(&question[..length], &FrameLimits::default()) else {
        panic!("a frame")
    };
    decode_control(frame).unwrap()
}

fn send_to(stream: &mut TcpStream, said: &ControlMessage) {
    let mut bytes = Vec::new();
    encode_control(said, &mut bytes);
    stream.write_all(&bytes).unwrap();
}

#[test]
fn a_node_that_is_told_a_topology_without_itself_is_not_let_in_and_says_why() {
    let mut joining = Joining::start();
    let mut stream = joining.welcome();
    let ControlMessage::Request { id, command } = receive(&mut stream) else {
        panic!("it asks to be let in")
    };
    let TopologyChange::Join(wants) = *command else { panic!("{command:?}") };
    let mut topology = Topology::new(ClusterId(1), 1, settings(1, None));
    topology.apply(&TopologyChange::Join(JoinRequest { name: "n1".parse().unwrap(), ..wants })).unwrap();
    send_to(
        &mut stream,
        &ControlMessage::Response { id, response: Box::new(ChangeResponse::Done(topology)) },
    );
    joining.logs("it sent an invalid topology: this node is not in it");
}

/// Inbound control links at most, and some more.
const LINKS: usize = 1100;

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn topologies_that_were_not_asked_for_take_no_node_out_of_service() {
    let mut cluster = Cluster::start_to_fail(3);
    let known = topology(&cluster);
    let nodes = known.nodes.clone().into_iter().filter(|(node, _)| node.0 != 1).collect();
    let without = Topology { epoch: Epoch(100_000), nodes, ..known };
    for from in [2, 3] {
        let mut forger = Forger::control(&cluster, 0, from);
        forger.send_message(&ControlMessage::Response {
            id: 0,
            response: Box::new(ChangeResponse::Done(without.clone())),
        });
        // What is answered was read behind it.
        assert_eq!(forger.ask(TopologyChange::Set(Setting::DriftMaxMs(500))), Some(ChangeResponse::Retry));
    }
    cluster.logs(0, &["ignored an answer that matches no request"]);
    assert_serves(cluster.nodes[0].address);
    assert_unharmed(&mut cluster);
}

#[test]
fn no_other_node_is_told_what_keys_are_hashed_with() {
    let cluster = Cluster::start_to_fail(3);
    for to in 0..3 {
        let mut forger = Forger::control(&cluster, to, 1 + (to as u16 + 1) % 3);
        for ms in [500, 600, 600] {
            let response = forger.ask(TopologyChange::Set(Setting::DriftMaxMs(ms)));
            assert!(
                matches!(response, Some(ChangeResponse::Retry | ChangeResponse::NotLeader(_))),
                "{response:?}"
            );
        }
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_write_proposed_above_every_clock_leaves_the_clocks_where_they_are() {
    let mut cluster = Cluster::start_with_workers(3, 2);
    let known = topology(&cluster);
    for above in [Stamp(u64::MAX), Stamp(1 << 63), Stamp(1 << 62), Stamp::at(WallTime(1 << 42))] {
        for to in 0..3_usize {
            for key in 0..16 {
                let mut forger = Forger::requests(&cluster, to, 1 + (to as u16 + 1) % 3, &known);
                let content = Content::string(b"v", None);
                let key = format!("forged {key}");
                let proposal = Proposal {
                    operation: OperationId::Operation { slot: 1, round: 1 },
                    epoch: known.epoch,
                    remaining_ms: 60_000,
                    key: key.as_bytes(),
                    report: None,
                    proposed: Proposed::Write {
                        content,
                        above: annulus::types::Version { stamp: above, ..Default::default() },
                    },
                    durable: false,
                };
                let mut bytes = Vec::new();
                encode_proposal(&proposal, &mut bytes);
                forger.send(&bytes);
            }
        }
    }
    for node in 0..3 {
        let mut client = cluster.resp(node);
        for key in 0..40 {
            assert_eq!(client.call(&["SET", &format!("key {key}"), "v"]), Reply::ok());
        }
    }
    assert_unharmed(&mut cluster);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn silent_links_keep_no_new_node_out() {
    let mut cluster = Cluster::start_to_fail(3);
    let leader = cluster.leader(0).expect("a node leads");
    let other = NodeNumber(1 + (leader as u16 + 1) % 3);
    let silent: Vec<Forger> = (0..LINKS).map(|_| Forger::control(&cluster, leader, other.0)).collect();
    cluster.add(3, &[]);
    wait_until("the fourth is active", || cluster.state(3) == "active");
    drop(silent);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_whose_place_was_taken_while_it_was_paused_gets_it_back() {
    let cluster = Cluster::start_to_fail(3);
    let leader = cluster.leader(0).expect("a node leads");
    let other = (leader + 1) % 3;
    let number = other as u16 + 1;
    cluster.nodes[other].signal(Signal::STOP);
    wait_until("it is dead", || cluster.described(leader, other).get("liveness") == "dead");
    let before = cluster.described(leader, other).number("incarnation");
    let mut forger = Forger::control(&cluster, leader, number);
    let wants =
        || TopologyChange::Join(join_request(&name(other), 77, Some(number), cluster.peers_at(other)));
    wait_until("its place is taken", || {
        forger.ask(wants());
        cluster.described(leader, other).number("incarnation") > before
    });
    let taken = cluster.described(leader, other).number("incarnation");
    cluster.nodes[other].signal(Signal::CONT);
    // It closes its clients' connections once it has learnt that it has no place, and asks for it anew.
    wait_until("it takes part again", || {
        cluster.described(other, other).number("incarnation") > taken && cluster.state(other) == "active"
    });
    for node in 0..3 {
        wait_until("it is back", || cluster.described(node, other).get("liveness") == "alive");
        cluster.serves_again(node);
    }
}

#[test]
fn a_report_of_a_time_that_no_clock_shows_is_denied_and_counted() {
    let cluster = Cluster::start(3);
    let leader = cluster.leader(0).expect("a node leads");
    let (other, known) = (NodeNumber((leader as u16 + 1) % 3 + 1), topology(&cluster));
    let mut forger = Forger::control(&cluster, leader, other.0);
    let latest = now().after(Duration::from_secs(3600));
    let incarnation = known.nodes[&other].incarnation;
    let response = forger.ask(TopologyChange::Recovered {
        node: other,
        incarnation,
        epoch: known.epoch,
        latest,
        complete: true,
    });
    assert!(
        matches!(&response, Some(ChangeResponse::Denied(Denial::OutOfBounds(why))) if why.contains("clock")),
        "{response:?}"
    );
    assert_eq!(cluster.resp(leader).info("stamps_rejected"), 1);
}

#[test]
fn a_process_that_asks_a_follower_to_be_let_in_is_sent_to_the_leader() {
    let cluster = Cluster::start(3);
    let leader = cluster.leader(0).expect("a node leads");
    for follower in (0..3).filter(|node| *node != leader) {
        let mut forger = joiner(cluster.peer(follower), 1000);
        let wants = join_request("n9", 1000, None, cluster.peer(follower));
        assert_eq!(
            forger.ask(TopologyChange::Join(wants)),
            Some(ChangeResponse::NotLeader(cluster.peer(leader)))
        );
    }
}
