//! Fields that expire, HyperLogLogs, geospatial indexes and SORT: what a comparison of replies with Valkey cannot see.

use support::harness::{Client, Process, Reply, wait_until};

use crate::node::programs::converse;

/// The bytes of the fields that [`fill_with_expiring_fields`] lets expire.
pub(crate) const EXPIRING_BYTES: u64 = 1_000_000;

/// Makes the hashes `partly` and `wholly`, whose fields expire in a second, but for `stays` and `later` of the first.
pub(crate) fn fill_with_expiring_fields(client: &mut Client) {
    converse(
        client,
        &[
            ("HSET partly stays 1 later 2", ":2"),
            ("HPEXPIREAT partly 4102444800000 FIELDS 1 later", "[:1]"),
            ("PEXPIREAT partly 9000000000000", ":1"),
        ],
    );
    for key in ["partly", "wholly"] {
        let mut command = ["HSETEX", key, "PX", "1000", "FIELDS", "1000"].map(String::from).to_vec();
        let value = "v".repeat(EXPIRING_BYTES as usize / 2000);
        command.extend((0..1000).flat_map(|field| [field.to_string(), value.clone()]));
        assert_eq!(client.call(&command), Reply::Integer(1));
    }
}

/// Waits until a node has given back the memory of those fields. No command names their keys meanwhile.
pub(crate) fn wait_for_their_memory(client: &mut Client) {
    wait_until("the memory has returned", || client.info("used_memory_values") < EXPIRING_BYTES / 10);
}

pub(crate) fn assert_what_has_not_expired(client: &mut Client) {
    wait_until("the hash without fields is gone", || client.call(&["EXISTS", "wholly"]) == Reply::Integer(0));
    converse(
        client,
        &[
            ("HLEN partly", ":2"),
            ("HPEXPIRETIME partly FIELDS 3 stays later 7", "[:-1, :4102444800000, :-2]"),
            ("PEXPIRETIME partly", ":9000000000000"),
        ],
    );
}

#[test]
fn expired_fields_give_their_memory_back_without_a_read() {
    let node = Process::start(&[]);
    let client = &mut Client::connect(node.address);
    fill_with_expiring_fields(client);
    assert!(client.info("used_memory_values") > EXPIRING_BYTES / 2);
    wait_for_their_memory(client);
    assert_what_has_not_expired(client);
}

/// The number of hashes with expiring fields that INFO shows for the one database that has keys.
fn timed_hashes(client: &mut Client) -> usize {
    let text = client.call(&["INFO", "keyspace"]).text();
    text.split_once("keys_with_volatile_items=")
        .map_or(0, |(_, digits)| digits.lines().next().unwrap().parse().unwrap())
}

/// Changes short and long hashes in every way, and compares INFO with what their fields say.
pub(crate) fn assert_timed_hashes_are_counted(client: &mut Client) {
    const CHANGES: [&str; 12] = [
        "HSET $ f # g v",
        "HSET $ f # g v",
        "HSETEX $ EX 9999 FIELDS 1 f #",
        "HEXPIRE $ 9999 FIELDS 1 f",
        "HEXPIRE $ 0 FIELDS 1 f",
        "HPERSIST $ FIELDS 1 f",
        "HDEL $ f",
        "DEL $",
        "SET $ v",
        "COPY $ k0 REPLACE",
        "RENAME $ k1",
        "EXPIRE $ 9999",
    ];
    let mut random = fastrand::Rng::with_seed(1);
    for step in 0..400 {
        let (key, value) =
            (format!("k{}", random.u8(..4)), "v".repeat([1, 2_000, 70_000][random.usize(..3)]));
        let change = if step == 200 { "FLUSHALL" } else { CHANGES[random.usize(..CHANGES.len())] };
        client.call(&change.replace('$', &key).replace('#', &value).split(' ').collect::<Vec<_>>());
        let has_time = |key: &u8| {
            let reply = client.call(&["HTTL", &format!("k{key}"), "FIELDS", "1", "f"]);
            matches!(reply, Reply::List(times) if matches!(times[0], Reply::Integer(1..)))
        };
        let expected = (0..4).filter(has_time).count();
        wait_until(&format!("{expected} are counted after {change}"), || timed_hashes(client) == expected);
    }
}

#[test]
fn hashes_with_expiring_fields_and_expired_fields_are_counted() {
    let node = Process::start(&[]);
    let client = &mut Client::connect(node.address);
    fill_with_expiring_fields(client);
    converse(client, &[("HEXPIRE partly 0 FIELDS 2 later none", "[:2, :-2]")]);
    wait_until("all are counted", || client.info("expired_fields") == 2001 && timed_hashes(client) == 0);
    assert_timed_hashes_are_counted(client);
}

/// Each command follows the expiry at once, so that it mostly meets the field before that is removed.
#[test]
fn no_command_sees_a_field_that_has_expired() {
    let node = Process::start(&[]);
    let client = &mut Client::connect(node.address);
    for (command, expected) in [
        ("HGETALL hash", r#"["stays", "1"]"#),
        ("HLEN hash", ":1"),
        ("HMGET hash gone stays", r#"[null, "1"]"#),
        ("HRANDFIELD hash -2", r#"["stays", "stays"]"#),
        ("HSCAN hash 0 NOVALUES", r#"["0", ["stays"]]"#),
        ("HTTL hash FIELDS 1 gone", "[:-2]"),
        ("HPERSIST hash FIELDS 1 gone", "[:-2]"),
        ("HINCRBY hash gone 1", ":1"),
        ("HSETNX hash gone 1", ":1"),
        ("HDEL hash gone", ":0"),
        ("SORT list BY nosort GET *->gone GET *->stays", r#"[null, "1"]"#),
    ] {
        converse(client, &[("FLUSHALL", "+OK"), ("RPUSH list hash", ":1"), ("HSET hash stays 1", ":1")]);
        converse(client, &[("HSETEX hash PX 2 FIELDS 1 gone 5", ":1")]);
        wait_until("it has expired", || client.call(&["HEXISTS", "hash", "gone"]) == Reply::Integer(0));
        converse(client, &[(command, expected)]);
    }
}

#[test]
fn a_payload_of_valkey_keeps_the_times_of_its_fields() {
    let payload =
        b"\x16\x02\x01a\xc0\x01\x00\xd8\xc3,\xbb\x03\x00\x00\x01b\xc0\x02\xff\xff\xff\xff\xff\xff\xff\xff\
                    P\x00__+\xc0\xa7\xe3\xb8\xd3";
    let node = Process::start(&[]);
    let client = &mut Client::connect(node.address);
    assert_eq!(client.call(&[&b"RESTORE"[..], b"hash", b"0", payload]), Reply::ok());
    converse(
        client,
        &[("COPY hash copy", ":1"), ("HPEXPIRETIME copy FIELDS 2 a b", "[:4102444800000, :-1]")],
    );
}

#[test]
fn a_user_who_may_only_read_a_hash_cannot_let_its_fields_expire() {
    let node = Process::start(&[]);
    converse(
        &mut Client::connect(node.address),
        &[
            ("ACL SETUSER reader on nopass %R~* +@all", "+OK"),
            ("AUTH reader any", "+OK"),
            ("HTTL hash FIELDS 1 f", "[:-2]"),
            ("HGETEX hash PXAT 1 FIELDS 1 f", "-NOPERM"),
        ],
    );
}

#[test]
fn a_sketch_with_wrong_bytes_is_an_error() {
    let node = Process::start(&[]);
    converse(
        &mut Client::connect(node.address),
        &[
            ("PFADD sketch a b c", ":1"),
            ("APPEND sketch hello", ":"),
            ("PFCOUNT sketch", "-INVALIDOBJ"),
            ("PFMERGE other sketch", "-INVALIDOBJ"),
            ("SETRANGE sketch 4 x", ":"),
            ("PFADD sketch d", "-WRONGTYPE"),
            ("EXISTS other", ":0"),
        ],
    );
}

#[test]
fn a_polygon_whose_center_is_beyond_the_grid_finds_its_members() {
    let node = Process::start(&[]);
    let search = "GEOSEARCH places BYPOLYGON 4 180 12.62 14.89 13.85 -152.51 14.27 12.03 14.5";
    let across = "GEOSEARCH places BYPOLYGON 4 180 12.72 13.73 12.76 13.6 13.91 -156.37 13";
    let dialogue = [
        ("GEOADD places 5 14.3 north 13 13 middle 5 20 outside", ":3"),
        (search, r#"["north"]"#),
        (across, r#"["middle"]"#),
    ];
    converse(&mut Client::connect(node.address), &dialogue);
}

#[test]
fn a_polygon_with_too_many_vertices_is_refused() {
    let node = Process::start(&[]);
    let client = &mut Client::connect(node.address);
    converse(client, &[("GEOADD places 1 1 a", ":1")]);
    let command = [&["GEOSEARCH", "places", "BYPOLYGON", "65537"][..], &vec!["1"; 2 * 65_537]].concat();
    assert!(client.call(&command).error().contains("65536"));
}

#[test]
fn a_star_behind_a_zero_byte_makes_no_pattern() {
    let node = Process::start(&[]);
    let dialogue = [("RPUSH list 6 4", ":2"), ("SORT list BY a\0*", r#"["6", "4"]"#)];
    converse(&mut Client::connect(node.address), &dialogue);
}

/// SORT takes a pattern only from a user who may read all keys, and SORT_RO is a read.
pub(crate) fn assert_rights_of_sorting(client: &mut Client) {
    converse(
        client,
        &[
            ("RPUSH own:list 1 2", ":2"),
            ("MSET secret:1 b secret:2 a", "+OK"),
            ("SORT own:list BY secret:* ALPHA GET # GET secret:*", r#"["2", "a", "1", "b"]"#),
            ("EVAL_RO|return redis.call('SORT_RO', 'own:list', 'GET', 'secret:*')|0", r#"["b", "a"]"#),
            ("EVAL_RO|return redis.call('SORT', 'own:list')|0", "-ERR Write commands are not allowed"),
            ("ACL SETUSER narrow on nopass ~own:* +@all", "+OK"),
        ],
    );
    wait_until("the user is known", || client.call(&["AUTH", "narrow", "any"]) == Reply::ok());
    converse(
        client,
        &[
            ("SORT own:list DESC", r#"["2", "1"]"#),
            ("SORT own:list BY secret:*", "-ERR BY option of SORT denied"),
            ("SORT_RO own:list GET secret:*", "-ERR GET option of SORT denied"),
            ("SORT own:list STORE secret:1", "-NOPERM"),
            (
                "EVAL|return redis.call('SORT', 'own:list', 'GET', 'secret:*')|0",
                "-ERR GET option of SORT denied",
            ),
            ("MULTI", "+OK"),
            ("SORT own:list GET secret:*", "+QUEUED"),
            ("EXEC", "[-ERR GET option of SORT denied"),
        ],
    );
}

#[test]
fn sorting_reads_only_what_its_user_may_read() {
    let node = Process::start(&[]);
    assert_rights_of_sorting(&mut Client::connect(node.address));
}
