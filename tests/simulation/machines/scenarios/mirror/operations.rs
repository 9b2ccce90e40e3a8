//! Operators change the primary, the members and their memory limits.

use std::rc::Rc;

use annulus::config::Durability;
use annulus::seeded_bug::SeededBug;
use support::harness::Reply;

use super::stalls::{Stalled, Stalls};
use super::{
    LOST, crash, described, has_write, member, mirror, post, reply_within, roles, stores_agree, successor,
    watch, write,
};
use crate::machines::cluster::{Cluster, Verdict, name};
use crate::machines::scenarios::{Scenario, ensure, keys};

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
