//! Today's program opens the files of each sample, and has all that `make` put into them.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::num::NonZeroU64;

use annulus::message::topology::ProtocolVersions;
use annulus::protocol::handshake::{
    HANDSHAKE_BYTES, Handshake, LinkRefusal, Purpose, decode_handshake, encode_handshake,
};
use annulus::space::Space;
use annulus::types::ProcessId;
use support::harness::{Client, Process, Reply, wait_until};

use crate::stored::sample::{CONVERTED, NODES, Sample, metadata, samples};

/// What the program that wrote a sample could store. Each includes the ones before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Stores {
    Settings,
    Users,
    Values,
    Databases,
    /// Also hashes, sets, sorted sets, lists and streams, and patches of them.
    Collections,
}

fn assert_keys(node: &Process) {
    let mut client = Client::connect(node.address);
    let keys: [(&[u8], &[u8], i64); 5] = [
        (b"plain", b"second", -1),
        (b"expiring", b"value", 4_102_444_800_000),
        (b"\x00\xff\r\n", b"\x80\x00", -1),
        (b"empty", b"", -1),
        (b"later", b"value", -1),
    ];
    for (key, value, expiry) in keys {
        assert_eq!(client.call(&[b"GET", key]), Reply::bulk(value), "{}", key.escape_ascii());
        assert_eq!(client.call(&[b"PEXPIRETIME", key]), Reply::Integer(expiry), "{}", key.escape_ascii());
    }
    assert_eq!(client.call(&["GET", "removed"]), Reply::Null);
}

fn assert_databases(node: &Process) {
    let mut client = Client::connect(node.address);
    for (database, expected) in
        [("1", Reply::bulk("one")), ("2", Reply::Null), ("15", Reply::bulk("fifteen"))]
    {
        assert_eq!(client.call(&["SELECT", database]), Reply::ok());
        assert_eq!(client.call(&["GET", "plain"]), expected, "database {database}");
    }
}

fn assert_collections(node: &Process) {
    let mut client = Client::connect(node.address);
    let words = |text: &str| Reply::List(text.split(' ').map(Reply::bulk).collect());
    let pending =
        [Reply::Integer(1), Reply::bulk("5-1"), Reply::bulk("5-1"), Reply::List(vec![words("consumer 1")])];
    for (command, expected) in [
        ("HGETALL hash", words("field first later second")),
        ("SMEMBERS set", words("member")),
        ("SMEMBERS numbers", words("-70000")),
        ("ZRANGE sorted 0 -1 WITHSCORES", words("member 1.5")),
        ("LRANGE list 199 200", words("element:00000000000000000199 1234")),
        ("LLEN list", Reply::Integer(400)),
        ("PEXPIRETIME list", Reply::Integer(4_102_444_800_000)),
        ("XRANGE stream - +", Reply::List(vec![Reply::List(vec![Reply::bulk("5-1"), words("field value")])])),
        ("XPENDING stream group", Reply::List(pending.into())),
    ] {
        assert_eq!(client.call(&command.split(' ').collect::<Vec<_>>()), expected, "{command}");
    }
}

fn assert_user(node: &Process) {
    let mut client = Client::connect(node.address);
    assert_eq!(client.call(&["AUTH", "reader", "sample-password"]), Reply::ok());
    assert_eq!(client.call(&["GET", "absent"]), Reply::Null);
    assert!(client.call(&["SET", "absent", "value"]).error().starts_with("NOPERM"));
    assert!(client.call(&["AUTH", "reader", "other"]).error().starts_with("WRONGPASS"));
}

fn assert_contents(node: &Process, stores: Stores) {
    if stores >= Stores::Users {
        assert_user(node);
    }
    if stores >= Stores::Values {
        assert_keys(node);
    }
    if stores >= Stores::Databases {
        assert_databases(node);
    }
    if stores >= Stores::Collections {
        assert_collections(node);
    }
}

fn standalone_node_opens(sample: &Sample, stores: Stores) {
    let node = sample.start(&["--config", "annulus.toml"]);
    let mut client = Client::connect(node.address);
    wait_until("it has loaded", || client.call(&["GET", "absent"]) == Reply::Null);
    for (name, value) in [("maxmemory", "268435456"), ("maxclients", "500"), ("timeout", "300")] {
        let expected = Reply::List(vec![Reply::bulk(name), Reply::bulk(value)]);
        assert_eq!(client.call(&["CONFIG", "GET", name]), expected);
    }
    assert_contents(&node, stores);
}

fn cluster_opens(sample: &Sample, stores: Stores) {
    let nodes = NODES.map(|node| sample.start_member(node));
    sample.assert_same_cluster(&nodes);
    for node in &nodes {
        assert_contents(node, stores);
        let mut client = Client::connect(node.address);
        wait_until("it uses the newest protocol", || {
            client.info("protocol") == u64::from(ProtocolVersions::OWN.newest)
        });
        if stores >= Stores::Values {
            // Otherwise the other replicas would hide that a node has not read its files.
            assert_eq!((client.info("recovery_cells"), client.info("losses")), (0, 0));
        }
    }
}

fn backups_are_restored(sample: &Sample, stores: Stores) {
    let incremental = fs::read_dir(sample.directory.join("incremental")).unwrap().next().unwrap().unwrap();
    for backup in ["whole.backup", incremental.path().to_str().unwrap()] {
        let node = sample.start(&[]);
        sample.run(&["restore", backup, "--target", &node.address.to_string()]);
        assert_keys(&node);
        if stores >= Stores::Databases {
            assert_databases(&node);
        }
        if stores >= Stores::Collections {
            assert_collections(&node);
        }
    }
}

fn opens(name: &str, version: u8, stores: Stores) {
    let sample = Sample::copy(name);
    let stored = fs::read(sample.directory.join("n1/metadata")).unwrap();
    assert_eq!(stored[8], version, "the version in the header");
    standalone_node_opens(&sample, stores);
    cluster_opens(&sample, stores);
    if stores >= Stores::Values {
        backups_are_restored(&sample, stores);
    }
}

#[test]
fn the_files_of_7779d1dd_open() {
    opens("7779d1dd", 4, Stores::Settings);
}

#[test]
fn the_files_of_32e6c36c_open() {
    opens("32e6c36c", 5, Stores::Settings);
}

#[test]
fn the_files_of_f2b99e03_open() {
    opens("f2b99e03", 12, Stores::Users);
}

#[test]
fn the_files_of_6f197314_open() {
    opens("6f197314", 13, Stores::Values);
}

#[test]
fn the_files_of_protocol_14_open() {
    opens("protocol-14", 14, Stores::Values);
}

#[test]
fn the_files_of_protocol_15_open() {
    opens("protocol-15", 15, Stores::Databases);
    let flush =
        |node| metadata(&samples().join("protocol-15"), node).persistent_state.latest_topology().flush;
    let is_flushed = |number| flush(1).epoch_of(Space::database(number).unwrap()).0 > 0;
    assert_eq!([0, 1, 2, 3].map(is_flushed), [false, false, true, true]);
    // The snapshot of the node that has joined last has the first flush.
    assert_eq!(
        metadata(&samples().join("protocol-15"), 4)
            .persistent_state
            .snapshot
            .topology
            .flush
            .spaces
            .epochs
            .len(),
        1
    );
}

#[test]
fn the_files_of_protocol_16_open() {
    opens("protocol-16", 16, Stores::Collections);
}

#[test]
fn the_files_of_protocol_17_open() {
    opens("protocol-17", 17, Stores::Collections);
}

#[test]
fn the_files_of_protocol_18_open() {
    opens("protocol-18", 18, Stores::Collections);
}

#[test]
fn the_files_of_protocol_19_open() {
    opens("protocol-19", 19, Stores::Collections);
}

#[test]
fn the_files_of_protocol_20_open() {
    opens("protocol-20", 20, Stores::Collections);
}

#[test]
fn the_files_of_protocol_21_open() {
    opens("protocol-21", 21, Stores::Collections);
}

#[test]
fn the_files_of_protocol_22_open() {
    opens("protocol-22", 22, Stores::Collections);
}

#[test]
fn the_files_of_protocol_23_open() {
    opens("protocol-23", 23, Stores::Collections);
}

#[test]
fn the_files_of_protocol_24_open() {
    opens("protocol-24", 24, Stores::Collections);
}

#[test]
fn the_files_of_protocol_25_open() {
    opens("protocol-25", 25, Stores::Collections);
}

#[test]
fn the_files_of_protocol_26_open() {
    opens("protocol-26", 26, Stores::Collections);
}

#[test]
fn the_mirrors_of_all_protocols_open_whole() {
    (18..=26).for_each(|protocol| mirror_opens_whole(&format!("protocol-{protocol}/mirror")));
}

fn mirror_opens_whole(name: &str) {
    let sample = Sample::copy(name);
    let stored = metadata(&sample.directory, 1).persistent_state.latest_topology();
    assert_eq!(stored.settings.primary_timeout_ms, if stored.protocol >= 24 { 800 } else { 500 });
    let term = stored.mirror.expect("it is a mirror").term;
    assert!(term > 1, "it has had several primaries");
    for node in ["n1", "n2", "n3"] {
        let files = fs::read_dir(sample.directory.join(node).join("values")).unwrap();
        let mut contents = files.map(|file| fs::read(file.unwrap().path()).unwrap());
        assert!(contents.any(|bytes| bytes.get(40..48) == Some(b"ANNULUS8")), "{node}");
    }
    let nodes = [1, 2, 3].map(|node| sample.start_member(node));
    for node in &nodes {
        wait_until("all have every write", || {
            let mut client = Client::connect(node.address);
            client.try_send(b"AT all SET new value\r\n") && client.next_reply() == Some(Reply::ok())
        });
        assert_contents(node, Stores::Collections);
        let mut client = Client::connect(node.address);
        // Otherwise the primary would hide that a follower has not read its files.
        assert_eq!((client.info("mirror_copies"), client.info("losses")), (0, 0));
        assert_eq!(client.call(&["AT", "one", "GET", "restarted"]), Reply::bulk("all"));
        for (name, usual, shared) in [
            ("cluster-redis-mode", "standalone", "replicated"),
            ("maxmemory-policy", "noeviction", "volatile-lru"),
            ("program-time-max", "30000", "20000"),
        ] {
            let expected = [name, if stored.protocol >= 25 { shared } else { usual }];
            assert_eq!(client.call(&["CONFIG", "GET", name]).items(), expected.map(Reply::bulk));
        }
    }
}

#[test]
fn the_files_of_release_0_5_0_open() {
    opens("0.5.0", 17, Stores::Collections);
}

#[test]
fn a_cluster_of_release_0_5_0_serves_while_a_member_stays_away() {
    let sample = Sample::copy("0.5.0");
    let mut nodes = Vec::from([1, 2, 3].map(|node| sample.start_member(node)));
    for node in &nodes {
        let mut client = Client::connect(node.address);
        wait_until("it serves", || client.call(&["SET", "new", "value"]) == Reply::ok());
        assert_contents(node, Stores::Collections);
        assert!(matches!(client.call(&["PFADD", "sketch", "a"]), Reply::Integer(_)));
        assert_eq!(client.info("protocol"), 17);
        let refusal = client.call(&["CONFIG", "SET", "cluster-redis-mode", "standalone"]).error();
        assert!(refusal.contains("upgrade all nodes first"), "{refusal}");
    }
    // Release 0.8.0 would speak version 17 in this cluster.
    let topology = metadata(&sample.directory, 1).persistent_state.latest_topology();
    let first = topology.nodes.values().find(|node| node.name.text() == "n1").unwrap();
    let (number, _) = topology.nodes.iter().find(|(_, node)| node.name.text() == "n4").unwrap();
    let hello = Handshake::new(Purpose::Hello, topology.cluster, *number, ProcessId(NonZeroU64::MIN));
    for (oldest_protocol, refusal) in [(17, LinkRefusal::Version), (26, LinkRefusal::OtherProcess)] {
        let mut link = TcpStream::connect(first.peer_address).unwrap();
        link.write_all(&encode_handshake(&Handshake { oldest_protocol, ..hello })).unwrap();
        let mut answer = [0; HANDSHAKE_BYTES];
        link.read_exact(&mut answer).unwrap();
        assert_eq!(decode_handshake(&answer).unwrap().purpose, Purpose::Refused(refusal));
    }
    nodes.push(sample.start_member(4));
    sample.assert_same_cluster(&nodes);
    let mut client = Client::connect(nodes[3].address);
    wait_until("it uses the newest protocol", || {
        client.info("protocol") == u64::from(ProtocolVersions::OWN.newest)
    });
    assert_eq!(client.call(&["PFCOUNT", "sketch"]), Reply::Integer(1));
}

#[test]
fn the_files_of_release_0_5_1_open() {
    opens("0.5.1", 17, Stores::Collections);
}

#[test]
fn the_files_of_release_0_6_5_open() {
    opens("0.6.5", 24, Stores::Collections);
}

#[test]
fn the_files_of_release_0_7_0_open() {
    opens("0.7.0", 25, Stores::Collections);
    mirror_opens_whole("0.7.0/mirror");
}

#[test]
fn the_files_of_release_0_8_0_open() {
    opens("0.8.0", 26, Stores::Collections);
    mirror_opens_whole("0.8.0/mirror");
}

#[test]
fn every_version_that_this_program_speaks_has_a_sample() {
    let version =
        |sample: fs::DirEntry| metadata(&sample.path(), 1).persistent_state.latest_topology().protocol;
    let converted = |sample: &fs::DirEntry| CONVERTED.iter().any(|name| sample.file_name() == *name);
    let samples = fs::read_dir(samples()).unwrap().map(Result::unwrap);
    let versions: Vec<u8> = samples.filter(|sample| !converted(sample)).map(version).collect();
    for spoken in ProtocolVersions::OWN.oldest..=ProtocolVersions::OWN.newest {
        assert!(versions.contains(&spoken), "add a sample of version {spoken} with tests/stored/make");
    }
}
