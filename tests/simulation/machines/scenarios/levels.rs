//! What a level promises for a key that is both changed by consensus and written plainly.

use std::cell::Cell;
use std::rc::Rc;

use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::transactions::key_at;
use super::{Scenario, ensure};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::traps::{Asks, Trap, held_if};

const STALE: &str = "a read at `one` misses a write at `all`";

/// Writes and removes a key through each node, while the proposer's acceptances do not reach node 1.
fn write_at_all_after_a_change(cluster: &Rc<Cluster>) -> Verdict {
    let key = key_at(cluster, 2)?;
    let writes = [(&["SET", &key, "v"][..], Reply::bulk("v")), (&["DEL", &key], Reply::Null)];
    for (node, (write, written)) in (0..3).flat_map(|node| writes.iter().map(move |write| (node, write))) {
        cluster.served(2, &["APPEND", &key, "old"])?;
        cluster.sleep_ms(20);
        let trap =
            Trap::set(cluster, |sent| held_if((sent.from, sent.to, sent.asks) == (2, 1, Asks::Accept)));
        let writer = cluster.post(node, &[&[&["AT", "ALL"], *write].concat()])?;
        let replies = cluster.at_once(2, release_or_write(trap, writer, key.clone()));
        let Some((reply, read)) = replies.into_iter().flatten().next() else { return Err("no reply".into()) };
        ensure(matches!(reply, Reply::Simple(_) | Reply::Integer(1)), &format!("{write:?}: {reply:?}"))?;
        ensure(read == *written, &format!("{STALE}: {read:?} after {write:?} through n{node}"))?;
    }
    Ok(())
}

/// One thread opens the trap after a while. The other returns the writer's reply, and what node 1 has at that moment.
fn release_or_write(
    trap: Trap,
    writer: Connection,
    key: String,
) -> impl Fn(&Cluster, usize) -> Option<(Reply, Reply)> {
    let (trap, writer) = (Cell::new(Some(trap)), Cell::new(Some(writer)));
    move |cluster, thread| {
        if thread == 0 {
            cluster.sleep_ms(100);
            drop(trap.take());
            return None;
        }
        Some((writer.take()?.reply().ok()?, cluster.call(1, &["AT", "ONE", "GET", &key])?))
    }
}

#[test]
fn a_write_at_all_that_meets_a_ballot_is_on_every_replica_when_it_is_acknowledged() {
    Scenario(Layout::default(), write_at_all_after_a_change)
        .holds()
        .finds(SeededBug::MajorityCountsAsAll, STALE);
}

/// Three clients increment a key without a pause, and a fourth writes it at `all`.
fn write_at_all_beside_changes(cluster: &Rc<Cluster>) -> Verdict {
    let has_ended = Rc::new(Cell::new(false));
    let done = cluster.at_once(4, move |cluster, thread| {
        while thread < 3 && !has_ended.get() {
            cluster.call(thread, &["INCR", "busy"]);
        }
        let write =
            |node: &usize| cluster.call(node % 3, &["AT", "ALL", "SET", "busy", "0"]) == Some(Reply::ok());
        let done = if thread == 3 { (0..50).filter(write).count() } else { 0 };
        has_ended.set(true);
        done
    });
    let done: usize = done.into_iter().sum();
    ensure(done >= 45, &format!("only {done} of 50 writes are done"))
}

#[test]
fn writes_at_all_are_done_while_the_key_never_rests() {
    Scenario(Layout::default(), write_at_all_beside_changes).holds();
}
