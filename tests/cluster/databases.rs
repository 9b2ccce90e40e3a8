//! Databases, on a standalone node and in a cluster: commands about all keys, flushes, backups and the command line.

use std::net::SocketAddr;
use std::path::Path;

use annulus::client::{Client as NativeClient, Error, Operations};
use annulus::config::KEY_BYTES_MAX;
use annulus::message::{Refusal, Request};
use annulus::space::Space;
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, frame, wait_until};
use support::programs::{annulus_command, outcome};
use support::scratch::Scratch;

use crate::cluster::nodes::{Cluster, name};

fn in_database(address: SocketAddr, database: u8) -> Client {
    let mut client = Client::connect(address);
    assert_eq!(client.call(&["SELECT", &database.to_string()]), Reply::ok());
    client
}

/// Gives each of the databases 0, 1 and 15 the key `common`, with its number as the value, and one key of its own.
fn fill(address: SocketAddr) {
    for database in [0, 1, 15] {
        let (mut client, own) = (in_database(address, database), format!("own:{database}"));
        assert_eq!(client.call(&["AT", "all", "SET", "common", &database.to_string()]), Reply::ok());
        assert_eq!(client.call(&["AT", "all", "SET", &own, "v", "EX", "1000"]), Reply::ok());
    }
}

/// The values of `common` in the databases 0, 1 and 15; `-` where it is missing.
fn common(address: SocketAddr) -> [String; 3] {
    [0, 1, 15].map(|database| match in_database(address, database).call(&["GET", "common"]) {
        Reply::Bulk(value) => String::from_utf8(value).unwrap(),
        Reply::Null => "-".into(),
        other => format!("{other:?}"),
    })
}

fn run(directory: &Path, words: &str) -> (i32, String) {
    let (code, said) = outcome(annulus_command(words).current_dir(directory));
    (code.unwrap(), said)
}

fn commands_see_their_own_database(address: SocketAddr) {
    fill(address);
    let list = |names: &[&str]| Reply::List(names.iter().map(Reply::bulk).collect());
    for database in [0, 1, 15] {
        let (mut client, own) = (in_database(address, database), format!("own:{database}"));
        assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(2));
        assert_eq!(client.call(&["KEYS", "own*"]), list(&[&own]));
        let page = client.call(&["SCAN", "0", "MATCH", "c*", "COUNT", "100"]);
        assert_eq!(page, Reply::List(vec![Reply::bulk("0"), list(&["common"])]));
        assert!([Reply::bulk("common"), Reply::bulk(own)].contains(&client.call(&["RANDOMKEY"])));
        assert_eq!(client.info_text(&format!("db{database}")).unwrap(), "keys=2,expires=1,avg_ttl=0");
        let Reply::Bulk(line) = client.call(&["CLIENT", "INFO"]) else { panic!("a line") };
        assert!(String::from_utf8(line).unwrap().contains(&format!(" db={database} sub=")));
    }
    let mut empty = in_database(address, 2);
    assert_eq!(empty.call(&["SCAN", "0"]), Reply::List(vec![Reply::bulk("0"), list(&[])]));
    assert_eq!((empty.call(&["DBSIZE"]), empty.call(&["RANDOMKEY"])), (Reply::Integer(0), Reply::Null));
    assert_eq!(
        (empty.info_text("db2"), empty.call(&["CONFIG", "GET", "databases"])),
        (None, list(&["databases", "16"]))
    );
    let longest = "k".repeat(KEY_BYTES_MAX);
    assert_eq!(empty.call(&["AT", "all", "INCR", &longest]), Reply::Integer(1));
    assert!(empty.call(&["KEYS", "k*"]) == list(&[&longest]));
    native_requests_name_stored_keys(address, longest.as_bytes());
    let flushes = [
        (3, "FLUSHDB", ["0", "1", "15"]),
        (1, "FLUSHDB", ["0", "-", "15"]),
        (0, "FLUSHDB", ["-", "-", "15"]),
        (1, "FLUSHALL", ["-"; 3]),
    ];
    for (database, flush, expected) in flushes {
        assert_eq!(in_database(address, database).call(&[flush]), Reply::ok());
        assert_eq!(common(address), expected, "{flush} in {database}");
    }
}

/// Database 2 has only the key `longest`.
fn native_requests_name_stored_keys(address: SocketAddr, longest: &[u8]) {
    let (mut native, two) = (NativeClient::connect(address).unwrap(), Space::database(2).unwrap());
    assert_eq!(native.get(&two.key(longest)).unwrap().unwrap().value, b"1");
    assert_eq!(native.scan().count(), 2);
    assert!(native.scan().of_database(two).map(Result::unwrap).eq([longest.to_vec()]));
    let script = Space::SCRIPTS.key(b"k");
    for refused in [native.get(&script).map(drop), native.put(&script, b"v").map(drop)] {
        assert!(matches!(refused, Err(Error::Refused { reason: Refusal::BadRequest, .. })), "{refused:?}");
    }
    let mut raw = Client::native(address);
    raw.send(&frame(1, Request::Get { key: &two.key(&[longest, b"k"].concat()) }));
    assert!(String::from_utf8_lossy(&raw.frame()).contains("key"));
}

#[test]
fn a_standalone_node_keeps_its_databases_apart() {
    let node = Process::start(&[]);
    commands_see_their_own_database(node.address);
}

#[test]
fn a_cluster_keeps_its_databases_apart() {
    let cluster = Cluster::start(3);
    commands_see_their_own_database(cluster.nodes[1].address);
}

#[test]
fn a_standalone_node_replays_the_flush_of_one_database() {
    let directory = Scratch::unused();
    let start = || Process::start(&["--data-dir", directory.to_str().unwrap(), "--durability", "always"]);
    let mut node = start();
    fill(node.address);
    for (database, expected) in [(1, ["0", "-", "15"]), (0, ["-", "-", "15"])] {
        let mut client = in_database(node.address, database);
        assert_eq!(
            (client.call(&["FLUSHDB"]), client.call(&["SET", "later", "v"])),
            (Reply::ok(), Reply::ok())
        );
        node.end(Signal::KILL);
        node = start();
        wait_until("it has loaded", || {
            in_database(node.address, database).call(&["GET", "later"]) == Reply::bulk("v")
        });
        assert_eq!(common(node.address), expected);
    }
    drop(node);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_directory_of_a_node_that_has_missed_a_flush_gives_only_its_other_databases() {
    let mut cluster = Cluster::start_with_options(3, &["--durability", "always"]);
    fill(cluster.nodes[0].address);
    cluster.nodes[2].end(Signal::KILL);
    wait_until("it is flushed", || {
        in_database(cluster.nodes[0].address, 1).call(&["FLUSHDB"]) == Reply::ok()
    });
    for node in &mut cluster.nodes[..2] {
        node.end(Signal::KILL);
    }
    let target = Process::start(&[]);
    let names = [0, 1, 2].map(name).join(" ");
    let (code, said) = run(&cluster.directory, &format!("restore {names} --target {}", target.address));
    assert!(code == 0 && said.starts_with("4 keys restored"), "{code}: {said}");
    assert_eq!(common(target.address), ["0", "-", "15"]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn backups_have_all_databases() {
    let (cluster, target) = (Cluster::start(3), Process::start(&[]));
    let on =
        |address: SocketAddr, words: &str| run(&cluster.directory, &format!("{words} --target {address}"));
    let source = cluster.nodes[0].address;
    std::fs::create_dir(cluster.directory.join("series")).unwrap();
    let increment = || {
        let (_, said) = on(source, "backup series --incremental --json");
        serde_json::from_str::<serde_json::Value>(&said).unwrap()["file"].as_str().unwrap().to_owned()
    };
    // A removed key leaves a tombstone.
    for words in ["put common 0", "put gone v -n 4", "remove gone --database 4", "backup plain"] {
        assert_eq!(on(source, words).0, 0, "{words}");
    }
    increment();
    fill(source);
    assert_eq!(
        (on(source, "get common -n 15"), on(source, "scan -n 1 --prefix own")),
        ((0, "15\n".into()), (0, "own:1\n".into()))
    );
    assert_eq!((on(source, "get common -n 16").0, on(source, "backup whole").0), (2, 0));
    let latest = increment();
    for (words, code, expected) in [
        ("restore whole".to_owned(), 0, ["0", "1", "15"]),
        (format!("restore {latest}"), 0, ["0", "1", "15"]),
        ("restore whole --database 15".to_owned(), 5, ["15", "-", "-"]),
        ("restore whole -n 0 --into 1 --skip-other".to_owned(), 0, ["-", "0", "-"]),
    ] {
        assert_eq!(Client::connect(target.address).call(&["FLUSHALL"]), Reply::ok());
        assert_eq!(on(target.address, &words).0, code, "{words}");
        assert_eq!(common(target.address), expected, "{words}");
    }
    assert!(run(&cluster.directory, "inspect whole").1.contains("keys by database: 0: 2, 1: 2, 15: 2"));
    let (mut client, (_, commands)) =
        (Client::connect(target.address), run(&cluster.directory, "inspect whole --commands"));
    client.send(commands.as_bytes());
    (0..8).for_each(|_| assert_eq!(client.reply(), Reply::ok()));
    assert_eq!(common(target.address), ["0", "1", "15"]);
}
