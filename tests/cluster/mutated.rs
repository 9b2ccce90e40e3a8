//! Messages of a known node with bytes changed at random: no node ends, stops or forgets what it acknowledged.
//!
//! `MUTATED_MESSAGES` sets how many are sent, `MUTATED_SEED` repeats a run as far as threads allow.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus::message::consensus::Message;
use annulus::message::control::{ClockMessage, ClockReadings, ControlMessage};
use annulus::message::peer::{
    Cell, Content, Fetch, List, OperationId, Proposal, Proposed, ReplicaRequest, ReplicaTask, Report, Room,
    SpanDigest,
};
use annulus::message::topology::{Topology, TopologyChange};
use annulus::protocol::FrameLimits;
use annulus::protocol::control::{decode_control, encode_control};
use annulus::protocol::frame::{LENGTH_BYTES, Split, split_frame};
use annulus::protocol::handshake::Purpose;
use annulus::protocol::page::{encode_fetch, encode_list};
use annulus::protocol::peer::{PeerMessage, decode_peer, encode_proposal, encode_replica_request};
use annulus::types::{NodeNumber, Stamp, Timestamp, Token, Version, WriterId};
use fastrand::Rng;
use support::MESSAGE_KINDS;
use support::harness::{Reply, StopOnDrop, wait_until};

use crate::cluster::forged::{Forger, assert_unharmed, introduction, join_request, message};
use crate::cluster::machine_clocks::now;
use crate::cluster::nodes::Cluster;
use crate::cluster::nodes::topology;

/// Messages on one link, if it is not closed before.
const PER_LINK: usize = 200;

/// How far ahead of the clocks a version may be that is stored.
const SOON: Duration = Duration::from_secs(1);

/// How far ahead of its clock a version may be that a coordinator believes: four times the default drift.
const CREDIBLE: Duration = Duration::from_secs(2);

/// A request to a replica or a proposer, about one of few keys and with a version near the present.
fn request(random: &mut Rng, known: &Topology, out: &mut Vec<u8>) {
    let operation = OperationId::Operation { slot: random.u32(..9), round: random.u32(..) };
    let (epoch, remaining_ms) = (known.epoch, random.u16(..9000));
    let key = format!("mutated {}", random.u8(..9));
    let mut version = || {
        let time = now().0 + random.u64(..600) - 300;
        Version { stamp: Stamp(time << 16 | random.u64(..9)), writer: WriterId(random.u32(..)) }
    };
    let (version, next) = (version(), version());
    let value = vec![b'v'; random.usize(..600)];
    let content = [Content::string(&value, None), Content::Tombstone, Content::Expired][random.usize(..3)];
    let cell = Cell { version, content };
    let task = match random.u8(..13) {
        0 => ReplicaTask::Read,
        1 => ReplicaTask::ReadVersion,
        2 => ReplicaTask::Write(cell),
        3 => ReplicaTask::Repair(cell),
        4 => ReplicaTask::Prepare { ballot: version, whole: random.bool() },
        5 => ReplicaTask::Accept { cell, next: random.bool().then_some(next) },
        10 => ReplicaTask::AcceptOver { base: random.bool().then(|| cell.rank()), cell, next: Some(next) },
        11 => ReplicaTask::Offer { ballot: version },
        6 => {
            let from = Token(random.u64(..));
            let held = random
                .bool()
                .then(|| SpanDigest { last: Token(random.u64(from.0..)), digest: random.u64(..2) });
            return encode_fetch(&Fetch { operation, epoch, from }, held, out);
        }
        7 => {
            return encode_list(
                &List {
                    operation,
                    epoch,
                    space: annulus::space::Space::DEFAULT,
                    cursor: random.u64(..),
                    count: 100,
                },
                out,
            );
        }
        kind => {
            let proposed = match kind {
                8 => Proposed::Confirm,
                12 => Proposed::Change(&value),
                _ => Proposed::Write {
                    content,
                    above: Version { writer: WriterId(next.writer.0 % 4), ..next },
                },
            };
            let promise = random.bool().then_some((next, Room::Bytes(random.u32(..))));
            let rank = random.bool().then(|| cell.rank());
            let report = random.bool().then_some(Report { node: NodeNumber(random.u16(..5)), rank, promise });
            let proposal = Proposal {
                operation,
                epoch,
                remaining_ms,
                key: key.as_bytes(),
                report,
                proposed,
                durable: false,
            };
            return encode_proposal(&proposal, out);
        }
    };
    encode_replica_request(
        &ReplicaRequest { operation, epoch, remaining_ms, key: key.as_bytes(), task, durable: false },
        out,
    );
}

/// A message of the topology log, of gossip or about time, from `from` to `to`.
fn control(random: &mut Rng, known: &Topology, from: u16, to: u16, out: &mut Vec<u8>) {
    let said = match random.u8(..10) {
        9 => ControlMessage::FindSlow { id: random.u32(..) },
        8 => ControlMessage::Unreached((0..random.u16(..6)).map(|_| NodeNumber(random.u16(..6))).collect()),
        0 => ControlMessage::Gossip((0..random.usize(..80)).map(|_| random.u8(..)).collect()),
        1 => {
            let clocks = ClockReadings { machine: now(), in_use: random.bool().then(now) };
            let clocks = random.bool().then_some(clocks);
            ControlMessage::Time(ClockMessage { asked_at: Timestamp(random.u64(..)), clocks })
        }
        2 => {
            let node = &known.nodes[&NodeNumber(from)];
            let asks = join_request(node.name.text(), random.u64(1..), Some(from), node.peer_address);
            ControlMessage::Request { id: random.u32(..), command: Box::new(TopologyChange::Join(asks)) }
        }
        _ => {
            let message =
                message(MESSAGE_KINDS[random.usize(..MESSAGE_KINDS.len())], from, to, random.u64(..4));
            let (index, log_term, commit) = (random.u64(..40), random.u64(..4), random.u64(..40));
            ControlMessage::Consensus(Box::new(Message { index, log_term, commit, ..message }))
        }
    };
    encode_control(&said, out);
}

/// Changes some bytes behind the length of the frame.
fn mutate(random: &mut Rng, frame: &mut [u8]) {
    for _ in 0..random.usize(..4) {
        let place = random.usize(LENGTH_BYTES..frame.len());
        frame[place] = if random.bool() { random.u8(..) } else { frame[place] ^ (1 << random.u8(..8)) };
    }
}

/// Whether it orders what an operator may order through any node.
fn is_an_order(frame: &[u8]) -> bool {
    let Ok(Split::Frame(frame)) = split_frame(frame, &FrameLimits::default()) else { return false };
    let Ok(ControlMessage::Request { command, .. }) = decode_control(frame) else { return false };
    !matches!(*command, TopologyChange::Join(_))
}

/// Whether the node can decode it: it closes the link of one that sends anything else.
fn is_sound(frame: &[u8], is_control: bool) -> bool {
    let limits = FrameLimits::default();
    match split_frame(frame, &limits) {
        Ok(Split::Frame(frame)) if is_control => decode_control(frame).is_ok(),
        Ok(Split::Frame(frame)) => decode_peer(frame, &limits).is_ok(),
        _ => false,
    }
}

/// Whether it stores a version that is minutes ahead: a node that restarts then waits for its clock as long, which
/// `clock_bounds` tests.
fn is_ahead(frame: &[u8]) -> bool {
    let limits = FrameLimits::default();
    let Ok(Split::Frame(frame)) = split_frame(frame, &limits) else { return false };
    let Ok(PeerMessage::ReplicaRequest(request)) = decode_peer(frame, &limits) else { return false };
    matches!(request.task, ReplicaTask::Repair(cell) if cell.version.stamp.wall() > now().after(SOON))
}

/// Reads until the node has answered what was sent last, or has closed the link.
fn finish(forger: &mut Forger, is_control: bool) {
    const LAST: Timestamp = Timestamp(u64::MAX);
    if is_control {
        forger.send_message(&ControlMessage::Time(ClockMessage { asked_at: LAST, clocks: None }));
        while let Some(answer) = forger.receive() {
            if matches!(answer, ControlMessage::Time(ClockMessage { asked_at: LAST, .. })) {
                return;
            }
        }
    } else {
        // The frame has no known kind, so it ends the link.
        let _ = forger.stream.write_all(&[8, 0, 0, 0, 255, 255, 255, 255, 255, 255, 255, 255]);
        let _ = std::io::copy(&mut forger.stream, &mut std::io::sink());
    }
}

/// Sends `count` messages to a node in the name of the next one; returns on how many links.
fn storm(known: &Topology, to: u16, count: usize, mut random: Rng) -> usize {
    let (from, mut sent, mut links) = (to % 3 + 1, 0, 0);
    let process_id = known.nodes[&NodeNumber(from)].process_id.0.get();
    let address = known.nodes[&NodeNumber(to)].peer_address;
    let mut frame = Vec::new();
    while sent < count {
        let is_control = links % 2 == 0;
        links += 1;
        let purpose = if is_control { Purpose::Control } else { Purpose::Hello };
        let (mut forger, answer) =
            Forger::greet(address, &introduction(purpose, known.cluster, from, process_id));
        assert_eq!(answer.purpose, Purpose::Welcome);
        for _ in 0..PER_LINK {
            frame.clear();
            if is_control {
                control(&mut random, known, from, to, &mut frame);
            } else {
                request(&mut random, known, &mut frame);
            }
            mutate(&mut random, &mut frame);
            let is_last = !is_sound(&frame, is_control);
            // Decoders have tests of their own, so few messages are sent that only they see.
            let is_left_out = if is_control { is_an_order(&frame) } else { is_ahead(&frame) };
            if is_left_out || is_last && random.u8(..64) > 0 {
                continue;
            }
            sent += 1;
            if forger.stream.write_all(&frame).is_err() || is_last {
                break;
            }
        }
        finish(&mut forger, is_control);
    }
    links
}

#[test]
fn mutated_messages_of_a_known_node_end_nothing_and_lose_nothing() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let count = number("MUTATED_MESSAGES").unwrap_or(30_000) as usize;
    let seed = number("MUTATED_SEED").unwrap_or_else(|| fastrand::u64(..));
    println!("MUTATED_SEED={seed}");
    let mut cluster = Cluster::start(3);
    let known = topology(&cluster);
    let done = AtomicBool::new(false);
    // Of a counter and of numbered values: the last that was acknowledged, and the last that was tried.
    let (mut counted, mut written) = ((0, 0), (0, 0));
    std::thread::scope(|scope| {
        let stops = StopOnDrop(&done);
        let (cluster, known, done) = (&cluster, &known, &done);
        let storms = (1..=3_u16).map(|to| {
            let random = Rng::with_seed(seed.wrapping_add(to.into()));
            scope.spawn(move || storm(known, to, count / 3, random))
        });
        let storms: Vec<_> = storms.collect();
        let client = scope.spawn(move || {
            let (mut counted, mut written) = ((0, 0), (0, 0));
            for node in (0..3).cycle().take_while(|_| !done.load(Ordering::Relaxed)) {
                let mut client = cluster.resp(node);
                for _ in 0..100 {
                    counted.1 += 1;
                    counted.0 += i64::from(matches!(client.call(&["INCR", "counter"]), Reply::Integer(_)));
                    written.1 += 1;
                    if client.call(&["SET", "value", &written.1.to_string()]) == Reply::ok() {
                        written.0 = written.1;
                    }
                }
            }
            (counted, written)
        });
        let links: Vec<_> = storms.into_iter().map(std::thread::ScopedJoinHandle::join).collect();
        drop(stops);
        (counted, written) = client.join().unwrap();
        let links: usize = links.into_iter().map(Result::unwrap).sum();
        println!("{count} messages on {links} links, beside {} of {} requests done", counted.0, counted.1);
    });
    assert!(counted.0 > 0 && written.0 > 0, "clients are served meanwhile");
    // A coordinator that has seen a version ahead of the clocks issues later ones, which replicas refuse until then.
    let latest = now().after(CREDIBLE);
    wait_until("all versions are in the past", || now() > latest);
    assert_unharmed(&mut cluster);
    let mut client = cluster.resp(0);
    let counter = client.call(&["INCRBY", "counter", "0"]);
    assert!(
        matches!(counter, Reply::Integer(found) if (counted.0..=counted.1).contains(&found)),
        "{counter:?}"
    );
    let value: i64 = client.call(&["GET", "value"]).text().parse().unwrap();
    assert!((written.0..=written.1).contains(&value), "{value} of {written:?}");
}
