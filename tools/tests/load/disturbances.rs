//! `--disturb`: what is sent and when, whose latencies count, and what is refused.

use std::io::{BufRead, BufReader};
use std::sync::mpsc;
use std::time::Duration;

use annulus_tools::report::{Disturbed, Report};
use procfs::process::Process;
use support::harness::{Client, Reply, call};
use support::mocks::serve;
use support::programs::spawn_piped;

use crate::load::processes::{Baseline, load, load_command};

fn run(node: &Baseline, more: &[&str], disturbances: &[&str]) -> (Option<i32>, Vec<Disturbed>, String) {
    let disturbances = disturbances.iter().flat_map(|table| ["--disturb", table]);
    let usual = ["--connections", "2", "--mix", "get=1"].into_iter().chain(more.iter().copied());
    let output = load(&node.address, &usual.chain(disturbances).collect::<Vec<_>>());
    let measured = serde_json::from_slice::<Report>(&output.stdout).ok().and_then(|report| report.measured);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code(), measured.map(|phase| phase.disturbances).unwrap_or_default(), said)
}

#[test]
fn each_kind_is_carried_out_in_its_turn_and_has_its_own_latencies() {
    let node = Baseline::node(&[]);
    let asked = [
        "{name = 'many', at = '100ms', send = 'MSET', append = 'k{n} v', count = 300}",
        "{name = 'pipeline', send = 'INCR n', count = 7}",
        "{name = 'load', load = \"--command 'RPUSH list {value}' --requests 90\"}",
        "{name = 'wave', connections = 70}",
        "{name = 'pause', send = 'CLIENT PAUSE 600', lasts = '100ms'}",
    ];
    let (code, found, said) = run(&node, &["--database", "2"], &asked);
    assert_eq!(code, Some(0), "{said}");
    let client = &mut Client::connect(node.address.parse().unwrap());
    let replies = ["SELECT 2", "EXISTS k0 k299 k300", "GET n", "LLEN list"].map(|line| call(client, line));
    assert_eq!(replies, [Reply::ok(), Reply::Integer(2), Reply::bulk("7"), Reply::Integer(90)]);
    assert!(client.info("total_connections_received") > 120);
    let end = |it: &Disturbed| it.at_ms.unwrap() + it.duration_ms.unwrap();
    assert!(found[0].at_ms >= Some(100.0) && found.windows(2).all(|it| it[1].at_ms > Some(end(&it[0]))));
    // A request counts for the pause although its reply came later, and for no other disturbance.
    let paused = |it: &Disturbed| it.latency_us.max == found[4].latency_us.max;
    assert!(found[4].latency_us.max > 500e3 && !paused(&found[0]), "{found:#?}");
}

#[test]
fn a_disturbance_that_fails_or_comes_too_late_is_no_success() {
    let node = Baseline::node(&[]);
    for (more, asked, says) in [
        (&[][..], "{name = 'x', send = 'NOSUCH'}", "unknown command"),
        (&[], "{name = 'x', send = 'MULTI ; SET a b ; INCR a ; EXEC'}", "not an integer"),
        (&[], "{name = 'x', load = '--command NOSUCH --requests 1'}", "unknown command"),
        (&["--duration", "50ms"], "{name = 'x', at = '1h', send = 'PING'}", "the run has ended before it"),
        (&["--duration", "300ms"], "{name = 'x', at = '0s', load = '--duration 1h'}", "has ended before it"),
    ] {
        let (code, found, said) = run(&node, more, &[asked]);
        assert!(code == Some(3) && said.contains(says) && found[0].failure.is_some(), "{asked}: {said}");
    }
}

#[test]
fn each_line_is_a_command_and_further_words_join_the_last() {
    let node = Baseline::node(&[]);
    let asked = [
        r#"{name = 'lines', send = "\nRPUSH jobs a{n}\nRPUSH jobs b\n", count = 2}"#,
        r#"{name = 'words', send = 'HELLO 3 ; RPUSH jobs', append = "c{n}\n'd e'", count = 2}"#,
    ];
    let (code, _, said) = run(&node, &[], &asked);
    assert_eq!(code, Some(0), "{said}");
    let jobs = call(&mut Client::connect(node.address.parse().unwrap()), "LRANGE jobs 0 -1");
    assert_eq!(jobs.items(), ["a0", "b", "a1", "b", "c0", "d e", "c1", "d e"].map(Reply::bulk));
}

#[test]
fn the_memory_of_a_disturbance_does_not_grow_with_its_count() {
    let (arrived, first) = mpsc::channel();
    let address = serve(move |_, socket| {
        let is_sent = BufReader::new(&socket).lines().map_while(Result::ok).any(|line| line == "PING");
        // The test keeps the socket open.
        if is_sent {
            arrived.send(socket).unwrap();
        }
        Ok(())
    });
    let mut command = load_command(&address.to_string(), "--connections 1 --reply-timeout 1h");
    let mut child =
        spawn_piped(command.args(["--disturb", "{name = 'x', send = 'PING', count = 13_000_000}"]));
    let socket = first.recv_timeout(Duration::from_secs(60));
    let peak_kib = Process::new(child.id().cast_signed()).unwrap().status().unwrap().vmhwm;
    child.kill().unwrap();
    child.wait().unwrap();
    // The commands have 182 MB.
    assert!(socket.is_ok() && peak_kib.unwrap() < 90_000, "{peak_kib:?}");
}

#[test]
fn a_second_load_may_have_as_many_errors_as_the_first() {
    let node = Baseline::node(&[]);
    let failing = "{name = 'x', load = '--command NONSENSE --requests 5 --connections 1'}";
    for (options, expected) in [(&[][..], 3), (&["--errors-max", "4"], 3), (&["--errors-max", "5"], 0)] {
        let (code, _, said) = run(&node, options, &[failing]);
        assert_eq!(code, Some(expected), "{options:?}: {said}");
    }
}

#[test]
fn a_wrong_or_harmful_disturbance_is_refused_before_anything_is_sent() {
    let node = Baseline::node(&[]);
    for (asked, says) in [
        ("{name = 'x', send = 'PING ; AT one flushall'}", "would flush"),
        ("{name = 'x', load = \"--command 'w=2: CONFIG SET maxmemory 1'\"}", "would flush"),
        ("{name = 'x', load = '--command 2:FLUSHALL'}", "would flush"),
        ("{name = 'x', send = 'REPLICAOF NO ONE'}", "would flush"),
        ("{name = 'x', send = 'ACL', append = 'SETUSER default off'}", "would flush"),
        ("{name = 'x', send = \"PING\\nSHUTDOWN\"}", "would flush"),
        ("{name = 'x', send = 'DEL a; DEL b'}", "between two commands"),
        ("{name = 'x', send = 'MULTI ; DEL a'}", "needs its EXEC"),
        ("{name = 'x', load = '--target elsewhere:1'}", "--target is not for a second load"),
        ("{name = 'x', send = 'GET {key}'}", "the only place"),
        ("{name = 'x', send = 'PING', count = 999999999999}", "at most 256 MiB"),
        ("{name = 'x', send = 'PING', connections = 2}", "give one of"),
        ("{name = 'x', at = 'soon', send = 'PING'}", "the disturbance \"x\""),
        ("{name = 'x', sned = 'PING'}", "unknown field"),
    ] {
        let (code, _, said) = run(&node, &[], &[asked]);
        assert!(code == Some(2) && said.contains(says), "{asked}: {said}");
    }
    let client = &mut Client::connect(node.address.parse().unwrap());
    assert_eq!(client.info("keyspace_misses"), 0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_shipped_disturbances_need_only_keys_of_their_own() {
    let node = Baseline::node(&[]);
    let client = &mut Client::connect(node.address.parse().unwrap());
    assert_eq!(call(client, "ACL SETUSER guest on >secret ~disturb:* +@all -@admin"), Reply::ok());
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/runs/disturbances.toml");
    let output =
        load(&format!("redis://guest:secret@{}", node.address), &["--config", file, "--rate", "100"]);
    let found = serde_json::from_slice::<Report>(&output.stdout).unwrap().measured.unwrap().disturbances;
    assert!(found.len() > 10 && found.iter().all(|it| it.failure.is_none()), "{found:#?}");
}
