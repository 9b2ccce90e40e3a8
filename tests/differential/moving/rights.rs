//! Each set of rights that the docs name is enough for its job. The rules are read from the pages.

use std::process::Command;

use rustix::process::Signal;
use support::harness::{Client, Reply, call, kill, wait_until};
use support::needs::Need;
use support::programs::annulus_command;

use super::{Move, run, run_on};
use crate::cli::targets::{Scratch, assert_says};
use crate::differential::servers::{Reference, Server};

const MOVES: &str = "reference/moves.md";
const BACKUPS: &str = "reference/backups.md";

const COMPARED: &str = "all keys are compared";

fn page(name: &str) -> String {
    std::fs::read_to_string(format!("{}/docs/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// The first code span of a page behind these words.
#[track_caller]
fn rules(name: &str, words: &str) -> String {
    let text = page(name).split_whitespace().collect::<Vec<_>>().join(" ");
    let (_, rest) = text.split_once(words).unwrap_or_else(|| panic!("{name} does not say {words:?}"));
    rest.split('`').nth(1).unwrap().replace("\\|", "|")
}

fn rules_for_backups() -> String {
    page("guide/backup.md").lines().find(|line| line.starts_with("~* ")).unwrap().to_owned()
}

/// The rules for an Annulus that a move fills.
fn rules_for_target(is_ring: bool) -> String {
    let of_ring = if is_ring { rules(MOVES, "In a ring it also needs") } else { String::new() };
    format!("{} {of_ring}", rules(MOVES, "The command's user there needs"))
}

/// Creates a user with exactly these rules, and returns the URL that logs in as that user.
fn user(server: &Server, name: &str, rules: &str) -> String {
    // Each call has its own password, so a node that accepts it has the new rules too.
    let password = fastrand::u64(..).to_string();
    run_on(server, &format!("ACL SETUSER {name} reset on >{password} {rules}"));
    for address in server.addresses() {
        wait_until("the node knows the user", || {
            Client::connect(*address).call(&["AUTH", name, &password]) == Reply::ok()
        });
    }
    // The last node of a mirror is a follower.
    format!("redis://{name}:{password}@{}", server.addresses().last().unwrap())
}

fn command(line: &str) -> Command {
    println!("annulus {line}");
    annulus_command(&format!("{line} --timeout 60"))
}

#[track_caller]
fn says(line: &str, code: i32, words: &str) -> String {
    assert_says(&command(line).output().unwrap(), code, words)
}

/// Follows a filled source with users that have these rules; returns what `--finish` has said.
#[track_caller]
fn import(it: &Move, of_source: &str, of_target: &str, code: i32) -> String {
    let source = user(&it.source, "source", of_source);
    let line = format!("import --follow {source} --target {}", user(&it.target, "importer", of_target));
    let _following = Move::until_in_step(&mut command(&line));
    run_on(&it.source, "MULTI; SET late 1 EX 9000; LPUSH l1 x; EXEC; SELECT 3; INCR other");
    says(&format!("{line} --finish"), code, "")
}

fn filled(target: Server) -> Move {
    let it = Move::new(Reference::Valkey9, target);
    it.fill();
    it
}

fn moves_there_and_back(target: Server, is_ring: bool) {
    let it = filled(target);
    run_on(&it.source, "ACL SETUSER app on >secret ~app:* +get");
    let of_source = rules(MOVES, "Its user needs");
    let said = import(&it, &of_source, &rules_for_target(is_ring), 0);
    assert!(
        !said.contains(COMPARED) && said.contains("users are not carried over") && said.contains("NOPERM"),
        "{said}"
    );

    let of_verify = rules(MOVES, "Its users need");
    let verify = || {
        let [a, b] = [&it.source, &it.target].map(|server| user(server, "verifier", &of_verify));
        says(&format!("verify {a} {b}"), 0, "no difference");
    };
    verify();

    run_on(&it.source, "FLUSHALL; FUNCTION FLUSH");
    let destination = user(&it.source, "exporter", &rules(MOVES, "The destination's user needs"));
    export(&it.target, &destination);
    verify();
}

fn export(source: &Server, destination: &str) {
    let source = user(source, "exporter", &rules_for_backups());
    let mut following =
        Move::until_in_step(&mut command(&format!("export --follow {destination} --target {source}")));
    kill(following.0.id(), Signal::INT);
    assert_eq!(following.0.wait().unwrap().code(), Some(0));
}

#[test]
fn the_documented_users_move_keys_to_a_node_and_back() {
    if Need::Valkey.is_met() {
        moves_there_and_back(Server::annulus(), false);
    }
}

#[test]
fn the_documented_users_move_keys_to_a_mirror_and_back() {
    if Need::Valkey.is_met() {
        moves_there_and_back(Server::mirror(), false);
    }
}

#[test]
#[ignore = "slow"] // The test of a mirror is quicker.
fn the_documented_users_move_keys_to_a_ring_and_back() {
    if Need::Valkey.is_met() {
        moves_there_and_back(Server::cluster(), true);
        let said =
            import(&filled(Server::cluster()), &rules(MOVES, "Its user needs"), &rules_for_target(false), 1);
        assert!(said.contains("needs +cluster") && !said.contains("restart"), "{said}");
    }
}

#[test]
fn the_documented_users_export_to_a_mirror() {
    let (source, destination) = (Server::annulus(), Server::mirror());
    run_on(&source, "SET text 1 EX 9000; RPUSH list a b; SELECT 3; SET other 1");
    export(&source, &user(&destination, "exporter", &rules_for_target(false)));
    assert_eq!(call(&mut destination.client(), "LLEN list"), Reply::Integer(2));
}

#[test]
fn a_refused_count_is_named_and_the_documented_users_compare_all_keys_and_carry_users() {
    if !Need::Valkey.is_met() {
        return;
    }
    let of_source = rules(MOVES, "Its user needs");
    let of_target = rules_for_target(false) + " -capture";
    let said = import(&filled(Server::annulus()), &of_source, &of_target, 1);
    assert!(said.contains("not allowed to run CAPTURE") && !said.contains("restart"), "{said}");

    let it = filled(Server::annulus());
    run_on(&it.source, "ACL SETUSER app on >secret ~app:* +get");
    let to_compare = rules(MOVES, "The users of both servers then need");
    let of_source = format!("{of_source} {to_compare} {}", rules(MOVES, "If the source's user has"));
    let said = import(&it, &of_source, &format!("{of_target} {}", rules(MOVES, "and that of the target")), 0);
    assert!(said.contains(COMPARED) && said.contains("\"app\" was created"), "{said}");
}

fn backs_up_and_restores(server: &Server) {
    let client = &mut server.client();
    run(client, "SET text 1 EX 9000; RPUSH list a b; SCRIPT LOAD return(1); SELECT 3; SET other 1; SELECT 0");
    run(client, "ACL SETUSER app on >secret ~app:* +get");
    let library = "#!lua name=lib\nredis.register_function('f', function() return 1 end)";
    assert_eq!(client.call(&["FUNCTION", "LOAD", library]), Reply::bulk("lib"));
    let scratch = Scratch::new();
    let file = scratch.path("backup");
    let said =
        says(&format!("backup {file} --target {}", user(server, "saver", &rules_for_backups())), 0, "3 keys");
    assert!(!said.contains('+'), "no right is missed: {said}");
    if server.addresses().len() > 1 {
        let of_rescue = format!("{} {}", rules_for_backups(), rules(BACKUPS, "`--accept-loss` also needs"));
        let target = user(server, "rescuer", &of_rescue);
        says(&format!("backup {} --accept-loss --target {target}", scratch.path("rescued")), 0, "3 keys");
    }

    run(client, "FLUSHALL; FUNCTION FLUSH; SCRIPT FLUSH; ACL DELUSER app");
    let target = user(server, "restorer", &rules(BACKUPS, "The user of a restore needs"));
    says(&format!("restore {file} --target {target}"), 0, "");
    assert_eq!(call(client, "LLEN list"), Reply::Integer(2));
    assert_eq!(call(client, "FCALL f 0"), Reply::Integer(1));
    let of_users = format!(
        "{} {}",
        rules(BACKUPS, "The user of a restore needs"),
        rules(BACKUPS, "With `--users` it also needs")
    );
    says(
        &format!("restore {file} --users --replace --target {}", user(server, "restorer", &of_users)),
        0,
        "",
    );
    run(client, "SELECT 3");
    assert_eq!(call(client, "GET other"), Reply::bulk("1"));
    wait_until("the user is back", || server.client().call(&["AUTH", "app", "secret"]) == Reply::ok());
}

#[test]
fn the_documented_users_back_up_and_restore_a_node() {
    backs_up_and_restores(&Server::annulus());
}

#[test]
fn the_documented_users_back_up_and_restore_a_mirror() {
    backs_up_and_restores(&Server::mirror());
}

#[test]
fn the_users_of_the_guide_may_do_what_it_says() {
    let server = Server::annulus();
    let guide = page("guide/configure.md");
    let mut admin = server.client();
    for line in guide.lines().filter_map(|line| line.strip_prefix("redis-cli -p 7400 ACL SETUSER ")) {
        let line = line.split(" #").next().unwrap();
        // Every second part is quoted.
        let words = line.split('\'').enumerate().flat_map(|(place, part)| {
            if place % 2 == 1 { vec![part] } else { part.split_whitespace().collect() }
        });
        assert_eq!(admin.call(&["ACL", "SETUSER"].into_iter().chain(words).collect::<Vec<_>>()), Reply::ok());
    }
    assert!(call(&mut server.client(), "GET app:greeting").error().starts_with("NOAUTH"));
    let [mut app, mut admin] =
        [["app", "a long secret"], ["admin", "another long secret"]].map(|[name, password]| {
            let mut client = server.client();
            assert_eq!(client.call(&["AUTH", name, password]), Reply::ok());
            client
        });
    run(&mut app, "SET app:greeting hello; GET app:greeting; SCAN 0");
    run(&mut admin, &format!("ACL SETUSER app {}", rules("guide/configure.md", "from `SCAN`. Add")));
    for line in ["GET other", "FLUSHALL", "SCAN 0", "KEYS *", "RANDOMKEY", "CAPTURE BEGIN"] {
        assert!(call(&mut app, line).error().starts_with("NOPERM"), "{line}");
    }
}
