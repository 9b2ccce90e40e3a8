//! COMMAND and ACL CAT describe the commands as Valkey does, because clients find keys and route requests by that.

use std::collections::{BTreeMap, BTreeSet};

use support::needs::Need;

use crate::differential::redis8::NOT_IN_VALKEY;
use crate::differential::servers::{Connection, Reference, Server, bulks};
use crate::differential::tree::Tree;
use crate::differential::words;

const CATEGORIES: [&str; 9] =
    ["hash", "set", "sortedset", "list", "stream", "geo", "hyperloglog", "blocking", "pubsub"];

/// Valkey blocks a client that waits for replicas. Here the write itself has waited.
const NOT_BLOCKING: &str = "wait";

/// Valkey lists their channels as keys, by which its cluster clients find a node. Here any node serves any channel.
const OF_SHARD_CHANNELS: [&str; 3] = ["spublish", "ssubscribe", "sunsubscribe"];

/// Commands whose keys cannot be found.
const WITHOUT_KEYS: &[&str] = &[
    "XGROUP HELP",
    "XGROUP NONE a",
    "XREAD COUNT 1 x a",
    "ZUNIONSTORE a 0 b",
    "ZUNIONSTORE a 3 b",
    "LMPOP 0 a LEFT",
];

fn names(connection: &mut Connection, command: &str) -> BTreeSet<String> {
    bulks(&connection.ask(&words(command))).into_iter().map(|name| String::from_utf8(name).unwrap()).collect()
}

/// The name, the arity, the flags, the places of the keys, and the categories.
pub(crate) fn information(connection: &mut Connection, name: &str) -> Vec<String> {
    let described = Tree::of(&connection.ask(&words(&format!("COMMAND INFO {name}")))).items.remove(0);
    let count = if OF_SHARD_CHANNELS.contains(&name) { 3 } else { 7 };
    let parts = described.items.into_iter().take(count).map(|part| part.sorted(1));
    let texts =
        parts.flat_map(|part| [part.text].into_iter().chain(part.items.into_iter().map(|it| it.text)));
    texts.map(|text| String::from_utf8(text).unwrap()).collect()
}

fn group(connection: &mut Connection, name: &str) -> Option<String> {
    let texts = bulks(&connection.ask(&words(&format!("COMMAND DOCS {name}"))));
    texts.windows(2).find(|pair| pair[0] == b"group").map(|pair| pair[1].escape_ascii().to_string())
}

#[test]
fn commands_are_described_as_by_valkey() {
    if !Need::Valkey.is_met() {
        return;
    }
    let (server, annulus) = (Server::reference(Reference::Valkey9), Server::annulus());
    let (there, here) = (&mut Connection::open(&server, 3), &mut Connection::open(&annulus, 3));
    let shared = &names(there, "COMMAND LIST") & &names(here, "COMMAND LIST");
    assert!(shared.len() > 150, "{shared:?}");
    for name in &shared {
        // HELP and the subcommands that are refused have no documentation.
        let found = group(here, name);
        assert!(found == group(there, name) || found.is_none() && name.contains('|'), "{name}: {found:?}");
    }
    for category in CATEGORIES {
        let mut expected = names(there, &format!("ACL CAT {category}"));
        expected.retain(|name| shared.contains(name.split('|').next().unwrap()) && name != NOT_BLOCKING);
        let mut listed = names(here, &format!("ACL CAT {category}"));
        listed.retain(|name| !NOT_IN_VALKEY.contains(&name.as_str()));
        assert_eq!(listed, expected, "@{category}");
        for name in expected.iter().filter(|name| !name.contains('|')) {
            assert_eq!(information(here, name), information(there, name), "{name}");
        }
    }
    for command in WITHOUT_KEYS {
        let asked = words(&format!("COMMAND GETKEYS {command}"));
        assert_eq!(String::from_utf8(here.ask(&asked)), String::from_utf8(there.ask(&asked)), "{command}");
    }
}

#[test]
fn keys_are_specified_as_by_valkey() {
    if !Need::Valkey.is_met() {
        return;
    }
    let specifications = |connection: &mut Connection, name: &str| -> Vec<Vec<Tree>> {
        let described = Tree::of(&connection.ask(&words(&format!("COMMAND INFO {name}")))).items.remove(0);
        let without_notes = |mut one: Tree| one.items.split_off(one.items.len() - 6);
        described.items.into_iter().skip(8).take(1).flat_map(|all| all.items).map(without_notes).collect()
    };
    let (server, annulus) = (Server::reference(Reference::Valkey9), Server::annulus());
    let (there, here) = (&mut Connection::open(&server, 3), &mut Connection::open(&annulus, 3));
    let mut differing = &names(there, "COMMAND LIST") & &names(here, "COMMAND LIST");
    assert_eq!(specifications(here, "sort").len(), 3);
    differing.retain(|name| specifications(here, name) != specifications(there, name));
    assert_eq!(Vec::from_iter(differing), OF_SHARD_CHANNELS);
}

#[test]
fn rules_with_any_category_allow_what_they_do_in_valkey() {
    if !Need::Valkey.is_met() {
        return;
    }
    let categories = |server: &Server| {
        let (connection, mut all) = (&mut Connection::open(server, 3), BTreeMap::<_, Vec<_>>::new());
        for category in names(connection, "ACL CAT") {
            for name in names(connection, &format!("ACL CAT {category}")) {
                all.entry(name).or_default().push(category.clone());
            }
        }
        all
    };
    let (there, mut here) =
        (categories(&Server::reference(Reference::Valkey9)), categories(&Server::annulus()));
    // CLIENT without a subcommand does nothing.
    here.retain(|name, _| there.contains_key(name) && name != NOT_BLOCKING && name != "client");
    assert!(here.len() > 250, "{here:?}");
    here.iter().for_each(|(name, own)| assert_eq!(own, &there[name], "{name}"));
}
