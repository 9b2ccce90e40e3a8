//! Sorted sets. The expected replies are those of Valkey.

use std::collections::BTreeMap;

use support::harness::{Client, Reply, call, node};

use super::members::{call_with, check_changes, converse_in_resp3, strings};
use crate::node::programs::{converse, transaction};

pub(crate) const SCORES: &[(&str, &str)] = &[
    ("ZADD z 2 b -1.5 a 2 ab +inf i -0 o", ":5"),
    ("ZRANGE z 0 -1 WITHSCORES", r#"["a", "-1.5", "o", "0", "ab", "2", "b", "2", "i", "inf"]"#),
    ("ZADD z GT CH 1 b 3 ab 0 n", ":2"),
    ("ZADD z XX LT INCR 1 b", "null"),
    ("ZADD z NX 9 b", ":0"),
    ("ZINCRBY z 0.1 n", r#""0.1""#),
    ("ZINCRBY z -inf i", "-ERR resulting score is not a number (NaN)"),
    ("ZADD z 7 a 1e999 b", "-ERR value is not a valid float"),
    ("ZADD z NX GT 1 a", "-ERR GT, LT, and/or NX options"),
    ("ZADD z INCR 1 a 2 b", "-ERR INCR option supports a single"),
    ("ZMSCORE z a b none", r#"["-1.5", "2", null]"#),
    ("ZREVRANK z ab WITHSCORE", r#"[:1, "3"]"#),
    ("ZRANK z b", ":3"),
    ("ZRANGEBYSCORE z (-0 (inf", r#"["n", "b", "ab"]"#),
    ("ZREVRANGEBYSCORE z 1e999 0 LIMIT 1 2", r#"["ab", "b"]"#),
    ("ZRANGE z -inf inf BYSCORE LIMIT -1 2", "[]"),
    ("ZRANGE z -2 9 REV", r#"["o", "a"]"#),
    ("ZRANGE z 0 1 LIMIT 0 1", "-ERR syntax error, LIMIT is only supported"),
    ("ZCOUNT z (inf inf", ":0"),
    ("ZCOUNT z 0 x", "-ERR min or max is not a float"),
    ("ZSCAN z 0 MATCH a*", r#"["0", ["a", "-1.5", "ab", "3"]]"#),
    ("ZREMRANGEBYSCORE z 0 0.1", ":2"),
    ("ZREMRANGEBYRANK z -1 -1", ":1"),
    ("ZPOPMAX z", r#"["ab", "3"]"#),
    ("BZPOPMIN none z 0", r#"["z", "a", "-1.5"]"#),
    ("BZMPOP -1 1 z MIN", "-ERR timeout is negative"),
    ("ZMPOP 2 none z MAX COUNT 5", r#"["z", [["b", "2"]]]"#),
    ("ZMPOP 1 z MIN", "null"),
    ("EXISTS z", ":0"),
];

pub(crate) const MEMBERS_AND_COMBINATIONS: &[(&str, &str)] = &[
    ("ZADD x 5 a 5 aa 5 b 5 c", ":4"),
    ("ZRANGEBYLEX x (a [b", r#"["aa", "b"]"#),
    ("ZREVRANGEBYLEX x (c - LIMIT 1 -1", r#"["aa", "a"]"#),
    ("ZLEXCOUNT x + -", ":0"),
    ("ZLEXCOUNT x a +", "-ERR min or max not valid string range item"),
    ("ZREMRANGEBYLEX x [aa (b", ":1"),
    ("ZADD y 1 b 2 c inf d", ":3"),
    ("ZRANGE y (b [c BYLEX", r#"["c"]"#),
    ("SADD s c d", ":2"),
    ("ZUNION 2 x y WEIGHTS 1 0 WITHSCORES", r#"["d", "0", "a", "5", "b", "5", "c", "5"]"#),
    ("ZINTER 3 x y s WITHSCORES", r#"["c", "8"]"#),
    ("ZINTER 2 x y AGGREGATE MIN WITHSCORES", r#"["b", "1", "c", "2"]"#),
    ("ZDIFF 2 y s WITHSCORES", r#"["b", "1"]"#),
    ("ZINTERCARD 2 x y LIMIT 1", ":1"),
    ("ZDIFF 1 x WEIGHTS 1", "-ERR syntax error"),
    ("ZUNIONSTORE d 0 x", "-ERR at least 1 input key is needed for 'zunionstore' command"),
    ("SET d text EX 500", "+OK"),
    ("ZUNION 1 d WEIGHTS x", "-WRONGTYPE"),
    ("ZRANGESTORE d y inf (1 BYSCORE REV LIMIT 0 1", ":1"),
    ("TTL d", ":-1"),
    ("ZUNIONSTORE s 2 s d AGGREGATE MAX", ":2"),
    ("ZRANGE s 0 -1 WITHSCORES", r#"["c", "1", "d", "inf"]"#),
    ("ZDIFFSTORE d 2 d y", ":0"),
    ("EXISTS d", ":0"),
];

#[test]
fn sorted_sets_answer_as_in_valkey() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    converse(client, SCORES);
    converse(client, MEMBERS_AND_COMBINATIONS);
    assert_eq!(
        transaction(client, &["BZPOPMAX none 0", "BZMPOP 0 1 none MIN"]),
        Reply::List(vec![Reply::Null; 2])
    );
    converse(
        client,
        &[("SELECT 1", "+OK"), ("ZADD z 1 a", ":1"), ("BZMPOP 0 1 z MIN", r#"["z", [["a", "1"]]]"#)],
    );
    converse_in_resp3(
        client,
        &[
            ("ZADD k 1.5 a 2 b", ":2"),
            ("ZRANGE k 0 0 WITHSCORES", "*1 *2 $1 a ,1.5"),
            ("ZSCAN k 0 MATCH b", "*2 $1 0 *2 $1 b $1 2"),
            ("ZPOPMIN k", "*2 $1 a ,1.5"),
            ("ZPOPMIN k 1", "*1 *2 $1 b ,2"),
        ],
    );
}

#[test]
fn a_command_that_leaves_all_scores_as_they_are_is_no_change() {
    let node = node(|_| {});
    check_changes(
        &mut Client::connect(node.address()),
        &mut Client::connect(node.address()),
        &[
            ("ZADD k XX 0 a", false),
            ("ZADD k 0 a", true),
            ("ZADD k -0 a", false),
            ("ZINCRBY k 0 a", false),
            ("ZADD k LT 1 a", false),
            (&format!("ZADD k XX 1 {}", "long".repeat(20)), false),
            ("ZREM k b", false),
            ("ZREMRANGEBYSCORE k 1 2", false),
            ("ZPOPMIN k 0", false),
            ("ZINCRBY k 1 a", true),
        ],
    );
}

#[test]
fn many_members_or_a_long_one_give_a_sorted_set_its_index() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    call_with(client, "ZADD many", 0..128, |it| format!("{it} {it:064}"));
    converse(
        client,
        &[
            ("OBJECT ENCODING many", "\"listpack\""),
            ("ZADD many -0 1", ":1"),
            ("OBJECT ENCODING many", "\"skiplist\""),
            (&format!("ZRANK many {:064}", 127), ":128"),
            ("ZRANGE many 1 1 WITHSCORES", r#"["1", "-0"]"#),
            ("ZCOUNT many 0 0", ":2"),
            ("ZREM many 1", ":1"),
            ("ZADD long 0.1 a", ":1"),
            (&format!("ZADD long 2 {}", "b".repeat(100_000)), ":1"),
            ("ZSCAN long 0 MATCH a", r#"["0", ["a", "0.10000000000000001"]]"#),
            ("ZPOPMAX long", r#"[100000 bytes, "2"]"#),
            ("ZREM long a", ":1"),
            ("EXISTS long", ":0"),
        ],
    );
}

/// A score between -500 and 500.
const fn scattered(number: i64) -> i64 {
    number * 7919 % 1001 - 500
}

#[test]
fn a_large_sorted_set_keeps_its_order_and_its_index_through_changes() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    call_with(client, "ZADD z", 0..3000, |it| format!("{it} m{it}"));
    let changed = call_with(client, "ZADD z CH", 1000..3000, |it| format!("{} m{it}", scattered(it)));
    assert_eq!(changed, Reply::Integer(2000));
    let mut model: Vec<_> =
        (0..3000).map(|it| (if it < 1000 { it } else { scattered(it) }, format!("m{it}"))).collect();
    model.sort();
    let words = |part: &[(i64, String)]| -> Vec<String> {
        part.iter().flat_map(|(score, member)| [member.clone(), score.to_string()]).collect()
    };

    assert_eq!(strings(call(client, "ZPOPMIN z 300")), words(&model[..300]));
    assert_eq!(call(client, "ZREMRANGEBYRANK z 1000 1499"), Reply::Integer(500));
    model.drain(1300..1800);
    model.drain(..300);
    model.retain(|(score, _)| !(-99..=-50).contains(score));
    assert_eq!(call(client, "ZREMRANGEBYSCORE z (-100 -50"), Reply::Integer(2200 - model.len() as i64));

    assert_eq!(strings(call(client, "ZRANGE z 0 -1 WITHSCORES")), words(&model));
    assert_eq!(call(client, &format!("ZRANK z {}", model[1234].1)), Reply::Integer(1234));
    let scores: BTreeMap<_, _> =
        model.iter().map(|(score, member)| (member.clone(), score.to_string())).collect();
    let expected =
        (0..3000).map(|it| scores.get(&format!("m{it}")).map_or(Reply::Null, Reply::bulk)).collect();
    assert_eq!(call_with(client, "ZMSCORE z", 0..3000, |it| format!("m{it}")), Reply::List(expected));
    call(client, "ZINTERSTORE copy 2 z z WEIGHTS 3 -2");
    model.reverse();
    assert_eq!(
        strings(call(client, "ZRANGE copy inf -inf BYSCORE REV LIMIT 5 -1 WITHSCORES")),
        words(&model[5..])
    );
}
