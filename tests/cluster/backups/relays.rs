//! Backups of a ring of which only one address can be reached, as through a tunnel.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use annulus_testbed::free_addresses;
use rustix::process::Signal;
use support::harness::{Reply, wait_until};

use super::moments::check_backups;
use crate::cli::annulus;
use crate::cli::targets::{Scratch, assert_says};
use crate::cluster::mirror_operations::settle;
use crate::cluster::nodes::{Cluster, name};
use crate::node::programs::converse;

/// A ring of three nodes with `all` options, the third of which has more. With two replicas, a backup needs each node.
fn ring(all: &[&str], third: &[&str]) -> Cluster {
    let mut cluster = Cluster::start_with_options(2, &[&["--operation-timeout-ms", "30000"], all].concat());
    cluster.add(2, third);
    settle(&cluster, 2);
    let user = "ACL SETUSER saver on >secret ~* +@read +cluster -@admin +acl|list +select +function|dump +script|show";
    assert_eq!(cluster.resp(0).call(&user.split(' ').collect::<Vec<_>>()), Reply::ok());
    let knows = |node| matches!(cluster.resp(node).call(&["ACL", "GETUSER", "saver"]), Reply::List(_));
    wait_until("all know the user", || (0..3).all(knows));
    cluster
}

fn unused_address() -> String {
    free_addresses(1).unwrap()[0].to_string()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_relayed_backup_is_one_moment() {
    let cluster = ring(&[], &["--advertise", &unused_address()]);
    check_backups(&[cluster.nodes[2].address], cluster.nodes[0].address, |_| false);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_user_of_the_guide_is_relayed_with_a_secret() {
    let scratch = Scratch::new();
    let secret = scratch.file("secret", "a secret of more than thirty-two bytes");
    std::fs::set_permissions(&secret, Permissions::from_mode(0o600)).unwrap();
    let cluster = ring(&["--cluster-secret-file", &secret], &["--advertise", &unused_address()]);
    let target = format!("redis://saver:secret@{}", cluster.nodes[0].address);
    assert_says(
        &annulus(&["backup", &scratch.path("file"), "--target", &target]),
        0,
        "it has the state of 20",
    );
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_certificate_is_relayed_to_nodes_without_a_port_for_tls() {
    let scratch = Scratch::new();
    for words in ["init", "node n1", "node n2", "node n3", "client saver", "client default"] {
        let words: Vec<_> = words.split(' ').collect();
        assert_says(&annulus(&[&["cert"], &words[..], &["--directory", &scratch.path("")]].concat()), 0, "");
    }
    let tls_of = |name: &str| {
        [("ca", "ca.pem".into()), ("cert", format!("{name}.pem")), ("key", format!("{name}.key"))]
            .map(|(option, file)| format!("--tls-{option}={}", scratch.path(&file)))
    };
    let (address, [ca, cert, key]) = (unused_address(), tls_of("%"));
    let cluster = ring(&[&ca, &cert, &key, "--tls-auth-clients=user"], &["--tls-listen", &address]);
    (0..20).for_each(|n| _ = cluster.resp(2).call(&["SCRIPT", "LOAD", &format!("return {n}")]));
    for (user, words) in [("saver", "it has the state of 20"), ("default", "20 loaded scripts")] {
        let [ca, cert, key] = tls_of(user);
        assert_says(
            &annulus(&[
                "backup",
                &scratch.path(user),
                "--target",
                &address,
                "--tls-name=n3",
                &ca,
                &cert,
                &key,
            ]),
            0,
            words,
        );
    }
}

#[test]
fn a_relay_reaches_only_members_and_gives_no_further_rights() {
    let mut cluster = Cluster::start(3);
    let (client, limited) = (&mut cluster.resp(0), &mut cluster.resp(0));
    let id = client.info_text("cluster_id").unwrap();
    let via = |node: &str| format!("CAPTURE VIA {id} {node}");
    let [own, second, third] = [0, 1, 2].map(|node| via(&name(node)));
    converse(
        limited,
        &[
            ("ACL SETUSER some on >secret ~some* +@all", "+OK"),
            ("ACL SETUSER reader on >secret ~* +@read", "+OK"),
            ("AUTH some secret", "+OK"),
            (&second, "-NOPERM"),
            ("AUTH reader secret", "+OK"),
            (&second, "+OK"),
            ("INFO", "-NOPERM"),
        ],
    );
    cluster.nodes[2].end(Signal::KILL);
    converse(client, &[("MULTI", "+OK"), (&second, "+QUEUED")]);
    assert!(matches!(client.call(&["EXEC"]), Reply::List(all) if matches!(all[..], [Reply::Error(_)])));
    converse(
        client,
        &[
            (&via(&cluster.peer(1).to_string()), "-UNAVAILABLE this node is in no such ring"),
            (&format!("CAPTURE VIA 0 {}", name(1)), "-UNAVAILABLE this node is in no such ring"),
            (&third, "-UNAVAILABLE that node cannot be reached"),
            (&own, "+OK"),
            (&second, "+OK"),
            (&own, "-ERR a connection is relayed only once"),
            ("CONFIG SET maxclients 9", "-ERR a relayed connection runs only"),
        ],
    );
    assert_eq!(client.info_text("node_name"), Some(name(1)));
    cluster.nodes[0].signal(Signal::TERM);
    assert_eq!((client.next_reply(), cluster.nodes[0].exit().0), (None, Some(0)));
}
