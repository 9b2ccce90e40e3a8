//! Versions over RESP are those of the native protocol. The tests of a cluster ask the same.

use std::net::SocketAddr;

use annulus::client::{Client as NativeClient, Operations};
use annulus::types::{Level, Version};
use support::harness::{Client, Reply};

use crate::node::durability::Directory;
use crate::node::strings::converse;

/// The text of the version in a reply, which has a fixed width.
fn token(reply: Reply) -> String {
    let Reply::Bulk(text) = reply else { panic!("{reply:?} is no version") };
    assert_eq!(text.len(), 31);
    String::from_utf8(text).unwrap()
}

/// Writes, reads and removes a key by its versions, with the words `before` each command.
pub(crate) fn versions_are_told_and_compared(address: SocketAddr, before: &str) {
    let (mut client, key) = (Client::connect(address), format!("key:{}", before.replace(' ', ":")));
    let mut native = NativeClient::connect(address).unwrap().with_level(Level::All);
    let mut call_on = |key: &str, name: &str, rest: &[&str]| {
        client.call(
            &before.split_whitespace().chain([name, key]).chain(rest.iter().copied()).collect::<Vec<_>>(),
        )
    };
    // A condition leaves a promise at its key, and a plain write that meets one may be agreed on in a later version.
    let absent = format!("absent:{key}");
    let replies = (call_on(&absent, "GETV", &[]), call_on(&absent, "SETV", &["v", "XX"]));
    assert_eq!(replies, (Reply::Null, Reply::Null), "{before}");
    let mut call = |name: &str, rest: &[&str]| call_on(&key, name, rest);
    let first = token(call("SETV", &["plain"]));
    let entry = native.get(key.as_bytes()).unwrap().unwrap();
    assert_eq!(first.parse::<Version>(), Ok(entry.version), "{before}");
    assert_eq!(call("GETV", &[]), Reply::List(vec![Reply::bulk("plain"), Reply::bulk(&first)]), "{before}");

    let second = token(call("SETV", &["changed", "IFV", &first, "EX", "500"]));
    assert_eq!(
        (call("SETV", &["late", "IFV", &first]), call("SETV", &["v", "NX"])),
        (Reply::Null, Reply::Null)
    );
    assert_eq!((call("DELV", &[&first]), call("PERSIST", &[])), (Reply::Integer(0), Reply::Integer(1)));

    let long = "x".repeat(300_000);
    let third = native.put(key.as_bytes(), long.as_bytes()).unwrap();
    let Reply::List(mut read) = call("GETV", &[]) else { panic!("a list") };
    assert_eq!(token(read.remove(1)).parse::<Version>(), Ok(third), "{before}");
    assert_eq!(read, [Reply::bulk(long)]);
    // This is the form that `annulus put` prints.
    let removals = [(); 2].map(|()| call("DELV", &[&third.to_string()]));
    assert_eq!(removals, [Reply::Integer(1), Reply::Integer(0)], "{before}");

    let expired = token(call("SETV", &["v", "NX", "PXAT", "1"]));
    let last = token(call("SETV", &["v", "NX"]));
    assert!([first, second, expired, last].is_sorted_by(|earlier, later| earlier < later), "{before}");
}

#[test]
fn a_standalone_node_tells_and_compares_versions() {
    let directory = Directory::new();
    let process = directory.start("interval");
    for before in ["", "AT one", "AT linearizable DURABLE"] {
        versions_are_told_and_compared(process.address, before);
    }
    converse(
        &mut Client::connect(process.address),
        &[
            ("SETV k v IFV 7", "-ERR invalid version: give one as GETV or SETV returned it"),
            ("DELV k x", "-ERR invalid version"),
            ("SETV k v IFV", "-ERR syntax error"),
            ("SETV k v NX IFV 1-1", "-ERR syntax error"),
            ("SETV k v GET", "-ERR syntax error"),
            ("SETV k v EX 0", "-ERR invalid expire time in 'setv' command"),
            ("EXISTS k", ":0"),
        ],
    );
}
