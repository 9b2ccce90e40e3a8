//! Large values that change in small parts and never rest, while replicas miss some of the changes.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, saving, two_workers};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::faults::{cuts_off, set_cut};

/// Values of this length are sent in parts, which patches overtake.
const LARGE: usize = 200_000;
const KEYS: [&str; 3] = ["a", "b", "c"];

const DIFFERS: &str = "replicas hold different bytes";
const WHOLE: &str = "the whole value is sent too often";

/// Writes a byte at one new offset after the other into each key while `trouble` happens. Afterwards, and before the
/// keys rest, all replicas must follow them; in the end all must have every byte that was acknowledged. Returns how
/// often a whole value was sent, by the nodes that are left.
fn change_during(cluster: &Rc<Cluster>, trouble: fn(&Cluster) -> Verdict) -> Verdict<u64> {
    for key in KEYS {
        cluster.served(0, &["AT", "ALL", "SET", key, &"-".repeat(LARGE)])?;
    }
    let (stops, written) = (Cell::new(false), Rc::new(KEYS.map(|_| RefCell::new(Vec::new()))));
    let done = Rc::clone(&written);
    let verdicts = cluster.at_once(KEYS.len() + 1, move |cluster, client| {
        let Some(key) = KEYS.get(client) else {
            cluster.sleep_ms(100);
            let verdict = trouble(cluster).and_then(|()| wait_until_all_follow(cluster, &done[..]));
            stops.set(true);
            return verdict;
        };
        let mut open = Connection::resp(&cluster.system, 0).expect("it listens");
        for offset in (0..LARGE).take_while(|_| !stops.get()) {
            if let Ok(Reply::Integer(_)) = open.call(&["SETRANGE", key, &offset.to_string(), "x"]) {
                done[client].borrow_mut().push(offset);
            }
            cluster.sleep_ms(fastrand::u64(..40));
        }
        Ok(())
    });
    verdicts.into_iter().collect::<Verdict>()?;
    cluster.sleep_ms(100);
    for (key, offsets) in KEYS.iter().zip(written.iter()) {
        let agreed = cluster.served(0, &["AT", "LINEARIZABLE", "GET", key])?;
        let Reply::Bulk(bytes) = &agreed else { return Err(format!("{key} is gone")) };
        ensure(offsets.borrow().iter().all(|offset| bytes[*offset] == b'x'), DIFFERS)?;
        for node in 0..3 {
            ensure(cluster.served(node, &["AT", "ONE", "GET", key])? == agreed, DIFFERS)?;
        }
    }
    Ok((0..3).filter_map(|node| cluster.info(node, "catch_ups_whole")).sum())
}

/// Waits until every node has, of each key, a byte that was written after this call.
fn wait_until_all_follow(cluster: &Cluster, written: &[RefCell<Vec<usize>>]) -> Verdict {
    cluster.wait_until_healthy()?;
    let counts: Vec<usize> = written.iter().map(|offsets| offsets.borrow().len()).collect();
    cluster.sleep_ms(3_000);
    for ((key, offsets), count) in KEYS.iter().zip(written).zip(counts) {
        let offset = offsets.borrow().get(count + 1).ok_or("the key cannot be changed")?.to_string();
        let has_it = |node| cluster.call(node, &["AT", "ONE", "GETRANGE", key, &offset, &offset]);
        ensure((0..3).all(|node| has_it(node) == Some(Reply::bulk("x"))), "a replica does not catch up")?;
    }
    Ok(())
}

/// The connections of one node are reset a few times, and what is in them is lost.
fn lose_some_patches(cluster: &Rc<Cluster>) -> Verdict {
    let wholes = change_during(cluster, |cluster| {
        let node = fastrand::usize(1..3);
        set_cut(cluster, true, cuts_off(node));
        cluster.sleep_ms(150);
        cluster.system.state.borrow_mut().network.reset_some(node, 1.0);
        set_cut(cluster, false, cuts_off(node));
        Ok(())
    })?;
    ensure(wholes <= KEYS.len() as u64, WHOLE)
}

#[test]
fn replicas_that_miss_patches_of_busy_keys_end_up_with_the_same_bytes() {
    Scenario(Layout::default(), lose_some_patches).holds().finds(SeededBug::OtherBasePatched, DIFFERS);
}

/// A node is killed, and comes back with what it has saved.
fn kill_a_node(cluster: &Rc<Cluster>) -> Verdict {
    let wholes = change_during(cluster, |cluster| {
        let node = fastrand::usize(1..3);
        cluster.kill(node);
        cluster.sleep_ms(1_000);
        cluster.start(node);
        Ok(())
    })?;
    ensure(wholes <= 2 * KEYS.len() as u64, WHOLE)
}

#[test]
fn a_killed_node_catches_up_with_keys_that_never_rest() {
    Scenario(two_workers(), kill_a_node).holds();
    Scenario(saving(Durability::Interval), kill_a_node).holds();
}
