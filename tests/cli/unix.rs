//! The commands and the clients at the Unix socket of a node, alone and in a cluster.

use annulus::{ClusterClient, Operations};
use rustix::process::Signal;
use support::harness::{Client, Process, Reply};

use crate::cli::annulus;
use crate::cli::targets::{Scratch, assert_says};
use crate::cluster::nodes::Cluster;

#[test]
fn a_socket_is_named_by_its_path_or_by_a_url_and_never_has_tls() {
    let scratch = Scratch::new();
    let (path, file) = (scratch.path("a@b"), |name: &str| scratch.path(&format!("certs/{name}")));
    assert_says(&annulus(&["cert", "init", "--directory", &file("")]), 0, "");
    assert_says(&annulus(&["cert", "node", "n1", "--directory", &file("")]), 0, "");
    let (ca, password) = (file("ca.pem"), scratch.file("password", "secret"));
    let tls = ["--tls-listen", "127.0.0.1:0", "--tls-cert", &file("n1.pem"), "--tls-key", &file("n1.key")];
    let _node = Process::start(
        &[&tls[..], &["--tls-ca", &ca, "--unix-listen", &path, "--password-file", &password]].concat(),
    );
    let url = format!("unix://default:secret@{path}");
    assert_says(&annulus(&["put", "k", "value", "--target", &url]), 0, "");
    for target in
        [path.clone(), format!("unix:{path}"), format!("unix://{path}"), format!("redis+unix://{path}?db=0")]
    {
        let login = ["--password-file", &password, "--tls-ca", &ca];
        assert_says(&annulus(&[&["get", "k", "--target", &target], &login[..]].concat()), 0, "value");
    }
    assert_says(&annulus(&["get", "k", "--target", &path]), 1, "requires a password");
    assert_says(&annulus(&["get", "k", "--target", &scratch.path("none")]), 1, "does not exist");
    assert_says(&annulus(&["get", "k", "--target", "unix://relative"]), 2, "whole path");
    assert_says(&annulus(&["get", "k", "-s", &path]), 2, "--target");
}

#[test]
fn a_cluster_is_used_through_a_socket_while_its_node_runs_and_over_tcp_afterwards() {
    let scratch = Scratch::new();
    let mut cluster = Cluster::start_with_options(3, &["--unix-listen", &scratch.path("%")]);
    let path = scratch.path("n1");
    let mut client = ClusterClient::connect_unix(&path).expect("it listens");
    let mut monitor = Client::unix(&path);
    assert_eq!(monitor.call(&["MONITOR"]), Reply::ok());
    for key in 0..10 {
        client.put(format!("key:{key}").as_bytes(), b"v").expect("it is served");
        let line = format!("{:?}", monitor.reply());
        assert!(line.contains(&format!("unix:{path}] \"SET\" \"key:{key}\"")), "{line}");
    }
    assert_says(&annulus(&["cluster", "status", "--target", &path]), 0, "n3");
    assert_says(&annulus(&["backup", &scratch.path("backup"), "--target", &path]), 0, "10 keys");
    cluster.nodes[0].end(Signal::TERM);
    assert_eq!(client.get(b"key:0").expect("the others serve").expect("it exists").value, b"v");
}
