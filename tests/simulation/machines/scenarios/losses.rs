//! A replica that has acknowledged writes and loses them, while the only other one that has them is away.

use std::ops::Range;
use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, hang_log, lose_unsynced, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::faults::{cuts_off, flip_a_byte, set_cut};
use crate::machines::operator;

const LOST: &str = "an acknowledged write is not found";

/// Writes keys at the same time with a command, and returns those that were acknowledged.
fn write(cluster: &Rc<Cluster>, command: &'static str, keys: Range<usize>) -> Vec<String> {
    let written = cluster.at_once(keys.len(), move |cluster, place| {
        // One after the other, so that changes do not wait for each other.
        cluster.sleep_ms(10 * place as u64);
        let key = format!("key:{}", keys.start + place);
        let mut open = cluster.connect(0).ok()?;
        // The scenarios go on after the timeout of an operation, although a change waits longer for its outcome.
        open.set_patience_ms(1_010);
        matches!(open.call(&[command, &key, "v"]), Ok(Reply::Simple(_) | Reply::Integer(1))).then_some(key)
    });
    written.into_iter().flatten().collect()
}

/// The first two nodes take writes, and then the second one is ended by `end`, which may write more. It returns to the
/// third node only. Reads there may be refused, but none may miss a write.
fn return_to_the_third(cluster: &Rc<Cluster>, end: impl FnOnce() -> Vec<String>) -> Verdict {
    set_cut(cluster, true, cuts_off(2));
    let keys = [write(cluster, "SET", 0..20), end()].concat();
    ensure(keys.len() >= 20, "a majority takes no writes")?;
    set_cut(cluster, true, cuts_off(0));
    set_cut(cluster, false, cuts_off(2));
    cluster.start(1);
    cluster.sleep_ms(10_000);
    ensure(keys.iter().all(|key| cluster.call(2, &["GET", key]) != Some(Reply::Null)), LOST)?;
    set_cut(cluster, false, cuts_off(0));
    operator::heal(cluster)?;
    keys.iter().try_for_each(|key| ensure(cluster.served(2, &["GET", key])? == Reply::bulk("v"), LOST))
}

/// The last writes meet a disk that hangs, and then the power fails.
fn lose_the_last_writes(cluster: &Rc<Cluster>) -> Verdict {
    return_to_the_third(cluster, || {
        hang_log(cluster, 1);
        let keys = [write(cluster, "SET", 20..30), write(cluster, "SETNX", 30..50)].concat();
        lose_unsynced(cluster, 1);
        keys
    })
}

#[test]
fn a_node_that_has_lost_its_memory_counts_for_no_read() {
    let scenario = Scenario(Layout::default(), lose_the_last_writes);
    scenario.holds().finds(SeededBug::RecoveringCounted, LOST).finds(SeededBug::RecoveredFromOne, LOST);
}

#[test]
fn a_node_that_may_have_lost_its_last_writes_counts_for_no_read() {
    Scenario(saving(Durability::Interval), lose_the_last_writes)
        .holds()
        .finds(SeededBug::LostTailTrusted, LOST);
}

#[test]
fn a_replica_acknowledges_only_what_its_disk_has() {
    let scenario = Scenario(saving(Durability::Always), lose_the_last_writes);
    scenario
        .holds()
        .finds(SeededBug::AnsweredBeforeSaved, LOST)
        .finds(SeededBug::RepliedBeforeTheOthers, LOST);
}

#[test]
fn a_node_with_an_old_copy_of_its_values_counts_for_no_read() {
    let put_back = |cluster: &Rc<Cluster>| {
        let [values, copy] = ["values", "copy"].map(|name| cluster.directory(1).join(name));
        cluster.stop(1)?;
        std::fs::create_dir(&copy).expect("the disk works");
        for file in std::fs::read_dir(&values).expect("it has values").flatten() {
            std::fs::copy(file.path(), copy.join(file.file_name())).expect("the disk works");
        }
        cluster.start(1);
        cluster.wait_until_healthy()?;
        return_to_the_third(cluster, || {
            cluster.stop(1).expect("no node depends on it");
            std::fs::remove_dir_all(&values)
                .and_then(|()| std::fs::rename(&copy, &values))
                .expect("the disk works");
            Vec::new()
        })
    };
    Scenario(saving(Durability::Always), put_back).holds().finds(SeededBug::OldCopyTrusted, LOST);
}

#[test]
fn a_node_with_damaged_files_counts_for_no_read() {
    let rot = |cluster: &Rc<Cluster>| {
        return_to_the_third(cluster, || {
            cluster.stop(1).expect("no node depends on it");
            flip_a_byte(&cluster.directory(1).join("values")).expect("it has files");
            Vec::new()
        })
    };
    Scenario(saving(Durability::Always), rot).holds().finds(SeededBug::DamagedTrusted, LOST);
}

/// The second node is killed just after a write, and then its log is changed.
fn kill_and_change_the_log(cluster: &Rc<Cluster>, change: fn(&mut Vec<u8>)) -> Verdict {
    return_to_the_third(cluster, || {
        let keys = write(cluster, "SET", 20..21);
        cluster.kill(1);
        let log = cluster.directory(1).join("values/log-00000001");
        let mut bytes = std::fs::read(&log).expect("it has a log");
        change(&mut bytes);
        std::fs::write(log, bytes).expect("the disk works");
        keys
    })
}

fn last_written(log: &[u8]) -> usize {
    log.iter().rposition(|byte| *byte != 0).expect("it has a block")
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_killed_node_whose_last_block_is_damaged_counts_for_no_read() {
    let rot = |cluster: &Rc<Cluster>| {
        kill_and_change_the_log(cluster, |log| {
            let last = last_written(log);
            log[last] ^= 0x10;
        })
    };
    let cut_off = |cluster: &Rc<Cluster>| {
        kill_and_change_the_log(cluster, |log| log.truncate(last_written(log) / 512 * 512))
    };
    Scenario(saving(Durability::Always), rot).holds().finds(SeededBug::DamagedTailDropped, LOST);
    Scenario(saving(Durability::Interval), rot).holds().finds(SeededBug::DamagedTailDropped, LOST);
    Scenario(saving(Durability::Always), cut_off).holds();
}

#[test]
fn nodes_that_all_end_in_the_middle_of_a_write_have_lost_nothing() {
    let tear = |cluster: &Rc<Cluster>| {
        let keys = write(cluster, "SET", 0..20);
        let loses_power = cluster.layout.durability == Durability::Always;
        for node in 0..3 {
            if loses_power {
                cluster.cut_power(node);
            } else {
                cluster.kill(node);
            }
            let log = cluster.directory(node).join("values/log-00000001");
            let mut bytes = std::fs::read(&log).expect("it has a log");
            // What follows the last block is the beginning of another one.
            bytes.resize((last_written(&bytes) + 1).next_multiple_of(512), 0);
            bytes.extend([7; 512]);
            std::fs::write(log, bytes).expect("the disk works");
        }
        (0..3).for_each(|node| cluster.start(node));
        cluster.wait_until_healthy()?;
        ensure(cluster.describe(0).is_some_and(|it| it.losses == 0), "a loss was declared")?;
        keys.iter().try_for_each(|key| ensure(cluster.served(2, &["GET", key])? == Reply::bulk("v"), LOST))
    };
    Scenario(saving(Durability::Always), tear).holds();
    Scenario(saving(Durability::Interval), tear).holds();
}
