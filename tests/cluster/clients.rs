//! The native clients: batches, and the client of a whole cluster, which goes on when a node dies.

use std::ops::ControlFlow;
use std::time::Duration;

use annulus::client::{Client, ClientOptions, ClusterClient, Operations};
use annulus::cluster::placement::Placement;
use annulus::message::{Condition, ExpiryChange, Outcome, Refusal, Reply, Request};
use annulus::types::{Level, NodeNumber};
use rustix::process::Signal;
use support::harness::wait_until;

use crate::cluster::nodes::Cluster;

const KEY: &[u8] = b"routed";

/// Puts that the clients of a node have asked of it.
fn puts(cluster: &Cluster, node: usize) -> u64 {
    let mut client = Client::connect(cluster.nodes[node].address).unwrap();
    let stats = client.stats().unwrap();
    stats.operations.iter().find(|operation| operation.name == "native:put").map_or(0, |put| put.count)
}

/// The places of the nodes that hold a key, the preferred one first.
fn holders(cluster: &Cluster) -> Vec<usize> {
    let described = Client::connect(cluster.nodes[0].address).unwrap().cluster().unwrap().unwrap();
    let placement = Placement::of(&described).unwrap();
    let name = |number: &NodeNumber| {
        described.nodes.iter().find(|node| node.number == number.0).map(|node| node.name.clone()).unwrap()
    };
    let place = |number| name(number)[1..].parse::<usize>().unwrap() - 1;
    placement.ring.preference_list(placement.token(KEY)).iter().map(place).collect()
}

#[test]
fn a_key_is_asked_of_the_node_that_has_it_and_of_another_when_that_dies() {
    let mut cluster = Cluster::start(4);
    let list = holders(&cluster);
    assert_eq!(list.len(), 3, "three of four nodes hold a key");
    // It is told of one node that is not the preferred one, and of an address where nobody is.
    let known = cluster.nodes[(list[0] + 1) % 4].address;
    let nobody = "127.0.0.1:1".parse().unwrap();
    let options = ClientOptions { retry_for: Duration::from_secs(10), ..ClientOptions::default() };
    let mut client = ClusterClient::connect_with([nobody, known].as_slice(), options).unwrap();
    for round in 0..50 {
        client.put(KEY, format!("{round}").as_bytes()).unwrap();
    }
    for node in 0..4 {
        let expected = if node == list[0] { 50 } else { 0 };
        assert_eq!(puts(&cluster, node), expected, "node {node} of {list:?}");
    }
    cluster.nodes[list[0]].end(Signal::KILL);
    // A read is safe to repeat; and a connection that is known to be closed was not written to.
    assert_eq!(client.get(KEY).unwrap().unwrap().value, b"49");
    for round in 50..60 {
        client.put(KEY, format!("{round}").as_bytes()).unwrap();
    }
    assert_eq!(client.get(KEY).unwrap().unwrap().value, b"59");
    assert_eq!(client.increment(b"counter", 5).unwrap(), 5);
    let listed: Vec<_> = client.scan().map(Result::unwrap).collect();
    assert_eq!(listed.len(), 2);
}

#[test]
fn what_may_have_been_applied_is_not_repeated() {
    let cluster = Cluster::start_to_fail(3);
    let options =
        ClientOptions { read_timeout: Some(Duration::from_millis(300)), ..ClientOptions::default() };
    let mut client = ClusterClient::connect_with(cluster.nodes[0].address, options).unwrap();
    let first = holders(&cluster)[0];
    cluster.nodes[first].signal(Signal::STOP);
    // A signal takes its time; from then on it takes the request and says nothing.
    let mut done = 0;
    wait_until("somebody is told that it is not known", || match client.increment(KEY, 1) {
        Ok(sum) => {
            done = sum;
            false
        }
        Err(error) => error.may_have_applied(),
    });
    cluster.nodes[first].signal(Signal::CONT);
    client.set_level(Some(Level::Linearizable));
    let mut found = 0;
    wait_until("it serves again, with none or all of that done", || {
        let Ok(entry) = client.get(KEY) else { return false };
        found = entry.map_or(0, |entry| std::str::from_utf8(&entry.value).unwrap().parse().unwrap());
        true
    });
    assert!(found == done || found == done + 1, "{found} after {done} were done and one may have been");
}

#[test]
fn a_batch_has_an_outcome_for_each_of_its_requests_in_their_order() {
    let cluster = Cluster::start(3);
    let put = |key: &'static [u8], value: &'static [u8], condition| Request::Put {
        key,
        value,
        condition,
        expiry: ExpiryChange::Clear,
    };
    for level in [Level::One, Level::Quorum, Level::All] {
        let mut client = cluster.native(1, level);
        let keys: Vec<Vec<u8>> = (0..1000_u32).map(|key| format!("{level:?}:{key}").into_bytes()).collect();
        let mut batch = client.batch();
        for key in &keys {
            let (condition, expiry) = (Condition::Always, ExpiryChange::Clear);
            batch.push(Request::Put { key, value: key, condition, expiry }).unwrap();
        }
        let answers = batch.run().unwrap();
        assert_eq!(answers.len(), 1000);
        assert!(answers.iter().all(|outcome| matches!(outcome, Outcome::Done(Reply::Written { .. }))));
        let mut batch = client.batch();
        keys.iter().for_each(|key| _ = batch.push(Request::Get { key }).unwrap());
        let answers = batch.run().unwrap();
        for (key, outcome) in keys.iter().zip(answers.iter()) {
            assert!(
                matches!(outcome, Outcome::Done(Reply::Value { value, .. }) if value == key),
                "{outcome:?}"
            );
        }
    }
    let mut client = cluster.native(2, Level::Quorum);
    let mut batch = client.batch();
    batch.push(put(b"a", b"1", Condition::Always)).unwrap();
    batch.push(Request::Get { key: b"a" }).unwrap();
    batch.push(Request::Ping).unwrap();
    batch.push(put(b"b", b"1", Condition::Absent)).unwrap();
    batch.push(Request::Get { key: b"none" }).unwrap();
    batch.push(Request::Get { key: b"none" }).unwrap();
    batch.push(Request::Remove { key: b"none", condition: Condition::Always }).unwrap();
    let answers = batch.run().unwrap();
    let told: Vec<Outcome<'_>> = answers.iter().collect();
    let refused =
        |outcome: &Outcome<'_>| matches!(outcome, Outcome::Refused { reason: Refusal::BadRequest, .. });
    let written = |outcome: &Outcome<'_>| matches!(outcome, Outcome::Done(Reply::Written { .. }));
    assert!(written(&told[0]) && written(&told[3]), "{told:?}");
    assert!(refused(&told[1]) && refused(&told[6]), "{told:?}");
    assert!(matches!(told[2], Outcome::Done(Reply::Pong)), "{told:?}");
    assert_eq!((&told[4], &told[5]), (&Outcome::Done(Reply::Absent), &Outcome::Done(Reply::Absent)));
    // What is asked behind a batch waits for it.
    assert_eq!(client.get(b"a").unwrap().expect("it was written").value, b"1");
    assert_eq!(client.batch().run().unwrap().len(), 0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn requests_that_are_sent_together_end_with_the_first_that_fails() {
    let cluster = Cluster::start_to_fail(3);
    let options = ClientOptions {
        retry_for: Duration::from_secs(1),
        read_timeout: Some(Duration::from_secs(1)),
        ..ClientOptions::default()
    };
    let mut client = ClusterClient::connect_with(cluster.nodes[0].address, options).unwrap();
    client.put(KEY, b"value").unwrap();
    let reads = [Request::Get { key: KEY }; 200];
    let mut answered = 0;
    client.call_all(&reads, |_, reply| {
        answered += usize::from(matches!(reply, Ok(Reply::Value { .. })));
        ControlFlow::Continue(())
    });
    assert_eq!(answered, reads.len());
    // Without a majority none can be answered, and each repetition takes a while.
    (1..3).for_each(|node| cluster.nodes[node].signal(Signal::STOP));
    client.set_level(Some(Level::Quorum));
    let mut failed = 0;
    client.call_all(&reads, |_, reply| {
        assert!(reply.is_err());
        failed += 1;
        ControlFlow::Break(())
    });
    assert_eq!(failed, 1);
}
