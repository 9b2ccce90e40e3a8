//! `config check` agrees with the start, and a node that cannot serve yet says why on all its ports.

use support::harness::{Reply, wait_until};

use super::bench::{Bench, OF_NODE, certified, free_address, http};

#[test]
fn a_wrong_configuration_exits_with_2_in_the_check_and_at_the_start() {
    let bench = Bench::new();
    let member = bench.start("--id n1 --data-dir member --bootstrap-expect 1");
    let (code, told) = bench.check("--id n1 --data-dir member");
    assert!(code == 2 && told.contains("in use by another process"), "{told}");
    assert_eq!(bench.check("--id n1 --data-dir member --running").0, 0);
    member.stop();
    bench.write("file", "");
    assert_eq!(bench.run("mkdir edited && echo nonsense > edited/users").0, 0);
    let port = free_address();
    for (options, words) in [
        ("--id n2 --data-dir member", "are of the node n1"),
        ("--data-dir edited", "line 1"),
        ("--data-dir file/below", "directory"),
        ("--id n1 --data-dir file", "--data-dir file"),
        ("--id n1 --data-dir new --advertise 127.0.0.1:0", "no program can connect"),
        (&format!("--listen {port} --http-listen {port}"), "--listen has the same port"),
    ] {
        bench.assert_refused(options, words);
    }
}

#[test]
fn the_check_accepts_what_starts_and_changes_nothing() {
    let bench = Bench::new();
    bench.authority("ca");
    bench.authority("other");
    bench.issue("server", "other", OF_NODE);
    let first = bench.start("--id n1 --data-dir first --bootstrap-expect 1");
    for options in [
        format!("--tls-listen 127.0.0.1:0 {}", certified("server")),
        "--id n1 --data-dir new --bootstrap-expect 1 --advertise nowhere.invalid:7400".to_owned(),
        format!("--id n2 --data-dir new --join 'nowhere.invalid:7500, {},'", first.peer_address()),
    ] {
        let (code, told) = bench.check(&options);
        assert!(code == 0 && told.contains("warning: "), "{options}: {told}");
        assert!(!bench.0.join("new").exists());
        bench.start(&options).until("SET k v", &Reply::ok());
        assert_eq!(bench.run("rm -rf new").0, 0);
    }
}

#[test]
fn the_check_reads_saved_values_as_the_start_does() {
    let bench = Bench::new();
    let durable = "--data-dir data --durability always";
    let node = bench.start(durable);
    for key in ["first", "second", "third"] {
        assert_eq!(node.call(&format!("SET {key} v")), Reply::ok());
    }
    node.stop();
    assert_eq!(bench.check(durable).0, 0);
    assert_eq!(bench.check("--data-dir data").0, 0);
    assert_eq!(bench.run("LC_ALL=C sed -i s/first/worst/ $(grep -rl first data/values)").0, 0);
    let (code, told) = bench.check(durable);
    assert!(code == 2 && told.contains("damaged"), "{told}");
    assert_eq!(bench.begin(durable).ends(), 2);
    let (code, told) = bench.check(&format!("{durable} --accept-loss"));
    assert!(code == 0 && told.contains("damaged"), "{told}");
    bench.start(&format!("{durable} --accept-loss")).stop();
}

#[test]
fn a_node_that_waits_to_join_says_so_on_every_port() {
    let bench = Bench::new();
    bench.authority("ca");
    bench.issue("n1", "ca", OF_NODE);
    bench.issue("n2", "ca", OF_NODE);
    let seed = free_address();
    let ports = "--tls-listen 127.0.0.1:0 --http-listen 127.0.0.1:0";
    let node = bench.begin(&format!("--id n2 --data-dir n2 --join {seed} {ports} {}", certified("n2")));
    let (web, tls) = (node.http_address(), node.tls_address());
    wait_until("it names its seed", || {
        http(web, "/readyz", "").body.contains(&format!("waiting to join its cluster: {seed}"))
    });
    for (path, status) in [("/livez", 200), ("/readyz", 503), ("/startupz", 503), ("/metrics", 503)] {
        assert_eq!(http(web, path, "").status, status, "{path}");
    }
    let _silent = std::net::TcpStream::connect(tls).unwrap();
    let reply = bench.over_tls(tls, None, "PING").unwrap();
    assert!(reply.starts_with("-LOADING this node is waiting to join its cluster: "), "{reply}");
    let (code, told) = bench.run(&format!("annulus get k --target {tls} --tls-ca ca.pem --timeout 2"));
    assert!(code == 1 && told.contains("waiting to join") && !told.contains("Redis"), "{told}");
    let _first = bench.start(&format!(
        "--id n1 --data-dir n1 --peer-listen {seed} --bootstrap-expect 2 {}",
        certified("n1")
    ));
    wait_until("the same port says that it is ready", || http(web, "/readyz", "").status == 200);
}
