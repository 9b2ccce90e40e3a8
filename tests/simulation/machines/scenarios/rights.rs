//! Changes of users that a node has not learned of: the proposer of a script's key, or a node that starts.

use std::rc::Rc;

use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::exchanges::{connect, post_all, send_all};
use super::{Scenario, ensure, keys};
use crate::machines::cluster::{Cluster, Layout, Verdict, name};
use crate::machines::connection::Connection;
use crate::machines::faults::set_cut;
use crate::machines::traps::{Trap, held_if};

const OUTLIVES: &str = "a script has used a right that its node had revoked";

/// Each node revokes a right while the two others cannot reach each other. If one of those leads the topology log, the
/// other keeps the old rules.
fn revoke_behind_a_cut(cluster: &Rc<Cluster>) -> Verdict {
    for node in 0..3 {
        cluster.served(node, &["ACL", "SETUSER", "default", "+incr", "-append"])?;
        cluster.sleep_ms(500);
        let mut client = cluster.connect(node)?;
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

/// A user is made through one node and at once changed through another, to which the topology log comes late.
fn change_through_two_nodes(cluster: &Rc<Cluster>) -> Verdict {
    for (slow, first) in [(0, 1), (1, 2), (2, 0)] {
        let user = format!("user{slow}");
        let mut clients = [connect(cluster, first)?, connect(cluster, slow)?];
        cluster.pause(slow, 60);
        send_all(&mut clients[0], &format!("ACL SETUSER {user} on allkeys +get"))?;
        send_all(&mut clients[1], &format!("ACL SETUSER {user} +set"))?;
        let allows = |command: &[&str]| cluster.call(slow, &[&["ACL", "DRYRUN", &user], command].concat());
        ensure(
            [allows(&["GET", "k"]), allows(&["SET", "k", "v"])] == [Some(Reply::ok()), Some(Reply::ok())],
            FORGETS,
        )?;
    }
    Ok(())
}

#[test]
fn a_user_is_changed_through_a_node_that_has_not_learnt_of_its_last_change() {
    for is_mirror in [false, true] {
        Scenario(Layout { is_mirror, ..Layout::default() }, change_through_two_nodes)
            .holds()
            .finds(SeededBug::OutdatedUserChangeRefused, "changed at the same time");
    }
}

/// The same while the leader's answers are held up too, so that the node repeats its request.
fn change_behind_a_slow_link(cluster: &Rc<Cluster>) -> Verdict {
    let leader = cluster.describe(0).and_then(|it| it.leader);
    let leader = (0..3).find(|node| Some(name(*node)) == leader).ok_or("there is no leader")?;
    let slow = (leader + 1) % 3;
    let mut client = connect(cluster, slow)?;
    let trap = Trap::set(cluster, move |sent| held_if(sent.to == slow));
    send_all(&mut connect(cluster, leader)?, "ACL SETUSER user on allkeys +get")?;
    post_all(&client, "ACL SETUSER user +set")?;
    cluster.sleep_ms(250);
    drop(trap);
    let reply = client.reply().map_err(|error| error.to_string())?;
    ensure(reply == Reply::ok(), &format!("the reply is {reply:?}"))?;
    let allows = |command: &[&str]| cluster.call(slow, &[&["ACL", "DRYRUN", "user"], command].concat());
    ensure(
        [allows(&["GET", "k"]), allows(&["SET", "k", "v"])] == [Some(Reply::ok()), Some(Reply::ok())],
        FORGETS,
    )
}

#[test]
fn a_user_is_changed_through_a_node_that_hears_late_from_the_leader() {
    Scenario(Layout::default(), change_behind_a_slow_link)
        .holds()
        .finds(SeededBug::RepeatedUserChangeRefused, "changed at the same time");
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
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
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
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_has_missed_a_change_of_users_decides_nothing_for_good() {
    Scenario(Layout { is_mirror: true, ..Layout::default() }, change_while_a_node_is_down).holds();
    Scenario(Layout::default(), change_while_a_node_is_down)
        .holds()
        .finds(SeededBug::RefusedByOldUsers, FINAL)
        .finds(SeededBug::OldLoginOutlivesStart, STAYS)
        .finds(SeededBug::NewPasswordsBarAddress, BARRED);
}

const OPEN: &str = "a client has kept its access without the new password";
const CHANGES: &str = "a removed password has changed the cluster";
const KEEPS: &str = "a user that exists was reported as absent";

/// Starts node 2 alone, after `line` has changed the users without it.
fn start_behind(cluster: &Cluster, line: &str) -> Verdict {
    cluster.kill(2);
    cluster.served(0, &["SET", "key", "value"])?;
    send_all(&mut connect(cluster, 0)?, line)?;
    isolate(cluster, 2, true);
    cluster.start(2);
    cluster.served(2, &["ACL", "WHOAMI"]).map(drop)
}

/// Has a client send `line` to a node that has missed the first password of the default user. Returns what the client
/// receives from then on, also for a last `GET`, until its connection is closed or silent.
fn miss_the_first_password(cluster: &Cluster, line: &str) -> Verdict<String> {
    cluster.served(2, &["ACL", "SETUSER", "guest", "on", "nopass"])?;
    start_behind(cluster, "CONFIG SET requirepass new")?;
    let mut client = connect(cluster, 2)?;
    post_all(&client, line)?;
    cluster.sleep_ms(300);
    isolate(cluster, 2, false);
    let send = |line| send_all(&mut connect(cluster, 2)?, line);
    cluster.wait_until("the node serves", || send("AUTH new; EXISTS key").is_ok())?;
    send("AUTH new; SET key secret; SET secret 1; PUBLISH news secret")?;
    _ = post_all(&client, "GET key");
    client.set_patience_ms(2_000);
    let received = format!("{:?}", std::iter::from_fn(|| client.reply().ok()).collect::<Vec<_>>());
    ensure(!received.contains("secret"), &format!("{OPEN}: {received}"))?;
    Ok(received)
}

/// The scenario in which a client sends this line.
macro_rules! missed_password {
    ($is_mirror:literal, $line:literal) => {
        Scenario(Layout { is_mirror: $is_mirror, ..Layout::default() }, |cluster| {
            miss_the_first_password(cluster, $line).map(drop)
        })
    };
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_login_that_needed_no_password_ends_when_the_node_learns_of_one() {
    missed_password!(false, "AUTH default any").holds().finds(SeededBug::OpenDefaultLosesNoLogin, OPEN);
    missed_password!(true, "HELLO 3 AUTH default any")
        .holds()
        .finds(SeededBug::OpenDefaultLosesNoLogin, OPEN);
    missed_password!(false, "AUTH guest any; RESET").holds().finds(SeededBug::OpenDefaultLosesNoLogin, OPEN);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn what_a_client_began_without_a_login_ends_when_the_node_learns_of_a_password() {
    missed_password!(true, "GET key").holds().finds(SeededBug::BegunWithoutLoginGoesOn, OPEN);
    missed_password!(false, "PSUBSCRIBE *").holds().finds(SeededBug::BegunWithoutLoginGoesOn, OPEN);
    missed_password!(false, "MONITOR").holds().finds(SeededBug::BegunWithoutLoginGoesOn, OPEN);
    missed_password!(false, "HELLO 3; CLIENT TRACKING ON BCAST")
        .holds()
        .finds(SeededBug::BegunWithoutLoginGoesOn, OPEN);
    let stay_idle = |cluster: &Rc<Cluster>| {
        let received = miss_the_first_password(cluster, "PING")?;
        ensure(received.contains("NOAUTH"), &format!("an idle client is not asked to log in: {received}"))
    };
    Scenario(Layout::default(), stay_idle).holds();
}

#[test]
fn what_old_rules_have_allowed_ends_when_the_node_learns_of_new_ones() {
    const LISTENS: &str = "a client has gone on with a command that was forbidden before it began";
    let listen = |cluster: &Rc<Cluster>| {
        cluster.served(2, &["ACL", "SETUSER", "app", "on", "nopass", "~*", "&*", "+@all"])?;
        start_behind(cluster, "ACL SETUSER app -subscribe")?;
        let mut client = connect(cluster, 2)?;
        send_all(&mut client, "AUTH app any; SUBSCRIBE news")?;
        isolate(cluster, 2, false);
        cluster.wait_until_healthy()?;
        cluster.served(0, &["PUBLISH", "news", "secret"])?;
        ensure(client.reply().is_err(), LISTENS)
    };
    Scenario(Layout::default(), listen).holds().finds(SeededBug::BegunByOldRulesGoesOn, LISTENS);
}

/// Has an administrator of the starting node 2 ask for a new user and a setting, and lets the node join.
fn ask_for_changes(cluster: &Cluster, missed: &str) -> Verdict<Vec<Reply>> {
    cluster.served(2, &["ACL", "SETUSER", "admin", "on", ">old", "~*", "+@all"])?;
    start_behind(cluster, missed)?;
    let ask = |line| {
        let mut client = connect(cluster, 2)?;
        send_all(&mut client, "AUTH admin old")?;
        post_all(&client, line).map(|_| client)
    };
    let clients = [ask("ACL SETUSER late on nopass")?, ask("CONFIG SET notify-keyspace-events KEA")?];
    cluster.sleep_ms(100);
    isolate(cluster, 2, false);
    clients.into_iter().map(|mut it| it.reply().map_err(|error| error.to_string())).collect()
}

fn is_loading(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(it) if it.starts_with("LOADING"))
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_starting_node_changes_the_cluster_only_if_its_users_were_right() {
    let with_old_users = |cluster: &Rc<Cluster>| {
        let replies = ask_for_changes(cluster, "ACL SETUSER admin resetpass >new")?;
        cluster.wait_until_healthy()?;
        let has_no_user = cluster.served(0, &["ACL", "GETUSER", "late"])? == Reply::Null;
        ensure(has_no_user && replies.iter().all(is_loading), &format!("{CHANGES}: {replies:?}"))
    };
    let with_right_users = |cluster: &Rc<Cluster>| {
        let replies = ask_for_changes(cluster, "PING")?;
        ensure(replies == [Reply::ok(), Reply::ok()], &format!("an allowed change has failed: {replies:?}"))
    };
    for is_mirror in [false, true] {
        let layout = Layout { is_mirror, ..Layout::default() };
        Scenario(layout.clone(), with_right_users).holds();
        Scenario(layout, with_old_users).holds().finds(SeededBug::OldUsersChangeCluster, CHANGES);
    }
}

/// A node that reaches only the leader waits for the clocks of the others, and that takes longer than a change waits.
fn ask_a_node_that_joins_late(cluster: &Rc<Cluster>) -> Verdict {
    const CHANGE: [&str; 5] = ["ACL", "SETUSER", "late", "on", "nopass"];
    let leader = cluster.describe(0).and_then(|it| it.leader);
    let leader = (0..5).find(|node| Some(name(*node)) == leader).ok_or("there is no leader")?;
    let node = (leader + 1) % 5;
    cluster.kill(node);
    let is_other = |it| it < 5 && it != node && it != leader;
    set_cut(cluster, true, |from, to| from == node && is_other(to) || to == node && is_other(from));
    cluster.start(node);
    cluster.served(node, &["ACL", "WHOAMI"])?;
    let reply = cluster.call(node, &CHANGE);
    let says_why = |it: &str| it.starts_with("UNAVAILABLE nothing was changed: this node has not joined");
    ensure(matches!(&reply, Some(Reply::Error(it)) if says_why(it)), &format!("the reply is {reply:?}"))?;
    cluster.sleep_ms(5_000);
    ensure(cluster.served(leader, &["ACL", "GETUSER", "late"])? == Reply::Null, "a refused change was made")?;
    ensure(cluster.call(node, &CHANGE) == Some(Reply::ok()), "the second try has failed")
}

#[test]
fn a_node_that_joins_late_refuses_a_change_and_makes_it_at_the_next_try() {
    for is_mirror in [false, true] {
        Scenario(Layout { nodes: 5, is_mirror, ..Layout::default() }, ask_a_node_that_joins_late).holds();
    }
}

#[test]
fn a_starting_node_does_not_deny_a_user_that_it_has_missed() {
    let delete = |cluster: &Rc<Cluster>| {
        start_behind(cluster, "ACL SETUSER missed on nopass")?;
        ensure(cluster.call(2, &["ACL", "DELUSER", "missed"]).as_ref().is_some_and(is_loading), KEEPS)
    };
    Scenario(Layout::default(), delete).holds().finds(SeededBug::MissedUserNotDeleted, KEEPS);
}

const STRANGER: &str = "a node without a secret was admitted";

/// Simulated nodes have no secret. One asks for a new place, and another for that of a member that is down.
fn let_strangers_ask(cluster: &Rc<Cluster>) -> Verdict {
    cluster.served(0, &["ACL", "SETUSER", "app", "on", "nopass"])?;
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.directory(2)).map_err(|error| error.to_string())?;
    for (node, replaces) in [(3, false), (2, true)] {
        cluster.start_with(node, |config| config.cluster.iter_mut().for_each(|it| it.replace = replaces));
        let is_admitted = || cluster.state(node, node).is_some();
        cluster.wait_until("it has an answer", || cluster.ending(node).is_some() || is_admitted())?;
        ensure(matches!(cluster.ending(node), Some(Err(why)) if why.contains("prove a secret")), STRANGER)?;
    }
    Ok(())
}

#[test]
fn a_cluster_with_users_admits_no_node_without_a_secret() {
    for is_mirror in [false, true] {
        Scenario(Layout { is_mirror, ..Layout::default() }, let_strangers_ask)
            .holds()
            .finds(SeededBug::StrangerAdmitted, STRANGER);
    }
}
