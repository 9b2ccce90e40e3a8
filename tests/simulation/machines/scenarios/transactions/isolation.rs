//! What other clients can see and do in the middle of a transaction.

use std::rc::Rc;

use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{INCREMENT_BOTH, Pair};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::scenarios::{Scenario, ensure, one_replica};
use crate::machines::system::Fate;
use crate::machines::traps::{Asks, Sent, Trap, held_if};

const TORN: &str = "a later write is seen without an earlier one";

/// The first key has its new value, and the second one still has the lock.
fn read_between_two_applies(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let _stopped = pair.stop_before(INCREMENT_BOTH, Asks::Release)?;
    cluster.sleep_ms(5);
    let at_one = |command: &str| cluster.call(2, &["AT", "ONE", command, &pair.second]);
    let under = [Reply::bulk("0"), Reply::Integer(1), Reply::Integer(-1)].map(Some);
    ensure(
        ["GET", "STRLEN", "PTTL"].map(at_one) == under,
        "a read at `one` does not get what is under the lock",
    )?;
    ensure([pair.read(&pair.first)?, pair.read(&pair.second)?] == [1, 1], TORN)
}

#[test]
fn a_read_waits_for_a_lock() {
    Scenario(one_replica(), read_between_two_applies).holds().finds(SeededBug::ReadsPassLocks, TORN);
}

/// A plain write reaches a replica that has missed the lock of the first key, and a read spreads it. Only then is the
/// second key written, and locked.
fn replace_a_lock(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let stopped = pair.stop(INCREMENT_BOTH, || {
        let first = pair.first.clone();
        move |sent: &Sent<'_>| {
            held_if(sent.to == 2 && (sent.asks == Asks::Lock || sent.key == first.as_bytes()))
        }
    })?;
    // A recent promise would hold off the write, and its write-back.
    cluster.sleep_ms(1_100);
    cluster.served(2, &["AT", "ONE", "SET", &pair.first, "10"])?;
    ensure(
        cluster.served(2, &["AT", "ALL", "GET", &pair.first])? == Reply::bulk("10"),
        "the lock has stayed",
    )?;
    cluster.served(2, &["SET", &pair.second, "10"])?;
    ensure(stopped.finish() != Some(Reply::List(vec![Reply::Integer(1), Reply::Integer(11)])), TORN)
}

#[test]
fn a_transaction_whose_lock_was_replaced_begins_again() {
    Scenario(Layout { has_anti_entropy: false, ..Layout::default() }, replace_a_lock)
        .holds()
        .finds(SeededBug::LocksNotValidated, TORN);
}

/// Both keys are written after a script has read the first one, and before it reads the second one.
fn write_between_two_reads(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let stopped = pair.stop_before("return redis.call('MGET', KEYS[1], KEYS[2])", Asks::Read)?;
    cluster.sleep_ms(5);
    pair.keys().into_iter().try_for_each(|key| cluster.served(1, &["INCR", key]).map(drop))?;
    ensure(stopped.finish() == Some(Reply::List(vec![Reply::bulk("1"); 2])), TORN)
}

#[test]
fn a_transaction_reads_all_its_keys_at_one_moment() {
    Scenario(one_replica(), write_between_two_reads).holds().finds(SeededBug::ReadsNotValidated, TORN);
}

/// A write is slow, and a script on another key follows it on the same connection.
fn follow_a_slow_write(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let trap = Trap::set(cluster, |sent| held_if((sent.from, sent.to) == (0, 1) && !sent.key.is_empty()));
    let script = ["EVAL", "return redis.call('INCR', KEYS[1])", "1", &pair.second];
    let _client = cluster.post(0, &[&["SET", &pair.first, "1"][..], &script[..]])?;
    ensure(trap.springs(), "the write is not held")?;
    cluster.sleep_ms(20);
    ensure(pair.read(&pair.second)? <= pair.read(&pair.first)?, TORN)?;
    drop(trap);
    cluster.sleep_ms(20);
    ensure(pair.read(&pair.second)? == 1, "the script has not run")
}

#[test]
fn a_script_waits_for_the_earlier_writes_of_its_connection() {
    Scenario(one_replica(), follow_a_slow_write).holds().finds(SeededBug::ProgramsOvertakeWrites, TORN);
}

/// An absent key is watched, and then made and removed. The second time its tombstone is collected as well.
fn make_and_remove_a_watched_key(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    for (watched, is_collected) in [("absent", false), ("also absent", true)] {
        let mut client = cluster.post(0, &[&["WATCH", watched]])?;
        ensure(client.reply().ok() == Some(Reply::ok()), "the key is not watched")?;
        cluster.served(1, &["SET", watched, "v"])?;
        cluster.served(1, &["DEL", watched])?;
        let has_no_tombstones = || (0..3).all(|node| cluster.info(node, "dead_cells") == Some(0));
        cluster.wait_until("the tombstone is collected", || !is_collected || has_no_tombstones())?;
        let commands = [&["MULTI"][..], &["INCR", &pair.first], &["EXEC"]];
        let reply = commands.iter().map(|command| client.call(command).ok()).collect::<Vec<_>>().pop();
        ensure(reply == Some(Some(Reply::Null)), "a change of a watched key is missed")?;
    }
    Ok(())
}

#[test]
fn a_watched_key_that_is_absent_again_has_changed() {
    Scenario(Layout::default(), make_and_remove_a_watched_key)
        .holds()
        .finds(SeededBug::AbsencesAreAlike, "is missed");
}

/// The keys are listed while an absent key has a lock: first that of a transaction which never commits, then that of
/// one which its client knows to be done.
fn list_a_locked_key(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    cluster.served(1, &["DEL", &pair.second])?;
    let is_listed = || cluster.served(1, &["KEYS", &pair.second]).map(|keys| keys != Reply::List(Vec::new()));
    let stopped = pair.stop_before(INCREMENT_BOTH, Asks::Check)?;
    cluster.kill(0);
    drop(stopped);
    ensure(!is_listed()?, "a key is listed that has never existed")?;
    cluster.start(0);
    cluster.wait_until_healthy()?;
    let stopped = pair.stop(INCREMENT_BOTH, || {
        |sent: &Sent<'_>| if (sent.to, sent.asks) == (2, Asks::Release) { Fate::Lost } else { Fate::Passes }
    })?;
    ensure(matches!(stopped.finish(), Some(Reply::List(_))), "the transaction is not done")?;
    ensure(is_listed()?, "a key that a transaction has made is not listed")
}

#[test]
fn a_scan_waits_for_a_lock() {
    Scenario(Layout::default(), list_a_locked_key).holds();
}

/// Two scripts wait behind a third, and then share an attempt. The first writes a value that has expired by the time of
/// the second. The attempt stores that value, and a proposer whose clock is behind would return it afterwards.
fn expire_within_an_attempt(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let stopped = pair.stop_before(INCREMENT_BOTH, Asks::Lock)?;
    let _writer = pair.post("return redis.call('SET', KEYS[1], 'v', 'PX', 10)")?;
    cluster.sleep_ms(30);
    let mut reader = pair.post("return redis.call('GET', KEYS[1])")?;
    cluster.sleep_ms(5);
    stopped.finish();
    ensure(reader.reply().ok() == Some(Reply::bulk("v")), "a value is found expired before it is stored")
}

#[test]
fn no_value_expires_between_the_scripts_of_one_attempt() {
    Scenario(one_replica(), expire_within_an_attempt).holds();
}

/// A transaction removes a key and is acknowledged, while the key still has its lock.
fn count_a_locked_key(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let mut stopped = pair.stop_before("return redis.call('DEL', KEYS[1], KEYS[2])", Asks::Release)?;
    ensure(stopped.client.reply().ok() == Some(Reply::Integer(2)), "the reply waits for the locks")?;
    stopped.client.post(&[&["DBSIZE"]]).map_err(|error| error.to_string())?;
    let mut other = cluster.post(1, &[&["DBSIZE"]])?;
    cluster.sleep_ms(5);
    let counts = [stopped.finish(), other.reply().ok()];
    ensure(
        counts == [0, 0].map(|it| Some(Reply::Integer(it))),
        &format!("a removed key is counted: {counts:?}"),
    )
}

#[test]
fn the_count_of_keys_waits_for_a_lock() {
    Scenario(one_replica(), count_a_locked_key).holds().finds(SeededBug::CountPassesLocks, "is counted");
}

/// Node 0 misses the writes of two keys, between the reads of a script that only reads them.
fn write_past_the_local_replica(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let stopped = pair.stop("return redis.call('MGET', KEYS[1], KEYS[2])", || {
        let first = pair.first.clone();
        move |sent: &Sent<'_>| {
            held_if((sent.to, sent.asks) == (2, Asks::Read) || sent.to == 0 && sent.key == first.as_bytes())
        }
    })?;
    cluster.sleep_ms(5);
    pair.keys().into_iter().try_for_each(|key| cluster.served(1, &["INCR", key]).map(drop))?;
    stopped.trap.release_from(|node| node == 0);
    cluster.sleep_ms(5);
    ensure(stopped.finish() == Some(Reply::List(vec![Reply::bulk("1"); 2])), TORN)
}

#[test]
fn one_replica_does_not_validate_a_read() {
    Scenario(Layout::default(), write_past_the_local_replica)
        .holds()
        .finds(SeededBug::CheckedAtOneReplica, TORN);
}
