//! Sessions move to the next primary in a planned change, and their clients notice nothing.

use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use annulus::server::simulated::Kernel;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::stalls::{Stalled, Stalls};
use super::{crash, mirror, post, reply_within, roles, successor, watch};
use crate::machines::cluster::{Cluster, Layout, Verdict, name};
use crate::machines::connection::Connection;
use crate::machines::scenarios::{Scenario, ensure};
use crate::machines::system::MachineId;

const MISSED: &str = "a subscriber has missed a message";

pub(super) fn scenario(run: fn(&Rc<Cluster>) -> Verdict) -> Scenario {
    Scenario(Layout { workers: 2, ..mirror(Durability::None) }, run)
}

/// Asks for a switch-over. The operator's connection needs no primary.
pub(super) fn ask(cluster: &Cluster, heir: MachineId) -> Verdict<Connection> {
    post(cluster, heir, &["CLUSTER", "SWITCH-OVER", &name(heir)])
}

pub(super) fn switch_over(cluster: &Cluster, heir: MachineId) -> Verdict {
    let _operator = ask(cluster, heir)?;
    successor(cluster, &[heir]).map(drop)
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

pub(super) fn send(client: &Connection, lines: &[&str]) -> Verdict {
    lines.iter().try_for_each(|line| client.post(&[&words(line)])).map_err(|error| error.to_string())
}

pub(super) fn next(client: &mut Connection) -> Verdict<String> {
    client
        .reply()
        .map(|reply| format!("{reply:?}"))
        .map_err(|error| format!("a client gets no reply: {error}"))
}

/// Sends a command, and returns its reply.
pub(super) fn says(client: &mut Connection, line: &str) -> Verdict<String> {
    send(client, &[line])?;
    next(client)
}

/// A client of this node that has run these commands.
pub(super) fn client(cluster: &Cluster, node: MachineId, lines: &[&str]) -> Verdict<Connection> {
    let mut client = cluster.connect(node)?;
    lines.iter().try_for_each(|line| says(&mut client, line).map(drop))?;
    Ok(client)
}

/// One such client on each member.
pub(super) fn everywhere(cluster: &Cluster, lines: &[&str]) -> Verdict<Vec<Connection>> {
    (0..3).map(|node| client(cluster, node, lines)).collect()
}

pub(super) fn expect(found: &str, expected: &str, why: &str) -> Verdict {
    ensure(found == expected, &format!("{why}: {found} instead of {expected}"))
}

pub(super) fn message(content: &str) -> String {
    format!(r#"["message", "news", "{content}"]"#)
}

/// Each member has a publisher with requests in flight and a subscriber, and becomes the primary twice.
fn publish_throughout(cluster: &Rc<Cluster>) -> Verdict {
    let [first, second, third] = roles(cluster)?;
    let (mut writers, mut subscribers) =
        (everywhere(cluster, &[])?, everywhere(cluster, &["SUBSCRIBE news"])?);
    let mut count = 0;
    for heir in [second, third, first].repeat(2) {
        let _operator = ask(cluster, heir)?;
        let began = count;
        for _ in 0..150 {
            count += 1;
            for (node, writer) in writers.iter().enumerate() {
                send(writer, &["MULTI", &format!("INCR count:{node}"), "EXEC"])?;
            }
            send(&writers[third], &[&format!("PUBLISH news {count}")])?;
            cluster.system.sleep(Duration::from_micros(fastrand::u64(..800)));
        }
        for number in began + 1..=count {
            for writer in &mut writers {
                let replies = [next(writer)?, next(writer)?, next(writer)?].join(" ");
                expect(&replies, &format!("+OK +QUEUED [:{number}]"), "a command is lost or repeated")?;
            }
            expect(&next(&mut writers[third])?, ":3", MISSED)?;
            for subscriber in &mut subscribers {
                expect(&next(subscriber)?, &message(&number.to_string()), MISSED)?;
            }
        }
        successor(cluster, &[heir])?;
    }
    Ok(())
}

#[test]
fn pipelines_and_subscribers_of_all_members_notice_no_switch_over() {
    scenario(publish_throughout).holds().finds(SeededBug::ServesBeforeGathered, "gets no reply");
}

/// A request is on its way to the primary when that recalls its session.
fn cross_the_recall(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, heir, follower], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let mut client = client(cluster, follower, &["INCR count"])?;
    stalls.stall(Stalled::Passages, follower, &[primary]);
    send(&client, &["INCR count"])?;
    let _operator = ask(cluster, heir)?;
    cluster.sleep_ms(300);
    stalls.end_all();
    send(&client, &["INCRBY count 10"])?;
    expect(&next(&mut client)?, ":2", "a command is lost")?;
    expect(&next(&mut client)?, ":12", "a command is repeated")
}

#[test]
fn a_request_that_crosses_the_recall_runs_once() {
    scenario(cross_the_recall).holds().finds(SeededBug::ReturnBeforeMark, "a command is lost");
}

/// A message waits for its commit when the primary is told to hand over.
fn hold_a_message(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, heir, other], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let mut subscribers = everywhere(cluster, &["SUBSCRIBE news"])?;
    let writer = client(cluster, primary, &["MULTI", "INCR count", "PUBLISH news first"])?;
    [heir, other].iter().for_each(|follower| stalls.stall(Stalled::Streams, *follower, &[primary]));
    send(&writer, &["EXEC", "PUBLISH news second"])?;
    let _operator = ask(cluster, heir)?;
    cluster.sleep_ms(200);
    stalls.end_all();
    successor(cluster, &[heir])?;
    cluster.served(heir, &["PUBLISH", "news", "third"])?;
    subscribers.iter_mut().try_for_each(|subscriber| {
        ["first", "second", "third"]
            .iter()
            .try_for_each(|it| expect(&next(subscriber)?, &message(it), MISSED))
    })
}

#[test]
fn a_subscriber_gets_all_messages_of_the_last_primary_before_it_moves() {
    scenario(hold_a_message).holds().finds(SeededBug::SubscriberLeavesEarly, MISSED);
}

/// The last primary does not reach a follower until the next one has published.
fn come_late(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, heir, follower], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let [late, punctual] = [follower, primary].map(|node| client(cluster, node, &["SUBSCRIBE news"]));
    stalls.stall(Stalled::Passages, follower, &[heir]);
    switch_over(cluster, heir)?;
    cluster.served(heir, &["PUBLISH", "news", "first"])?;
    stalls.end_all();
    cluster.sleep_ms(300);
    cluster.served(heir, &["PUBLISH", "news", "second"])?;
    expect(&next(&mut punctual?)?, &message("first"), "a punctual subscriber suffers")?;
    ensure(late?.reply().is_err_and(|error| error.kind() == std::io::ErrorKind::UnexpectedEof), MISSED)
}

#[test]
fn a_session_that_comes_late_is_closed() {
    scenario(come_late).holds().finds(SeededBug::LateSessionResumes, MISSED);
}

fn keep_state(cluster: &Rc<Cluster>) -> Verdict {
    let [_, heir, _] = roles(cluster)?;
    let mut queuing = everywhere(cluster, &["SELECT 2", "MULTI", "SELECT 3", "INCR count", "ECHO e"])?;
    let mut watching = everywhere(cluster, &["WATCH key"])?;
    let mut caching = everywhere(cluster, &["HELLO 3", "CLIENT TRACKING ON", "GET key"])?;
    let ids = caching.iter_mut().map(|it| says(it, "CLIENT ID")).collect::<Verdict<Vec<_>>>()?;
    switch_over(cluster, heir)?;
    cluster.served(heir, &["SET", "key", "new"])?;
    for node in 0..3 {
        let expected = format!(r#"[+OK, :{}, "e"]"#, node + 1);
        expect(&says(&mut queuing[node], "EXEC")?, &expected, "a transaction has changed")?;
        says(&mut watching[node], "MULTI")?;
        expect(&says(&mut watching[node], "EXEC")?, "null", "a watch has missed a change")?;
        let first = says(&mut caching[node], "CLIENT ID")?;
        expect(&first, r#"["invalidate", null]"#, "a cache is stale")?;
        expect(&next(&mut caching[node])?, &ids[node], "a client has another id")?;
        says(&mut caching[node], "GET key")?;
    }
    cluster.served(heir, &["DEL", "key"])?;
    caching
        .iter_mut()
        .try_for_each(|it| expect(&next(it)?, r#"["invalidate", ["key"]]"#, "tracking has ended"))
}

#[test]
fn transactions_go_on_watches_fail_and_caches_are_dropped() {
    scenario(keep_state)
        .holds()
        .finds(SeededBug::MovedWatchHolds, "a watch has missed")
        .finds(SeededBug::MovedCacheStays, "a cache is stale");
}

/// Clients block in the opposite order of that in which they reach the next primary.
fn stay_blocked(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, heir, follower] = roles(cluster)?;
    cluster.served(primary, &["XADD", "events", "1-1", "old", "entry"])?;
    let block = |node, line| {
        let (before, client) = (cluster.info(primary, "blocked_clients"), post(cluster, node, &words(line))?);
        watch(cluster, "it is blocked", || cluster.info(primary, "blocked_clients") > before).map(|()| client)
    };
    let waiters = [follower, primary, heir].map(|node| block(node, "BLPOP jobs 0"));
    let mut reader = block(follower, "XREAD BLOCK 0 STREAMS events $")?;
    let (began, mut impatient) = (cluster.system.elapsed(), block(follower, "BLPOP nothing 2")?);
    cluster.sleep_ms(1_000);
    switch_over(cluster, heir)?;
    let mut writer = client(cluster, heir, &[])?;
    send(&writer, &["RPUSH jobs 0 1 2", "LPOP jobs", "XADD events 2-1 new entry"])?;
    expect(&[next(&mut writer)?, next(&mut writer)?].join(" "), ":3 null", "a waiter is overtaken")?;
    for (rank, waiter) in waiters.into_iter().enumerate() {
        expect(&next(&mut waiter?)?, &format!(r#"["jobs", "{rank}"]"#), "a waiter has lost its rank")?;
    }
    expect(&next(&mut reader)?, r#"[["events", [["2-1", ["new", "entry"]]]]]"#, "a reader has lost its id")?;
    expect(&next(&mut impatient)?, "null", "a timeout is lost")?;
    let waited_ms = (cluster.system.elapsed() - began).as_millis();
    ensure((2_000..2_100).contains(&waited_ms), &format!("a deadline has moved: {waited_ms} ms"))
}

#[test]
fn blocked_clients_keep_their_ranks_deadlines_and_ids() {
    scenario(stay_blocked)
        .holds()
        .finds(SeededBug::MovedWaiterLosesRank, "lost its rank")
        .finds(SeededBug::MovedWaiterWaitsAnew, "a deadline has moved");
}

/// The heir crashes after the sessions have left the primary, which may then be chosen again.
fn lose_the_heir(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, heir, follower], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let clients = [primary, follower].map(|node| client(cluster, node, &[&format!("INCR count:{node}")]));
    stalls.stall(Stalled::Passages, follower, &[primary]);
    let _operator = ask(cluster, heir)?;
    cluster.system.sleep(Duration::from_micros(fastrand::u64(..8_000)));
    crash(cluster, heir);
    stalls.end_all();
    cluster.sleep_ms(100);
    for (node, client) in [primary, follower].into_iter().zip(clients) {
        let (client, key) = (client?, format!("count:{node}"));
        let reply = client.post(&[&["INCR", &key]]).ok().and_then(|()| reply_within(client, 5_000));
        let count = cluster.served(successor(cluster, &[primary, follower])?, &["GET", &key])?;
        let is_right = match reply {
            Some(reply) => reply == Reply::Integer(2) && count == Reply::bulk("2"),
            None => ["1", "2"].map(Reply::bulk).contains(&count),
        };
        ensure(is_right, &format!("the count is {count:?}"))?;
    }
    Ok(())
}

#[test]
fn the_mirror_serves_again_if_the_heir_crashes_during_a_hand_over() {
    scenario(lose_the_heir).holds();
}
