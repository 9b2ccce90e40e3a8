//! Clients that block, while tries are late, wake-ups are lost and nodes fail.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use annulus::seeded_bug::SeededBug;
use support::harness::Reply;

use super::transactions::key_at;
use super::{Scenario, ensure, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::faults::{cut, cuts_off};
use crate::machines::system::Fate;
use crate::machines::traps::{Asks, Sent, Trap, held_if};

const LOST: &str = "an element is lost";
const NOT_WOKEN: &str = "a waiter is not woken in time";

/// Returns the elements of two lists at one moment.
const BOTH_LISTS: &str = "local all = redis.call('LRANGE', KEYS[1], 0, -1) \
    for _, element in ipairs(redis.call('LRANGE', KEYS[2], 0, -1)) do all[#all + 1] = element end return all";

/// Sends a command, and gives it the time to block.
fn block(cluster: &Cluster, node: usize, command: &[&str]) -> Verdict<Connection> {
    let client = Connection::resp(&cluster.system, node).map_err(|error| error.to_string())?;
    client.post(&[command]).map_err(|error| error.to_string())?;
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
    cluster.sleep_ms(1_500);
    drop(trap);
    is_accounted_for(cluster, &key, 6, &waiter.reply().map_err(|error| error.to_string())?)
}

#[test]
fn a_try_of_unknown_outcome_is_not_repeated() {
    Scenario(Layout { replicas: 1, ..Layout::default() }, lose_the_answer_to_a_try)
        .holds()
        .finds(SeededBug::UnknownTryRepeated, LOST);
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
    let until = cluster.system.elapsed() + Duration::from_millis(1_500);
    cluster.machine(1, |machine| machine.paused_until = until);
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
    cluster.sleep_ms(2_000);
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

/// What the clients of a queue have been told.
#[derive(Default)]
struct Ledger {
    acknowledged: BTreeSet<Vec<u8>>,
    delivered: Vec<Vec<u8>>,
    /// The number of pops whose outcome is unknown.
    unknown: usize,
    has_ended: bool,
}

fn produce(cluster: &Cluster, producer: usize, ledger: &RefCell<Ledger>) {
    for number in (0..).take_while(|_| !ledger.borrow().has_ended) {
        let (key, element) = (["a", "b"][number % 2], format!("{producer}.{number}"));
        if let Some(Reply::Integer(_)) = cluster.call(fastrand::usize(..3), &["RPUSH", key, &element]) {
            ledger.borrow_mut().acknowledged.insert(element.into());
        }
        cluster.sleep_ms(fastrand::u64(..120));
    }
}

fn consume(cluster: &Cluster, ledger: &RefCell<Ledger>) {
    while !ledger.borrow().has_ended {
        cluster.sleep_ms(fastrand::u64(..20));
        let Ok(mut client) = Connection::resp(&cluster.system, fastrand::usize(..3)) else { continue };
        let timeout = ["0.002", "0.05", "1"][fastrand::usize(..3)];
        if fastrand::u8(..4) == 0 {
            // A move loses nothing, whatever its outcome is.
            drop(client.call(&["BLMOVE", "a", "b", "LEFT", "RIGHT", timeout]));
            continue;
        }
        let reply = client.call(&["BLPOP", "a", "b", timeout]);
        let mut ledger = ledger.borrow_mut();
        match reply {
            Ok(Reply::List(ref parts)) if let [_, Reply::Bulk(element)] = &parts[..] => {
                ledger.delivered.push(element.clone());
            }
            Ok(Reply::Error(text)) => ledger.unknown += usize::from(text.starts_with("TIMEOUT")),
            Ok(_) => {}
            Err(_) => ledger.unknown += 1,
        }
    }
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
    let ledger = Rc::new(RefCell::new(Ledger::default()));
    let shared = Rc::clone(&ledger);
    let verdicts = cluster.at_once(8, move |cluster, number| {
        match number {
            0 => {
                let verdict = disturb(cluster);
                shared.borrow_mut().has_ended = true;
                return verdict;
            }
            1 | 2 => produce(cluster, number, &shared),
            _ => consume(cluster, &shared),
        }
        Ok(())
    });
    verdicts.into_iter().collect::<Verdict>()?;
    let Ledger { acknowledged, mut delivered, unknown, .. } = ledger.take();
    ensure(delivered.len() > acknowledged.len() / 2 && delivered.len() > 10, "the queue stands still")?;
    let Reply::List(left) = cluster.served(0, &["EVAL", BOTH_LISTS, "2", "a", "b"])? else {
        return Err(LOST.into());
    };
    delivered.extend(
        left.into_iter().filter_map(|it| if let Reply::Bulk(element) = it { Some(element) } else { None }),
    );
    let distinct: BTreeSet<Vec<u8>> = delivered.iter().cloned().collect();
    ensure(distinct.len() == delivered.len(), "an element is delivered twice")?;
    let lost = acknowledged.difference(&distinct).count();
    ensure(lost <= unknown, &format!("{LOST}: {lost} after {unknown} pops of unknown outcome"))
}

#[test]
fn no_element_is_delivered_twice_or_lost_without_a_pop_of_unknown_outcome() {
    Scenario(Layout { workers: 2, ..saving(Durability::Always) }, run_a_queue_under_faults).holds();
}
