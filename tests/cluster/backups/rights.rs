//! What a user gets through CAPTURE and the other ways to copy all keys.

use support::harness::{Client, Process, Reply, wait_until};

use crate::cli::targets::{Scratch, assert_says, at};
use crate::cluster::mirror_operations::mirror;
use crate::cluster::nodes::Cluster;
use crate::node::programs::converse;

/// The user for backups, as the guide of release 0.6.4 has it.
const SAVER: &str = "~* +@read +cluster -@admin +acl|list +select +function|dump";

/// Gives the user `u` these rules, and returns a connection of it.
fn user(node: &Process, rules: &str) -> Client {
    let (mut client, line) =
        (Client::connect(node.address), format!("ACL SETUSER u reset on nopass {rules}"));
    assert_eq!(client.call(&line.split(' ').collect::<Vec<_>>()), Reply::ok());
    converse(&mut client, &[("AUTH u any", "+OK")]);
    client
}

fn as_user(node: &Process, arguments: &[&str]) -> std::process::Output {
    let scratch = Scratch::new();
    at(node, &[arguments, &["--user", "u", "--password-file", &scratch.file("password", "any")]].concat())
}

#[test]
fn each_subcommand_of_capture_needs_the_rights_to_what_it_gives() {
    let cluster = Cluster::start(3);
    let lines = [
        ("keys", &["CAPTURE BEGIN", "CAPTURE FOLLOW", "CAPTURE NEXT", "CAPTURE LOCAL 0"][..]),
        ("hold", &["CAPTURE hold"]),
        ("scripts", &["CAPTURE scripts"]),
        ("cells", &["CLUSTER CELLS 0"]),
    ];
    for (rules, allowed) in [
        ("~* +@all", "keys hold scripts cells"),
        ("~* +@all -@admin", "keys scripts"),
        ("~* +@all -client|pause -script|show", "keys cells"),
        ("%R~* +@read", "keys"),
        ("%R~* +@read -dump +capture|hold", "keys hold"),
        (SAVER, "keys hold"),
        (&format!("{SAVER} -client|pause"), "keys"),
        ("~* +get +cluster (~own:* +@read)", ""),
        ("~* +@all -@hash -dump", ""),
        ("~* +@all -scan -keys", ""),
        ("%W~* +@all", ""),
        ("~* +@all db=0", ""),
    ] {
        let mut client = user(&cluster.nodes[0], rules);
        for (right, line) in lines.iter().flat_map(|(right, all)| all.iter().map(move |it| (right, it))) {
            let reply = format!("{:?}", client.call(&line.split(' ').collect::<Vec<_>>()));
            assert_eq!(!reply.starts_with("-NOPERM"), allowed.contains(right), "{rules}: {line}: {reply}");
        }
    }
    assert!(format!("{:?}", cluster.resp(0).call(&["ACL", "LOG", "100"])).contains("capture|hold"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_user_of_the_guide_gets_one_moment_in_every_layout_and_hears_what_it_lacks() {
    let check = |nodes: &[Process]| {
        let scratch = Scratch::new();
        let operator = &mut Client::connect(nodes[0].address);
        converse(operator, &[("SELECT 1", "+OK"), ("HSET h f v", ""), ("SCRIPT|LOAD|return 1", "")]);
        for (more, code, remark) in
            [("", 5, "scripts were not saved"), (" +script|show", 0, "1 loaded scripts")]
        {
            user(&nodes[0], &format!("{SAVER}{more}"));
            let users = |node: &Process| Client::connect(node.address).call(&["ACL", "LIST"]);
            wait_until("all know the user", || nodes.iter().all(|node| users(node) == users(&nodes[0])));
            let made = as_user(&nodes[nodes.len() - 1], &["backup", &scratch.path(&more.len().to_string())]);
            ["1 keys", "it has the state of", remark].iter().for_each(|it| _ = assert_says(&made, code, it));
        }
    };
    check(&[Process::start(&[])]);
    check(&Cluster::start(3).nodes);
    check(&mirror(3, &[]).nodes);
}

#[test]
fn nothing_is_torn_unless_that_is_allowed() {
    let check = |node: &Process| {
        let scratch = Scratch::new();
        converse(&mut user(node, "~* +@all -capture"), &[("SET k v", "+OK")]);
        let file = scratch.path("file");
        let directory = scratch.path("");
        let lines: [&[&str]; 4] = [
            &["backup", &file],
            &["backup", "-"],
            &["backup", &directory, "--incremental"],
            &["export", &file, "--for", "valkey9"],
        ];
        for line in lines {
            let refused = as_user(node, line);
            assert!(assert_says(&refused, 1, "needs +capture").contains("--allow-torn"));
            assert!(refused.stdout.is_empty() && scratch.0.read_dir().unwrap().next().is_none(), "{line:?}");
        }
        assert_says(&as_user(node, &["backup", &file, "--allow-incomplete"]), 1, "--allow-torn");
        assert_says(&as_user(node, &["backup", &file, "--allow-torn"]), 0, "not the state of one moment");
    };
    check(&Process::start(&[]));
    check(&Cluster::start(1).nodes[0]);
}

#[test]
fn a_backup_that_lacks_users_libraries_or_scripts_says_so_by_its_code_and_displaces_no_other() {
    let node = Process::start(&[]);
    for right in ["acl|list", "function|dump", "script|show"] {
        let scratch = Scratch::new();
        let directory = scratch.path("");
        let count = || scratch.0.read_dir().unwrap().count();
        assert_says(&at(&node, &["backup", &directory]), 0, "");
        user(&node, &format!("~* +@all -{right}"));
        assert_says(&as_user(&node, &["backup", &directory, "--keep", "1"]), 5, &format!("needs +{right}"));
        assert_eq!(count(), 2);
        let allowed = as_user(&node, &["backup", &directory, "--keep", "1", "--allow-incomplete"]);
        assert_says(&allowed, 0, "it has the state of");
        assert_eq!(count(), 1);
    }
}

#[test]
fn a_restore_that_cannot_load_the_scripts_is_done_in_part() {
    let (node, scratch) = (Process::start(&[]), Scratch::new());
    let file = scratch.path("file");
    converse(&mut Client::connect(node.address), &[("SCRIPT|LOAD|return 1", "")]);
    assert_says(&at(&node, &["backup", &file]), 0, "1 loaded scripts");
    user(&node, "~* +@all -script|load");
    assert_says(&as_user(&node, &["restore", &file]), 5, "the scripts were not loaded");
    assert_says(&as_user(&node, &["restore", &file, "--skip-other"]), 0, "the scripts were not loaded");
}

#[test]
fn a_capture_has_no_key_of_a_database_that_its_user_cannot_select() {
    let (node, scratch) = (Process::start(&[]), Scratch::new());
    let client = &mut user(&node, "~* +@all -select +select|1");
    converse(client, &[("SET a v", "+OK"), ("SELECT 1", "+OK"), ("SET b v", "+OK")]);
    assert_says(&as_user(&node, &["backup", &scratch.path("two")]), 0, "it has the state of");
    converse(&mut Client::connect(node.address), &[("SELECT 2", "+OK"), ("SET c v", "+OK")]);
    assert_says(&as_user(&node, &["backup", &scratch.path("three")]), 1, "'select'");
}

#[test]
fn a_native_request_uses_no_key_of_a_database_that_its_user_cannot_select() {
    let (node, scratch) = (Process::start(&[]), Scratch::new());
    converse(&mut Client::connect(node.address), &[("SELECT 2", "+OK"), ("SET c hidden", "+OK")]);
    for rules in ["+select", "+select|2", "db=2"] {
        user(&node, &format!("~* +@all -select {rules}"));
        assert_says(&as_user(&node, &["get", "c", "-n", "2"]), 0, "hidden");
    }
    user(&node, "~* +@all -@connection");
    assert_says(&as_user(&node, &["get", "c", "-n", "2"]), 0, "hidden");
    user(&node, "~* +@all -select +select|1");
    assert_says(&as_user(&node, &["get", "c", "-n", "2"]), 1, "'select'");
    assert_says(&as_user(&node, &["backup", &scratch.path("torn"), "--allow-torn"]), 1, "'select'");
}
