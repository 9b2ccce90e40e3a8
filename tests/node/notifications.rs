//! Keyspace notifications of one node: the setting, expiry, eviction and native writes.

use crate::cli::targets::Scratch;
use annulus::client::{Client as NativeClient, Operations};
use support::harness::{Client, Process, Reply, node, wait_until};

use crate::node::messages::says;

/// Sets the classes of events, and subscribes to all events of database 0.
pub(crate) fn listening(mut client: Client, classes: &str) -> Client {
    assert_eq!(client.call(&["CONFIG", "SET", "notify-keyspace-events", classes]), Reply::ok());
    says(&mut client, "PSUBSCRIBE __keyevent@0__:*", "*3 $10 psubscribe $16 __keyevent@0__:* :1");
    client
}

/// The next event, as its name and its key.
pub(crate) fn next_event(subscriber: &mut Client) -> String {
    let reply = subscriber.reply();
    let Reply::List(parts) = &reply else { panic!("{reply:?}") };
    let [_, _, Reply::Bulk(channel), Reply::Bulk(key)] = &parts[..] else { panic!("{reply:?}") };
    format!("{} {}", channel["__keyevent@0__:".len()..].escape_ascii(), key.escape_ascii())
}

#[track_caller]
pub(crate) fn hears(subscriber: &mut Client, events: &[&str]) {
    events.iter().for_each(|event| assert_eq!(next_event(subscriber), *event));
}

/// Asserts that a key and a field expire without a read, and that each is announced once.
pub(crate) fn assert_expiry_is_announced(client: &mut Client, subscriber: &mut Client) {
    says(client, "SET k v PX 300", "+OK");
    hears(subscriber, &["set k", "expire k", "expired k"]);
    says(client, "HSETEX h PX 300 FIELDS 1 f v", ":1");
    hears(subscriber, &["hset h", "hexpire h", "hexpired h", "del h"]);
    says(client, "SET k v", "+OK");
    hears(subscriber, &["set k"]);
}

#[test]
fn the_setting_begins_as_the_option_and_is_read_back_in_its_normal_form() {
    let node = Process::start(&["--notify-keyspace-events", "Egx"]);
    let client = &mut Client::connect(node.address);
    says(client, "CONFIG GET notify-keyspace-events", "*2 $22 notify-keyspace-events $3 gxE");
    says(client, "CONFIG SET notify-keyspace-events KEA", "+OK");
    let refused = client.call(&["CONFIG", "SET", "notify-keyspace-events", "Q"]).error();
    assert!(refused.contains("Invalid event class character"), "{refused:?}");
    says(client, "CONFIG GET notify-keyspace-events", "*2 $22 notify-keyspace-events $3 AKE");
}

#[test]
fn expired_keys_and_fields_are_announced_without_a_read() {
    let node = node(|_| {});
    let subscriber = &mut listening(Client::connect(node.address()), "EA");
    assert_expiry_is_announced(&mut Client::connect(node.address()), subscriber);
}

#[test]
fn native_writes_are_announced_and_nothing_is_while_the_setting_is_empty() {
    let node = node(|_| {});
    let subscriber = &mut listening(Client::connect(node.address()), "");
    let client = &mut Client::connect(node.address());
    says(client, "SET early v;CONFIG SET notify-keyspace-events EA", "+OK +OK");
    let mut native = NativeClient::connect(node.address()).unwrap();
    native.put(b"k", b"v").unwrap();
    native.remove(b"k").unwrap();
    hears(subscriber, &["set k", "del k"]);
}

#[test]
fn each_evicted_key_is_announced() {
    let node = node(|_| {});
    let subscriber = &mut listening(Client::connect(node.address()), "Ee");
    let (client, value) = (&mut Client::connect(node.address()), "v".repeat(100_000));
    says(client, "CONFIG SET maxmemory 16mb maxmemory-policy allkeys-lru", "+OK");
    (0..400).for_each(|key| assert_eq!(client.call(&["SET", &key.to_string(), &value]), Reply::ok()));
    let evicted = client.info("evicted_keys");
    assert!(evicted > 100, "{evicted}");
    for _ in 0..evicted {
        let event = next_event(subscriber);
        says(client, &format!("EXISTS {}", event.strip_prefix("evicted ").unwrap()), ":0");
    }
}

#[test]
fn a_subscription_is_logged_once_while_notifications_are_off() {
    let scratch = Scratch::new();
    let node = Process::start_logging(&[], std::fs::File::create(scratch.path("log")).unwrap().into());
    for channel in ["__keyspace@0__:k", "__keyevent@0__:set"] {
        Client::connect(node.address).call(&["SUBSCRIBE", channel]);
    }
    Client::connect(node.address).call(&["EVAL", "server.log(server.LOG_WARNING, 'the end')", "0"]);
    let log = || std::fs::read_to_string(scratch.path("log")).unwrap();
    wait_until("all is logged", || log().contains("the end"));
    assert_eq!(log().matches("set notify-keyspace-events").count(), 1, "{}", log());
}
