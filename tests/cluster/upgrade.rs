//! Upgrades from the former release, node by node, while clients work.
//!
//! Invariant: the former program is the one that `build_former_release` makes of the commit in the changelog.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;
use std::time::Duration;

use annulus::client::Operations;
use annulus::message::topology::ProtocolVersions;
use annulus::types::Level;
use rustix::process::Signal;
use support::harness::{Client, Reply, request, wait_until};
use support::needs::{Need, former_release};

use crate::cluster::nodes::{Cluster, name};
use crate::cluster::operating::exits;
use crate::cluster::rolling::restart_each;

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn nodes_are_upgraded_one_by_one_and_go_back_until_all_use_a_newer_protocol() {
    if !Need::FormerRelease.is_met() {
        return;
    }
    let former = &former_release();
    let mut cluster = Cluster::start_program(3, former, &[]);
    let protocol = cluster.resp(0).info("protocol");
    // One node is upgraded, and goes back.
    for program in [None, Some(former.to_owned())] {
        let address = cluster.nodes[2].address;
        cluster.program = program;
        cluster.nodes[2].end(Signal::TERM);
        cluster.restart_at(2, address);
        wait_until("it is whole", || (0..3).all(|node| cluster.described(node, 2).get("state") == "active"));
    }
    cluster.program = None;
    restart_each(&mut cluster);
    let newest = u64::from(ProtocolVersions::OWN.newest);
    wait_until("all use the newest protocol", || {
        (0..3).all(|node| cluster.resp(node).info("protocol") == newest)
    });
    cluster.program = Some(former.to_owned());
    if newest == protocol {
        return restart_each(&mut cluster);
    }
    cluster.nodes[2].end(Signal::TERM);
    let refused = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| cluster.start_node(2, 0, &[])));
    assert!(refused.is_err(), "it cannot read what the newer release has written");
    cluster.logs(2, &[&format!("the cluster used version {newest} of the protocol between nodes")]);
}

/// What a client of one node has done to a counter.
#[derive(Default)]
struct Increments {
    acknowledged: AtomicI64,
    unanswered: AtomicI64,
    ends: AtomicBool,
}

impl Increments {
    /// Also ends when the test has failed, and dropped its reference.
    fn run(self: Arc<Self>, address: SocketAddr) {
        let mut connection = None;
        while !self.ends.load(Ordering::Relaxed) && Arc::strong_count(&self) > 1 {
            // The pause sets the rate of writes.
            thread::sleep(Duration::from_millis(2));
            let Some(mut client) = connection.take().or_else(|| Client::try_connect(address)) else {
                continue;
            };
            match client.try_send(b"INCR count\r\n").then(|| client.next_reply()).flatten() {
                Some(Reply::Integer(_)) => {
                    self.acknowledged.fetch_add(1, Ordering::Relaxed);
                    connection = Some(client);
                }
                Some(_) => {}
                None => _ = self.unanswered.fetch_add(1, Ordering::Relaxed),
            }
        }
    }
}

#[test]
fn the_members_of_a_mirror_are_upgraded_under_writes_through_all_of_them() {
    if !Need::FormerRelease.is_met() {
        return;
    }
    let former = former_release();
    let mut cluster = Cluster::start_program(3, &former, &["--layout", "mirror", "--durability", "interval"]);
    let counts: [Arc<Increments>; 3] = Default::default();
    let writers = [0, 1, 2].map(|node| {
        let (count, address) = (Arc::clone(&counts[node]), cluster.nodes[node].address);
        thread::spawn(move || count.run(address))
    });
    let ask = |cluster: &Cluster, node: usize, line: &str| {
        let mut client = Client::try_connect(cluster.nodes[node].address)?;
        client.try_send(format!("{line}\r\n").as_bytes()).then(|| client.next_reply())?
    };
    let serve_under = |cluster: &Cluster, primary: usize| {
        wait_until("the chosen primary has all followers", || {
            let are_whole = (0..3).all(|node| ask(cluster, node, "AT all SET probe 1") == Some(Reply::ok()));
            let is_chosen = are_whole && cluster.resp(primary).info("mirror_is_primary") == 1;
            if are_whole && !is_chosen {
                ask(cluster, primary, &format!("CLUSTER SWITCH-OVER {}", name(primary)));
            }
            is_chosen
        });
        for count in &counts {
            let goal = count.acknowledged.load(Ordering::Relaxed) + 20;
            wait_until("each member takes writes", || count.acknowledged.load(Ordering::Relaxed) >= goal);
        }
    };
    serve_under(&cluster, 0);
    // Each release follows the other.
    for (node, is_former, primary) in
        [(2, false, 0), (2, true, 0), (2, false, 2), (1, false, 0), (0, false, 1)]
    {
        let address = cluster.nodes[node].address;
        cluster.program = is_former.then(|| former.clone());
        cluster.nodes[node].end(Signal::TERM);
        if is_former {
            // The changelog names this step, because the former release does not read the log of this one.
            let directory = cluster.directory.join(name(node));
            std::fs::rename(directory.join("values"), directory.join("values.new")).unwrap();
        }
        cluster.restart_at(node, address);
        serve_under(&cluster, primary);
    }
    counts.iter().for_each(|count| count.ends.store(true, Ordering::Relaxed));
    writers.into_iter().for_each(|writer| writer.join().unwrap());
    let least: i64 = counts.iter().map(|count| count.acknowledged.load(Ordering::Relaxed)).sum();
    let open: i64 = counts.iter().map(|count| count.unanswered.load(Ordering::Relaxed)).sum();
    let stored = ask(&cluster, 0, "INCRBY count 0");
    let is_right = matches!(stored, Some(Reply::Integer(count)) if (least..=least + open).contains(&count));
    assert!(is_right, "{stored:?} after {least} acknowledged and {open} unanswered increments");
    for node in 0..3 {
        let mut client = cluster.resp(node);
        wait_until("it uses the newest protocol", || {
            client.info("protocol") == u64::from(ProtocolVersions::OWN.newest)
        });
        assert_eq!((client.info("losses"), client.info("mirror_differences")), (0, 0));
    }
}

/// A client that has sent a script once, and then calls it by its SHA-1 for as long as its connection lasts.
struct ScriptUser(Client, String);

impl ScriptUser {
    fn new(cluster: &Cluster, node: usize, comment: &str) -> Self {
        let source = format!("return redis.sha1hex(ARGV[1]) --{node} {comment}");
        let mut client = cluster.resp(node);
        let sha = client.call(&["EVAL", &source, "0", &source]).text();
        Self(client, sha)
    }

    /// Whether its connection is open. If so, it must find its script.
    fn goes_on(&mut self) -> bool {
        let is_sent = self.0.try_send(&request(&["EVALSHA", &self.1, "0", ""]));
        let reply = is_sent.then(|| self.0.next_reply()).flatten();
        assert!(!matches!(reply, Some(Reply::Error(_))), "{reply:?}");
        reply.is_some()
    }
}

#[test]
fn no_connection_outlives_its_scripts_during_an_upgrade() {
    if !Need::FormerRelease.is_met() {
        return;
    }
    let mut cluster = Cluster::start_program(3, &former_release(), &["--layout", "mirror"]);
    let switch_over = |cluster: &Cluster, heir: usize| {
        exits(cluster, heir, "wait", 0);
        if cluster.resp(heir).info("mirror_is_primary") == 0 {
            exits(cluster, heir, &format!("switch-over {}", name(heir)), 0);
        }
    };
    let upgrade = |cluster: &mut Cluster, node: usize| {
        let address = cluster.nodes[node].address;
        cluster.program = None;
        cluster.nodes[node].end(Signal::TERM);
        cluster.restart_at(node, address);
        exits(cluster, node, "wait", 0);
    };
    switch_over(&cluster, 0);
    upgrade(&mut cluster, 2);
    // The new node proxies sessions to a successor of the former release, takes them, and gives them.
    for (heir, nodes) in [(1, &[2][..]), (2, &[0, 1, 2]), (0, &[0, 1, 2])] {
        let mut users: Vec<_> = nodes.iter().map(|node| ScriptUser::new(&cluster, *node, "mixed")).collect();
        let mut native = cluster.native(2, Level::Quorum);
        native.put(b"key", b"value").unwrap();
        switch_over(&cluster, heir);
        users.iter_mut().for_each(|user| assert!(user.goes_on(), "n{heir}"));
        assert_eq!(native.get(b"key").unwrap().unwrap().value, b"value");
    }
    // A script that is sent before the protocol rises moves afterwards.
    upgrade(&mut cluster, 1);
    switch_over(&cluster, 1);
    let mut users = [1, 2].map(|node| ScriptUser::new(&cluster, node, "early"));
    upgrade(&mut cluster, 0);
    let newest = u64::from(ProtocolVersions::OWN.newest);
    wait_until("all use the newest protocol", || {
        (0..3).all(|node| cluster.resp(node).info("protocol") == newest)
    });
    for heir in [0, 2] {
        switch_over(&cluster, heir);
        assert!(users.iter_mut().all(ScriptUser::goes_on));
    }
}
