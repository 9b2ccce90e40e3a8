//! A connection that survives a change of the primary finds the scripts and the promises that it knows.

use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::stalls::{Stalled, Stalls};
use super::switch_overs::{ask, client, everywhere, expect, next, says, scenario, send, switch_over};
use super::{crash, member, mirror, post, reply_within, roles, successor, tries_write, watch};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::scenarios::{Scenario, ensure};

const MISSING: &str = "a script is missing";
const REVIVED: &str = "a flushed script is back";
const REFUSED: &str = "a promise is broken";

/// Sends a script with EVAL, and returns its SHA-1. Scripts with different comments differ.
fn evaluate(client: &mut Connection, comment: &str) -> Verdict<String> {
    let source = format!("return redis.sha1hex(ARGV[1] or '') --{comment}");
    match client.call(&["EVAL", &source, "0", &source]) {
        Ok(Reply::Bulk(sha)) => Ok(String::from_utf8_lossy(&sha).into_owned()),
        other => Err(format!("EVAL gives {other:?}")),
    }
}

fn has_script(client: &mut Connection, sha: &str) -> Verdict<bool> {
    Ok(!says(client, &format!("EVALSHA {sha} 0"))?.contains("NOSCRIPT"))
}

/// Each member becomes the primary, one of them after a restart, and the first one again.
fn hand_scripts_on(cluster: &Rc<Cluster>) -> Verdict {
    let [first, second, third] = roles(cluster)?;
    let mut clients = [client(cluster, first, &[])?, client(cluster, second, &[])?];
    let mut known = vec![evaluate(&mut clients[0], "before the restart")?];
    crash(cluster, third);
    cluster.start(third);
    cluster.wait_until_healthy()?;
    for (turn, heir) in [third, second, first, third].into_iter().enumerate() {
        // A follower's store takes this for a flush of everything.
        says(&mut clients[0], "FLUSHALL")?;
        known.push(evaluate(&mut clients[turn % 2], &turn.to_string())?);
        switch_over(cluster, heir)?;
        for client in &mut clients {
            known.iter().try_for_each(|sha| ensure(has_script(client, sha)?, MISSING))?;
        }
        cluster.wait_until_healthy()?;
    }
    Ok(())
}

#[test]
fn scripts_go_from_primary_to_primary_and_to_a_member_that_comes_later() {
    scenario(hand_scripts_on).holds().finds(SeededBug::ScriptsLeftBehind, MISSING);
}

/// All members have a script when it is flushed.
fn flush_scripts(cluster: &Rc<Cluster>) -> Verdict {
    let [first, second, third] = roles(cluster)?;
    let mut client = client(cluster, third, &[])?;
    let flushed = evaluate(&mut client, "flushed")?;
    switch_over(cluster, second)?;
    says(&mut client, "SCRIPT FLUSH")?;
    let later = evaluate(&mut client, "later")?;
    cluster.wait_until_healthy()?;
    switch_over(cluster, first)?;
    ensure(!has_script(&mut client, &flushed)?, REVIVED)?;
    ensure(has_script(&mut client, &later)?, MISSING)
}

#[test]
fn no_hand_over_undoes_a_flush_of_the_scripts() {
    scenario(flush_scripts).holds().finds(SeededBug::ScriptFlushUntold, "gets no reply");
}

/// The primary crashes right after a flush, which it would have sent with its next heartbeat.
fn flush_and_crash(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, second, third] = roles(cluster)?;
    let mut own = client(cluster, primary, &[])?;
    let flushed = evaluate(&mut own, "flushed")?;
    cluster.sleep_ms(200);
    expect(&says(&mut own, "SCRIPT FLUSH")?, "+OK", "the flush fails")?;
    crash(cluster, primary);
    let heir = successor(cluster, &[second, third])?;
    ensure(!has_script(&mut client(cluster, heir, &[])?, &flushed)?, REVIVED)
}

#[test]
fn no_failover_undoes_a_flush_of_the_scripts() {
    scenario(flush_and_crash).holds().finds(SeededBug::StaleScriptsKept, REVIVED);
}

/// The heir has every group, but never learns that it has all scripts.
fn lose_a_script(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, heir, follower] = roles(cluster)?;
    let stalls = Stalls::new(cluster);
    let mut client = client(cluster, follower, &["INCR count"])?;
    cluster.sleep_ms(200);
    let sha = evaluate(&mut client, "last")?;
    // This worker delays the hand-over until the primary has stopped its clients for good.
    cluster.hold_a_worker(primary, 2_000);
    let _operator = ask(cluster, heir)?;
    cluster.sleep_ms(1_900);
    stalls.stall(Stalled::StreamsAlone, primary, &[heir, follower]);
    successor(cluster, &[heir, follower])?;
    match client.call(&["EVALSHA", &sha, "0"]) {
        Ok(Reply::Error(text)) => Err(format!("{MISSING}: {text}")),
        Ok(_) => Err("the state has arrived".into()),
        Err(_) => Ok(()),
    }
}

#[test]
fn a_connection_whose_scripts_may_not_have_arrived_is_closed() {
    scenario(lose_a_script).holds().finds(SeededBug::SessionOutlivesScripts, MISSING);
}

/// The scripts take about a second on the primary's links when the operator asks for a switch-over.
fn hand_over_many_scripts(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, heir, _] = roles(cluster)?;
    let mut own = client(cluster, primary, &[])?;
    cluster.system.with_network(|it, _| it.window_bytes = 64 << 10);
    cluster.system.with_network(|it, _| it.bytes_per_second[primary] = 8_000_000);
    let mut sha = String::new();
    for number in 0..40 {
        sha = evaluate(&mut own, &format!("{number}{}", "#".repeat(100_000)))?;
    }
    let _operator = ask(cluster, heir)?;
    let mut longest_ms = 0;
    while !member(cluster, heir).is_primary {
        let began = cluster.system.elapsed();
        ensure(has_script(&mut own, &sha)?, MISSING)?;
        longest_ms = longest_ms.max((cluster.system.elapsed() - began).as_millis());
        cluster.sleep_ms(5);
    }
    ensure(has_script(&mut own, &sha)?, MISSING)?;
    ensure(longest_ms < 400, &format!("a client has waited for the scripts: {longest_ms} ms"))
}

#[test]
fn scripts_travel_before_the_pause() {
    scenario(hand_over_many_scripts).holds().finds(SeededBug::ScriptsSentInPause, "waited for the scripts");
}

/// An operator pauses writes in order to switch over, and later switches back.
fn pause_writes(cluster: &Rc<Cluster>) -> Verdict {
    let [first, second, third] = roles(cluster)?;
    let _operator = client(cluster, third, &["CLIENT PAUSE 60000 WRITE"])?;
    let mut writer = post(cluster, third, &["INCR", "count"])?;
    cluster.sleep_ms(20);
    switch_over(cluster, second)?;
    expect(&next(&mut writer)?, ":1", "a paused write is lost")?;
    cluster.wait_until_healthy()?;
    switch_over(cluster, first)?;
    ensure(tries_write(cluster, first, 500)?, "the pause is back")
}

#[test]
fn a_pause_of_clients_ends_with_its_primary() {
    scenario(pause_writes).holds().finds(SeededBug::PauseOutlivesTerm, "the pause is back");
}

/// These requests wait for the next primary, and the third member's stream reaches that late.
fn ask_at_once(cluster: &Cluster, requests: &[(&str, &str)]) -> Verdict {
    let [_, heir, third] = roles(cluster)?;
    let stalls = Stalls::new(cluster);
    let mut clients = everywhere(cluster, &["DEL key"])?;
    stalls.stall(Stalled::Streams, third, &[heir]);
    let _operator = ask(cluster, heir)?;
    let mut rounds = 0;
    let began = cluster.system.elapsed();
    while (cluster.system.elapsed() - began).as_millis() < 100 {
        let lines: Vec<&str> = requests.iter().map(|(line, _)| *line).collect();
        clients.iter().try_for_each(|client| send(client, &lines))?;
        rounds += 1;
        cluster.sleep_ms(2);
    }
    stalls.end_all();
    successor(cluster, &[heir])?;
    for client in &mut clients {
        requests.repeat(rounds).iter().try_for_each(|(_, reply)| expect(&next(client)?, reply, REFUSED))?;
    }
    Ok(())
}

fn saving(run: fn(&Rc<Cluster>) -> Verdict) -> Scenario {
    Scenario(Layout { workers: 2, ..mirror(Durability::Interval) }, run)
}

#[test]
fn the_next_primary_takes_durable_writes_at_once() {
    saving(|it| ask_at_once(it, &[("AT quorum DURABLE SET key v", "+OK"), ("WAITAOF 1 1 0", "[:1, :1]")]))
        .holds()
        .finds(SeededBug::DurabilityKnownAtBeats, REFUSED);
}

#[test]
fn the_next_primary_waits_for_a_member_that_is_still_connecting() {
    saving(|it| ask_at_once(it, &[("AT all SET key v", "+OK"), ("WAIT 2 0", ":2")]))
        .holds()
        .finds(SeededBug::LateMemberIsMissing, REFUSED);
}

/// The primary seals its own term for a new member, and is chosen again.
fn add_a_member(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, ..] = roles(cluster)?;
    let mut client = client(cluster, primary, &[])?;
    cluster.start(3);
    let mut rounds_after = 0;
    while rounds_after < 20 {
        expect(&says(&mut client, "AT all DURABLE SET key v")?, "+OK", REFUSED)?;
        rounds_after += u32::from(cluster.info(primary, "mirror_members") == Some(4));
    }
    Ok(())
}

#[test]
fn a_change_of_the_members_breaks_no_promise() {
    saving(add_a_member).holds().finds(SeededBug::LateMemberIsMissing, REFUSED);
}

/// The same, while the topology log reaches the primary later than its followers.
fn add_a_member_behind_the_followers(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, second, third] = roles(cluster)?;
    let stalls = Stalls::new(cluster);
    let mut client = client(cluster, primary, &[])?;
    cluster.start(3);
    while cluster.info(primary, "mirror_members") != Some(4) {
        for follower in [second, third] {
            stalls.stall(Stalled::Control, follower, &[primary]);
        }
        for _ in 0..10 {
            send(&client, &["AT all DURABLE SET key v"])?;
            cluster.sleep_ms(4);
        }
        stalls.end_all();
        (0..10).try_for_each(|_| expect(&next(&mut client)?, "+OK", REFUSED))?;
    }
    Ok(())
}

#[test]
fn a_primary_waits_for_members_that_learn_of_its_seal_first() {
    saving(add_a_member_behind_the_followers).holds().finds(SeededBug::MemberAheadOfSealIsMissing, REFUSED);
}

#[test]
fn a_primary_that_has_stopped_is_not_waited_for() {
    let stop = |cluster: &Rc<Cluster>| {
        let [primary, second, third] = roles(cluster)?;
        cluster.stop(primary)?;
        let heir = successor(cluster, &[second, third])?;
        watch(cluster, "it serves", || member(cluster, heir).is_ready)?;
        let reply = reply_within(post(cluster, heir, &["AT", "ALL", "SET", "key", "v"])?, 500);
        ensure(matches!(reply, Some(Reply::Error(_))), &format!("a write at all gets {reply:?}"))
    };
    scenario(stop).holds();
}
