//! Sets. The expected replies are those of Valkey.

use std::collections::BTreeSet;

use support::harness::{Client, Reply, call, node};

use super::members::{call_with, check_changes, converse_in_resp3, strings};
use crate::node::programs::converse;

pub(crate) const SETS: &[(&str, &str)] = &[
    ("SADD a 3 -70000 1 3", ":3"),
    ("SADD a 9223372036854775807", ":1"),
    ("SMEMBERS a", r#"["-70000", "1", "3", "9223372036854775807"]"#),
    ("SMISMEMBER a 1 01 +1 x", "[:1, :0, :0, :0]"),
    ("SREM a 9223372036854775807 03 x", ":1"),
    ("SADD b 3 2 03 -0 1", ":5"),
    ("SMEMBERS b", r#"["2", "3", "03", "-0", "1"]"#),
    ("SSCAN a 0 MATCH ?", r#"["0", ["1", "3"]]"#),
    ("SINTER b a", r#"["1", "3"]"#),
    ("SINTER a none", "[]"),
    ("SDIFF a b none", r#"["-70000"]"#),
    ("SINTERCARD 2 a b LIMIT 1", ":1"),
    ("SINTERCARD 2 a b LIMIT 0", ":2"),
    ("SINTERCARD 3 a b", "-ERR Number of keys can't be greater than number of args"),
    ("SINTERCARD 1 a LIMIT -1", "-ERR LIMIT can't be negative"),
    ("SMOVE b c 2", ":1"),
    ("SMOVE c c 2", ":1"),
    ("SUNION a c", r#"["-70000", "1", "2", "3"]"#),
    ("SET text x EX 500", "+OK"),
    ("SMOVE c text 2", "-WRONGTYPE"),
    ("SMOVE none text 2", ":0"),
    ("SINTER none text", "-WRONGTYPE"),
    ("SUNIONSTORE c a text", "-WRONGTYPE"),
    ("SISMEMBER c 2", ":1"),
    ("SUNIONSTORE text a b", ":5"),
    ("TTL text", ":-1"),
    ("SDIFFSTORE text text b", ":1"),
    ("SPOP text", r#""-70000""#),
    ("SINTERSTORE c c b", ":0"),
    ("SPOP a -1", "-ERR value is out of range, must be positive"),
    ("SPOP a 4", r#"["-70000", "1", "3"]"#),
    ("SPOP a", "null"),
    ("EXISTS a c text", ":0"),
    ("SRANDMEMBER b x y", "-ERR syntax error"),
];

#[test]
fn sets_answer_as_in_valkey() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    converse(client, SETS);
    converse_in_resp3(
        client,
        &[
            ("SADD k x", ":1"),
            ("SMEMBERS k", "~1 $1 x"),
            ("SUNION k none", "~1 $1 x"),
            ("SRANDMEMBER k 2", "*1 $1 x"),
            ("SPOP k 2", "~1 $1 x"),
            ("SPOP k 2", "~0"),
        ],
    );
}

#[test]
fn a_command_that_adds_or_removes_no_member_is_no_change() {
    let node = node(|_| {});
    let (client, other) = (&mut Client::connect(node.address()), &mut Client::connect(node.address()));
    check_changes(client, other, &[("SPOP k", false), ("SINTERSTORE k none", false)]);
    for add in ["SADD k 1", "SADD k x"] {
        call(other, "SADD other 1");
        check_changes(
            client,
            other,
            &[
                (add, true),
                (add, false),
                ("SREM k 2 y", false),
                ("SPOP k 0", false),
                ("SMOVE k k 1", false),
                ("SMOVE other k 1", false),
            ],
        );
    }
}

#[test]
fn a_set_of_integers_keeps_its_members_when_it_outgrows_its_array() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    let numbers = |reply| strings(reply).iter().map(|it| it.parse().unwrap()).collect::<Vec<i64>>();
    call_with(client, "SADD s", 0..512, |it| (511 - it).to_string());
    assert_eq!(numbers(call(client, "SMEMBERS s")), Vec::from_iter(0..512));
    let mut popped = numbers(call(client, "SPOP s 100"));
    converse(client, &[("SCARD s", ":412"), ("OBJECT ENCODING s", "\"intset\"")]);
    assert_eq!(call_with(client, "SADD s", 512..3000, |it| it.to_string()), Reply::Integer(2488));
    converse(client, &[("SCARD s", ":2900"), ("OBJECT ENCODING s", "\"hashtable\"")]);
    for count in [1, 1500, 1398, 5] {
        popped.extend(numbers(call(client, &format!("SPOP s {count}"))));
    }
    popped.sort_unstable();
    assert_eq!(popped, Vec::from_iter(0..3000));
}

#[test]
fn large_sets_are_combined() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    call_with(client, "SADD twos", 0..1500, |it| (2 * it).to_string());
    call_with(client, "SADD threes", 0..1000, |it| (3 * it).to_string());
    call_with(client, "SADD tens", 0..300, |it| (10 * it).to_string());
    let mut check = |command: &str, is_member: fn(i64) -> bool| {
        let expected: BTreeSet<_> = (0..3000).filter(|it| is_member(*it)).map(|it| it.to_string()).collect();
        let stored = call(client, &format!("{command}STORE result threes twos tens"));
        assert_eq!(stored, Reply::Integer(expected.len() as i64), "{command}");
        for line in [&format!("{command} threes twos tens"), "SMEMBERS result"] {
            let mut members = strings(call(client, line));
            members.sort();
            assert!(members.iter().eq(&expected), "{line}");
        }
    };
    check("SUNION", |it| it % 2 == 0 || it % 3 == 0);
    check("SINTER", |it| it % 30 == 0);
    check("SDIFF", |it| it % 6 == 3);
}
