//! The code that starts servers for the tools and benches.

use std::net::TcpStream;

use annulus_core::types::Durability;
use annulus_tools::servers::{Probe, Setup, Software, StartError};
use support::harness::program;

#[test]
fn a_cluster_with_tls_serves_a_load_and_leaves_nothing_behind() {
    let setup = Setup { tls: true, workers: 2, ..Setup::annulus(program("annulus"), 3) };
    let cluster = setup.with(&["--operation-timeout-ms", "60000"]).start().unwrap();
    let before = cluster.moment().unwrap();
    let arguments = cluster.load_arguments(1);
    let mut arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    arguments.extend(["--preload-only", "--keys=20", "--connections=2"]);
    annulus_tools::load::measure(&arguments).unwrap();
    assert!(cluster.moment().unwrap().each_since(&before).sum::<u64>() > 0);
    assert_eq!(cluster.ask(2, &["EXISTS", "key:000000000019"]).unwrap(), "1");

    let directory = cluster.directory().to_owned();
    let pids = cluster.pids();
    assert_eq!(pids.len(), 3);
    drop(cluster);
    assert!(!directory.exists());
    assert!(pids.iter().all(|pid| !std::path::Path::new(&format!("/proc/{pid}")).exists()));
}

#[test]
fn a_durable_node_is_started_again_with_its_files() {
    let setup = Setup { durability: Some(Durability::Always), ..Setup::annulus(program("annulus"), 1) };
    let mut node = setup.start().unwrap();
    node.ask(0, &["SET", "kept", "yes"]).unwrap();
    node.kill(0).unwrap();
    assert!(TcpStream::connect(node.address(0)).is_err());
    node.start_all().unwrap();
    assert_eq!(node.ask(0, &["GET", "kept"]).unwrap(), "yes");
}

#[test]
fn a_server_that_cannot_start_is_reported_with_its_own_words() {
    let error = Setup::annulus(program("annulus"), 1).with(&["--no-such-option"]).start().unwrap_err();
    assert!(error.to_string().contains("--no-such-option"), "{error}");
    let error = Setup::new(Software::Redis, "no-such-server", 1).start().unwrap_err();
    assert!(matches!(error, StartError::Missing(_)), "{error}");
}
