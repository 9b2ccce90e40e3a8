//! A directory keeps its users when `--id` is added or left out.

use support::harness::{Client, Reply, wait_until};

use super::bench::{Bench, Node, free_address};

const STANDALONE: &str = "--data-dir data --durability always";
const MEMBER: &str = "--data-dir data --durability always --id n1 --bootstrap-expect 1";

/// Starts a node, writes a key, and lets only `admin` in.
fn locked(bench: &Bench, options: &str) -> Node {
    let node = bench.start(options);
    for line in ["SET k private", "ACL SETUSER admin on >first ~* +@all", "ACL SETUSER default off"] {
        node.until(line, &Reply::ok());
    }
    node
}

/// Asserts that the key needs a login; returns a connection of `admin`.
#[track_caller]
fn admin(node: &Node, password: &str) -> Client {
    let mut client = Client::connect(node.address());
    assert!(client.call(&["GET", "k"]).error().starts_with("NOAUTH"));
    wait_until("it takes the password", || client.call(&["AUTH", "admin", password]) == Reply::ok());
    wait_until("it serves the key", || client.call(&["GET", "k"]) == Reply::bulk("private"));
    client
}

#[test]
fn users_pass_into_a_cluster_and_out_of_it_with_their_changes() {
    let bench = Bench::new();
    locked(&bench, STANDALONE).stop();
    let member = bench.start(MEMBER);
    assert_eq!(admin(&member, "first").call(&["ACL", "SETUSER", "admin", "<first", ">second"]), Reply::ok());
    member.stop();
    let standalone = bench.start(STANDALONE);
    admin(&standalone, "second");
    assert_ne!(standalone.call("AUTH admin first"), Reply::ok());
    standalone.stop();
    // Its old cluster would give up all keys.
    bench.assert_refused(MEMBER, "remove the files metadata and metadata.copy");
    assert_eq!(bench.run("rm data/metadata data/metadata.copy").0, 0);
    admin(&bench.start(MEMBER), "second");
}

#[test]
fn a_start_that_would_drop_users_is_refused() {
    let bench = Bench::new();
    locked(&bench, MEMBER).stop();
    let node = bench.start(STANDALONE);
    assert_eq!(admin(&node, "first").call(&["ACL", "SETUSER", "admin", "<first", ">second"]), Reply::ok());
    node.stop();
    admin(&bench.start(STANDALONE), "second");
    assert_eq!(bench.run("rm -r data/values").0, 0);
    bench.assert_refused(MEMBER, "was used without --id");

    locked(&bench, "--data-dir other").stop();
    bench.assert_refused(&format!("--data-dir other --id n2 --join {}", free_address()), "without --join");
}

#[test]
fn the_file_of_users_opens_without_a_version_and_not_with_a_newer_one() {
    let bench = Bench::new();
    locked(&bench, STANDALONE).stop();
    let text = String::from_utf8(bench.read("data/users")).unwrap();
    bench.write("data/users", text.strip_prefix("# format=1\n").expect("it has a version"));
    admin(&bench.start(STANDALONE), "first");
    let newer = text.replace("format=1", "format=2");
    bench.write("data/users", &newer);
    let (code, told) = bench.check(STANDALONE);
    assert!(code == 2 && told.contains("has the format 2"), "{told}");
    assert_ne!(bench.begin(STANDALONE).ends(), 0);
    assert_eq!(bench.read("data/users"), newer.as_bytes());
}

#[test]
fn no_form_of_the_file_of_users_opens_the_node() {
    let bench = Bench::new();
    locked(&bench, STANDALONE).stop();
    let text = String::from_utf8(bench.read("data/users")).unwrap();
    let readable =
        [text.replace('\n', "\r"), text.replace('\n', "\r\n"), format!("\u{feff}{text}"), text.trim().into()];
    for form in readable {
        bench.write("data/users", form);
        admin(&bench.start(STANDALONE), "first");
    }
    let without_last_line = &text[..=text.trim().rfind('\n').unwrap()];
    bench.write("data/users", without_last_line);
    assert!(bench.start(STANDALONE).call("GET k").error().starts_with("NOAUTH"));

    let utf16: Vec<u8> = text.replace('\n', "\r").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let damaged: [(Vec<u8>, &str); 11] = [
        (Vec::new(), "it has no users"),
        (" \n\n".into(), "it has no users"),
        ("# the users\n".into(), "it has no users"),
        ("# format=1".into(), "may be cut off"),
        ("# format=1\nuser default on".into(), "may be cut off"),
        ("# format=1\nuser admin on".into(), "may be cut off"),
        (text.replacen('\n', "\r", 1).into(), "runs into the next one"),
        (text.replace('\n', " ").into(), "runs into the next one"),
        (text.replace('\n', "\u{2028}").into(), "runs into the next one"),
        ([b"#".to_vec(), vec![0; 200]].concat(), "UTF-8"),
        (utf16, "UTF-8"),
    ];
    for (form, why) in damaged {
        bench.write("data/users", form);
        bench.assert_refused(STANDALONE, why);
    }
    for (command, why) in [
        ("ln -s missing", "a missing file"),
        ("ln -s /dev/null", "regular"),
        ("mkfifo", "regular"),
        ("mkdir", "regular"),
    ] {
        assert_eq!(bench.run(&format!("rm data/users && {command} data/users")).0, 0);
        bench.assert_refused(STANDALONE, why);
        bench.assert_refused(MEMBER, why);
    }
}

#[test]
fn a_node_whose_last_user_was_deleted_starts_again() {
    let bench = Bench::new();
    let node = bench.start(STANDALONE);
    node.until("ACL SETUSER a", &Reply::ok());
    assert_eq!(node.call("ACL DELUSER a"), Reply::Integer(1));
    node.stop();
    bench.start(STANDALONE).until("SET k v", &Reply::ok());
}
