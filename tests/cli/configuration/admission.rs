//! A cluster with a password or users admits only nodes that prove a secret, and one without a secret can get one.

use support::harness::{Client, Reply, call, wait_until};

use super::bench::{Bench, Node, free_address};
use crate::cli::free_port;

const SECRET: &str = "--cluster-secret-file secret";

fn with_secrets() -> Bench {
    let bench = Bench::new();
    bench.write("password", "hush");
    bench.write("secret", "s".repeat(32));
    bench
}

/// Waits until a client with the password gets this reply.
fn until_logged_in(node: &Node, line: &str, reply: &Reply) {
    wait_until(line, || {
        let client = &mut Client::connect(node.address());
        call(client, "AUTH hush") == Reply::ok() && call(client, line) == *reply
    });
}

/// Asserts that a node with an empty directory and these options exits with these words.
#[track_caller]
fn assert_rejected(bench: &Bench, seed: &Node, options: &str, words: &str) {
    let mut node = bench.begin(&format!("--data-dir stranger --join {} {options}", seed.peer_address()));
    assert!(node.ends() == 2 && node.log().contains(words), "{}", node.log());
}

#[test]
fn a_new_node_with_a_password_needs_a_secret() {
    let bench = with_secrets();
    for role in ["--bootstrap-expect 1".to_owned(), format!("--join {}", free_address())] {
        bench.assert_refused(
            &format!("--id n1 --data-dir n1 --password-file password {role}"),
            "needs a secret",
        );
    }
}

#[test]
fn a_password_or_a_user_of_any_origin_keeps_nodes_out() {
    for change in ["CONFIG SET requirepass hush", "ACL SETUSER app on >hush", "ACL SETUSER default -get"] {
        let bench = with_secrets();
        let first = bench.start("--id n1 --data-dir n1 --bootstrap-expect 1");
        first.until(change, &Reply::ok());
        assert_rejected(&bench, &first, "--id n2", "prove a secret");
    }
}

#[test]
fn a_stored_cluster_without_a_secret_opens_and_grows_once_it_has_one() {
    for layout in ["ring", "mirror"] {
        let bench = with_secrets();
        let peers = [free_address(), free_address()];
        let start = |node: usize, more: &str| {
            let place = format!("--id n{node} --data-dir n{node} --peer-listen {}", peers[node]);
            bench.start(&format!("{place} --layout {layout} --durability always {more}"))
        };
        let nodes = [start(0, "--bootstrap-expect 2"), start(1, &format!("--join {}", peers[0]))];
        nodes[0].until("AT ALL SET k private", &Reply::ok());
        nodes.into_iter().for_each(Node::stop);

        let [first, second] = [0, 1].map(|node| start(node, "--password-file password"));
        until_logged_in(&second, "GET k", &Reply::bulk("private"));
        first.logs("and no secret");
        for seed in [&first, &second] {
            assert_rejected(&bench, seed, "--id n2", "prove a secret");
        }
        second.stop();
        assert_rejected(&bench, &first, "--id n1 --replace --confirm-stopped n1", "prove a secret");
        first.stop();

        let guarded = format!("--password-file password {SECRET}");
        let [first, _second] = [0, 1].map(|node| start(node, &guarded));
        assert_rejected(&bench, &first, "--id n2", "neither --cluster-secret-file nor --tls-cert");
        let third = bench.start(&format!("--id n2 --data-dir n2 --join {} {guarded}", peers[0]));
        until_logged_in(&third, "GET k", &Reply::bulk("private"));
    }
}

#[test]
fn a_local_cluster_with_a_password_makes_its_own_secret() {
    let bench = with_secrets();
    let port = free_port();
    let ports = format!("--port {port} --peer-port {}", port + 8);
    let local =
        bench.spawn(&format!("ANNULUS_PASSWORD_FILE=password annulus local --directory local {ports}"));
    local.logs("Ctrl-C");
    let (code, told) =
        bench.run(&format!("annulus put k v --password-file password --target 127.0.0.1:{port}"));
    assert_eq!(code, 0, "{told}");
    let mut stranger = bench.begin(&format!("--id n4 --data-dir n4 --join 127.0.0.1:{}", port + 8));
    assert!(stranger.ends() == 2 && stranger.log().contains("uses TLS"), "{}", stranger.log());
    local.stop();
}
