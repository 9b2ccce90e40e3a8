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
