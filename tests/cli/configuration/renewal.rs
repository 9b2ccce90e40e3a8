//! Renewed secrets and certificates are used without a signal.

use support::harness::{Reply, wait_until};

use super::bench::{Bench, OF_NODE, certified, http};

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_password_and_a_token_follow_their_file_unless_it_is_unusable() {
    let bench = Bench::new();
    bench.write("secret", "former");
    let node = bench.start("--password-file secret --http-listen 127.0.0.1:0 --http-token-file secret");
    let takes = |token: &str| http(node.http_address(), "/metrics", token).status == 200;
    bench.write("secret", "latter");
    node.until("AUTH latter", &Reply::ok());
    wait_until("it takes the token", || takes("latter"));
    assert!(node.call("AUTH former") != Reply::ok() && !takes("former"));
    bench.write("secret", "");
    node.logs("the password stays as it was");
    node.logs("the HTTP token stays as it was");
    assert!(node.call("AUTH latter") == Reply::ok() && takes("latter") && !takes(""));
}

#[test]
fn certificates_are_renewed_as_kubernetes_does_it() {
    let bench = Bench::new();
    let mount = |version: &str| {
        bench.authority("ca");
        bench.issue("n1", "ca", OF_NODE);
        let line = format!(
            "mkdir {version} && cp -p n1.* ca.pem {version} && ln -s {version} next && mv -T next data"
        );
        assert_eq!(bench.run(&line).0, 0);
    };
    mount("first");
    let files = certified("data/n1").replace("ca.pem", "data/ca.pem");
    let node = bench.start(&format!("--tls-listen 127.0.0.1:0 {files}"));
    let is_trusted = || bench.over_tls(node.tls_address(), None, "PING").is_ok();
    assert!(is_trusted());
    mount("second");
    wait_until("it shows the certificate of the new authority", is_trusted);
}

#[test]
fn a_node_that_waits_to_join_takes_a_corrected_secret() {
    let bench = Bench::new();
    bench.write("right", "r".repeat(32));
    bench.write("own", "w".repeat(32));
    let first = bench.start("--id n1 --data-dir n1 --bootstrap-expect 2 --cluster-secret-file right");
    let second = bench
        .begin(&format!("--id n2 --data-dir n2 --join {} --cluster-secret-file own", first.peer_address()));
    second.logs("compare the secrets");
    bench.write("own", bench.read("right"));
    second.until("SET k v", &Reply::ok());
}
