//! Operators change the primary, the members and their memory limits.

use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::stalls::{Stalled, Stalls};
use super::{
    LOST, crash, described, has_write, member, mirror, post, reply_within, roles, stores_agree, successor,
    watch, write,
};
use crate::machines::cluster::{Cluster, Layout, Verdict, name};
use crate::machines::scenarios::{Scenario, ensure, keys};
use crate::machines::system::MachineId;

/// The followers have a pop, and their answers are late, when the primary is told to hand over.
fn switch_over_during_a_pop(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, followers @ ..], stalls) = (roles(cluster)?, Stalls::new(cluster));
    cluster.served(primary, &["AT", "ALL", "RPUSH", "queue", "element"])?;
    followers.iter().for_each(|follower| stalls.stall(Stalled::Streams, *follower, &[primary]));
    let client = post(cluster, primary, &["LPOP", "queue"])?;
    let _operator = post(cluster, followers[0], &["CLUSTER", "SWITCH-OVER"])?;
    cluster.sleep_ms(300);
    stalls.end_all();
    let is_delivered = reply_within(client, 1_000) == Some(Reply::bulk("element"));
    let left = cluster.served(successor(cluster, &followers)?, &["LLEN", "queue"])?;
    ensure(left == Reply::Integer(i64::from(!is_delivered)), "an element is lost")
}

#[test]
fn a_primary_answers_what_it_has_run_before_it_hands_over() {
    Scenario(mirror(Durability::None), switch_over_during_a_pop)
        .holds()
        .finds(SeededBug::SealedBeforeDrained, "an element is lost");
}

/// An operator names an heir that has just died, and that returns much later.
fn switch_over_to_a_dead_member(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, _, dead] = roles(cluster)?;
    crash(cluster, dead);
    cluster.sleep_ms(600);
    cluster.served(primary, &["CLUSTER", "SWITCH-OVER", &name(dead)])?;
    let mut client = post(cluster, primary, &["SET", "key", "new"])?;
    ensure(client.reply().ok() == Some(Reply::ok()), "a write is not served")?;
    cluster.sleep_ms(5_000);
    cluster.start(dead);
    stores_agree(cluster)?;
    let is_served = client.call(&["GET", "key"]).ok() == Some(Reply::bulk("new"));
    ensure(is_served && member(cluster, primary).is_primary, "the primary has changed by surprise")
}

#[test]
fn a_switch_over_ends_if_its_heir_cannot_take_over() {
    Scenario(mirror(Durability::None), switch_over_to_a_dead_member)
        .holds()
        .finds(SeededBug::SwitchOverNeverEnds, "by surprise");
}

#[test]
fn a_primary_that_stops_hands_over_although_a_switch_over_names_a_dead_member() {
    let stop = |cluster: &Rc<Cluster>| {
        let [primary, follower, dead] = roles(cluster)?;
        crash(cluster, dead);
        cluster.sleep_ms(600);
        cluster.served(primary, &["CLUSTER", "SWITCH-OVER", &name(dead)])?;
        let term = described(cluster, follower).term;
        cluster.stop(primary)?;
        ensure(described(cluster, follower).term > term, "it has not handed over")
    };
    Scenario(mirror(Durability::Always), stop).holds();
}

const REFUSED: &str = "a healthy mirror has refused an operator";

/// Sends a subcommand of CLUSTER about a node, once.
fn order(cluster: &Cluster, asked: MachineId, verb: &str, node: MachineId) -> Verdict {
    let reply = reply_within(post(cluster, asked, &["CLUSTER", verb, &name(node)])?, 5_000);
    ensure(reply == Some(Reply::ok()), &format!("{REFUSED}: {reply:?}"))
}

/// Has one of four followers leave. Returns the node that was asked, and another follower.
fn begin_a_departure(cluster: &Cluster) -> Verdict<[MachineId; 2]> {
    let primary = successor(cluster, &cluster.members())?;
    let [asked, other, leaving] = [fastrand::usize(..2), 2, 3].map(|after| (primary + after) % 5);
    order(cluster, asked, "LEAVE", leaving).map(|()| [asked, other])
}

/// The same, and returns when the departure has ended the term.
fn end_a_term(cluster: &Cluster) -> Verdict<[MachineId; 2]> {
    let [asked, other] = begin_a_departure(cluster)?;
    let is_sealed = (0..10_000).any(|_| described(cluster, asked).members.len() == 4);
    ensure(is_sealed, "the members do not change").map(|()| [asked, other])
}

fn switch_over(cluster: &Cluster, [asked, heir]: [MachineId; 2]) -> Verdict {
    order(cluster, asked, "SWITCH-OVER", heir)?;
    successor(cluster, &[heir]).map(drop)
}

fn five_members() -> Layout {
    Layout { nodes: 5, ..mirror(Durability::None) }
}

#[test]
fn a_departure_or_a_switch_over_between_two_terms_waits_for_the_primary() {
    let leave = |cluster: &Rc<Cluster>| {
        let [asked, other] = end_a_term(cluster)?;
        order(cluster, asked, "LEAVE", other)?;
        watch(cluster, "both have left", || described(cluster, asked).members.len() == 3)
    };
    Scenario(five_members(), leave).holds().finds(SeededBug::RefusedBetweenTerms, REFUSED);
    Scenario(five_members(), |cluster| switch_over(cluster, end_a_term(cluster)?))
        .holds()
        .finds(SeededBug::RefusedBetweenTerms, REFUSED);
}

#[test]
fn a_switch_over_right_after_a_departure_is_carried_out() {
    Scenario(five_members(), |cluster| switch_over(cluster, begin_a_departure(cluster)?)).holds();
    // The request reaches the log before the seal for the departure does.
    let overtake_the_seal = |cluster: &Rc<Cluster>| {
        roles(cluster)?;
        let (primary, stalls) = (successor(cluster, &cluster.members())?, Stalls::new(cluster));
        let leader = cluster.describe(primary).and_then(|it| it.leader);
        let others: Vec<_> = (0..5).filter(|node| *node != primary && Some(name(*node)) != leader).collect();
        let (heir, leaving) = (others[0], others[1]);
        stalls.stall(Stalled::Control, primary, &cluster.members());
        order(cluster, heir, "LEAVE", leaving)?;
        let operator = post(cluster, heir, &["CLUSTER", "SWITCH-OVER", &name(heir)])?;
        cluster.sleep_ms(50);
        stalls.end_all();
        ensure(reply_within(operator, 5_000) == Some(Reply::ok()), REFUSED)?;
        successor(cluster, &[heir]).map(drop)
    };
    Scenario(five_members(), overtake_the_seal)
        .holds()
        .finds(SeededBug::SwitchOverRacesMembers, "another node is the primary");
}

#[test]
fn a_switch_over_through_a_node_that_has_missed_a_term_is_carried_out() {
    let ask_behind = |cluster: &Rc<Cluster>| {
        roles(cluster)?;
        let (primary, stalls) = (successor(cluster, &cluster.members())?, Stalls::new(cluster));
        let leader = cluster.describe(primary).and_then(|it| it.leader);
        let others: Vec<_> = (0..5).filter(|node| *node != primary && Some(name(*node)) != leader).collect();
        let (asked, leaving) = (others[0], others[1]);
        stalls.part(Stalled::Control, asked, &cluster.members());
        order(cluster, primary, "LEAVE", leaving)?;
        watch(cluster, "the term has ended", || described(cluster, primary).members.len() == 4)?;
        let operator = post(cluster, asked, &["CLUSTER", "SWITCH-OVER", &name(asked)])?;
        cluster.sleep_ms(50);
        stalls.end_all();
        ensure(reply_within(operator, 5_000) == Some(Reply::ok()), REFUSED)?;
        successor(cluster, &[asked]).map(drop)
    };
    Scenario(five_members(), ask_behind)
        .holds()
        .finds(SeededBug::LapsedSwitchOverIsDone, "another node is the primary");
}

#[test]
fn a_switch_over_that_has_waited_leaves_the_next_primary_in_place() {
    let depose_twice = |cluster: &Rc<Cluster>| {
        let ([primary, followers @ ..], stalls) = (roles(cluster)?, Stalls::new(cluster));
        let term = described(cluster, primary).term;
        // An unconfirmed write delays the hand-over until the switch-over has arrived.
        followers.iter().for_each(|follower| stalls.stall(Stalled::Streams, *follower, &[primary]));
        let _client = post(cluster, primary, &["SET", "key", "new"])?;
        order(cluster, followers[0], "LEAVE", primary)?;
        let operator = post(cluster, followers[0], &["CLUSTER", "SWITCH-OVER"])?;
        cluster.sleep_ms(100);
        stalls.end_all();
        ensure(reply_within(operator, 5_000) == Some(Reply::ok()), REFUSED)?;
        cluster.sleep_ms(3_000);
        ensure(described(cluster, followers[0]).term == term + 1, "not one hand-over")
    };
    Scenario(mirror(Durability::None), depose_twice)
        .holds()
        .finds(SeededBug::ArrivalForgotten, "not one hand-over");
}

#[test]
fn a_removal_that_has_waited_spares_a_node_that_has_returned() {
    let remove_late = |cluster: &Rc<Cluster>| {
        let [primary, follower, asked] = roles(cluster)?;
        [primary, follower].into_iter().for_each(|node| crash(cluster, node));
        cluster.sleep_ms(10_000);
        let operator = post(cluster, asked, &["CLUSTER", "REMOVE", &name(primary)])?;
        cluster.sleep_ms(50);
        [primary, follower].into_iter().for_each(|node| cluster.start(node));
        let reply = reply_within(operator, 5_000);
        ensure(
            matches!(&reply, Some(Reply::Error(it)) if it.contains("is not dead")),
            &format!("not spared: {reply:?}"),
        )
    };
    Scenario(mirror(Durability::Always), remove_late)
        .holds()
        .finds(SeededBug::ArrivalForgotten, "not spared");
}

#[test]
fn a_mirror_that_gets_no_primary_refuses_operators_and_changes_nothing_later() {
    let ask_in_vain = |cluster: &Rc<Cluster>| {
        let [primary, follower, asked] = roles(cluster)?;
        [primary, follower].into_iter().for_each(|node| crash(cluster, node));
        cluster.sleep_ms(10_000);
        for (verb, why) in [("LEAVE", "has none at present"), ("SWITCH-OVER", "has no primary")] {
            let outcome = order(cluster, asked, verb, asked);
            ensure(outcome.as_ref().is_err_and(|it| it.contains(why)), &format!("{verb}: {outcome:?}"))?;
        }
        [primary, follower].into_iter().for_each(|node| cluster.start(node));
        stores_agree(cluster)?;
        ensure(described(cluster, primary).members.len() == 3, "a refused departure has happened")
    };
    Scenario(mirror(Durability::Always), ask_in_vain).holds();
}

/// A follower restarts with little memory, and clients write more than that.
fn outgrow_a_follower(cluster: &Rc<Cluster>) -> Verdict {
    const LIMIT_BYTES: u64 = 2 << 20;
    let [primary, follower, _] = roles(cluster)?;
    cluster.start_with(follower, |config| config.store.memory_bytes_max = Some(LIMIT_BYTES));
    cluster.wait_until_healthy()?;
    cluster.sleep_ms(100);
    let is_stored = |key: &String| {
        matches!(cluster.call(primary, &["SETRANGE", key, "99999", "x"]), Some(Reply::Integer(_)))
    };
    let stored_bytes = 100_000 * keys().filter(is_stored).count() as u64;
    ensure(stored_bytes > LIMIT_BYTES / 2, "writes are refused too early")?;
    ensure(stored_bytes <= LIMIT_BYTES, "a follower is beyond its memory limit")?;
    stores_agree(cluster)
}

#[test]
fn a_primary_keeps_to_the_lowest_memory_limit_of_the_members() {
    Scenario(mirror(Durability::None), outgrow_a_follower)
        .holds()
        .finds(SeededBug::LimitsOfFollowersIgnored, "beyond its memory limit");
}

#[test]
fn the_write_behind_a_lower_limit_of_a_follower_meets_that_limit() {
    let lower = |cluster: &Rc<Cluster>| {
        let [primary, follower, _] = roles(cluster)?;
        cluster.served(follower, &["CONFIG", "SET", "maxmemory", "1"])?;
        let reply = cluster.call(primary, &["SET", "key", "value"]);
        ensure(matches!(reply, Some(Reply::Error(text)) if text.starts_with("OOM")), "the write was taken")
    };
    Scenario(mirror(Durability::None), lower).holds();
}

#[test]
fn a_cache_shrinks_without_a_write_when_the_limit_of_a_follower_is_lowered() {
    let lower = |cluster: &Rc<Cluster>| {
        let [primary, follower, _] = roles(cluster)?;
        cluster.served(primary, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"])?;
        cluster.served(primary, &["SET", "key", "value"])?;
        cluster.served(follower, &["CONFIG", "SET", "maxmemory", "1"])?;
        cluster.sleep_ms(3_000);
        ensure(cluster.call(primary, &["DBSIZE"]) == Some(Reply::Integer(0)), "no key was evicted")?;
        stores_agree(cluster)
    };
    Scenario(mirror(Durability::None), lower).holds();
}

/// One member is dead, and a new node dies when it has got its seat. Two of four members open no term.
fn lose_a_new_member(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, _, dead], stalls) = (roles(cluster)?, Stalls::new(cluster));
    write(cluster, primary)?;
    crash(cluster, dead);
    stalls.stall(Stalled::GroupFrom(described(cluster, primary).term + 1), primary, &[3]);
    cluster.start(3);
    watch(cluster, "the new node has a seat", || described(cluster, primary).members.len() == 4)?;
    crash(cluster, 3);
    ensure(has_write(cluster, primary)?, LOST)?;
    ensure(described(cluster, primary).members.len() == 3, "the change is not undone")?;
    stalls.end_all();
    [dead, 3].into_iter().for_each(|node| cluster.start(node));
    stores_agree(cluster)
}

#[test]
fn a_change_of_the_members_whose_term_cannot_open_is_undone() {
    Scenario(mirror(Durability::None), lose_a_new_member).holds();
}
