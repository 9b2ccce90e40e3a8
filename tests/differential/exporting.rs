//! `annulus export --follow` succeeds only if the destination has all that a quiet source has.

use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::Signal;
use support::harness::{Reply, StopOnDrop, kill, wait_until};
use support::needs::Need;

use crate::cli::annulus;
use crate::cli::targets::assert_says;
use crate::differential::moving::{Following as Export, run_on as run};
use crate::differential::servers::{Reference, Server};

impl Export {
    pub(super) fn begin(source: &Server, destination: &Server) -> Self {
        Self::begin_at(&source.address().to_string(), destination)
    }

    /// Returns when the destination is in step, or the export has failed.
    fn begin_at(source: &str, destination: &Server) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_annulus"));
        command.args([
            "export",
            "--follow",
            &destination.address().to_string(),
            "--target",
            source,
            "--timeout",
            "60",
        ]);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
        Self(child)
    }

    pub(super) fn end(mut self) -> (Option<i32>, String) {
        kill(self.0.id(), Signal::INT);
        let mut said = String::new();
        self.0.stderr.take().unwrap().read_to_string(&mut said).unwrap();
        (self.0.wait().unwrap().code(), said)
    }

    #[track_caller]
    pub(super) fn ends_with(self, code: i32, words: &str) {
        let (found, said) = self.end();
        assert!(found == Some(code) && said.contains(words), "no {words:?}, but {found:?}: {said}");
    }
}

fn repeated(count: usize, text: impl Fn(usize) -> String) -> String {
    (0..count).map(text).collect()
}

fn valkey(options: &[&str]) -> Option<Server> {
    Need::Valkey.is_met().then(|| Server::reference_with(Reference::Valkey9, options))
}

#[track_caller]
fn assert_equal(one: &Server, other: &Server) {
    let [one, other] = [one, other].map(|server| server.address().to_string());
    assert_says(&annulus(&["verify", &one, &other]), 0, "no difference");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_destination_that_may_have_lost_keys_is_no_success() {
    let source = Server::annulus();
    run(&source, &repeated(100, |n| format!("SET k{n} v;")));
    let demoted = format!("REPLICAOF 127.0.0.1 {};", source.address().port());
    for (event, words) in [
        ("CONFIG SET maxmemory-policy allkeys-lru maxmemory 1; PING; CONFIG SET maxmemory 0", "has evicted"),
        ("FLUSHALL", "with FLUSHALL"),
        ("SET k1 other", "with SET"),
        ("EVAL redis.call('del','k1') 0", "with DEL"),
        ("FUNCTION FLUSH", "with FUNCTION FLUSH"),
        ("MULTI; DEL k1; CONFIG RESETSTAT; EXEC", "has reset its statistics"),
        (&demoted, "no longer the primary"),
        (&format!("MULTI; {demoted} REPLICAOF NO ONE; EXEC"), "has been a replica"),
    ] {
        let Some(destination) = valkey(&[]) else { return };
        let export = Export::begin(&source, &destination);
        run(&destination, event);
        export.ends_with(5, words);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn an_annulus_that_may_have_lost_keys_is_no_success() {
    let (source, ring, cache) = (Server::annulus(), Server::cluster(), Server::annulus());
    run(&source, "SET k v");
    let export = Export::begin(&source, &ring);
    assert_eq!(support::harness::Client::connect(ring.addresses()[2]).call(&["DEL", "k"]), Reply::Integer(1));
    export.ends_with(5, "with DEL");

    let export = Export::begin(&source, &cache);
    run(&cache, "CONFIG SET maxmemory-policy allkeys-lru maxmemory 4mb");
    run(&source, &repeated(1000, |n| format!("SETRANGE k{n} 10000 v;")));
    export.ends_with(5, "has evicted");
}

#[test]
fn a_cluster_whose_slots_have_changed_is_no_success() {
    let (source, scratch) = (Server::annulus(), crate::cli::targets::Scratch::new());
    let bus = annulus_testbed::free_addresses(1).unwrap()[0].port().to_string();
    let Some(cluster) =
        valkey(&["--cluster-enabled", "yes", "--cluster-port", &bus, "--dir", &scratch.path("")])
    else {
        return;
    };
    run(&cluster, "CLUSTER ADDSLOTSRANGE 0 16383");
    wait_until("it serves", || cluster.client().call(&["EXISTS", "k"]) == Reply::Integer(0));
    run(&source, "SET k v; SELECT 1; SET k v");
    Export::begin(&source, &cluster).ends_with(1, "keys in database 1");
    run(&source, "SELECT 1; FLUSHDB");
    let export = Export::begin(&source, &cluster);
    run(&cluster, "CLUSTER DELSLOTS 7");
    export.ends_with(5, "slots");
}

#[test]
fn what_exceeds_the_limits_of_the_destination_is_not_sent() {
    for (setting, value, lines) in [
        ("databases", "2", "SELECT 2; SET k v"),
        ("proto-max-bulk-len", "1mb", "SETRANGE k 1100000 v"),
        ("client-query-buffer-limit", "1mb", "SETRANGE k 1100000 v"),
    ] {
        let (source, Some(destination)) = (Server::annulus(), valkey(&[&format!("--{setting}"), value]))
        else {
            return;
        };
        let export = Export::begin(&source, &destination);
        run(&source, &format!("MULTI; {} EXEC", repeated(300, |n| format!("SETRANGE k{n} 10000 v;"))));
        let count = || destination.client().call(&["DBSIZE"]);
        wait_until("a long transaction arrives", || count() == Reply::Integer(300));
        run(&source, lines);
        export.ends_with(5, setting);
        assert_eq!(count(), Reply::Integer(300));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn functions_may_change_their_libraries_and_are_not_left_out_in_silence() {
    for destination in valkey(&[]).into_iter().chain([Server::annulus()]) {
        let source = Server::annulus();
        let load = |library: &str, function: &str| {
            let code = format!(
                "#!lua name={library}\nredis.register_function('{function}', function() return '{library}' end)"
            );
            assert_eq!(source.client().call(&["FUNCTION", "LOAD", "REPLACE", &code]), Reply::bulk(library));
        };
        [("a", "f"), ("b", "g")].into_iter().for_each(|(library, function)| load(library, function));
        let export = Export::begin(&source, &destination);
        [("a", "h"), ("b", "f"), ("a", "g")]
            .into_iter()
            .for_each(|(library, function)| load(library, function));
        export.ends_with(0, "");
        assert_eq!(destination.client().call(&["FCALL", "f", "0"]), Reply::bulk("b"));
        run(&source, "ACL SETUSER some on >secret ~* +@all -function");
        Export::begin_at(&format!("redis://some:secret@{}", source.address()), &destination)
            .ends_with(5, "+function|dump");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_source_that_is_written_is_no_success() {
    let (source, destination, is_over) = (Server::annulus(), Server::annulus(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                run(&source, "MULTI; RPUSH jobs 1; LPOP jobs; EXEC; SET lock 1; DEL lock");
                // This sets the rate of writes.
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
        });
        // An export rightly succeeds whenever the writer is held up.
        let failed =
            (0..5).map(|_| Export::begin(&source, &destination).end()).find(|(code, _)| *code != Some(0));
        assert!(
            matches!(&failed, Some((Some(5), said)) if said.contains("still being written")),
            "{failed:?}"
        );
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn keys_and_fields_may_expire_until_the_end() {
    for start in [Server::annulus, Server::cluster] {
        let (source, Some(destination)) = (start(), valkey(&[])) else { return };
        let export = Export::begin(&source, &destination);
        let lines = |ms| {
            format!(
                "SET k{ms} v PX {ms}; HSETEX h PX {ms} FIELDS 1 f{ms} v; HSETEX h{ms} PX {ms} FIELDS 1 f v;"
            )
        };
        run(&source, &repeated(150, |n| lines(1 + n * 100)));
        export.ends_with(0, "");
    }
}

#[test]
fn a_key_returns_that_has_expired_only_in_the_destination() {
    let (source, Some(destination)) = (Server::annulus(), valkey(&[])) else { return };
    run(&source, "SET k v PX 2000; HSETEX h PX 2000 FIELDS 1 f v");
    let export = Export::begin(&source, &destination);
    kill(export.0.id(), Signal::STOP);
    run(&source, "GETEX k EX 9000; HPERSIST h FIELDS 1 f");
    wait_until("they expire", || destination.client().call(&["EXISTS", "k", "h"]) == Reply::Integer(0));
    kill(export.0.id(), Signal::CONT);
    export.ends_with(0, "");
    assert_equal(&source, &destination);
}

#[test]
fn an_export_goes_on_with_the_next_primary_of_a_mirror() {
    let (source, Some(destination)) = (Server::mirror(), valkey(&[])) else { return };
    run(&source, "MSET kept 1 changed 1 removed 1; SELECT 3; MSET kept 1 flushed 1");
    let export = Export::begin(&source, &destination);
    kill(export.0.id(), Signal::STOP);
    let (target, next) = (
        source.address().to_string(),
        if source.client().info_text("mirror_primary").unwrap() == "n2" { "n3" } else { "n2" },
    );
    assert_says(&annulus(&["cluster", "switch-over", next, "--target", &target]), 0, "");
    run(&source, "INCR changed; DEL removed; SET new 1; SELECT 3; FLUSHDB; SET kept 2");
    kill(export.0.id(), Signal::CONT);
    export.ends_with(0, "copied again");
    assert_equal(&source, &destination);
}

#[test]
fn a_node_gets_a_string_above_the_default_limit() {
    let (source, destination) = (Server::annulus(), Server::annulus());
    run(&source, "SETRANGE k 68000000 v");
    Export::begin(&source, &destination).ends_with(0, "");
    assert_eq!(destination.client().call(&["GETRANGE", "k", "68000000", "-1"]), Reply::bulk("v"));
}
