//! Run files on servers that the bench starts, and on servers that run already.

use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::rc::Rc;

use annulus_tools::bench::LoadBench;
use annulus_tools::servers::{Scratch, Servers, Setup};
use support::harness::program;

use super::harness;

const SMALL: &str = "connections = 2\nkeys = 50\nreply-timeout = '60s'\n";

fn node() -> Rc<Servers> {
    Rc::new(Setup::annulus(program("annulus"), 1).start().unwrap())
}

fn peer(servers: &Servers) -> String {
    format!("theirs={}", servers.target(0))
}

/// A folder of small run files with these names and further lines.
fn folder(files: &[(&str, &str)]) -> Scratch {
    let folder = Scratch::new().unwrap();
    for (name, text) in files {
        fs::write(folder.join(format!("{name}.toml")), format!("{SMALL}{text}")).unwrap();
    }
    folder
}

/// The cases that get a time, and the failures, which the exit code must reflect.
fn measure(folder: &Path, peers: &[&str], between: impl Fn(&str) + 'static) -> (Vec<String>, String) {
    let (harness, timed) = harness(between);
    let mut bench = LoadBench::new(harness);
    bench.run_files(folder, peers).unwrap();
    let failures = bench.failures().join("\n");
    assert_eq!(bench.finish(), if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    (timed.take(), failures)
}

fn refusal(folder: &Path, peers: &[&str]) -> String {
    let (harness, timed) = harness(|_| {});
    let reason = LoadBench::new(harness).run_files(folder, peers).unwrap_err();
    assert!(timed.borrow().is_empty(), "{reason}");
    reason
}

#[test]
fn a_file_is_measured_on_a_program_and_on_a_url_with_a_login() {
    let theirs = node();
    theirs.ask(0, &["ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all"]).unwrap();
    theirs.ask(0, &["ACL", "SETUSER", "default", "-@read", "-@write"]).unwrap();
    let folder = folder(&[("a", "preload = true\nrate = '20k'"), ("whole", "find-max = true\np99 = '1ms'")]);
    let started = format!("ours={} --workers 2", program("annulus").display());
    let (timed, failures) =
        measure(&folder, &[&started, &format!("redis://app:secret@{}", theirs.target(0))], |_| {});
    let ours = ["throughput", "server_cpu", "p99"].map(|figure| format!("{figure}/runs/a/ours"));
    let running = ["throughput", "p99"].map(|figure| format!("{figure}/runs/a/{}", theirs.target(0)));
    assert_eq!((timed, &*failures), ([&ours[..], &running].concat(), ""));
}

#[test]
fn a_file_neither_chooses_the_server_nor_allows_a_loss_of_data() {
    let [theirs, other] = [node(), node()];
    theirs.ask(0, &["SET", "key:000000000007", "paid"]).unwrap();
    let text = format!("preload = true\nallow-data-loss = true\ntarget = '{}'", other.target(0));
    let folder =
        folder(&[("a", &text), ("b", "command = 'INCR annulus-load:b'"), ("c", "command = 'FLUSHALL'")]);
    let (timed, failures) = measure(&folder, &[&peer(&theirs)], |_| {});
    assert_eq!(timed, ["throughput/runs/b/theirs"]);
    assert_eq!(failures.matches("holds the key \"key:000000000007\"").count(), 2, "{failures}");
    assert_eq!(theirs.ask(0, &["GET", "key:000000000007"]).unwrap(), "paid");
    assert_eq!([&theirs, &other].map(|it| it.ask(0, &["DBSIZE"]).unwrap()), ["2", "0"]);
}

#[test]
fn a_second_bench_knows_the_keys_of_the_first() {
    let theirs = node();
    let folder = folder(&[("a", "command = 'ZINCRBY board 1 {key}'")]);
    for _ in 0..2 {
        assert_eq!(
            measure(&folder, &[&peer(&theirs)], |_| {}),
            (vec!["throughput/runs/a/theirs".into()], "".into())
        );
    }
}

#[test]
fn a_case_with_error_replies_gets_no_time_although_its_file_allows_them() {
    let theirs = node();
    let folder = folder(&[("a", "command = 'NOSUCH annulus-load:a'\nerrors-max = '100%'"), ("b", "")]);
    let (timed, failures) = measure(&folder, &[&peer(&theirs)], |_| {});
    assert_eq!(timed, ["throughput/runs/b/theirs"]);
    assert!(
        failures.starts_with("FAILED: runs/a on theirs: ") && failures.contains("unknown command"),
        "{failures}"
    );
}

#[test]
fn a_server_that_loses_its_keys_gets_no_time_whether_or_not_misses_are_expected() {
    let expiring = "database = 3\npreload-command = 'SET a:{key} {value} EX 600'\ncommand = 'GET a:{key}'";
    for (text, says) in [("preload = true\nmix = 'get=1'", "missed a preloaded key"), (expiring, "are gone")]
    {
        let theirs = node();
        let own = Rc::clone(&theirs);
        let flush = move |_: &str| drop(own.ask(0, &["FLUSHALL"]).unwrap());
        let (timed, failures) = measure(&folder(&[("a", text)]), &[&peer(&theirs)], flush);
        assert!(
            timed.is_empty() && failures.contains("keys are lost") && failures.contains(says),
            "{failures}"
        );
    }
}

#[test]
fn the_misses_that_a_file_causes_itself_fail_nothing() {
    let theirs = node();
    let folder = folder(&[
        ("absent", "preload = true\ncommand = 'GET absent:{key}'"),
        ("flushed", "preload = true\ncommand = 'FLUSHDB ; GET {key}'"),
        ("removed", "preload = true\ncommand = 'DEL {key} ; GET {same-key}'"),
    ]);
    let (timed, failures) = measure(&folder, &[&peer(&theirs)], |_| {});
    assert_eq!((timed.len(), &*failures), (3, ""));
}

#[test]
fn a_verified_file_with_few_writes_has_some_in_each_sample() {
    let theirs = node();
    let folder = folder(&[("a", "preload = true\nverify = true\nmix = 'get=98,set=2'\npipeline = 8")]);
    let (timed, failures) = measure(&folder, &[&peer(&theirs)], |_| {});
    assert_eq!((timed.len(), &*failures), (1, ""));
}

#[test]
fn each_sample_inserts_new_keys() {
    let theirs = node();
    let (_, failures) = measure(&folder(&[("a", "mix = 'insert=1'")]), &[&peer(&theirs)], |_| {});
    // A first run and two samples each fill the two connections twice.
    assert_eq!((&*theirs.ask(0, &["DBSIZE"]).unwrap(), &*failures), ("12", ""));
}

#[test]
fn a_wrong_file_is_named_before_anything_is_sent() {
    let theirs = node();
    for (text, says) in [
        ("rat = 5", "b.toml, line 4: rat is not an option"),
        ("rate = 'fast'", "b.toml, line 4: invalid value 'fast'"),
        ("[", "b.toml, line 4: "),
        ("mix = 'get=1'\nworkload = 'a'", "b.toml: the argument '--mix <MIX>' cannot be used with"),
        ("threads = 3", "b.toml: 2 connections are too few"),
        ("protocol = 'memcached'", "b.toml: the peers of a bench speak RESP"),
    ] {
        let reason = refusal(&folder(&[("a", "preload = true"), ("b", text)]), &[&peer(&theirs)]);
        assert!(reason.contains(says), "{reason}");
    }
    assert!(refusal(&folder(&[]), &[&peer(&theirs)]).contains("has no run file"));
    assert!(refusal(&folder(&[]).join("absent"), &[&peer(&theirs)]).starts_with("cannot read /"));
    assert_eq!(theirs.ask(0, &["DBSIZE"]).unwrap(), "0");
}

#[test]
fn a_wrong_peer_is_named_without_its_password() {
    let theirs = node();
    let address = theirs.target(0);
    let folder = folder(&[("a", "")]);
    for (peer, says) in [
        ("no-such-server".to_owned(), "peer 2: there is no program no-such-server"),
        ("mine=".to_owned(), "peer 2: expected a server"),
        (format!("http://app:secret@{address}"), "peer 2: a URL begins with redis://"),
        (format!("app:secret@{address}"), "peer 2: "),
        (format!("redis://app:secret@{address} --json=x"), "--json is none of the options"),
        (format!("redis://app:secret@{address} secret"), "peer 2: "),
        ("node --workers".to_owned(), "--workers takes a number"),
        ("node".to_owned(), "two peers are called node"),
    ] {
        let reason = refusal(&folder, &["node", &peer]);
        assert!(reason.contains(says) && !reason.contains(":secret"), "{reason}");
    }
    assert_eq!(refusal(&folder, &[]), "there is no peer to measure");
}
