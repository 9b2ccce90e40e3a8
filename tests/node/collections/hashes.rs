//! Hashes. The expected replies are those of Valkey.

use std::collections::BTreeMap;

use support::harness::{Client, Reply, call, node};

use super::members::{call_with, check_changes, converse_in_resp3, strings};
use crate::node::programs::converse;

pub(crate) const HASHES: &[(&str, &str)] = &[
    ("HSET h b 1 a 2 b 3", ":2"),
    ("HMSET h c x", "+OK"),
    ("HSETNX h c y", ":0"),
    ("HSETNX h d 1.5", ":1"),
    ("HGETALL h", r#"["b", "3", "a", "2", "c", "x", "d", "1.5"]"#),
    ("HKEYS h", r#"["b", "a", "c", "d"]"#),
    ("HVALS h", r#"["3", "2", "x", "1.5"]"#),
    ("HMGET h a none c", r#"["2", null, "x"]"#),
    ("HSTRLEN h d", ":3"),
    ("HEXISTS h none", ":0"),
    ("HSCAN h 0 MATCH [ab] COUNT 1", r#"["0", ["b", "3", "a", "2"]]"#),
    ("HSCAN h 0 NOSCORES", "-ERR NOSCORES option can only be used in ZSCAN"),
    ("HSCAN h -1", "-ERR invalid cursor"),
    ("HSCAN none 0 COUNT 0", r#"["0", []]"#),
    ("HINCRBY h a -5", ":-3"),
    ("HINCRBY h b 9223372036854775805", "-ERR increment or decrement would overflow"),
    ("HINCRBY h d 1", "-ERR hash value is not an integer"),
    ("HINCRBYFLOAT h e 0.1", r#""0.1""#),
    ("HINCRBYFLOAT h e 0.2", r#""0.3""#),
    ("HINCRBYFLOAT h c 1", "-ERR hash value is not a float"),
    ("HINCRBYFLOAT none a inf", "-ERR value is NaN or Infinity"),
    ("HSET h a 1 b", "-ERR wrong number of arguments for 'hset' command"),
    ("HRANDFIELD h 1 WITHSCORES", "-ERR syntax error"),
    ("HRANDFIELD h -4611686018427387904 WITHVALUES", "-ERR value is out of range"),
    ("HGETDEL h FIELDS 2 a", "-ERR numfields should be greater than 0 and match"),
    ("HGETDEL h FIELDS 3 a a b", r#"["-3", null, "3"]"#),
    ("HLEN h", ":3"),
    ("HDEL h c d e none", ":3"),
    ("EXISTS h none", ":0"),
    ("SET h text", "+OK"),
    ("HGET h a", "-WRONGTYPE"),
    ("HSET h a 1", "-WRONGTYPE"),
    ("HINCRBY h a x", "-ERR value is not an integer"),
];

#[test]
fn hashes_answer_as_in_valkey() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    converse(client, HASHES);
    converse_in_resp3(
        client,
        &[
            ("HSET k a 1", ":1"),
            ("HGETALL k", "%1 $1 a $1 1"),
            ("HRANDFIELD k -2 WITHVALUES", "*2 *2 $1 a $1 1 *2 $1 a $1 1"),
            ("HRANDFIELD none", "_"),
        ],
    );
}

#[test]
fn a_command_that_sets_or_removes_no_field_is_no_change() {
    let node = node(|_| {});
    check_changes(
        &mut Client::connect(node.address()),
        &mut Client::connect(node.address()),
        &[
            ("HDEL k a", false),
            ("HSET k a x", true),
            ("HSET k a x", true),
            ("HSETNX k a y", false),
            ("HINCRBY k a 1", false),
            ("HGETDEL k FIELDS 1 b", false),
            ("HDEL k a", true),
        ],
    );
}

#[test]
fn a_large_hash_keeps_each_of_its_fields() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    assert_eq!(call_with(client, "HSET h", 0..3000, |it| format!("f{it} {it}")), Reply::Integer(3000));
    assert_eq!(
        call_with(client, "HSET h", 2000..4000, |it| format!("f{it} {it:0100}")),
        Reply::Integer(1000)
    );
    assert_eq!(call_with(client, "HDEL h", 0..3000, |it| format!("f{}", 2 * it)), Reply::Integer(2000));
    let value = |it: i64| if it < 2000 { it.to_string() } else { format!("{it:0100}") };
    let expected: BTreeMap<_, _> = (1..4000).step_by(2).map(|it| (format!("f{it}"), value(it))).collect();
    let all = strings(call(client, "HGETALL h"));
    assert_eq!(all.len(), 4000);
    assert_eq!(
        all.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect::<BTreeMap<_, _>>(),
        expected
    );
    converse(client, &[("HINCRBY h f1999 1", ":2000"), ("HGET h f2", "null"), ("HLEN h", ":2000")]);
}
