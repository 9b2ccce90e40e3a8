//! Certificates as other tools make them: which ones make a node, and why others cannot be used.

use support::harness::Reply;

use super::bench::{Bench, Node, OF_ANYONE, OF_AUTHORITY, OF_NODE, P256, certified};

const P521: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes -subj /CN=app";

fn with_authority() -> Bench {
    let bench = Bench::new();
    bench.authority("ca");
    bench
}

/// The first node of a cluster, which has the key `k`.
fn founder(bench: &Bench, options: &str) -> Node {
    let node =
        bench.start(&format!("--id n1 --data-dir n1 --bootstrap-expect 1 {} {options}", certified("n1")));
    node.until("SET k private", &Reply::ok());
    node
}

fn joining(bench: &Bench, name: &str, seed: &Node) -> Node {
    bench.begin(&format!("--id {name} --data-dir {name} --join {} {}", seed.peer_address(), certified(name)))
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_certificate_without_a_purpose_makes_no_new_node_but_a_member_keeps_its_place() {
    let bench = with_authority();
    for name in ["n1", "n2", "app"] {
        bench.issue(name, "ca", OF_ANYONE);
    }
    let first = founder(&bench, "");
    let second = joining(&bench, "n2", &first);
    second.until("AT ALL GET k", &Reply::bulk("private"));
    bench.issue("n1", "ca", OF_NODE);
    first.logs("renewed this node's identity");
    let client = joining(&bench, "app", &first);
    client.logs("needs the extendedKeyUsage serverAuth");
    first.logs("needs the extendedKeyUsage serverAuth");
    assert!(!client.log().contains("joined the cluster"), "{}", client.log());
    second.stop();
    joining(&bench, "n2", &first).until("AT ALL GET k", &Reply::bulk("private"));
}

#[test]
fn an_authority_for_clients_makes_users_and_no_nodes() {
    let bench = with_authority();
    bench.issue("n1", "ca", OF_NODE);
    bench.issue("default", "ca", OF_NODE);
    // The hardest case: it is below the authority of the nodes, and its certificates are for servers too.
    bench.issue("clients", "ca", OF_AUTHORITY);
    bench.issue("app", "clients", OF_NODE);
    bench.write("app.pem", [bench.read("app.pem"), bench.read("clients.pem")].concat());
    let node =
        founder(&bench, "--tls-listen 127.0.0.1:0 --tls-auth-clients user --tls-client-ca clients.pem");
    node.until("ACL SETUSER app on +ping", &Reply::ok());
    assert_eq!(bench.over_tls(node.tls_address(), Some("app"), "PING").unwrap(), "+PONG");
    bench.over_tls(node.tls_address(), Some("default"), "PING").unwrap_err();
    node.logs("TLS failed with a client: no trusted authority has signed");
    joining(&bench, "app", &node).logs("must not be from the authority for clients");
    bench.assert_refused("--tls-client-ca clients.pem", "--tls-client-ca needs a certificate");
}

#[test]
fn a_certificate_replaces_no_password_by_default() {
    let bench = with_authority();
    bench.issue("n1", "ca", OF_NODE);
    let node = bench.start(&format!("--tls-listen 127.0.0.1:0 {}", certified("n1")));
    node.until("ACL SETUSER app on >secret +@all", &Reply::ok());
    node.until("CONFIG SET requirepass secret", &Reply::ok());
    for user in ["default", "app"] {
        bench.issue(user, "ca", OF_ANYONE);
        let reply = bench.over_tls(node.tls_address(), Some(user), "PING").unwrap();
        assert!(reply.starts_with("-NOAUTH"), "{user}: {reply}");
        for certificate in [Some(user), None] {
            let login = format!("AUTH {user} secret");
            assert_eq!(bench.over_tls(node.tls_address(), certificate, &login).unwrap(), "+OK");
        }
    }
    node.logs("--tls-auth-clients user");
}

#[test]
fn chains_in_any_order_and_several_common_names_work() {
    let bench = with_authority();
    bench.issue("middle", "ca", OF_AUTHORITY);
    bench.issue("n1", "middle", OF_NODE);
    bench.assert_refused(&format!("--id n1 --data-dir n1 {}", certified("n1")), "intermediate ones");
    let chain = ["ca.pem", "middle.pem", "n1.pem"].map(|name| bench.read(name)).concat();
    bench.write("n1.pem", ["\u{feff}".as_bytes(), &chain].concat());
    let long = "o".repeat(60);
    let subject = format!("{P256} -multivalue-rdn -subj /O={long}+OU={long}/CN=Users/CN=app");
    bench.issue_with("app", "ca", &subject, OF_ANYONE);
    let node = founder(&bench, "--tls-listen 127.0.0.1:0 --tls-auth-clients user");
    node.until("ACL SETUSER app on +ping", &Reply::ok());
    assert_eq!(bench.over_tls(node.tls_address(), Some("app"), "PING").unwrap(), "+PONG");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_error_says_why_a_certificate_of_a_node_cannot_be_used() {
    let bench = with_authority();
    bench.issue("n1", "ca", OF_NODE);
    bench.issue("client", "ca", "extendedKeyUsage=clientAuth");
    bench.issue_with("v1", "ca", &format!("{P256} -subj /CN=n1"), "");
    bench.issue_with("unnamed", "ca", &format!("{P256} -subj /CN=n1"), OF_NODE);
    bench.issue_with("p521", "ca", P521, OF_AUTHORITY);
    bench.issue("below", "p521", OF_NODE);
    bench.openssl("pkey -in n1.key -aes128 -passout pass:secret -out locked.key");
    bench.openssl("x509 -in n1.pem -outform der -out n1.der");
    for (options, words) in [
        (certified("v1"), "X.509 v1"),
        (certified("p521"), "p521.key: the key is damaged or of an unsupported kind, such as P-521"),
        (certified("below").replace("ca.pem", "p521.pem"), "unsupported algorithm, such as P-521"),
        (certified("ca"), "CA:TRUE"),
        (certified("client"), "needs the extendedKeyUsage serverAuth"),
        (certified("unnamed"), "a common name does not count"),
        (certified("n1").replace("n1.key", "locked.key"), "encrypted with a passphrase"),
        (certified("n1").replace("n1.pem", "n1.der"), "looks like DER"),
    ] {
        bench.assert_refused(&format!("--id n1 --data-dir n1 {options}"), words);
    }
}

#[test]
fn the_log_says_why_a_client_is_refused() {
    let bench = with_authority();
    bench.issue("n1", "ca", OF_NODE);
    bench.issue("stranger", "ca", OF_ANYONE);
    bench.issue_with("v1", "ca", &format!("{P256} -subj /CN=default"), "");
    bench.issue_with("p521", "ca", P521, OF_ANYONE);
    let node = bench.start(&format!("--tls-listen 127.0.0.1:0 --tls-auth-clients user {}", certified("n1")));
    for (options, words) in [
        ("-cert v1.pem -key v1.key", "X.509 v1"),
        ("-cert p521.pem -key p521.key", "P-521"),
        ("-cert stranger.pem -key stranger.key", "names no enabled user"),
        ("-tls1_2", "does not speak TLS 1.3"),
    ] {
        let address = node.tls_address();
        let (_, told) = bench
            .run(&format!("printf 'GET k\\nQUIT\\n' | openssl s_client -quiet -connect {address} {options}"));
        assert!(!told.contains("$-1"), "{told}");
        node.logs(words);
    }
}
