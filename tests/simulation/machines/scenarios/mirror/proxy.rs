//! What happens to the clients that a follower passes on: their mux link, its lease, and kills.

use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::stalls::{Stalled, Stalls};
use super::{crash, mirror, post, reply_within, roles, successor, watch};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::scenarios::{Scenario, ensure};
use crate::machines::system::MachineId;

const SWALLOWED: &str = "a job went to a client that was closed before";
const STILL_WRITES: &str = "a killed connection still writes";

fn two_workers() -> Layout {
    Layout { workers: 2, ..mirror(Durability::None) }
}

/// A client sends its first request when the primary has just vanished.
fn arrive_during_a_failover(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, follower, _], stalls) = (roles(cluster)?, Stalls::new(cluster));
    cluster.sleep_ms(300);
    stalls.isolate(primary);
    let reply = reply_within(post(cluster, follower, &["INCR", "count"])?, 3_000);
    ensure(reply == Some(Reply::Integer(1)), &format!("the next primary does not serve it: {reply:?}"))
}

#[test]
fn a_new_client_is_not_passed_on_to_a_primary_that_has_vanished() {
    Scenario(two_workers(), arrive_during_a_failover)
        .holds()
        .finds(SeededBug::ProxiedWithoutAdmission, "does not serve it");
}

/// The packet with the reply to a pop is lost during a switch-over, and sent again.
fn delay_a_last_reply(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, follower, other], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let mut client = post(cluster, follower, &["RPUSH", "jobs", "job"])?;
    client.reply().map_err(|error| error.to_string())?;
    stalls.stall(Stalled::Passages, primary, &[follower]);
    client.post(&[&["LPOP", "jobs"]]).map_err(|error| error.to_string())?;
    cluster.sleep_ms(20);
    let _operator = post(cluster, other, &["CLUSTER", "SWITCH-OVER"])?;
    cluster.sleep_ms(400);
    stalls.end_all();
    ensure(reply_within(client, 500) == Some(Reply::bulk("job")), "a popped element is lost")
}

#[test]
fn a_switch_over_loses_no_reply_to_a_lost_packet() {
    Scenario(two_workers(), delay_a_last_reply).holds().finds(SeededBug::LateReplyGivenUp, "element is lost");
}

/// A client asks for 6 MB and reads nothing, while another one uses the same mux link.
fn read_nothing(cluster: &Rc<Cluster>) -> Verdict {
    let [_, follower, _] = roles(cluster)?;
    cluster.system.with_network(|network, _| network.window_bytes = 256 << 10);
    cluster.served(follower, &["SETRANGE", "long", "999999", "x"])?;
    let mut deaf = post(cluster, follower, &["MGET", "long", "long", "long", "long", "long", "long"])?;
    for count in 1..=10 {
        cluster.sleep_ms(50);
        let reply = reply_within(post(cluster, follower, &["INCR", "count"])?, 100);
        ensure(reply == Some(Reply::Integer(count)), "another client waits")?;
    }
    let held = cluster.info(follower, "buffered_bytes");
    ensure(held.is_some_and(|bytes| bytes < 1 << 20), &format!("the follower holds {held:?} bytes"))?;
    let long = || Reply::Bulk([vec![0; 999_999], vec![b'x']].concat());
    ensure(deaf.reply().ok() == Some(Reply::List((0..6).map(|_| long()).collect())), "the reply is damaged")
}

#[test]
fn a_client_that_reads_nothing_delays_no_other_and_costs_its_follower_little() {
    Scenario(Layout { workers: 1, ..two_workers() }, read_nothing)
        .holds()
        .finds(SeededBug::MuxStreamWithoutWindow, "the follower holds");
}

/// A client of this node that waits for a job, behind all earlier ones.
fn block(cluster: &Cluster, primary: MachineId, node: MachineId) -> Verdict<Connection> {
    let before = cluster.info(primary, "blocked_clients");
    let client = post(cluster, node, &["BLPOP", "jobs", "0"])?;
    watch(cluster, "it is blocked", || cluster.info(primary, "blocked_clients") > before)?;
    Ok(client)
}

fn gets_job(client: Connection, job: &str) -> bool {
    reply_within(client, 500) == Some(Reply::List(["jobs", job].map(Reply::bulk).into()))
}

/// A follower loses its primary, and its mux links last for `mux_link_ms` longer. A job comes when it has closed its
/// client.
fn push_after_a_cut(cluster: &Cluster, mux_link_ms: u64) -> Verdict {
    let ([primary, follower, _], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let (mut cut_off, direct) = (block(cluster, primary, follower)?, block(cluster, primary, primary)?);
    stalls.part(Stalled::Streams, follower, &[primary]);
    cluster.sleep_ms(mux_link_ms);
    stalls.part(Stalled::Passages, follower, &[primary]);
    let began = cluster.system.elapsed();
    cut_off.set_patience_ms(6_000);
    ensure(cut_off.reply().is_err() && (cluster.system.elapsed() - began).as_secs() < 5, "it is not closed")?;
    cluster.served(primary, &["RPUSH", "jobs", "first"])?;
    ensure(gets_job(direct, "first"), SWALLOWED)
}

#[test]
fn the_waiters_of_a_follower_that_is_cut_off_take_no_later_job() {
    Scenario(two_workers(), |cluster| push_after_a_cut(cluster, 0))
        .holds()
        .finds(SeededBug::WaiterServedWithoutLease, SWALLOWED);
}

#[test]
fn a_follower_keeps_its_clients_until_their_lease_has_ended() {
    Scenario(two_workers(), |cluster| push_after_a_cut(cluster, 2_800))
        .holds()
        .finds(SeededBug::MuxLinkLeaseNotWaitedOut, SWALLOWED);
}

/// The mux link of the first waiter is silent for a while.
fn pass_a_waiter_over(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, follower, _], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let [oldest, second, third] = [follower, primary, primary].map(|node| block(cluster, primary, node));
    stalls.part(Stalled::Passages, follower, &[primary]);
    cluster.sleep_ms(1_200);
    cluster.served(primary, &["RPUSH", "jobs", "first"])?;
    ensure(gets_job(second?, "first"), "a job waits for a silent follower")?;
    stalls.end_all();
    cluster.sleep_ms(500);
    cluster.served(primary, &["RPUSH", "jobs", "second", "third"])?;
    ensure(gets_job(oldest?, "second") && gets_job(third?, "third"), "a waiter has lost its rank")
}

#[test]
fn a_waiter_that_was_passed_over_keeps_its_connection_and_its_rank() {
    Scenario(two_workers(), pass_a_waiter_over)
        .holds()
        .finds(SeededBug::WaiterServedWithoutLease, "a job waits");
}

/// A connection of the user `app` that has only logged in.
fn pooled(cluster: &Cluster, node: MachineId) -> Verdict<Connection> {
    cluster.served(node, &["ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all"])?;
    cluster.sleep_ms(100);
    let mut client = post(cluster, node, &["AUTH", "app", "any"])?;
    ensure(client.reply().ok() == Some(Reply::ok()), "it cannot log in")?;
    Ok(client)
}

fn writes(client: &mut Connection) -> bool {
    client.call(&["SET", "key", "new"]).ok() == Some(Reply::ok())
}

const KILL: &[&str] = &["CLIENT", "KILL", "USER", "app"];

fn kill_everywhere(cluster: &Rc<Cluster>) -> Verdict {
    let [_, follower, _] = roles(cluster)?;
    let mut clients = (0..9).map(|at| pooled(cluster, at % 3)).collect::<Verdict<Vec<_>>>()?;
    let mut other = cluster.connect(follower)?;
    ensure(clients[..3].iter_mut().all(writes), "a write is not served")?;
    let count = cluster.served(follower, KILL)?;
    ensure(!clients.iter_mut().any(writes), STILL_WRITES)?;
    ensure(count == Reply::Integer(9), &format!("{count:?} of 9 are counted"))?;
    ensure(writes(&mut other) && writes(&mut pooled(cluster, follower)?), "another connection is closed")
}

#[test]
fn a_kill_closes_and_counts_the_connections_of_all_members() {
    Scenario(two_workers(), kill_everywhere).holds().finds(SeededBug::KillStaysOnPrimary, STILL_WRITES);
}

/// A follower hears of a kill only after a failover, as a follower or as the next primary.
fn miss_a_kill(cluster: &Cluster, place: usize) -> Verdict {
    let (all @ [primary, ..], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let mut earlier = pooled(cluster, all[place])?;
    stalls.part(Stalled::Passages, primary, &[all[place]]);
    cluster.served(primary, KILL)?;
    let mut later = pooled(cluster, all[place])?;
    crash(cluster, primary);
    successor(cluster, &all[1..])?;
    ensure(!writes(&mut earlier), STILL_WRITES)?;
    ensure(writes(&mut later), "a later connection is closed")
}

#[test]
fn a_member_that_has_missed_a_kill_applies_it_after_a_failover() {
    for scenario in
        [|cluster: &Rc<Cluster>| miss_a_kill(cluster, 1), |cluster: &Rc<Cluster>| miss_a_kill(cluster, 2)]
    {
        Scenario(two_workers(), scenario).holds().finds(SeededBug::MissedKillForgotten, STILL_WRITES);
    }
}

/// The follower has proxied a session, which reaches the primary after the kill.
fn kill_on_the_way(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, follower, _], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let client = pooled(cluster, follower)?;
    stalls.stall(Stalled::Passages, primary, &[follower]);
    client.post(&[&["SET", "key", "new"]]).map_err(|error| error.to_string())?;
    cluster.sleep_ms(50);
    // The knock has arrived, and the admission arrives now.
    stalls.end_all();
    stalls.stall(Stalled::Passages, follower, &[primary]);
    cluster.sleep_ms(50);
    let kill = post(cluster, primary, KILL)?;
    cluster.sleep_ms(50);
    stalls.end_all();
    ensure(reply_within(client, 500).is_none(), STILL_WRITES)?;
    ensure(reply_within(kill, 500) == Some(Reply::Integer(1)), "it is not counted once")
}

#[test]
fn a_kill_reaches_a_session_on_its_way_to_the_primary() {
    Scenario(two_workers(), kill_on_the_way)
        .holds()
        .finds(SeededBug::ProxiedSessionEscapesKill, STILL_WRITES);
}
