//! A node begins and ends to save its values while it runs, and writes snapshots beside its clients.

use annulus::config::REST_MAX;
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, request, wait_until};

use crate::node::durability::{Directory, end};

#[test]
fn the_setting_is_changed_while_a_node_runs_if_it_saves() {
    let asked = |client: &mut Client, when: &str| client.call(&["CONFIG", "SET", "appendfsync", when]);
    let other = Process::start(&[]);
    let refused = asked(&mut Client::connect(other.address), "always").error();
    assert!(refused.contains("start it with --durability"), "{refused}");
    let directory = Directory::new();
    let process = directory.start("interval");
    let mut client = Client::connect(process.address);
    assert!(asked(&mut client, "no").error().contains("always, everysec"));
    for (when, setting) in [("always", "always"), ("everysec", "interval"), ("always", "always")] {
        assert_eq!(asked(&mut client, when), Reply::ok());
        assert_eq!(client.info_text("durability").as_deref(), Some(setting));
        assert_eq!(client.call(&["SET", "key", when]), Reply::ok());
    }
    end(process, Signal::KILL);
    let process = directory.start("interval");
    assert_eq!(Client::connect(process.address).call(&["GET", "key"]), Reply::bulk("always"));
}

#[test]
fn saving_begins_and_ends_while_a_node_runs() {
    let set = |client: &mut Client, name: &str, value: &str| client.call(&["CONFIG", "SET", name, value]);
    let other = Process::start(&[]);
    assert!(set(&mut Client::connect(other.address), "appendonly", "yes").error().contains("--data-dir"));
    let directory = Directory::new();
    let process = directory.start("none");
    let mut client = Client::connect(process.address);
    assert!(client.call(&["AT", "quorum", "DURABLE", "SET", "early", "0"]).error().contains("--durability"));
    for round in ["1", "2", "3"] {
        assert_eq!(client.call(&["MSET", "before", round, "removed", round]), Reply::ok());
        assert_eq!(set(&mut client, "durability", "always"), Reply::ok());
        assert_eq!(client.call(&["DEL", "removed"]), Reply::Integer(1));
        wait_until("it holds", || client.info_text("durability").as_deref() == Some("always"));
        assert_eq!(client.call(&["SET", "after", round]), Reply::ok());
        if round != "3" {
            assert_eq!(set(&mut client, "appendonly", "no"), Reply::ok());
            wait_until("it has ended", || client.info_text("durability").as_deref() == Some("none"));
        }
    }
    end(process, Signal::KILL);
    let process = directory.start("interval");
    let mut client = Client::connect(process.address);
    let found = client.call(&["MGET", "early", "before", "removed", "after"]);
    assert_eq!(found, Reply::List(vec![Reply::Null, Reply::bulk("3"), Reply::Null, Reply::bulk("3")]));
    assert_eq!(set(&mut client, "durability", "none"), Reply::ok());
    wait_until("it has ended", || client.info_text("durability").as_deref() == Some("none"));
    assert_eq!(client.call(&["DEL", "before"]), Reply::Integer(1));
    end(process, Signal::KILL);
    end(directory.start("none"), Signal::KILL);
    let process = directory.start("always");
    let found = Client::connect(process.address).call(&["MGET", "before", "after"]);
    assert_eq!(found, Reply::List(vec![Reply::Null; 2]), "a removed key must not return");
}

#[test]
fn a_snapshot_rests_for_clients_only_while_it_is_ahead_of_the_log() {
    let directory = Directory::new();
    let process = directory.start("none");
    let mut client = Client::connect(process.address);
    let value = "v".repeat(64 << 10);
    (0..2048).for_each(|key| assert_eq!(client.call(&["SET", &key.to_string(), &value]), Reply::ok()));
    let rested_ms = |client: &mut Client| {
        let job = client.info_text("job_snapshot");
        job.map_or(0, |job| job.rsplit_once("rested_ms=").unwrap().1.parse::<u128>().unwrap())
    };
    assert_eq!(client.call(&["CONFIG", "SET", "durability", "interval"]), Reply::ok());
    wait_until("it rests", || rested_ms(&mut client) > 0 || client.info("snapshots") == 1);
    // More than half of the values, and too little for a second snapshot.
    let value = "v".repeat(1 << 20);
    (0..80).for_each(|_| assert_eq!(client.call(&["SET", "0", &value]), Reply::ok()));
    wait_until("the log has them", || client.info("commit_log_bytes") > 80 << 20);
    let before = rested_ms(&mut client);
    wait_until("it is complete", || client.info("snapshots") == 1);
    let after = rested_ms(&mut client);
    assert!(after <= before + REST_MAX.as_millis(), "{before} ms, and then {after} ms");
    assert!((128 << 20..130 << 20).contains(&client.info("snapshot_bytes")));
    assert!(client.info("snapshot_timestamp_seconds") >= client.info("durability_since_ms") / 1000 - 60);
}

#[test]
fn a_durable_write_is_refused_or_kept_if_the_setting_is_lowered_and_raised_at_once() {
    let directory = Directory::new();
    let mut process = directory.start("interval");
    for round in ["1", "2", "3", "4"] {
        let (mut client, mut other) = (Client::connect(process.address), Client::connect(process.address));
        let durable = ["AT", "quorum", "DURABLE", "SET", "key", round];
        // The end of saving begins with a sync of this, and so takes a while.
        assert_eq!(client.call(&["SET", "long", &"v".repeat(8 << 20)]), Reply::ok());
        other.send(&request(&["CONFIG", "SET", "durability", "none"]));
        wait_until("it is lowered", || client.info_text("durability_wanted").as_deref() == Some("none"));
        client.send(&[request(&["CONFIG", "SET", "durability", "interval"]), request(&durable)].concat());
        assert_eq!(client.reply(), Reply::ok());
        if client.reply() != Reply::ok() {
            wait_until("it is accepted", || client.call(&durable) == Reply::ok());
        }
        end(process, Signal::KILL);
        process = directory.start("interval");
        assert_eq!(Client::connect(process.address).call(&["GET", "key"]), Reply::bulk(round));
    }
    let mut client = Client::connect(process.address);
    let lower = request(&["CONFIG", "SET", "durability", "none"]);
    client.send(&[lower, request(&["AT", "quorum", "DURABLE", "SET", "key", "late"])].concat());
    assert_eq!(client.reply(), Reply::ok());
    assert!(client.reply().error().starts_with("UNAVAILABLE"));
}
