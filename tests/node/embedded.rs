//! The settings and guards of a node in a user's process.

use std::io::ErrorKind;

use annulus::{Durability, EmbeddedNode, Eviction, NodeBuilder};
use support::harness::{Client, Reply, call};
use support::scratch::Scratch;

fn builder() -> NodeBuilder {
    EmbeddedNode::builder("127.0.0.1:0").workers(1)
}

#[test]
fn its_settings_take_effect_and_its_values_outlast_it() {
    let directory = Scratch::new();
    let start = || {
        let limited = builder().memory_limit(32 << 20).eviction(Eviction::All).setting("value-max", "1kb");
        let timed = limited.setting("--idle-timeout", "5m").setting("notify-keyspace-events", "Ex");
        let guarded = timed.password("secret").unix_socket(directory.join("socket"));
        guarded.directory(directory.join("data"), Durability::Always).start().unwrap()
    };
    let node = start();
    let mut client = Client::unix(directory.join("socket"));
    assert!(call(&mut client, "GET k").error().starts_with("NOAUTH"));
    assert_eq!(["AUTH secret", "SET k v"].map(|line| call(&mut client, line)), [Reply::ok(), Reply::ok()]);
    assert!(matches!(client.call(&["SET", "k", &"v".repeat(1025)]), Reply::Error(_)));
    let settings = ["maxmemory", "maxmemory-policy", "timeout", "notify-keyspace-events"];
    let told = settings.map(|name| client.call(&["CONFIG", "GET", name]).items().remove(1).text());
    assert_eq!(told, ["33554432", "allkeys", "300", "xE"]);
    node.stop().unwrap();
    let node = start();
    let mut client = Client::connect(node.address());
    assert_eq!(["AUTH secret", "GET k"].map(|line| call(&mut client, line)), [Reply::ok(), Reply::bulk("v")]);
}

#[test]
fn an_invalid_setting_and_an_open_port_without_a_password_are_refused() {
    for (builder, words) in [
        (EmbeddedNode::builder("0.0.0.0:0"), "there is no password"),
        (builder().workers(0), "1 to 512"),
        (builder().memory_limit(1000), "16 MiB"),
        (builder().password(""), "1 to 512 bytes"),
        (builder().setting("idle-timeout", "soon"), "seconds"),
        (builder().setting("idle", "5"), "idle-timeout"),
    ] {
        let error = builder.start().unwrap_err();
        assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains(words), "{error}");
    }
}

#[test]
fn a_node_without_a_builder_listens_only_on_loopback() {
    for address in ["0.0.0.0:0", "[::]:0"] {
        let error = EmbeddedNode::start(address).unwrap_err();
        assert!(error.to_string().contains("there is no password"), "{error}");
    }
    EmbeddedNode::start("127.0.0.1:0").unwrap().stop().unwrap();
}
