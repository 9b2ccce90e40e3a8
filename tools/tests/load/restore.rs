//! A replay begins with the keys, functions and scripts of its recording, and stands in for scripts that nobody has.

use std::fs;
use std::path::{Path, PathBuf};

use annulus_tools::servers::{Servers, Setup};
use serde_json::json;
use support::harness::{Reply, call, program};
use support::needs::Need;
use support::programs::printed;
use support::scratch::Scratch;

use crate::load::processes::{complaint, report};
use crate::load::record::{COUNTS, COUNTS_DIGEST, Running, client, node, peer, replay, replayed, send};

/// A recording of Valkey 9.1 in version 1 of the format. Its keys have expired long ago.
fn sample() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/load/recording-1")
}

/// A copy of the sample that may be changed.
fn copy_of_sample() -> Scratch {
    let copy = Scratch::new();
    fs::create_dir(copy.join("scripts")).unwrap();
    let script = format!("scripts/{COUNTS_DIGEST}.lua");
    for name in ["recording.json", "keys.rdb", "changes.resp", "traffic.txt", &script] {
        fs::copy(sample().join(name), copy.join(name)).unwrap();
    }
    copy
}

fn answers<const N: usize>(servers: &Servers, lines: [&str; N]) -> [String; N] {
    let mut client = client(servers);
    lines.map(|line| format!("{:?}", call(&mut client, line)))
}

#[test]
fn the_stored_sample_is_replayed_with_the_lifetimes_that_it_had() {
    let (target, report) = replayed(sample());
    assert_eq!(
        report["replay"]["snapshot"],
        json!({"server": "Valkey 9.1.0", "keys": 4, "keys_left_out": {}})
    );
    assert!(report["replay"]["stand_ins"].is_null(), "{report}");
    let found = answers(&target, ["GET visits", "GET calls", "XLEN jobs", "SELECT 3", "LRANGE log 0 -1"]);
    assert_eq!(found, [r#""44""#, r#""1""#, ":1", "+OK", r#"["old", "changed", "new"]"#]);
    let mut client = client(&target);
    // These were given an hour: in the snapshot, in its changes, and in the traffic.
    for line in ["TTL session", "HTTL session FIELDS 1 token", "TTL changed", "TTL late"] {
        let reply = call(&mut client, line);
        let seconds = if line.starts_with('H') { reply.items().remove(0) } else { reply }.number();
        assert!((3000..=3600).contains(&seconds), "{line}: {seconds}");
    }
}

#[test]
fn every_type_goes_from_each_server_to_each_other() {
    const LIBRARY: &str = "#!lua name=own\nredis.register_function('seven', function() return 7 end)";
    let reads = [
        "GET text",
        "LRANGE list 0 -1",
        "HGETALL hash",
        "SMEMBERS set",
        "ZRANGE scores 0 -1 WITHSCORES",
        "PFCOUNT seen",
        "XRANGE jobs - +",
        "XPENDING jobs workers",
        "PEXPIRETIME never",
        "FCALL seven 0",
        "SELECT 15",
        "GET far",
    ];
    let setups = || {
        let peers = [Need::Valkey, Need::Redis, Need::Redis8].into_iter().filter_map(peer);
        peers.chain([Setup::annulus(program("annulus"), 1)]).map(|setup| setup.start().unwrap())
    };
    let targets = Vec::from_iter(setups());
    for source in setups() {
        let mut app = client(&source);
        app.call(&["FUNCTION", "LOAD", LIBRARY]);
        send(
            &mut app,
            "SET text a; RPUSH list 1 b; HSET hash f v; SADD set m; ZADD scores 1.5 m; PFADD seen a b; \
             XADD jobs 1-1 f v; XADD jobs 2-1 f w; XGROUP CREATE jobs workers 0; \
             XREADGROUP GROUP workers ann COUNT 1 STREAMS jobs >; SADD never m; PEXPIREAT never 99999999999999; \
             SELECT 15; SET far 1",
        );
        let folder = Scratch::unused();
        let running = Running::of(&source, &folder);
        send(&mut app, "INCR far");
        running.end();
        for target in &targets {
            let output = replay(target, &folder, "--allow-data-loss");
            assert!(output.status.success(), "{}", printed(&output));
            assert_eq!(answers(target, reads), answers(&source, reads));
        }
    }
}

#[test]
fn a_database_above_15_is_restored_or_refused() {
    let Some(setup) = peer(Need::Valkey) else { return };
    let [source, target] = [(); 2].map(|()| setup.clone().with(&["--databases", "32"]).start().unwrap());
    let mut app = client(&source);
    send(&mut app, "SELECT 20; SET far 1; SET brief 2 EX 59; SELECT 0");
    let folder = Scratch::unused();
    let running = Running::of(&source, &folder);
    send(&mut app, "PING");
    running.end();
    assert!(replay(&target, &folder, "").status.success());
    assert_eq!(answers(&target, ["DBSIZE", "SELECT 20", "MGET far brief"]), [":0", "+OK", r#"["1", "2"]"#]);
    let small = node();
    assert!(complaint(&replay(&small, &folder, "")).contains("it refuses database 20"));
    assert_eq!(answers(&small, ["DBSIZE"]), [":0"]);
}

#[test]
fn a_target_with_keys_or_other_functions_is_refused_unless_their_loss_is_allowed() {
    const OTHER: &str = "#!lua name=other\nredis.register_function('one', function() return 1 end)";
    let target = node();
    let mut owner = client(&target);
    send(&mut owner, "SELECT 9; SET annulus-load:left 1");
    let refused = replay(&target, sample(), "");
    assert!(refused.status.code() == Some(2) && complaint(&refused).contains("a key in database 9"));
    assert_eq!(call(&mut owner, "DEL annulus-load:left"), Reply::Integer(1));
    owner.call(&["FUNCTION", "LOAD", OTHER]);
    assert!(complaint(&replay(&target, sample(), "")).contains("a library of functions"));
    send(&mut owner, "SET other 1");
    for _ in 0..2 {
        assert!(replay(&target, sample(), "--allow-data-loss --preload").status.success());
        assert_eq!(answers(&target, ["GET visits", "SELECT 9", "DBSIZE"]), [r#""44""#, "+OK", ":0"]);
    }
    assert!(call(&mut owner, "FCALL one 0").error().contains("not found"));
    // The library of the recording itself is no loss.
    send(&mut owner, "FLUSHALL");
    assert!(replay(&target, sample(), "").status.success());
}

#[test]
fn a_recording_that_is_cut_damaged_or_of_another_version_is_not_replayed() {
    type Damage = fn(&mut Vec<u8>);
    let cut: Damage = |bytes| _ = bytes.pop();
    let damages: [(&str, Damage, &str); 6] = [
        ("traffic.txt", cut, "not a whole recording: traffic.txt"),
        ("keys.rdb", cut, "not a whole recording: keys.rdb"),
        ("changes.resp", cut, "not a whole recording: changes.resp"),
        ("keys.rdb", |bytes| bytes[12] ^= 1, "the checksum is wrong"),
        ("recording.json", |bytes| bytes.truncate(40), "cannot read"),
        ("recording.json", |bytes| *bytes = br#"{"version": 2}"#.into(), "has version 2 of the format"),
    ];
    let target = node();
    for (name, damage, expected) in damages {
        let copy = copy_of_sample();
        let mut bytes = fs::read(copy.join(name)).unwrap();
        damage(&mut bytes);
        copy.file(name, bytes);
        let said = complaint(&replay(&target, &copy, "--allow-data-loss"));
        assert!(said.contains(expected), "{name}: {said}");
    }
}

/// The output of MONITOR for clients that call a script and a function, which were loaded before.
fn bare_monitor() -> String {
    format!(
        r#"1.0 [0 a:1] "EVALSHA" "{COUNTS_DIGEST}" "1" "n"
1.1 [0 lua] "INCR" "n"
1.2 [0 a:1] "MULTI"
1.3 [0 a:1] "evalsha" "{COUNTS_DIGEST}" "1" "n"
1.4 [0 lua] "INCR" "n"
1.5 [0 a:1] "INCR" "n"
1.6 [0 a:1] "EXEC"
1.7 [0 b:2] "FCALL" "elsewhere" "0"
1.8 [1 lua] "select" "1"
1.9 [1 lua] "INCR" "m"
2.0 [0 b:2] "INCR" "m"
2.1 [0 a:1] "EVALSHA" "{COUNTS_DIGEST}" "1" "n"
2.2 [0 b:2] "GET" "between"
2.3 [0 lua] "INCR" "n"
"#
    )
}

#[test]
fn the_commands_of_a_script_stand_in_for_it_unless_the_target_has_it() {
    let scratch = Scratch::new();
    let file = scratch.file("traffic.txt", bare_monitor());
    for is_loaded in [false, true] {
        let target = node();
        if is_loaded {
            client(&target).call(&["SCRIPT", "LOAD", COUNTS]);
        }
        let output = replay(&target, &file, "");
        assert!(output.status.success(), "{}", printed(&output));
        let notice = String::from_utf8_lossy(&output.stderr);
        assert!(notice.contains("function elsewhere") && notice.contains("annulus-load record"), "{notice}");
        assert_eq!(notice.contains(COUNTS_DIGEST), !is_loaded);
        assert_eq!(report(&output)["replay"]["stand_ins"][COUNTS_DIGEST].as_u64(), (!is_loaded).then_some(3));
        assert_eq!(answers(&target, ["MGET n m", "SELECT 1", "GET m"]), [r#"["4", "1"]"#, "+OK", r#""1""#]);
    }
}

#[test]
fn a_script_is_named_before_the_run_if_nothing_can_stand_in_or_only_one_side_has_it() {
    let scratch = Scratch::new();
    let [a, b] = [node(), node()];
    let calls =
        String::from_iter(bare_monitor().split_inclusive('\n').filter(|line| !line.contains(" lua]")));
    let without = replay(&a, scratch.file("calls.txt", calls), "");
    client(&b).call(&["SCRIPT", "LOAD", COUNTS]);
    let file = scratch.file("traffic.txt", bare_monitor().repeat(20));
    let unequal = replay(&a, file, &format!("--against {}", b.address(0)));
    for (output, reason) in [(without, "neither their texts"), (unequal, "only one side")] {
        let said = complaint(&output);
        assert!(
            output.status.code() == Some(2) && said.contains(COUNTS_DIGEST) && said.contains(reason),
            "{said}"
        );
    }
    assert_eq!(answers(&a, ["DBSIZE"]), [":0"]);
}

#[test]
fn a_collection_above_the_limit_of_values_reaches_a_node_and_a_longer_string_is_named() {
    let source = node();
    let mut app = client(&source);
    for _ in 0..12 {
        app.call(&["RPUSH", "long", &"v".repeat(500_000)]);
    }
    send(&mut app, "EXPIRE long 3600");
    let target = Setup::annulus(program("annulus"), 1).with(&["--value-max", "1MiB"]).start().unwrap();
    let record_and_replay = || {
        let folder = Scratch::unused();
        let running = Running::of(&source, &folder);
        send(&mut client(&source), "PING");
        running.end();
        replay(&target, &folder, "--allow-data-loss")
    };
    assert!(record_and_replay().status.success());
    let mut copy = client(&target);
    assert_eq!(call(&mut copy, "LRANGE long 0 -1"), call(&mut app, "LRANGE long 0 -1"));
    assert!(call(&mut copy, "TTL long").number() > 3000 && call(&mut copy, "DBSIZE").number() == 1);
    app.call(&["SET", "text", &"v".repeat(1_100_000)]);
    let said = complaint(&record_and_replay());
    assert!(said.contains(r#"the key "text""#), "{said}");
}
