//! What hashes, sets and sorted sets have in common: scans and random members. Their tests share its functions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use support::harness::{Client, Reply, call, node, request};

use crate::node::programs::transaction;

/// The strings of a reply, however they are nested.
pub(super) fn strings(reply: Reply) -> Vec<String> {
    match reply {
        Reply::Bulk(bytes) => vec![String::from_utf8(bytes).unwrap()],
        Reply::List(items) => items.into_iter().flat_map(strings).collect(),
        other => panic!("no strings: {other:?}"),
    }
}

/// Sends a command that ends with the words of each of the `numbers`.
pub(super) fn call_with(
    client: &mut Client,
    head: &str,
    numbers: Range<i64>,
    words: fn(i64) -> String,
) -> Reply {
    call(client, &format!("{head} {}", numbers.map(words).collect::<Vec<_>>().join(" ")))
}

/// Checks the exact bytes of replies in RESP3, where a space stands for the end of a line.
pub(super) fn converse_in_resp3(client: &mut Client, lines: &[(&str, &str)]) {
    call(client, "HELLO 3");
    for (line, expected) in lines {
        client.send(&request(&line.split(' ').collect::<Vec<_>>()));
        let expected = format!("{expected} ").replace(' ', "\r\n");
        assert_eq!(String::from_utf8_lossy(&client.bytes(expected.len())), expected, "{line}");
    }
}

/// Checks for each line whether a client that watches the key `k` takes it for a change.
pub(super) fn check_changes(client: &mut Client, other: &mut Client, lines: &[(&str, bool)]) {
    for (line, is_change) in lines {
        call(client, "WATCH k");
        call(other, line);
        assert_eq!(transaction(client, &["PING"]) == Reply::Null, *is_change, "{line}");
    }
}

/// For each type: how members are added, the words of one, how they are removed, its scan, and its random members.
type Commands = (&'static str, fn(i64) -> String, &'static str, &'static str, &'static str);

const TYPES: [Commands; 3] = [
    ("HSET h", |number| format!("m{number} {number}"), "HDEL h", "HSCAN h # NOVALUES", "HRANDFIELD h"),
    ("SADD s", |number| format!("m{number}"), "SREM s", "SSCAN s #", "SRANDMEMBER s"),
    ("ZADD z", |number| format!("{number} m{number}"), "ZREM z", "ZSCAN z # NOSCORES", "ZRANDMEMBER z"),
];

#[test]
fn a_scan_returns_every_member_that_stays_while_others_come_and_go() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    for (add, words, remove, scan, _) in TYPES {
        call_with(client, add, 0..2000, words);
        let (mut cursor, mut found, mut pages) = ("0".to_owned(), BTreeSet::new(), 0);
        while pages == 0 || cursor != "0" {
            let mut page =
                strings(call(client, &format!("{} COUNT 50 MATCH m*0", scan.replace('#', &cursor))));
            cursor = page.remove(0);
            found.extend(page);
            call_with(client, add, 2000 + 10 * pages..2010 + 10 * pages, words);
            call_with(client, remove, 1000 + 20 * pages..1020 + 20 * pages, |number| format!("m{number}"));
            pages += 1;
        }
        assert!(pages > 10, "{scan}: {pages} pages");
        assert!(found.iter().all(|member| member.ends_with('0')), "{scan}");
        assert!((0..100).all(|tens| found.contains(&format!("m{}", 10 * tens))), "{scan}");
    }
}

#[test]
fn random_members_are_even_and_repeat_only_for_a_negative_count() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    for (add, words, _, _, random) in TYPES {
        call_with(client, add, 0..5, words);
        for (count, times) in [("-2000", 1), ("-4", 500), ("2", 1000)] {
            let mut drawn = BTreeMap::new();
            for _ in 0..times {
                let members = strings(call(client, &format!("{random} {count}")));
                members.into_iter().for_each(|member| *drawn.entry(member).or_insert(0) += 1);
            }
            // Each is expected 400 times, and the bounds are more than eight standard deviations away.
            assert!(drawn.len() == 5 && drawn.values().all(|times| (250..550).contains(times)), "{drawn:?}");
        }
        call_with(client, add, 5..1000, words);
        for (count, expected) in [(0, 0), (1, 1), (300, 300), (999, 999), (5000, 1000)] {
            let members = strings(call(client, &format!("{random} {count}")));
            assert_eq!((members.len(), BTreeSet::from_iter(members).len()), (expected, expected), "{random}");
        }
        let refusal = call(client, &format!("{random} -1000000000000000000")).error();
        assert!(refusal.contains("the reply is longer than the limit"), "{refusal}");
    }
}
