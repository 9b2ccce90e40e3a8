//! The procedures of the guide about credentials, the files of a node, and backups.

use std::fs;
use std::process::Command;

use annulus::client::{Client, ClientOptions, Operations};
use rustix::process::Signal;
use support::harness::{Client as RespClient, Reply, wait_until};

use super::site::Site;
use super::{KEYS, key};

/// Exchanges a user's password and a node's certificate while clients work.
pub(super) fn renew_credentials(site: &mut Site) {
    let mut admin = RespClient::connect(site.nodes[&1].address);
    assert_eq!(admin.call(&["AUTH", "admin", "password-of-admin"]), Reply::ok());
    let accepts = |site: &Site, node: usize, password: &str| {
        let options = ClientOptions { password: Some(password.into()), ..site.options("app") };
        Client::connect_with(site.clients(node), options).is_ok()
    };
    assert_eq!(admin.call(&["ACL", "SETUSER", "app", ">another"]), Reply::ok());
    wait_until("all accept both", || {
        (0..5).all(|node| accepts(site, node, "another") && accepts(site, node, "password-of-app"))
    });
    assert_eq!(admin.call(&["ACL", "SETUSER", "app", "<another"]), Reply::ok());
    wait_until("it is refused", || !accepts(site, 3, "another"));

    let (address, login) = (site.clients(1), "--tls-ca ca.pem --tls-cert admin.pem --tls-key admin.key");
    let ask_by_new_name = format!("get app:1 {login} --tls-name renewed.example --target {address}");
    site.offline(&ask_by_new_name, 1);
    ["n2.pem", "n2.key"].iter().for_each(|file| fs::remove_file(site.directory.join(file)).unwrap());
    site.offline(&format!("cert node n2 --host renewed.example,{}", address.ip()), 0);
    wait_until("it shows the new certificate", || {
        site.command(&ask_by_new_name).output().unwrap().status.success()
    });
}

/// Both nodes of a zone are killed. One returns with its files on another disk, and one with a damaged file.
pub(super) fn lose_a_zone_and_tend_its_files(site: &mut Site) {
    site.lose(&[1, 4]);
    assert_eq!(site.intact(), KEYS, "the other zones have a majority of each key");
    site.run("cluster ok-to-stop n1", 3);

    copy(site, "n2", "n2.copy");
    fs::remove_dir_all(site.directory.join("n2")).unwrap();
    fs::rename(site.directory.join("n2.copy"), site.directory.join("n2")).unwrap();
    site.offline("inspect --adopt n2", 0);
    site.start_node(1, "");
    site.run("cluster wait n2 --timeout 120", 0);

    let files = fs::read_dir(site.directory.join("n5/values")).unwrap().map(|file| file.unwrap().path());
    let has_key = |bytes: &[u8]| bytes.windows(4).position(|window| window == b"app:");
    for (path, mut bytes) in files.map(|path| (path.clone(), fs::read(path).unwrap())) {
        if let Some(place) = has_key(&bytes) {
            bytes[place] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }
    assert!(!site.command("inspect n5").output().unwrap().status.success(), "the damage is not found");
    site.start_node(4, "--accept-loss");
    site.run("cluster wait --timeout 120", 0);
    assert!(site.directory.join("n5/damaged").is_dir());
    assert!(site.held(1) + site.held(4) >= KEYS, "their zone has a replica of each key");
    site.is_settled();
}

fn copy(site: &Site, from: &str, to: &str) {
    assert!(
        Command::new("cp").args(["-r", from, to]).current_dir(&site.directory).status().unwrap().success()
    );
}

pub(super) fn back_up_and_import(site: &mut Site) {
    let backups = site.directory.join("backups");
    fs::create_dir(&backups).unwrap();
    site.run("backup all.backup", 0);
    (0..2).for_each(|_| _ = site.run("backup backups --incremental --keep 1", 0));
    let kept: Vec<_> = fs::read_dir(&backups).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(kept.len(), 1);
    let mut client = site.client(0);
    for backup in ["all.backup", kept[0].to_str().unwrap()] {
        assert!(site.offline(&format!("inspect {backup} --dump"), 0).matches("\"app:").count() >= KEYS);
        (0..50).for_each(|number| _ = client.remove(&key(number)).unwrap());
        assert_eq!(site.intact(), KEYS - 50);
        site.run(&format!("restore {backup}"), 0);
        assert_eq!(site.intact(), KEYS);
    }
    fs::write(site.directory.join("dump.rdb"), include_bytes!("../../decoders/rdb/redis-7.rdb")).unwrap();
    site.run("import dump.rdb --skip-other", 0);
    assert_eq!(client.get(b"text").unwrap().unwrap().value, b"value");

    site.run("export exported.rdb --for valkey9", 0);
    assert_eq!(site.offline("inspect exported.rdb --dump", 0).matches("\"key\":\"app:").count(), KEYS);
    let (servers, login) =
        ([0, 2].map(|node| site.clients(node)), "--tls-cert admin.pem --tls-key admin.key");
    let line = format!("verify rediss://{} rediss://{} --tls-ca ca.pem {login}", servers[0], servers[1]);
    // The keys of the workload can change too often to tell.
    let verified = site.command(&line).output().unwrap();
    assert!(matches!(verified.status.code(), Some(0 | 4)), "{verified:?}");
    fs::write(site.directory.join("redis.conf"), "maxmemory 1gb\n").unwrap();
    assert!(site.offline("config from-redis redis.conf", 0).contains("memory-max"));
}

/// Three of five voters are gone for good. Of the two survivors, only the one that is not made the new cluster has all
/// keys.
pub(super) fn lose_most_voters(site: &mut Site) {
    (3..5).for_each(|node| site.join(node, ""));
    site.run("cluster wait n4 n5 --timeout 120", 0);
    site.run("cluster wait --timeout 120", 0);
    let before = site.described(0).id;
    // A write that a survivor has missed would be lost with the others, as the guide says.
    assert!(site.held(2) >= KEYS);
    site.lose(&[1, 3, 4]);
    site.run("cluster status --check", 3);
    site.run("backup rescued.backup --accept-loss", 0);
    assert!(site.offline("inspect rescued.backup --dump", 0).matches("\"app:").count() >= KEYS);
    fs::create_dir(site.directory.join("rescued")).unwrap();
    for (node, name) in [(0, "n1"), (2, "n3")] {
        assert_eq!(site.stop(node, Signal::TERM), Some(0));
        copy(site, name, "rescued");
        site.offline(&format!("inspect rescued/{name}"), 0);
    }
    site.offline("cluster recover --force-new-cluster --data-dir n1 --yes", 0);
    fs::rename(site.directory.join("n1/values"), site.directory.join("n1/values.old")).unwrap();
    site.start_node(0, "");
    (1..3).for_each(|node| site.join(node, ""));
    site.run("cluster wait n1 n2 n3 --timeout 120", 0);
    site.run("cluster wait --timeout 120", 0);
    assert_ne!(site.described(2).id, before);
    assert_eq!(site.intact(), 0);
    site.run("restore rescued/n1 rescued/n3", 0);
    site.is_settled();
}
