//! `annulus verify` reads values of any size, says what differs, and shows an import that is not finished.

use std::process::Command;

use serde_json::Value;
use support::harness::{Reply, wait_until};
use support::needs::Need;

use crate::differential::moving::{Move, run_on as run};
use crate::differential::servers::{Reference, Server};

#[track_caller]
fn verify(servers: [&Server; 2], options: &[&str], code: i32) -> String {
    let [a, b] = servers.map(|server| server.address().to_string());
    let output = crate::cli::annulus(&[&["verify", &a, &b, "--lag", "0"], options].concat());
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn findings(servers: [&Server; 2], code: i32) -> Value {
    serde_json::from_str(&verify(servers, &["--json"], code)).unwrap()
}

fn valkey_and_annulus() -> Option<[Server; 2]> {
    let valkey = || Server::reference_with(Reference::Valkey9, &["--repl-diskless-sync-delay", "0"]);
    Need::Valkey.is_met().then(|| [valkey(), Server::annulus()])
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_difference_on_any_page_is_named() {
    let Some([a, b]) = &valkey_and_annulus() else { return };
    let fill = "for n = 1, 600 do
        redis.call('RPUSH', 'list', n) redis.call('SADD', 'set', 'm' .. n) redis.call('ZADD', 'zset', n / 10, n)
        redis.call('HSET', 'hash', n, n) redis.call('XADD', 'stream', n .. '-0', 'f', n) redis.call('PFADD', 'hll', n)
    end";
    run(a, "CONFIG SET hll-sparse-max-bytes 20");
    for server in [a, b] {
        assert!(!matches!(server.client().call(&["EVAL", fill, "0"]), Reply::Error(_)));
        run(
            server,
            "XGROUP CREATE stream g 0; XGROUP CREATE stream h 0; XREADGROUP GROUP g c STREAMS stream >",
        );
        run(
            server,
            "SETRANGE string 4999999 x; SETRANGE page 65535 x; COPY hash timed; COPY stream jobs; SET late 1",
        );
    }
    verify([a, b], &[], 0);
    let planted = [
        ("SETRANGE string 4500000 y", r#""string": byte 4500000 differs"#),
        ("APPEND page y", r#""page": byte 65536 is only in B"#),
        ("LSET list 590 592; LSET list 591 591", "element 590 differs; element 591 differs"),
        ("SADD set \x1b[2J", r#"member "\u{1b}[2J" is only in B"#),
        ("ZADD zset 59.95 599", r#"member "599" has the score 59.9 in A, and 59.95 in B"#),
        ("HSET hash 7 8", r#"field "7" differs"#),
        ("HDEL hash 9", r#"field "9" is only in A"#),
        ("HEXPIREAT timed 4102444800 FIELDS 1 5", r#"field "5" expires never in A, and at 2100-01-01T"#),
        ("PEXPIREAT late 9000000000000000", "the key expires never in A, and at 9000000000000000 ms"),
        ("XDEL stream 599-0", r#""stream": entry "599-0" is only in A"#),
        ("XCLAIM jobs g d 0 599-0", r#"entry "599-0" of group "g" has the consumer "c" in A, and "d" in B"#),
        ("PFADD hll new", "the HyperLogLog differs"),
    ];
    planted.iter().for_each(|(lines, _)| run(b, lines));
    let said = verify([a, b], &[], 3);
    planted.iter().for_each(|(_, words)| assert!(said.contains(words), "{words} is not in {said}"));
    let found = findings([a, b], 3);
    assert_eq!(found["details"][1]["name"], "hll");
    assert_eq!(found["details"][1]["differences"][0], "the HyperLogLog differs");
}

#[test]
fn a_value_may_be_longer_than_a_reply() {
    let node = Server::annulus_with(&["--value-max", "256KiB"]);
    // The short elements let the pages grow until one exceeds the 20 MiB of a reply.
    run(&node, &format!("RPUSH list {}", "x ".repeat(16)));
    let (mut client, long) = (node.client(), "x".repeat(250_000));
    (17..107).for_each(|length| assert_eq!(client.call(&["RPUSH", "list", &long]), Reply::Integer(length)));
    assert!(client.call(&["LRANGE", "list", "0", "-1"]).error().contains("longer than the limit"));
    verify([&node, &node], &[], 0);
}

#[test]
fn only_redis_may_have_more_consumers_and_deliveries() {
    let Some([redis, node]) = &valkey_and_annulus() else { return };
    for server in [redis, node] {
        run(server, "XADD x 1-0 f v; XGROUP CREATE x g 0; XREADGROUP GROUP g c STREAMS x >; COPY x y");
    }
    run(redis, "XREADGROUP GROUP g idle STREAMS x >; XREADGROUP GROUP g c STREAMS y 0");
    assert!(verify([redis, node], &[], 0).contains("not counted, more consumers"));
    assert_eq!(findings([node, redis], 0)["not_replicated"][0]["count"], 2);
    run(node, "XGROUP CREATECONSUMER x g other; XCLAIM y g c 0 1-0 RETRYCOUNT 9");
    let said = verify([redis, node], &[], 3);
    assert!(said.contains(r#"consumer "other" of group "g" is only in B"#), "{said}");
    assert!(said.contains("delivery count 2 in A, and 9 in B"), "{said}");
}

#[test]
fn a_present_or_former_replica_may_lack_consumers_and_deliveries_but_no_pending_entry() {
    let Some([redis, node]) = &valkey_and_annulus() else { return };
    for server in [redis, node] {
        run(server, "XADD x 1-0 f v; XGROUP CREATE x g 0; XREADGROUP GROUP g c STREAMS x >");
    }
    run(node, "XGROUP CREATECONSUMER x g idle; XREADGROUP GROUP g c STREAMS x 0");
    // A server that follows itself keeps its keys.
    for primary in [&format!("127.0.0.1 {}", redis.address().port()), "NO ONE"] {
        run(redis, &format!("REPLICAOF {primary}"));
        assert!(verify([redis, node], &[], 0).contains("not counted, other consumers"));
    }
    run(node, "XCLAIM x g idle 0 1-0");
    assert!(verify([redis, node], &[], 3).contains("pending entry"));
}

#[test]
fn a_time_that_was_left_held_is_a_difference() {
    let [a, b] = &[Server::annulus(), Server::annulus()];
    run(a, "SET key 1 PXAT 4102444800000");
    run(b, "SET key 1 PXAT 54102444800000; SET expired 1 PXAT 50000000000005");
    assert!(verify([a, b], &[], 3).contains("2 differ"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn an_unfinished_import_is_shown_and_passes_only_while_its_importer_runs() {
    let Some([a, b]) = &valkey_and_annulus() else { return };
    let [source, target] = [a, b].map(|server| server.address().to_string());
    run(a, "CONFIG SET repl-ping-replica-period 1; SET lock 1 EX 9000; HSETEX hash EX 9000 FIELDS 1 f v");
    let mut command = Command::new(env!("CARGO_BIN_EXE_annulus"));
    command.args(["import", "--follow", &source, "--target", &target, "--timeout", "60"]);
    let importer = Move::until_in_step(&mut command);
    assert!(verify([a, b], &[], 0).contains("B has an unfinished import"));
    assert_eq!(findings([b, a], 0)["import_a"], "following");

    drop(importer);
    let mut client = b.client();
    wait_until("the last request of the importer is done", || client.info("connected_clients") == 1);
    assert!(verify([b, a], &[], 5).contains("A has an unfinished import: no importer"));
    run(a, "DEL lock");
    assert_eq!(findings([a, b], 3)["import_b"], "stopped");

    assert!(command.arg("--finish").output().unwrap().status.success());
    assert_eq!(findings([a, b], 0).get("import_b"), Some(&Value::Null));
    run(b, "SET annulus:follow:0 incomplete");
    assert!(verify([a, b], &[], 5).contains("must begin again"));
}
