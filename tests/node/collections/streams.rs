//! The commands about streams.

use support::harness::{Client, Reply, node, request};

use crate::node::strings::converse;

#[test]
fn ids_only_rise_and_an_empty_stream_stays() {
    let node = node(|_| {});
    converse(
        &mut Client::connect(node.address()),
        &[
            ("XADD s NOMKSTREAM * a 1", "null"),
            ("XADD s 0-0 a 1", "-ERR The ID specified in XADD must be greater than 0-0"),
            ("XADD s 0-* a 1", r#""0-1""#),
            ("XADD s 5 b -2 007 x", r#""5-0""#),
            ("XADD s 5-* a 3", r#""5-1""#),
            ("XADD s 4-* a 1", "-ERR The ID specified in XADD is equal or smaller than the target"),
            ("XADD s 6 a 1 b", "-ERR wrong number of arguments for 'xadd' command"),
            ("XRANGE s (0-1 5", r#"[["5-0", ["b", "-2", "007", "x"]], ["5-1", ["a", "3"]]]"#),
            ("XREVRANGE s + - COUNT 1", r#"[["5-1", ["a", "3"]]]"#),
            ("XRANGE s - (0-0", "-ERR invalid end ID for the interval"),
            ("XREAD COUNT 1 STREAMS none s 0 0", r#"[["s", [["0-1", ["a", "1"]]]]]"#),
            ("XREAD STREAMS s +", r#"[["s", [["5-1", ["a", "3"]]]]]"#),
            ("XDEL s 5-1 5-1 9", ":1"),
            ("XSETID s 5-0", "-ERR The ID specified in XSETID is smaller than current"),
            ("XTRIM s MINID 6", ":2"),
            ("TYPE s", "+stream"),
            ("XADD s 5-1 a 1", "-ERR The ID specified in XADD is equal or smaller than the target"),
            ("XSETID s 99999999999999-18446744073709551615", "+OK"),
            ("XADD s * a 1", r#""100000000000000-0""#),
        ],
    );
}

#[test]
fn a_group_delivers_an_entry_once_and_keeps_it_pending() {
    let node = node(|_| {});
    converse(
        &mut Client::connect(node.address()),
        &[
            ("XGROUP CREATE s g $", "-ERR The XGROUP subcommand requires the key to exist. Note that for"),
            ("XGROUP CREATE s g bad MKSTREAM", "-ERR Invalid stream ID specified as stream command argument"),
            ("EXISTS s", ":0"),
            ("XGROUP CREATE s g $ MKSTREAM", "+OK"),
            ("XGROUP CREATE s g $", "-BUSYGROUP Consumer Group name already exists"),
            ("XADD s 1 f a", r#""1-0""#),
            ("XADD s 2 f b", r#""2-0""#),
            ("XADD s 3 f c", r#""3-0""#),
            (
                "XREADGROUP GROUP g ann STREAMS s none > >",
                "-NOGROUP No such key 'none' or consumer group 'g' in XREADGROUP with",
            ),
            (
                "XREADGROUP GROUP g ann COUNT 2 STREAMS s >",
                r#"[["s", [["1-0", ["f", "a"]], ["2-0", ["f", "b"]]]]]"#,
            ),
            ("XREADGROUP GROUP g bob STREAMS s >", r#"[["s", [["3-0", ["f", "c"]]]]]"#),
            ("XREADGROUP GROUP g bob STREAMS s >", "null"),
            ("XPENDING s g", r#"[:3, "1-0", "3-0", [["ann", "2"], ["bob", "1"]]]"#),
            ("XDEL s 1", ":1"),
            ("XREADGROUP GROUP g ann STREAMS s 0", r#"[["s", [["1-0", null], ["2-0", ["f", "b"]]]]]"#),
            ("XACK s g 2 bad", "-ERR Invalid stream ID specified as stream command argument"),
            ("XACK s g 2 2 9", ":1"),
            ("XGROUP DELCONSUMER s g bob", ":1"),
            ("XPENDING s g", r#"[:1, "1-0", "1-0", [["ann", "1"]]]"#),
            ("XGROUP DESTROY s g", ":1"),
            ("XGROUP CREATE s g 0", "+OK"),
            ("XREADGROUP GROUP g ann NOACK COUNT 1 STREAMS s >", r#"[["s", [["2-0", ["f", "b"]]]]]"#),
            ("XPENDING s g", "[:0, null, null, null]"),
        ],
    );
}

#[test]
fn idle_entries_are_claimed_and_deleted_ones_stop_being_pending() {
    let node = node(|_| {});
    converse(
        &mut Client::connect(node.address()),
        &[
            ("XADD s 1 f a", r#""1-0""#),
            ("XADD s 2 f b", r#""2-0""#),
            ("XADD s 3 f c", r#""3-0""#),
            ("XGROUP CREATE s g $", "+OK"),
            ("XCLAIM s g ann 0 1 2 9 FORCE IDLE 900000 JUSTID", r#"["1-0", "2-0"]"#),
            ("XCLAIM s g ann 0 3 FORCE JUSTID", r#"["3-0"]"#),
            ("XCLAIM s g bob 600000 3", "[]"),
            ("XCLAIM s g bob 0 3 SOON", "-ERR Unrecognized XCLAIM option 'SOON'"),
            ("XDEL s 1", ":1"),
            ("XAUTOCLAIM s g bob 600000 - COUNT 2", r#"["3-0", [["2-0", ["f", "b"]]], ["1-0"]]"#),
            ("XAUTOCLAIM s g bob 600000 3", r#"["0-0", [], []]"#),
            ("XPENDING s g IDLE 600000 - + 9", "[]"),
            ("XPENDING s g", r#"[:2, "2-0", "3-0", [["ann", "1"], ["bob", "1"]]]"#),
        ],
    );
}

#[test]
fn entries_keep_their_fields_when_the_table_of_names_is_full() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let mut expected = Vec::new();
    for index in 1..=200 {
        let id = format!("{index}-0");
        let fields =
            [format!("name-{}", index % 90), "v".repeat(index), index.to_string(), i64::MAX.to_string()];
        let fields = &fields[..if index % 5 == 0 { 4 } else { 2 }];
        assert_eq!(
            client.call(&[&["XADD".into(), "s".into(), id.clone()], fields].concat()),
            Reply::bulk(&id)
        );
        expected
            .push(Reply::List(vec![Reply::bulk(id), Reply::List(fields.iter().map(Reply::bulk).collect())]));
    }
    assert_eq!(client.call(&["XRANGE", "s", "-", "+"]), Reply::List(expected));
}

/// Adds the entries 1-0 to `count`-0 to the stream `key`.
fn fill(client: &mut Client, key: &str, count: usize, value: &str) {
    let add = |ms: usize| request(&["XADD", key, &ms.to_string(), "f", value]);
    client.send(&(1..=count).flat_map(add).collect::<Vec<_>>());
    (1..=count).for_each(|ms| assert_eq!(client.reply(), Reply::bulk(format!("{ms}-0"))));
}

#[test]
fn approximate_trimming_removes_whole_steps_within_its_limit() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    fill(&mut client, "s", 550, "v");
    fill(&mut client, "large", 10, &"v".repeat(2000));
    converse(
        &mut client,
        &[
            ("XTRIM s MAXLEN ~ 451", ":0"),
            ("XTRIM s MAXLEN ~ 0 LIMIT 199", ":100"),
            ("XTRIM s MAXLEN 420", ":30"),
            ("XTRIM s MINID ~ 350", ":170"),
            ("XADD s MAXLEN ~ 100 551 f v", "\"551-0\""),
            ("XTRIM s MAXLEN ~ 0", ":151"),
            ("XTRIM large MAXLEN ~ 5", ":4"),
            (
                "XTRIM s MAXLEN 0 LIMIT 5",
                "-ERR syntax error, LIMIT cannot be used without the special ~ option",
            ),
        ],
    );
}

#[test]
fn thousands_of_pending_entries_are_counted_for_each_group_and_consumer() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    fill(&mut client, "s", 2000, "v");
    let groups = r#"[["name", "h", "consumers", :1, "pending", :300, "last-delivered-id", "300-0", "#;
    converse(
        &mut client,
        &[
            ("XGROUP CREATE s g 0", "+OK"),
            ("XGROUP CREATE s h 0", "+OK"),
            ("XREADGROUP GROUP g ann COUNT 1500 STREAMS s >", r#"[["s", [["1-0""#),
            ("XREADGROUP GROUP g bob STREAMS s >", r#"[["s", [["1501-0""#),
            ("XREADGROUP GROUP h bob COUNT 300 STREAMS s >", r#"[["s", [["1-0""#),
            ("XAUTOCLAIM s g bob 600000 0", r#"["1001-0", [], []]"#),
            ("XAUTOCLAIM s g bob 0 1001 JUSTID", r#"["1101-0", ["1001-0""#),
            ("XPENDING s g", r#"[:2000, "1-0", "2000-0", [["ann", "1400"], ["bob", "600"]]]"#),
            ("XPENDING s g (1100 + 1 bob", r#"[["1501-0", "bob", :"#),
            ("XGROUP DELCONSUMER s g ann", ":1400"),
            ("XPENDING s g", r#"[:600, "1001-0", "2000-0", [["bob", "600"]]]"#),
            ("XGROUP DESTROY s g", ":1"),
            ("XINFO GROUPS s", &format!(r#"{groups}"entries-read", :300, "lag", :1700]]"#)),
        ],
    );
}
