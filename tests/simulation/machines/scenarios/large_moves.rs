//! A long list that never rests gets new replicas, over links that need several timeouts for a copy of it.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::exchanges::{ERROR, connect, send_all};
use super::transactions::key_at;
use super::{Scenario, ensure, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::faults::{cuts_off, set_cut};
use crate::machines::operator::retire;
use crate::machines::system::Fate;

const LIST_BYTES: usize = 300_000;

const UNAVAILABLE: &str = "the list is unavailable";
const SENT_AGAIN: &str = "the list is sent too often";

/// Makes the list, of bytes that nothing else has many of, and then lets a link carry 100 KB a second.
fn fill(cluster: &Cluster, key: &str) -> Verdict {
    let push = format!("RPUSH {key} {}", vec!["#".repeat(1_000); LIST_BYTES / 1_000].join(" "));
    send_all(&mut connect(cluster, 0)?, &push)?;
    cluster.sleep_ms(500);
    let slow = (Duration::from_millis(2), 200);
    cluster.system.with_network(|network, _| (network.distance, network.window_bytes) = slow);
    Ok(())
}

/// Counts the bytes of the list that nodes send from now on.
fn count_list(cluster: &Cluster) -> Rc<Cell<usize>> {
    let sent = Rc::new(Cell::new(0));
    let counts = Rc::clone(&sent);
    cluster.system.state.borrow_mut().network.filter = Some(Box::new(move |_, _, bytes: &[u8]| {
        counts.set(counts.get() + bytes.windows(4).filter(|it| it == b"####").count());
        Fate::Passes
    }));
    sent
}

/// Pushes to the list during a `change`. Fails if a push waits half as long as a copy takes. Returns the copies.
fn push_during(cluster: &Rc<Cluster>, key: &str, change: fn(&Cluster) -> Verdict) -> Verdict<f64> {
    let (sent, stops, push) = (count_list(cluster), Cell::new(false), format!("RPUSH {key} job"));
    let verdicts = cluster.at_once(2, move |cluster, client| {
        if client == 0 {
            let verdict = change(cluster).and_then(|()| cluster.wait_until_healthy());
            cluster.sleep_ms(4_000);
            stops.set(true);
            return verdict;
        }
        let mut open = connect(cluster, 0)?;
        while !stops.get() {
            let began = cluster.system.elapsed();
            send_all(&mut open, &push)?;
            ensure(cluster.system.elapsed() < began + Duration::from_millis(1_500), UNAVAILABLE)?;
            cluster.sleep_ms(20);
        }
        Ok(())
    });
    verdicts.into_iter().collect::<Verdict>()?;
    Ok(sent.get() as f64 / LIST_BYTES as f64)
}

fn at_most(most: f64, copies: f64) -> Verdict {
    ensure(copies.round() <= most, &format!("{SENT_AGAIN}: {copies:.1} times"))
}

fn join(cluster: &Rc<Cluster>) -> Verdict<f64> {
    fill(cluster, "queue")?;
    push_during(cluster, "queue", |cluster| {
        cluster.start(3);
        Ok(())
    })
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_joins_gets_a_busy_list_once() {
    // About one seed in ten ends an epoch in the middle of a round.
    Scenario(Layout::default(), |cluster| at_most(1.0, join(cluster)?))
        .holds_often(36)
        .finds(SeededBug::BusyValuesFromAllSources, SENT_AGAIN)
        .finds(SeededBug::FutureOwnersGetWholeCells, SENT_AGAIN);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_busy_list_whose_page_waits_for_the_disk_is_sent_once() {
    let join_on_slow_disks = |cluster: &Rc<Cluster>| {
        (0..3).for_each(|node| cluster.machine(node, |it| it.disk.sync_time = Duration::from_millis(30)));
        at_most(1.0, join(cluster)?)
    };
    Scenario(saving(Durability::Always), join_on_slow_disks)
        .holds()
        .finds(SeededBug::UnsavedPageSentInOnePiece, SENT_AGAIN);
}

/// Has a node join, and lets the node that `stalled` gives for the list's source stand still when that begins to send.
fn join_with_a_stall(cluster: &Cluster, stalled: fn(usize) -> usize, time_ms: u64) -> Verdict {
    let source = Rc::new(Cell::new(None));
    let (finds, counts) = (Rc::clone(&source), cluster.system.state.borrow_mut().network.filter.take());
    let mut counts = counts.expect("the copies are counted");
    cluster.system.state.borrow_mut().network.filter = Some(Box::new(move |from, to, bytes: &[u8]| {
        finds.set(finds.get().or(bytes.ends_with(&[b'#'; 100]).then_some(from)));
        counts(from, to, bytes)
    }));
    cluster.system.with_network(|network, _| network.window_bytes *= 2);
    cluster.start(3);
    if let Some(source) = (0..500).inspect(|_| cluster.sleep_ms(10)).find_map(|_| source.get()) {
        cluster.pause(stalled(source), time_ms);
    }
    Ok(())
}

#[test]
fn a_busy_list_stays_available_while_its_source_stands_still_for_the_copy() {
    let stall_the_source = |cluster: &Rc<Cluster>| {
        let key = key_at(cluster, 1)?;
        fill(cluster, &key)?;
        at_most(
            1.0,
            push_during(cluster, &key, |cluster| join_with_a_stall(cluster, |source| source, 1_600))?,
        )
    };
    Scenario(Layout::default(), stall_the_source)
        .holds()
        .finds(SeededBug::ProposerSendsBusyValue, UNAVAILABLE);
}

fn join_and_leave(cluster: &Rc<Cluster>) -> Verdict {
    at_most(2.0, join(cluster)?)?;
    at_most(2.0, push_during(cluster, "queue", |cluster| retire(cluster, 1, "LEAVE"))?)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_busy_list_is_sent_at_most_twice_to_a_new_replica_and_stays_available() {
    Scenario(Layout::default(), join_and_leave).holds();
}

/// A replica has missed the whole list, because it was cut off when that was made.
fn catch_up_slowly(cluster: &Rc<Cluster>) -> Verdict {
    let key = key_at(cluster, 1)?;
    set_cut(cluster, true, cuts_off(2));
    cluster.wait_until("the node is taken for unreachable", || cluster.info(0, "links_lost") > Some(0))?;
    fill(cluster, &key)?;
    let copies = push_during(cluster, &key, |cluster| {
        cluster.system.state.borrow_mut().network.reset_some(2, 1.0);
        set_cut(cluster, false, cuts_off(2));
        cluster.sleep_ms(5_000);
        Ok(())
    })?;
    at_most(1.0, copies)
}

#[test]
fn a_slow_transfer_to_a_replica_is_not_repeated() {
    Scenario(Layout::default(), catch_up_slowly).holds().finds(SeededBug::SlowTransferRepeated, SENT_AGAIN);
}

#[test]
fn a_new_replica_gets_a_long_value_that_has_only_just_come_to_rest() {
    let leave = |cluster: &Rc<Cluster>| {
        fill(cluster, "queue")?;
        retire(cluster, 1, "LEAVE")?;
        let has_it =
            |node| cluster.call(node, &["AT", "ONE", "TYPE", "queue"]) == Some(Reply::Simple("list".into()));
        ensure([0, 2, 3].into_iter().all(has_it), "a replica lacks the list")
    };
    Scenario(Layout { nodes: 4, has_anti_entropy: false, ..Layout::default() }, leave)
        .holds()
        .finds(SeededBug::BusyValueLeftOut, "lacks");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_late_replica_does_not_make_the_proposer_send_a_list_that_is_on_its_way() {
    let stall_another = |cluster: &Rc<Cluster>| {
        let key = key_at(cluster, 1)?;
        fill(cluster, &key)?;
        at_most(
            1.0,
            push_during(cluster, &key, |cluster| join_with_a_stall(cluster, |source| 2 - source, 800))?,
        )
    };
    Scenario(Layout::default(), stall_another).holds().finds(SeededBug::LateReplicaCostsTransfer, SENT_AGAIN);
}

/// The proposer has missed a change of the list, and fetches the list while pushes wait.
fn fetch_slowly(cluster: &Rc<Cluster>) -> Verdict {
    let key = key_at(cluster, 1)?;
    fill(cluster, &key)?;
    let is_cut = |from, to| from != to && (from == 1 || to == 1);
    set_cut(cluster, true, is_cut);
    cluster.sleep_ms(4_000);
    cluster.served(0, &["RPUSH", &key, "job"])?;
    cluster.system.state.borrow_mut().network.reset_some(1, 1.0);
    set_cut(cluster, false, is_cut);
    cluster.wait_until_healthy()?;
    cluster.sleep_ms(1_000);
    let sent = count_list(cluster);
    let pushes = cluster
        .at_once(3, move |cluster, node| send_all(&mut connect(cluster, node)?, &format!("RPUSH {key} job")));
    pushes.into_iter().try_for_each(|push| push.map(drop))?;
    cluster.sleep_ms(3_000);
    // Anti-entropy may find the difference meanwhile, and send a copy too.
    at_most(2.0, sent.get() as f64 / LIST_BYTES as f64)
}

#[test]
fn a_proposer_fetches_a_long_list_once_and_its_requests_wait_for_that() {
    Scenario(Layout::default(), fetch_slowly)
        .holds()
        .finds(SeededBug::TransferTakesTimeOfRequests, ERROR)
        .finds(SeededBug::FetchedValueLostWithItsRound, SENT_AGAIN);
}
