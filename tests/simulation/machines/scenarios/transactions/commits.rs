//! A transaction takes effect on all its keys or on none, and once, whichever of its steps is late or lost.

use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{INCREMENT_BOTH, NOT_ONCE, Pair};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::operator::order;
use crate::machines::scenarios::{Scenario, ensure, hang_log, lose_unsynced, one_replica, saving};
use crate::machines::system::Fate;
use crate::machines::traps::{Asks, Sent, held_if};

/// A lock is still on its way when its sender loses the connection, and arrives after the transaction has ended. The
/// record is still there then, because its removal is lost.
fn deliver_a_lock_late(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let mut stopped = pair.stop(INCREMENT_BOTH, || {
        let (mut is_stranded, mut has_record, mut is_applied) = (false, false, false);
        move |sent: &Sent<'_>| {
            has_record |= sent.concerns_record();
            is_applied |= has_record && sent.asks == Asks::Release;
            match (sent.from, sent.to) {
                (0, 2) if is_stranded => Fate::Held,
                (0, 2) if sent.asks == Asks::Lock => {
                    is_stranded = true;
                    Fate::Stranded
                }
                (0, _) if is_applied && sent.concerns_record() => Fate::Lost,
                _ => Fate::Passes,
            }
        }
    })?;
    let reply = stopped.client.reply().ok();
    cluster.served(1, &["INCR", &pair.second])?;
    stopped.trap.release();
    cluster.sleep_ms(1_000);
    drop(stopped);
    pair.is_all_or_nothing(reply.as_ref(), 1)
}

#[test]
fn a_lock_that_arrives_after_its_transaction_changes_nothing() {
    Scenario(Layout::default(), deliver_a_lock_late).holds().finds(SeededBug::LockSentAgain, NOT_ONCE);
}

/// A lock and the answer to its validation are slow, neither so much that its proposer counts as hanging. Together they
/// pass the deadline, and the first lock is removed before the commit.
fn commit_after_the_locks_are_gone(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let stopped = pair.stop(INCREMENT_BOTH, || {
        let mut is_checked = false;
        move |sent: &Sent<'_>| {
            is_checked |= sent.asks == Asks::Check;
            held_if((sent.to, sent.asks) == (2, Asks::Lock) || is_checked && sent.from == 2)
        }
    })?;
    cluster.sleep_ms(220);
    stopped.trap.release();
    cluster.sleep_ms(220);
    pair.is_all_or_nothing(stopped.finish().as_ref(), 0)
}

#[test]
fn a_commit_that_arrives_after_its_deadline_is_refused() {
    Scenario(one_replica(), commit_after_the_locks_are_gone)
        .holds()
        .finds(SeededBug::CommittedAfterTheDeadline, NOT_ONCE);
}

/// Node 0 is cut off right after it has sent the commit, and the others finish the transaction.
fn lose_the_answer_to_the_commit(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let stopped = pair.stop(INCREMENT_BOTH, || {
        let mut is_sent = false;
        move |sent: &Sent<'_>| {
            let is_held = is_sent && (sent.from == 0 || sent.to == 0);
            is_sent |= sent.commits();
            held_if(is_held)
        }
    })?;
    cluster.sleep_ms(3_100);
    pair.is_all_or_nothing(stopped.finish().as_ref(), 0)
}

#[test]
fn a_transaction_whose_commit_is_in_doubt_is_not_repeated() {
    Scenario(Layout::default(), lose_the_answer_to_the_commit)
        .holds()
        .finds(SeededBug::UnknownCommitUnlocked, NOT_ONCE);
}

/// Node 0 has so small a share of the ring that it forwards its commit. The answer takes most of the timeout.
fn answer_a_forwarded_commit_late(cluster: &Rc<Cluster>) -> Verdict {
    for (node, weight) in [("n0", "1"), ("n1", "128")] {
        ensure(order(cluster, &["CLUSTER", "WEIGHT", node, weight]), "the weight is refused")?;
        cluster.wait_until_healthy()?;
    }
    let pair = Pair::on(cluster)?;
    let stopped = pair.stop(INCREMENT_BOTH, || {
        let mut proposer = None;
        move |sent: &Sent<'_>| {
            proposer =
                proposer.or((sent.asks == Asks::Proposal && sent.concerns_record()).then_some(sent.to));
            held_if(proposer == Some(sent.from) && sent.to == 0)
        }
    })?;
    cluster.sleep_ms(700);
    let reply = stopped.finish();
    ensure(matches!(reply, Some(Reply::List(_))), &format!("the script ends with {reply:?}"))?;
    pair.is_all_or_nothing(reply.as_ref(), 0)
}

#[test]
fn a_forwarded_commit_waits_for_its_late_proposer() {
    Scenario(Layout::default(), answer_a_forwarded_commit_late)
        .holds()
        .finds(SeededBug::LateProposerAbandoned, "TIMEOUT");
}

/// Another node finishes the transaction, and a client changes a key, before node 0 applies its value to that key.
fn apply_twice(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let stopped = pair.stop_before(INCREMENT_BOTH, Asks::Release)?;
    cluster.served(2, &["INCR", &pair.second])?;
    pair.is_all_or_nothing(stopped.finish().as_ref(), 1)
}

#[test]
fn a_value_that_is_applied_again_undoes_no_later_change() {
    Scenario(one_replica(), apply_twice).holds().finds(SeededBug::AppliedWithoutLock, NOT_ONCE);
}

/// Node 0 proposes its own commit, and is cut off when only its replica has accepted it. It returns after the others
/// have removed the locks, and still in time for its client.
fn resolve_beside_a_commit_at_one_replica(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let stopped = pair.stop(INCREMENT_BOTH, || {
        let mut is_cut_off = false;
        move |sent: &Sent<'_>| {
            is_cut_off |= sent.commits();
            held_if(is_cut_off && (sent.from == 0 || sent.to == 0))
        }
    })?;
    cluster.sleep_ms(18_000);
    pair.keys().into_iter().try_for_each(|key| pair.read(key).map(drop))?;
    pair.is_all_or_nothing(stopped.finish().as_ref(), 0)
}

#[test]
fn no_commit_succeeds_after_its_locks_were_given_up() {
    // Operations then have a minute, and attempts 18 seconds. The local replica accepts a durable commit at once.
    Scenario(
        Layout { has_anti_entropy: false, ..saving(Durability::Interval) },
        resolve_beside_a_commit_at_one_replica,
    )
    .holds()
    .finds(SeededBug::RecordOnlyRead, NOT_ONCE);
}

/// The message that applies the value of the second key is lost.
fn lose_an_apply(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let stopped = pair.stop(INCREMENT_BOTH, || {
        |sent: &Sent<'_>| match (sent.from, sent.to, sent.asks) {
            (0, 2, Asks::Release) => Fate::Lost,
            _ => Fate::Passes,
        }
    })?;
    pair.is_all_or_nothing(stopped.finish().as_ref(), 0)
}

#[test]
fn a_record_stays_while_one_of_its_keys_is_locked() {
    Scenario(one_replica(), lose_an_apply).holds().finds(SeededBug::RecordRemovedEarly, NOT_ONCE);
}

/// The disk of the second key hangs after the commit, whose record is on another disk. Then all nodes lose power.
fn lose_power_after_the_commit(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let stopped = pair.stop_before(INCREMENT_BOTH, Asks::Release)?;
    hang_log(cluster, 2);
    stopped.trap.release();
    cluster.sleep_ms(100);
    (0..3).for_each(|node| lose_unsynced(cluster, node));
    (0..3).for_each(|node| cluster.start(node));
    let reply = stopped.finish();
    cluster.wait_until_healthy()?;
    pair.is_all_or_nothing(reply.as_ref(), 0)
}

#[test]
fn a_loss_of_power_does_not_tear_a_durable_transaction() {
    Scenario(Layout { replicas: 1, ..saving(Durability::Interval) }, lose_power_after_the_commit)
        .holds()
        .finds(SeededBug::AppliedBeforeSynced, NOT_ONCE);
}

/// Node 0 dies while it holds both locks, before or after the commit. Its process is killed, or only stands still.
fn die_with_locks(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    for (asks, is_killed) in
        [Asks::Check, Asks::Release].into_iter().flat_map(|asks| [false, false, true].map(|it| (asks, it)))
    {
        let stopped = pair
            .stop(INCREMENT_BOTH, || move |sent: &Sent<'_>| held_if(sent.from == 0 && sent.asks == asks))?;
        let died_at = cluster.system.elapsed();
        // A commit that has reached only one other replica is left to its proposer until the links of that one close.
        let bound = Duration::from_secs(if asks == Asks::Release && !is_killed { 3 } else { 1 });
        if is_killed {
            cluster.kill(0);
        } else {
            cluster.machine(0, |machine| machine.paused_until = died_at + bound + Duration::from_millis(500));
        }
        for key in pair.keys() {
            let is_served = (0..100).any(|_| matches!(cluster.call(1, &["GET", key]), Some(Reply::Bulk(_))));
            let waited = cluster.system.elapsed() - died_at;
            ensure(is_served && waited < bound, &format!("a key is locked for {waited:?}"))?;
        }
        if is_killed {
            cluster.start(0);
        }
        let reply = stopped.finish();
        cluster.wait_until_healthy()?;
        pair.is_all_or_nothing(reply.as_ref(), 0)?;
        pair.reset()?;
    }
    Ok(())
}

#[test]
fn the_keys_that_a_dead_node_has_locked_are_soon_served() {
    Scenario(saving(Durability::Always), die_with_locks).holds();
}
