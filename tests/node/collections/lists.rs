//! The commands about lists.

use support::harness::{Client, Reply, node};

use crate::node::strings::converse;

#[test]
fn elements_are_pushed_popped_and_found_by_their_indexes() {
    let node = node(|_| {});
    converse(
        &mut Client::connect(node.address()),
        &[
            ("LPUSHX l a", ":0"),
            ("RPUSH l c d e", ":3"),
            ("LPUSH l b a", ":5"),
            ("RPUSHX l f", ":6"),
            ("LRANGE l -100 2", r#"["a", "b", "c"]"#),
            ("LINDEX l -2", r#""e""#),
            ("LINDEX l -7", "null"),
            ("LSET l -1 g", "+OK"),
            ("LSET l 6 g", "-ERR index out of range"),
            ("LSET none x g", "-ERR no such key"),
            ("LINDEX none x", "null"),
            ("RPOP l 2", r#"["g", "e"]"#),
            ("LPOP l 0", "[]"),
            ("LPOP l -1", "-ERR value is out of range, must be positive"),
            ("LPOP l 1 1", "-ERR wrong number of arguments for 'lpop' command"),
            ("LTRIM l 1 -2", "+OK"),
            ("LMPOP 2 none l RIGHT COUNT 9", r#"["l", ["c", "b"]]"#),
            ("EXISTS l", ":0"),
            ("LPOP l", "null"),
        ],
    );
}

#[test]
fn elements_are_searched_from_either_end() {
    let node = node(|_| {});
    converse(
        &mut Client::connect(node.address()),
        &[
            ("RPUSH l a a b a c a a", ":7"),
            ("LPOS l a RANK -2 COUNT 3", "[:5, :3, :1]"),
            ("LPOS l a COUNT 0 MAXLEN 4", "[:0, :1, :3]"),
            ("LPOS l a RANK 6", "null"),
            ("LPOS l a RANK 0", "-ERR RANK can't be zero: use 1 to start from the first match, 2 from"),
            ("LINSERT l AFTER b x", ":8"),
            ("LINSERT l BEFORE z x", ":-1"),
            ("LINSERT none BEFORE z x", ":0"),
            ("LREM l -3 a", ":3"),
            ("LREM l 1 a", ":1"),
            ("LRANGE l 0 -1", r#"["a", "b", "x", "c"]"#),
        ],
    );
}

#[test]
fn a_move_changes_both_lists_or_neither() {
    let node = node(|_| {});
    converse(
        &mut Client::connect(node.address()),
        &[
            ("RPUSH from a b", ":2"),
            ("SET text x", "+OK"),
            (
                "LMOVE from text LEFT LEFT",
                "-WRONGTYPE Operation against a key holding the wrong kind of value",
            ),
            ("LMOVE none text LEFT LEFT", "null"),
            ("BLMOVE from to LEFT RIGHT 0", r#""a""#),
            ("EXPIRE from 500", ":1"),
            ("RPOPLPUSH from from", r#""b""#),
            ("PERSIST from", ":1"),
            ("BRPOPLPUSH from to 0.5", r#""b""#),
            ("BRPOP from to text 0", r#"["to", "a"]"#),
            ("BLPOP from text to 0", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("BLPOP to -1", "-ERR timeout is negative"),
            ("BLPOP to soon", "-ERR timeout is not a float or out of range"),
            ("BLPOP to 0x7FFFFFFFFFFFFF", "-ERR timeout is out of range"),
            ("BLMPOP soon 0 to LEFT", "-ERR numkeys should be greater than 0"),
            ("BLMPOP 0 1 to LEFT", r#"["to", ["b"]]"#),
        ],
    );
}

#[test]
fn numbers_are_elements_like_any_other() {
    let node = node(|_| {});
    converse(
        &mut Client::connect(node.address()),
        &[
            ("RPUSH l 70000 070000 x", ":3"),
            ("LINSERT l BEFORE 70000 1234", ":4"),
            ("LSET l 3 1234", "+OK"),
            ("LPOS l 1234 COUNT 0", "[:0, :3]"),
            ("LREM l 1 1234", ":1"),
            ("LMOVE l l LEFT RIGHT", r#""70000""#),
            ("LINDEX l 1", r#""1234""#),
            ("LRANGE l 0 -1", r#"["070000", "1234", "70000"]"#),
        ],
    );
}

#[test]
fn a_list_of_thousands_of_elements_keeps_its_order() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let element = |index: usize| if index % 7 < 2 { "filler".into() } else { format!("element-{index}") };
    let mut model: Vec<String> = (0..3000).map(element).collect();
    assert_eq!(client.call(&[&["RPUSH".into(), "l".into()], &model[..]].concat()), Reply::Integer(3000));
    converse(&mut client, &[("OBJECT ENCODING l", "\"quicklist\""), ("LPOS l element-2998", ":2998")]);
    converse(
        &mut client,
        &[("LREM l -400 filler", ":400"), ("LREM l 0 filler", ":458"), ("LTRIM l 500 -501", "+OK")],
    );
    model.retain(|element| element != "filler");
    let kept = model[500..model.len() - 500].iter().rev().map(Reply::bulk).collect();
    assert_eq!(client.call(&["RPOP", "l", "3000"]), Reply::List(kept));
    converse(&mut client, &[("EXISTS l", ":0")]);
}
