//! Clients that block, while tries are late, wake-ups are lost and nodes fail.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use annulus::config::RENEWAL_INTERVAL;
use annulus::config::{Durability, STOP_TIMEOUT};
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::transactions::key_at;
use super::{Scenario, ensure, one_replica, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::faults::{cut, cuts_off};
use crate::machines::queue::Queue;
use crate::machines::system::Fate;
use crate::machines::traps::{Asks, Sent, Trap, held_if};

const LOST: &str = "an element is lost";
const NOT_WOKEN: &str = "a waiter is not woken in time";

/// Sends a command, and gives it the time to block.
fn block(cluster: &Cluster, node: usize, command: &[&str]) -> Verdict<Connection> {
    let client = cluster.post(node, &[command])?;
    cluster.sleep_ms(20);
    Ok(client)
}

/// Checks that a pop has taken one of a list's `pushed` elements exactly if its reply says so.
fn is_accounted_for(cluster: &Cluster, key: &str, pushed: i64, reply: &Reply) -> Verdict {
    cluster.sleep_ms(1_000);
    let taken: &[i64] = match reply {
        Reply::List(_) => &[1],
        Reply::Error(text) if text.starts_with("TIMEOUT") => &[0, 1],
        _ => &[0],
    };
    let left = cluster.served(2, &["LLEN", key])?;
    let holds = taken.iter().any(|taken| left == Reply::Integer(pushed - taken));
    ensure(holds, &format!("{LOST}: {left:?} of {pushed} are left after {reply:?}"))
}

/// On a standalone node, a pop is pipelined behind the push that wakes a waiter.
fn pop_behind_a_push(cluster: &Rc<Cluster>) -> Verdict {
    let mut waiter = block(cluster, 0, &["BLPOP", "k", "1"])?;
    let _other = cluster.post(0, &[&["RPUSH", "k", "a"], &["LPOP", "k"]])?;
    ensure(matches!(waiter.reply(), Ok(Reply::List(_))), "the waiter was overtaken")
}

#[test]
fn a_standalone_node_serves_a_waiter_before_a_later_pop() {
    Scenario(Layout { is_standalone: true, nodes: 1, workers: 4, ..Layout::default() }, pop_behind_a_push)
        .holds()
        .finds(SeededBug::WokenWaiterOvertaken, "overtaken");
}

/// A waiter takes one of two elements, and leaves while the shard of the list stays taken.
fn leave_beside_a_taken_shard(cluster: &Rc<Cluster>) -> Verdict {
    for key in ["a", "b", "c", "d"] {
        let first = block(cluster, 0, &["BLPOP", "other", key, "0"])?;
        let mut second = block(cluster, 0, &["BLPOP", key, "0"])?;
        cluster.machine(0, |machine| machine.taken_shards_percent = 100);
        // The first waiter is woken for both keys, and takes the element of the other one.
        let _pusher =
            cluster.post(0, &[&["MULTI"], &["RPUSH", "other", "x"], &["RPUSH", key, "x"], &["EXEC"]])?;
        second.set_patience_ms(100);
        ensure(matches!(second.reply(), Ok(Reply::List(_))), NOT_WOKEN)?;
        cluster.machine(0, |machine| machine.taken_shards_percent = 0);
        drop(first);
    }
    Ok(())
}

#[test]
fn a_waiter_that_leaves_passes_its_turn_on_although_the_shard_is_taken() {
    Scenario(
        Layout { is_standalone: true, nodes: 1, workers: 2, ..Layout::default() },
        leave_beside_a_taken_shard,
    )
    .holds()
    .finds(SeededBug::LockedShardEndsWakeUps, NOT_WOKEN);
}

/// The try after a wake-up is still on its way when the time of the client is over.
fn try_past_the_timeout(cluster: &Rc<Cluster>) -> Verdict {
    let key = key_at(cluster, 2)?;
    let mut waiter = block(cluster, 0, &["BLPOP", &key, "0.1"])?;
    let trap = Trap::set(cluster, |sent| held_if((sent.from, sent.asks) == (0, Asks::Proposal)));
    cluster.served(2, &["RPUSH", &key, "a"])?;
    ensure(trap.springs(), NOT_WOKEN)?;
    cluster.sleep_ms(120);
    drop(trap);
    is_accounted_for(cluster, &key, 1, &waiter.reply().map_err(|error| error.to_string())?)
}

#[test]
fn a_try_that_was_sent_decides_the_reply_also_after_the_timeout() {
    Scenario(Layout::default(), try_past_the_timeout).holds().finds(SeededBug::TimeoutOvertakesTry, LOST);
}

/// A try takes an element, and its answer arrives when its node has given up on it.
fn lose_the_answer_to_a_try(cluster: &Rc<Cluster>) -> Verdict {
    let key = key_at(cluster, 2)?;
    cluster.served(2, &["RPUSH", &key, "a", "b", "c", "d", "e", "f"])?;
    let trap = Trap::set(cluster, |sent| held_if((sent.from, sent.to) == (2, 0)));
    let mut waiter = block(cluster, 0, &["BLPOP", &key, "0"])?;
    cluster.sleep_ms(2_500);
    drop(trap);
    is_accounted_for(cluster, &key, 6, &waiter.reply().map_err(|error| error.to_string())?)
}

#[test]
fn a_try_of_unknown_outcome_is_not_repeated() {
    Scenario(one_replica(), lose_the_answer_to_a_try).holds().finds(SeededBug::UnknownTryRepeated, LOST);
}

/// Pushes through a node, and checks that a waiter gets the element within so many milliseconds.
fn push_to(cluster: &Cluster, (node, key): (usize, &str), waiter: &mut Connection, ms: u64) -> Verdict {
    cluster.served(node, &["RPUSH", key, "a"])?;
    let (pushed_at, reply) = (cluster.system.elapsed(), waiter.reply());
    let waited = cluster.system.elapsed() - pushed_at;
    let is_served =
        matches!(reply, Ok(Reply::List(_) | Reply::Bulk(_))) && waited < Duration::from_millis(ms);
    ensure(is_served, &format!("{NOT_WOKEN}: {reply:?} after {waited:?}"))
}

/// The node of the longest waiter hangs, and later the proposer of the key dies.
fn lose_wake_ups(cluster: &Rc<Cluster>) -> Verdict {
    let key = key_at(cluster, 2)?;
    let hanging = block(cluster, 1, &["BLPOP", &key, "0"])?;
    let [second, third] = [(); 2].map(|()| block(cluster, 0, &["BLPOP", &key, "0"]));
    cluster.sleep_ms(fastrand::u64(1_000..2_000));
    cluster.pause(1, 1_500);
    push_to(cluster, (2, &key), &mut second?, 1_000)?;
    drop(hanging);
    cluster.sleep_ms(2_000);
    cluster.wait_until_healthy()?;
    cluster.kill(2);
    cluster.sleep_ms(100);
    push_to(cluster, (1, &key), &mut third?, 1_000)
}

#[test]
fn a_lost_wake_up_costs_at_most_a_second() {
    Scenario(Layout::default(), lose_wake_ups).holds().finds(SeededBug::WaitersNotRenewed, NOT_WOKEN);
}

/// Clients of all kinds wait for seconds, and then get their elements at once.
fn wait_idly(cluster: &Rc<Cluster>) -> Verdict {
    cluster.served(0, &["XGROUP", "CREATE", "s", "g", "$", "MKSTREAM"])?;
    let mut waiters = Vec::new();
    for command in [
        "BLPOP a b 0",
        "BLMOVE c d LEFT LEFT 0",
        "XREAD BLOCK 0 STREAMS s t $ $",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
    ] {
        for node in 0..cluster.layout.nodes {
            waiters.push(block(cluster, node, &command.split(' ').collect::<Vec<_>>())?);
        }
    }
    // The first tries have changed the stream, which the other waiters learn with their renewals.
    cluster.sleep_ms(6_000);
    let requests = Rc::new(Cell::new(0));
    let counted = Rc::clone(&requests);
    let trap = Trap::set(cluster, move |sent: &Sent<'_>| {
        counted.set(counted.get() + usize::from(!sent.key.is_empty()));
        Fate::Passes
    });
    cluster.sleep_ms(3_000);
    drop(trap);
    ensure(requests.get() == 0, &format!("idle waiters have caused {} requests", requests.get()))?;
    for (number, waiter) in waiters.iter_mut().take(2 * cluster.layout.nodes).enumerate() {
        let key = if number < cluster.layout.nodes { "b" } else { "c" };
        push_to(cluster, (cluster.any_member(), key), waiter, 20)?;
        cluster.sleep_ms(20);
    }
    Ok(())
}

#[test]
fn idle_waiters_ask_no_replica_and_are_woken_at_once() {
    Scenario(Layout { nodes: 4, workers: 2, ..Layout::default() }, wait_idly).holds();
}

/// One push has an element for each of many waiters.
fn push_for_all(cluster: &Rc<Cluster>) -> Verdict {
    const WAITERS: usize = 30;
    let waiters = (0..WAITERS).map(|number| block(cluster, number % 3, &["BLPOP", "q", "0"]));
    let mut waiters = waiters.collect::<Verdict<Vec<_>>>()?;
    cluster.served(0, &[&["RPUSH", "q"][..], &["a"; WAITERS]].concat())?;
    let pushed_at = cluster.system.elapsed();
    let are_served = waiters.iter_mut().all(|waiter| matches!(waiter.reply(), Ok(Reply::List(_))));
    let waited = cluster.system.elapsed() - pushed_at;
    ensure(are_served && waited < RENEWAL_INTERVAL, &format!("{NOT_WOKEN}: the last one after {waited:?}"))
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_waiter_that_is_served_wakes_the_next_without_a_renewal() {
    // Only some of the pushes meet a renewal.
    let push_often = |cluster: &Rc<Cluster>| (0..12).try_for_each(|_| push_for_all(cluster));
    Scenario(Layout::default(), push_often)
        .holds()
        .finds(SeededBug::ServedWaiterStays, NOT_WOKEN)
        .finds(SeededBug::ServedWaiterTakesWakeUp, NOT_WOKEN);
}

fn stop_beside_a_waiter(cluster: &Rc<Cluster>) -> Verdict {
    let _waiter = block(cluster, 0, &["BLPOP", "q", "0"])?;
    let begun = cluster.system.elapsed();
    cluster.stop(0)?;
    let took = cluster.system.elapsed() - begun;
    ensure(took < STOP_TIMEOUT, &format!("the stop has taken {took:?}"))
}

#[test]
fn a_node_that_stops_does_not_wait_for_blocked_clients() {
    Scenario(Layout::default(), stop_beside_a_waiter).holds();
}

fn disturb(cluster: &Cluster) -> Verdict {
    for _ in 0..4 {
        cluster.sleep_ms(fastrand::u64(200..800));
        let (node, ms) = (fastrand::usize(..3), fastrand::u64(50..2_500));
        match fastrand::u8(..4) {
            0 => cut(cluster, ms, cuts_off(node)),
            1 => cluster.system.with_network(|network, _| network.reset_some(node, 0.5)),
            2 => cluster.hold_a_worker(node, ms),
            _ => {
                cluster.kill(node);
                cluster.sleep_ms(ms);
                cluster.start(node);
            }
        }
        cluster.wait_until_healthy()?;
    }
    Ok(())
}

/// Two clients push and five pop, while nodes are killed, cut off and held.
fn run_a_queue_under_faults(cluster: &Rc<Cluster>) -> Verdict {
    let (queue, has_ended) = (Rc::new(Queue::new(cluster, false)), Cell::new(false));
    let shared = Rc::clone(&queue);
    let verdicts = cluster.at_once(8, move |cluster, number| {
        if number == 0 {
            let verdict = disturb(cluster);
            has_ended.set(true);
            return verdict;
        }
        while !has_ended.get() {
            let (send, pause_ms): (fn(&Queue, &mut Connection) -> bool, _) =
                if number < 3 { (Queue::push, 120) } else { (Queue::pop, 20) };
            cluster.sleep_ms(fastrand::u64(..pause_ms));
            if let Ok(mut open) = Connection::resp(&cluster.system, fastrand::usize(..3)) {
                send(&shared, &mut open);
            }
        }
        Ok(())
    });
    verdicts.into_iter().collect::<Verdict>()?;
    let [acknowledged, delivered, _] = queue.counts();
    ensure(delivered > acknowledged / 2 && delivered > 10, "the queue stands still")?;
    queue.judge()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn no_element_is_delivered_twice_or_lost_without_a_pop_of_unknown_outcome() {
    Scenario(Layout { workers: 2, ..saving(Durability::Always) }, run_a_queue_under_faults).holds();
}
