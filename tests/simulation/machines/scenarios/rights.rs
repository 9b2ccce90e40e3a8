//! Changes of users that a node has not learned of: the proposer of a script's key, or a node that starts.

use std::rc::Rc;

use annulus::seeded_bug::SeededBug;
use support::harness::Reply;

use super::exchanges::{connect, post_all, send_all};
use super::{Scenario, ensure, keys};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::faults::set_cut;

const OUTLIVES: &str = "a script has used a right that its node had revoked";

/// Each node revokes a right while the two others cannot reach each other. If one of those leads the topology log, the
/// other keeps the old rules.
fn revoke_behind_a_cut(cluster: &Rc<Cluster>) -> Verdict {
    for node in 0..3 {
        cluster.served(node, &["ACL", "SETUSER", "default", "+incr", "-append"])?;
        cluster.sleep_ms(500);
        let mut client = Connection::resp(&cluster.system, node).map_err(|error| error.to_string())?;
        let mut call = |command: &[&str]| client.call(command).map_err(|error| error.to_string());
        let is_cut = |from, to| from != to && from < 3 && to < 3 && from != node && to != node;
        set_cut(cluster, true, is_cut);
        cluster.served(node, &["ACL", "SETUSER", "default", "-incr"])?;
        for key in keys().take(12) {
            let reply = call(&["EVAL", "return redis.call('incr', KEYS[1])", "1", &key])?;
            ensure(matches!(reply, Reply::Error(_)), OUTLIVES)?;
        }
        set_cut(cluster, false, is_cut);
        cluster.wait_until_healthy()?;
    }
    Ok(())
}

#[test]
fn a_script_is_judged_by_rules_at_least_as_new_as_those_of_its_node() {
    Scenario(Layout::default(), revoke_behind_a_cut)
        .holds()
        .finds(SeededBug::ScriptJudgedByOldRules, OUTLIVES);
}

const FORGETS: &str = "a node has forgotten a change of users";
const FINAL: &str = "a starting node has refused for good what is allowed";
const STAYS: &str = "a removed password has given access to keys";
const BARRED: &str = "the right password has barred its address";

fn isolate(cluster: &Cluster, node: usize, is_on: bool) {
    set_cut(cluster, is_on, |from, to| from < 3 && to < 3 && (from == node) != (to == node));
}

/// Starts a node that reaches no other, and returns a client that has logged in as `app` with the password `old`.
fn start_alone(cluster: &Cluster, node: usize) -> Verdict<Connection> {
    isolate(cluster, node, true);
    cluster.start(node);
    cluster.served(node, &["AUTH", "app", "old"]).map_err(|_| FORGETS)?;
    let mut client = connect(cluster, node)?;
    send_all(&mut client, "AUTH app old").map(|_| client)
}

fn restart_after_a_change(cluster: &Rc<Cluster>) -> Verdict {
    let node = cluster.any_member();
    cluster.sleep_ms(3000);
    cluster.served(node, &["ACL", "SETUSER", "app", "on", ">old", "~*", "+@all"])?;
    cluster.kill(node);
    let mut client = start_alone(cluster, node)?;
    isolate(cluster, node, false);
    cluster.wait_until_healthy()?;
    send_all(&mut client, "SET key value").map(drop)
}

#[test]
fn a_node_starts_with_the_users_that_it_had() {
    Scenario(Layout { is_mirror: true, ..Layout::default() }, restart_after_a_change).holds();
    Scenario(Layout::default(), restart_after_a_change)
        .holds()
        .finds(SeededBug::UsersForgottenByRestart, FORGETS);
}

fn change_while_a_node_is_down(cluster: &Rc<Cluster>) -> Verdict {
    cluster.served(2, &["ACL", "SETUSER", "app", "on", ">old", "~*", "+@all", "-echo"])?;
    cluster.kill(2);
    cluster.served(0, &["ACL", "SETUSER", "app", "resetpass", ">new", "+echo"])?;
    let mut client = start_alone(cluster, 2)?;
    for command in [&["ECHO", "text"][..], &["AUTH", "app", "new"], &["AUTH", "new"]] {
        ensure(matches!(client.call(command), Ok(Reply::Error(it)) if it.starts_with("LOADING")), FINAL)?;
    }
    // A pool of connections tries again and again, until the node has caught up.
    isolate(cluster, 2, false);
    let mut pool = Vec::new();
    while cluster.call(2, &["ACL", "DRYRUN", "app", "ECHO", "text"]) != Some(Reply::Simple("OK".into())) {
        for _ in 0..if pool.is_empty() { 24 } else { 1 } {
            pool.push(connect(cluster, 2).and_then(|it| post_all(&it, "AUTH app new").map(|_| it))?);
        }
        ensure(pool.len() < 500, "the node does not catch up")?;
        cluster.sleep_ms(50);
    }
    send_all(&mut connect(cluster, 2)?, "AUTH app new").map_err(|_| BARRED)?;
    cluster.wait_until_healthy()?;
    ensure(client.call(&["GET", "key"]).is_err(), STAYS)
}

#[test]
fn a_node_that_has_missed_a_change_of_users_decides_nothing_for_good() {
    Scenario(Layout { is_mirror: true, ..Layout::default() }, change_while_a_node_is_down).holds();
    Scenario(Layout::default(), change_while_a_node_is_down)
        .holds()
        .finds(SeededBug::RefusedByOldUsers, FINAL)
        .finds(SeededBug::OldLoginOutlivesStart, STAYS)
        .finds(SeededBug::NewPasswordsBarAddress, BARRED);
}
