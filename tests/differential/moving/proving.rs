//! A move succeeds only if nothing else has changed the Annulus that it fills, and compares all keys only in a doubt.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus::message::{Condition, ExpiryChange, Request};
use support::harness::{Client, Reply, StopOnDrop, call, frame, request, wait_until};
use support::needs::Need;

use super::finishing::replicate;
use super::{Following as Export, Move, run, run_on};
use crate::cli::annulus;
use crate::cli::targets::{Scratch, assert_says};
use crate::differential::servers::{Reference, Server};

const LAYOUTS: [fn() -> Server; 3] = [Server::annulus, Server::mirror, Server::cluster];

const COMPARED: &str = "all keys are compared";

const LIBRARY: &str =
    "#!lua name=jobs\nredis.register_function('take', function(k) return redis.call('lpop', k[1]) end)";

/// A way to change a copy of what [`fill`] writes, and a word that names the change. No way removes a key.
type Writer = (fn(&Server), &'static str);

const WRITERS: [Writer; 8] = [
    (|it| run(&mut other_client(it), "EVAL redis.call('lpop',KEYS[1]) 1 jobs"), "\"jobs\""),
    (|it| run(&mut other_client(it), "FCALL take 1 jobs"), "\"jobs\""),
    (|it| run(&mut other_client(it), "FUNCTION DELETE jobs"), "libraries that B lacks"),
    (
        |it| load(it, "#!lua name=more\nredis.register_function('f', function() end)"),
        "libraries that A lacks",
    ),
    (put_natively, "\"text\""),
    (restore_over_text, "\"text\""),
    (|it| run(&mut other_client(it), "MULTI; LPOP jobs; EXEC"), "\"jobs\""),
    (|it| run(&mut other_client(it), "FLUSHDB; MSET text 1 jobs 2"), ""),
];

/// In a cluster, a client of another node than the one that the move uses.
fn other_client(server: &Server) -> Client {
    Client::connect(*server.addresses().last().unwrap())
}

fn load(server: &Server, library: &str) {
    assert!(matches!(server.client().call(&["FUNCTION", "LOAD", library]), Reply::Bulk(_)));
}

fn put_natively(server: &Server) {
    let put = Request::Put {
        key: b"text",
        value: b"other",
        condition: Condition::Always,
        expiry: ExpiryChange::Clear,
    };
    let mut client = Client::native(*server.addresses().last().unwrap());
    client.send(&frame(1, put));
    client.frame();
}

fn restore_over_text(server: &Server) {
    let client = &mut other_client(server);
    let Reply::Bulk(payload) = call(client, "DUMP jobs") else { panic!("it exists") };
    assert_eq!(client.call(&[&b"RESTORE"[..], b"text", b"0", &payload, b"REPLACE"]), Reply::ok());
}

fn fill(server: &Server) {
    run_on(server, "SET text v; RPUSH jobs 1 2 3");
    load(server, LIBRARY);
}

/// Reads in the ways that a node can tell from writes.
fn read(server: &Server) {
    run(
        &mut other_client(server),
        "GET text; MULTI; LLEN jobs; EXEC; EVAL_RO redis.call('llen',KEYS[1]) 1 jobs",
    );
}

/// A client that waits for a job.
fn blocked_client(server: &Server) -> Client {
    let mut client = server.client();
    client.send(&request(&["BLPOP", "jobs", "0"]));
    wait_until("it waits", || server.client().info("blocked_clients") == 1);
    client
}

fn is_counting(server: &Server) -> bool {
    server.addresses().iter().any(|address| Client::connect(*address).info("move_count_id") > 0)
}

fn filled_move(target: Server) -> Option<Move> {
    let it = Need::Valkey.is_met().then(|| Move::new(Reference::Valkey9, target))?;
    fill(&it.source);
    Some(it)
}

/// Also returns the primary of the source.
fn move_from_writable_replica() -> Option<(Move, Server)> {
    let mut it = filled_move(Server::annulus())?;
    let replica = it.replica();
    run_on(&replica, "CONFIG SET replica-read-only no repl-diskless-sync-delay 0");
    let primary = std::mem::replace(&mut it.source, replica);
    Some((it, primary))
}

fn switch_over(mirror: &Server, to: &str) {
    assert_says(&annulus(&["cluster", "switch-over", to, "--target", &mirror.address().to_string()]), 0, "");
}

#[track_caller]
fn assert_succeeds_without_comparing(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(
        output.status.success() && !String::from_utf8_lossy(&output.stderr).contains(COMPARED),
        "{output:?}"
    );
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_copy_that_was_only_read_is_not_compared_and_stops_counting() {
    let at_follower = || {
        let mirror = Server::mirror();
        switch_over(&mirror, "n2");
        mirror
    };
    for layout in LAYOUTS.into_iter().chain([at_follower as fn() -> Server]) {
        let Some(it) = filled_move(layout()) else { return };
        drop(it.follow(&[]));
        run_on(&it.source, "SELECT 2; SET flushed 1; FLUSHDB; INCR later");
        let _following = it.follow(&[]);
        read(&it.target);
        assert!(is_counting(&it.target));
        assert_succeeds_without_comparing(&mut it.line("--finish"));
        assert!(!is_counting(&it.target));

        let destination = layout();
        let export = Export::begin(&it.target, &destination);
        run_on(&it.target, "RPUSH jobs 4; DEL text");
        read(&destination);
        let (code, said) = export.end();
        assert!(code == Some(0) && !said.contains(COMPARED), "{said}");
        assert!(!is_counting(&destination));
    }
}

/// All writers for a node, and for clusters a script and the native protocol.
fn layouts_and_writers() -> impl Iterator<Item = (fn() -> Server, Writer)> {
    let of_clusters = LAYOUTS[1..].iter().flat_map(|layout| [(*layout, WRITERS[0]), (*layout, WRITERS[4])]);
    WRITERS.into_iter().map(|writer| (LAYOUTS[0], writer)).chain(of_clusters)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn an_import_notices_every_way_to_change_its_target() {
    for (layout, (write, words)) in layouts_and_writers() {
        let Some(it) = filled_move(layout()) else { return };
        drop(it.follow(&[]));
        write(&it.target);
        // A flush takes the position along.
        Move::expect(&mut it.line("--finish"), if words.is_empty() { 1 } else { 5 }, &[words]);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn an_export_notices_every_way_to_change_its_destination() {
    let source = Server::annulus();
    fill(&source);
    for (layout, (write, _)) in layouts_and_writers() {
        let destination = layout();
        let export = Export::begin(&source, &destination);
        write(&destination);
        export.ends_with(5, "another client");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_pop_that_has_waited_since_before_the_move_is_noticed() {
    let Some(it) = filled_move(Server::annulus()) else { return };
    let mut client = blocked_client(&it.target);
    drop(it.follow(&[]));
    client.reply();
    Move::expect(&mut it.line("--finish"), 5, &[COMPARED, "\"jobs\""]);

    let (source, destination) = (Server::annulus(), Server::annulus());
    fill(&source);
    let _client = blocked_client(&destination);
    Export::begin(&source, &destination).ends_with(5, "");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_script_that_only_reads_costs_a_comparison_while_keys_and_fields_expire() {
    let expiring = |server: &Server| {
        for ms in (1..80).map(|n| n * 100) {
            run_on(server, &format!("SET k{ms} v PX {ms}; HSETEX h PX {ms} FIELDS 1 f{ms} v"));
        }
    };
    let Some(it) = filled_move(Server::annulus()) else { return };
    let following = it.follow(&[]);
    expiring(&it.source);
    drop(following);
    run_on(&it.target, "EVAL redis.call('llen',KEYS[1]) 1 jobs");
    assert!(!is_counting(&it.target), "after the first load, one write ends the count");
    Move::expect(&mut it.line("--finish"), 0, &[COMPARED]);

    let destination = Server::annulus();
    let export = Export::begin(&it.target, &destination);
    expiring(&it.target);
    run_on(&destination, "EVAL redis.call('llen',KEYS[1]) 1 jobs");
    export.ends_with(0, COMPARED);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_target_that_has_restarted_is_compared() {
    for (change, code) in [("PING", 0), ("APPEND text more", 5)] {
        let scratch = Scratch::new();
        let start =
            || Server::annulus_with(&["--data-dir", &scratch.path("data"), "--durability", "interval"]);
        let Some(Move { reference, source, target, directory }) = filled_move(start()).inspect(|it| {
            drop(it.follow(&[]));
            run_on(&it.target, &format!("{change}; SAVE"));
        }) else {
            return;
        };
        drop(target);
        let it = Move { reference, source, target: start(), directory };
        wait_until("it has loaded", || it.target.client().info("loading") == 0);
        Move::expect(&mut it.line("--finish"), code, &["a restart", COMPARED]);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_write_under_another_primary_is_noticed_when_the_first_one_is_back() {
    let Some(it) = filled_move(Server::mirror()) else { return };
    drop(it.follow(&[]));
    let first = it.target.client().info_text("mirror_primary").unwrap();
    switch_over(&it.target, if first == "n2" { "n3" } else { "n2" });
    run_on(&it.target, "APPEND text more");
    switch_over(&it.target, &first);
    Move::expect(&mut it.line("--finish"), 5, &["a failover", "\"text\""]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn evictions_are_noticed_although_the_keys_have_returned() {
    for last_step in ["PING", "CONFIG RESETSTAT", "the source is lost"] {
        let Some(it) = filled_move(Server::annulus()) else { return };
        let each = |command: &str| (0..100).map(|n| command.replace('#', &n.to_string())).collect::<String>();
        run_on(&it.source, &each("INCR count#;"));
        let _following = it.follow(&[]);
        run_on(&it.target, "CONFIG SET maxmemory-policy allkeys-lru maxmemory 4mb");
        let source = &mut it.source.client();
        for round in 0..8 {
            let large = (0..10).map(|n| format!("SETRANGE large{round}{n} 100000 v;"));
            replicate(source, &large.collect::<String>());
        }
        assert!(it.target.client().info("evicted_keys") > 0);
        let large = (0..80).map(|n| format!(" large{n:02}")).collect::<String>();
        replicate(source, &format!("DEL text jobs{large}; {}", each("INCR count#;")));
        if last_step == "the source is lost" {
            let output = annulus(&["import", "--finish", "--target", &it.target.address().to_string()]);
            assert_says(&output, 5, "has evicted keys");
        } else {
            run_on(&it.target, last_step);
            Move::expect(&mut it.line("--finish"), 5, &[COMPARED, "\"count"]);
        }
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_position_of_the_release_before_is_continued_and_compared() {
    let Some(it) = filled_move(Server::annulus()) else { return };
    drop(it.follow(&[]));
    let position = call(&mut it.target.client(), "GET annulus:follow:0").text();
    let earlier = format!("{}}}", position.split_once(",\"proof\"").unwrap().0);
    assert_eq!(it.target.client().call(&["SET", "annulus:follow:0", &earlier]), Reply::ok());
    run_on(&it.source, "RPUSH jobs 4");
    Move::expect(&mut it.line("--finish"), 0, &["an upgrade", COMPARED]);
    assert_eq!(call(&mut it.target.client(), "LLEN jobs"), Reply::Integer(4));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_own_writes_of_a_source_that_is_or_was_a_replica_are_noticed() {
    for (lines, code) in [
        ("PING", 0),
        ("SET local 1; CONFIG SET replica-read-only yes", 5),
        ("APPEND text more; REPLICAOF NO ONE", 5),
    ] {
        let Some((it, _primary)) = move_from_writable_replica() else { return };
        let _following = it.follow(&[]);
        run_on(&it.source, lines);
        Move::expect(&mut it.line("--finish"), code, &["as a replica", COMPARED]);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_writable_replica_that_is_being_written_is_not_left() {
    let Some((it, _primary)) = move_from_writable_replica() else { return };
    let _following = it.follow(&[]);
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        scope.spawn(|| {
            let client = &mut it.source.client();
            while !is_over.load(Ordering::Relaxed) {
                run(client, "INCR local");
                // This sets the rate of writes.
                std::thread::sleep(Duration::from_millis(2));
            }
        });
        Move::expect(&mut it.line("--finish"), 1, &["its writable replica", "has not left"]);
    });
}

#[test]
fn libraries_that_the_target_had_before_are_named_and_kept() {
    let Some(it) = filled_move(Server::annulus()) else { return };
    load(&it.target, "#!lua name=retired\nredis.register_function('f', function() end)");
    let mut following = Move::until_in_step(it.line("--follow").stderr(std::process::Stdio::piped()));
    run_on(&it.target, "EVAL return 0");
    Move::expect(&mut it.line("--finish"), 0, &[COMPARED]);
    let said = std::io::read_to_string(following.0.stderr.take().unwrap()).unwrap();
    assert!(said.contains("keeps those that the source lacks: \"retired\""), "{said}");
}
