//! What the links between nodes hold in their buffers: bounded, whatever another node sends or does not take.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus::message::peer::{OperationId, ReplicaRequest, ReplicaTask};
use annulus::protocol::handshake::{HANDSHAKE_BYTES, Handshake, Purpose, decode_handshake, encode_handshake};
use annulus::protocol::peer::encode_replica_request;
use annulus::types::{Epoch, NodeNumber};
use support::harness::{Client, DEADLINE, Reply, StopOnDrop, assert_serves, request, wait_until};

use crate::cluster::nodes::Cluster;

const MIB: u64 = 1 << 20;

/// What the node at `address` introduces itself with.
fn introduction(address: SocketAddr) -> Handshake {
    let mut stream = TcpStream::connect(address).unwrap();
    let stranger = Handshake::new(
        Purpose::Hello,
        annulus::types::ClusterId(7),
        NodeNumber(1),
        annulus::types::ProcessId(std::num::NonZeroU64::MIN),
    );
    stream.write_all(&encode_handshake(&stranger)).unwrap();
    let mut bytes = [0; HANDSHAKE_BYTES];
    stream.read_exact(&mut bytes).unwrap();
    decode_handshake(&bytes).unwrap()
}

/// A link to one node that is welcomed as if the other had made it.
fn link(cluster: &Cluster, to: usize, from: usize) -> TcpStream {
    let theirs = introduction(cluster.peer(from));
    let mut stream = TcpStream::connect(cluster.peer(to)).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.set_write_timeout(Some(DEADLINE)).unwrap();
    stream.write_all(&encode_handshake(&Handshake { purpose: Purpose::Hello, ..theirs })).unwrap();
    let mut bytes = [0; HANDSHAKE_BYTES];
    stream.read_exact(&mut bytes).unwrap();
    assert_eq!(decode_handshake(&bytes).unwrap().purpose, Purpose::Welcome);
    stream
}

/// Waits for the end of a link.
fn assert_ends(stream: &mut TcpStream) {
    let mut rest = Vec::new();
    match stream.read_to_end(&mut rest) {
        Ok(_) => {}
        Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset, "it is still open"),
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn sixty_half_messages_hold_no_more_than_the_limit_and_the_greatest_links_are_closed() {
    let cluster = Cluster::start(3);
    let mut observer = cluster.resp(0);
    // A link that holds little is not closed for what others hold.
    let mut modest = link(&cluster, 0, 2);
    modest.write_all(&1000_u32.to_le_bytes()).unwrap();
    modest.write_all(&[0; 500]).unwrap();
    let before = cluster.nodes[0].resident_bytes() as u64;
    let half = [&(15_u32 << 20).to_le_bytes()[..], &vec![0; (15 << 20) - 1]].concat();
    let mut links = Vec::new();
    for _ in 0..60 {
        let mut stream = link(&cluster, 0, 1);
        // One that is closed meanwhile takes no more.
        let _ = stream.write_all(&half);
        links.push(stream);
        let held = observer.info("peer_buffered_bytes");
        assert!(held <= (256 + 64) * MIB, "{held} bytes");
    }
    // What links held that were closed goes back a moment later.
    wait_until("no more memory is resident than may be buffered", || {
        (cluster.nodes[0].resident_bytes() as u64).saturating_sub(before) <= 400 * MIB
    });
    assert!(observer.info("links_cut") > 0);
    cluster.logs(0, &["closed a link of another node", "the most of all", "limit of"]);
    modest.write_all(&[0; 1]).unwrap();
    for node in &cluster.nodes {
        assert_serves(node.address);
    }
    drop(links);
    wait_until("all is given back", || observer.info("peer_buffered_bytes") < 16 * MIB);
}

#[test]
fn a_length_that_is_declared_takes_no_memory_before_its_bytes_come() {
    const LINKS: u64 = 60;
    let cluster = Cluster::start(3);
    let mut observer = cluster.resp(0);
    let before = observer.info("peer_buffered_bytes");
    let links: Vec<TcpStream> = (0..LINKS)
        .map(|_| {
            let mut stream = link(&cluster, 0, 1);
            stream.write_all(&(15_u32 << 20).to_le_bytes()).unwrap();
            stream
        })
        .collect();
    // Each question is a turn or more of its worker.
    for _ in 0..20 {
        let grown = observer.info("peer_buffered_bytes").saturating_sub(before);
        assert!(grown < LINKS * (128 << 10), "{grown} bytes are held for 4 bytes on each of {LINKS} links");
    }
    drop(links);
}

#[test]
fn a_value_that_many_wait_for_is_charged_once_in_a_cluster_too() {
    let cluster = Cluster::start_with_options(1, &["--buffered-max", "24MiB"]);
    let mut observer = cluster.resp(0);
    let value = "v".repeat(8 << 20);
    assert_eq!(observer.call(&["SET", "k", &value]), Reply::ok());
    let bulk = format!("${}\r\n{value}\r\n", value.len());
    let expected = format!("*2\r\n{bulk}{bulk}").into_bytes();
    let mut readers: Vec<_> = (0..8).map(|_| Client::narrow(cluster.nodes[0].address)).collect();
    readers.iter_mut().for_each(|reader| reader.send(&request(&["MGET", "k", "k"])));
    wait_until("all are being answered", || observer.info("keyspace_hits") >= 16);
    assert_eq!(observer.call(&["SET", "k", "other"]), Reply::ok());
    for reader in &mut readers {
        assert!(reader.bytes(expected.len()) == expected);
    }
    assert_eq!(observer.info("cut_connections"), 0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_message_that_has_begun_and_does_not_go_on_ends_its_link() {
    let cluster = Cluster::start(3);
    let mut stalled = link(&cluster, 0, 1);
    stalled.write_all(&1000_u32.to_le_bytes()).unwrap();
    // A byte now and then is no way to keep a message for ever: its time begins with its first byte.
    let mut dripping = link(&cluster, 0, 1);
    dripping.write_all(&1000_u32.to_le_bytes()).unwrap();
    let mut drops = 0;
    wait_until("the link that drips is closed", || {
        // The pace of the drops is what is tested.
        std::thread::sleep(Duration::from_millis(20));
        drops += 1;
        dripping.write_all(&[0]).is_err()
    });
    assert!(drops < 990, "the message was whole");
    assert_ends(&mut stalled);
    cluster.logs(0, &["closed a link of another node", "not received completely in time"]);
    assert_serves(cluster.nodes[0].address);
}

#[test]
fn a_peer_that_takes_no_answers_is_served_no_more_until_it_does() {
    let cluster = Cluster::start(3);
    let mut observer = cluster.resp(0);
    let value = "v".repeat(1 << 20);
    assert_eq!(observer.call(&["AT", "all", "SET", "k", &value]), Reply::ok());
    let epoch = Epoch(observer.info("epoch"));
    let mut deaf = link(&cluster, 0, 1);
    let mut requests = Vec::new();
    for slot in 0..300 {
        let operation = OperationId::Operation { slot, round: 1 };
        let request = ReplicaRequest {
            operation,
            epoch,
            remaining_ms: 60_000,
            key: b"k",
            task: ReplicaTask::Read,
            durable: false,
        };
        encode_replica_request(&request, &mut requests);
    }
    let before = observer.info("replica_requests");
    deaf.write_all(&requests).unwrap();
    wait_until("some are answered", || observer.info("replica_requests") > before);
    // Each question is a turn or more of its worker.
    for _ in 0..50 {
        let held = observer.info("peer_buffered_bytes");
        assert!(held < 32 * MIB, "{held} bytes are held for who takes nothing");
    }
    // Once it takes the answers, all of them come.
    let mut taken = 0;
    let mut chunk = vec![0; 1 << 20];
    while taken < 300 << 20 {
        match deaf.read(&mut chunk).unwrap() {
            0 => break,
            count => taken += count,
        }
    }
    assert!(taken >= 300 << 20, "{taken} bytes of 300 values of 1 MiB");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_pipeline_that_is_written_before_its_answers_are_read_is_served_by_a_cluster_too() {
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(0);
    let value = "v".repeat(1000);
    // Requests and answers are more than the kernel's buffers hold.
    let name = |key: usize| format!("{key}:{}", "k".repeat(500));
    for key in 0..100 {
        assert_eq!(client.call(&["SET", &name(key), &value]), Reply::ok());
    }
    let round: Vec<u8> = (0..100).flat_map(|key| request(&["GET", &name(key)])).collect();
    client.send(&round.repeat(300));
    let expected = Reply::Bulk(value.into_bytes());
    for _ in 0..30_000 {
        assert!(client.reply() == expected);
    }
}

/// Clients that ask for many keys at once get them, and leave room for others.
#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn many_keys_at_once_are_asked_for_in_turns_and_neighbours_find_room() {
    let cluster = Cluster::start(3);
    let names: Vec<String> = (0..20_000).map(|key| format!("key:{key}")).collect();
    let command = |name: &str| -> Vec<String> {
        std::iter::once(name.to_owned()).chain(names.iter().cloned()).collect()
    };
    // A busy machine may take longer than an operation may; what is not to be is that there is no room.
    let served = |reply: &Reply, expected: &Reply| match reply {
        Reply::Error(error) => assert!(!error.starts_with("OVERLOADED"), "{error}"),
        reply => assert_eq!(reply, expected),
    };
    let mut first = cluster.resp(0);
    let pairs = names.iter().flat_map(|key| [key.clone(), format!("value of {key}")]);
    let set: Vec<String> = std::iter::once("MSET".to_owned()).chain(pairs).collect();
    served(&first.call(&set), &Reply::ok());
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let stops = StopOnDrop(&done);
        let neighbours: Vec<_> = (0..4)
            .map(|neighbour| {
                let (mut client, done) = (cluster.resp(0), &done);
                scope.spawn(move || {
                    let mut rounds = 0;
                    while !done.load(Ordering::Relaxed) || rounds == 0 {
                        let key = format!("key:{}", (rounds * 7 + neighbour) % 20_000);
                        let value = Reply::bulk(format!("value of {key}"));
                        served(&client.call(&["GET", &key]), &value);
                        let probe = format!("probe:{neighbour}");
                        served(&client.call(&["SET", &probe, "1"]), &Reply::ok());
                        rounds += 1;
                    }
                    rounds
                })
            })
            .collect();
        let hogs: Vec<_> = (0..2)
            .map(|_| {
                let (mut client, names, ask) = (cluster.resp(0), &names, command("MGET"));
                scope.spawn(move || {
                    let Reply::List(values) = client.call(&ask) else { panic!("it is refused") };
                    assert_eq!(values.len(), names.len());
                    for (value, key) in values.iter().zip(names) {
                        served(value, &Reply::bulk(format!("value of {key}")));
                    }
                })
            })
            .collect();
        hogs.into_iter().for_each(|hog| hog.join().unwrap());
        drop(stops);
        for neighbour in neighbours {
            assert!(neighbour.join().unwrap() > 0);
        }
    });
    served(&first.call(&command("DEL")), &Reply::Integer(20_000));
    assert_eq!(first.info_text("errorstat_OVERLOADED"), None);
}
