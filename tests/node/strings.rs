//! The commands about strings that no reference of the differential test has, and the limits of the others.

use support::harness::{Client, Reply, node};

/// Sends each line, whose reply must begin with the text beside it.
pub(crate) fn converse(client: &mut Client, lines: &[(&str, &str)]) {
    for (line, expected) in lines {
        let reply = format!("{:?}", client.call(&line.split(' ').collect::<Vec<_>>()));
        assert!(reply.starts_with(expected), "{line}: {reply} instead of {expected}");
    }
}

/// Conditions on digests. The digest is the one that Redis 8 returns for `hello`.
pub(crate) const DIGESTS: &[(&str, &str)] = &[
    ("DIGEST k", "null"),
    ("SET k x IFDEQ 9555e8555c62dcfd", "null"),
    ("DELEX k IFDNE 9555e8555c62dcfd", ":0"),
    ("SET k hello IFDNE 9555e8555c62dcfd", "+OK"),
    ("DIGEST k", "\"9555e8555c62dcfd\""),
    ("SET k x IFDNE 9555e8555c62dcfd GET", "\"hello\""),
    ("DELEX k IFDNE 9555e8555c62dcfd", ":0"),
    ("DELEX k IFDEQ zzzzzzzzzzzzzzzz", ":0"),
    ("SET k other IFDEQ 9555E8555C62DCFD EX 500", "+OK"),
    ("PERSIST k", ":1"),
    ("DELEX k IFDEQ 9555e8555c62dcfd", ":0"),
    ("DELEX k IFDNE 9555e8555c62dcfd", ":1"),
    ("SET k hello IFNE hello", "+OK"),
    ("DELEX k IFDEQ 9555e8555c62dcfd", ":1"),
    ("SET k v", "+OK"),
    ("DELEX k IFDEQ 9555", "-ERR must be exactly 16 hexadecimal characters"),
    ("DELEX k IFSO v", "-ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"),
    ("DELEX k IFEQ", "-ERR wrong number of arguments for 'delex' command"),
    ("SET k w IFNE x IFEQ v", "-ERR syntax error"),
    ("SET k w XX IFNE x", "-ERR syntax error"),
    ("DELEX k", ":1"),
    ("DELEX k", ":0"),
];

#[test]
fn values_are_replaced_and_removed_by_their_digests() {
    let node = node(|_| {});
    converse(&mut Client::connect(node.address()), DIGESTS);
}

#[test]
fn what_is_past_a_limit_is_refused_and_changes_nothing() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    converse(
        &mut client,
        &[
            ("SETRANGE a 16383 x", ":16384"),
            ("SETRANGE b 8191 x", ":8192"),
            ("LCS a b LEN", ":8192"),
            ("APPEND b x", ":8193"),
            ("LCS a b LEN", "-ERR values of 16384 and 8193 bytes are too long for LCS"),
            ("SETRANGE long 2097152 x", ":2097153"),
            ("SET short x", "+OK"),
            ("LCS short long", "-ERR values of 1 and 2097153 bytes are too long for LCS"),
            ("LCS none long LEN", ":0"),
            ("BITFIELD short SET u8 0 1 GET i64 #2305843009213693952", "-ERR bit offset is not an integer"),
        ],
    );
    let fields = |count| [vec!["BITFIELD", "n"], ["INCRBY", "u32", "0", "1"].repeat(count)].concat();
    assert!(client.call(&fields(16_385)).error().starts_with("ERR BITFIELD takes 16384 fields at most"));
    assert!(
        matches!(client.call(&fields(16_384)), Reply::List(sums) if sums[16_383] == Reply::Integer(16_384))
    );
    let pairs = [vec!["MSETEX", "16385"], ["short", "y"].repeat(16_385)].concat();
    assert!(client.call(&pairs).error().contains("takes 16384 of them at most"));
    let Reply::List(limit) = client.call(&["CONFIG", "GET", "proto-max-bulk-len"]) else { panic!("a list") };
    let Reply::Bulk(limit) = &limit[1] else { panic!("a number") };
    let last_bit = 8 * std::str::from_utf8(limit).unwrap().parse::<u64>().unwrap() - 1;
    let across_the_end = format!("BITFIELD short SET u8 0 1 SET u2 {last_bit} 1");
    converse(&mut client, &[(&across_the_end, "-ERR string exceeds"), ("GET short", "\"x\"")]);
}

#[test]
fn the_lowest_number_saturates_a_field_at_its_lowest() {
    let node = node(|_| {});
    let line = "BITFIELD k OVERFLOW SAT SET i8 0 -9223372036854775808 GET i8 0";
    converse(&mut Client::connect(node.address()), &[(line, "[:0, :-128]")]);
}

#[test]
fn a_name_that_marks_another_database_cannot_be_taken_to_database_0() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let name: &[u8] = b"\xff\xdf\xc0\xde\x5a\xdc\xf5\xdd\x02k";
    assert_eq!(client.call(&["SELECT", "1"]), Reply::ok());
    assert_eq!(client.call(&[b"SET", name, b"v"]), Reply::ok());
    for command in [&[b"MOVE", name, b"0"][..], &[b"COPY", name, name, b"DB", b"0"]] {
        assert!(client.call(command).error().starts_with("ERR in database 0 a key cannot begin with"));
    }
    assert_eq!(client.call(&[b"MOVE", name, b"3"]), Reply::Integer(1));
    converse(
        &mut client,
        &[("MSETEX 2 a 1 b 2 NX", ":1"), ("MGET a b", "[\"1\", \"2\"]"), ("SELECT 2", "+OK")],
    );
    converse(&mut client, &[("EXISTS k a b", ":0"), ("SELECT 3", "+OK")]);
    assert_eq!(client.call(&[b"GET", name]), Reply::bulk("v"));
}

#[test]
fn a_user_needs_to_read_a_key_to_compare_its_value() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    converse(&mut client, &[("ACL SETUSER u on nopass +@all %W~w* %R~r*", "+OK"), ("AUTH u x", "+OK")]);
    let allowed =
        [("SETV w v", "\"0"), ("DELEX w", ":1"), ("BITFIELD r GET u8 0", "[:0]"), ("MSETEX 1 w r", ":1")];
    converse(&mut client, &allowed);
    for line in [
        "SET w v IFNE x",
        "SET w v IFDEQ 9555e8555c62dcfd",
        "DELEX w IFNE x",
        "SETV w v IFV 1-1",
        "DELV w 1-1",
        "GETV w",
        "BITFIELD r GET u8 0 SET u8 0 1",
        "MSETEX 2 w 1 r 2",
        "LCS r w",
    ] {
        converse(&mut client, &[(line, "-NOPERM")]);
    }
}
