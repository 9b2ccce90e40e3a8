//! Which requests of a connection overlap, and which share an operation.

use std::collections::BTreeSet;
use std::rc::Rc;

use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::transactions::key_at;
use super::{Scenario, ensure};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::traps::{Asks, Trap, held_if};

const STALE: &str = "a read misses a write that was acknowledged before it began";

fn replies(mut connection: Connection, count: usize) -> Verdict<Vec<Reply>> {
    (0..count).map(|_| connection.reply().map_err(|error| error.to_string())).collect()
}

/// The answers to a read through node 0 are held, while the key is written and then read there again.
fn read_behind_a_slow_read(cluster: &Rc<Cluster>) -> Verdict {
    cluster.served(0, &["AT", "ALL", "SET", "key", "old"])?;
    let trap = Trap::set(cluster, |sent| held_if(sent.to == 0));
    let first = cluster.post(0, &[&["GET", "key"]])?;
    cluster.sleep_ms(30);
    cluster.served(1, &["SET", "key", "new"])?;
    let second = cluster.post(0, &[&["GET", "key"]])?;
    cluster.sleep_ms(2);
    drop(trap);
    replies(first, 1)?;
    ensure(replies(second, 1)? == [Reply::bulk("new")], STALE)
}

#[test]
fn a_read_shares_no_operation_that_has_asked_a_replica_before_it_arrived() {
    Scenario(Layout::default(), read_behind_a_slow_read).holds().finds(SeededBug::SentReadShared, STALE);
}

/// Counts the requests that other nodes get about a key that one connection reads, or writes, forty times in a row.
fn repeat_one_key(cluster: &Rc<Cluster>) -> Verdict {
    cluster.served(0, &["AT", "ALL", "SET", "hot", "0"])?;
    let (set, set_two) = (&["SET", "hot", "0"][..], &["MSET", "hot", "0", "other", "0"][..]);
    let pairs: [[&[&str]; 2]; 7] = [
        [&["GET", "hot"]; 2],
        [&["EXISTS", "hot"]; 2],
        [&["MGET", "other", "hot"], &["EXISTS", "hot", "other"]],
        [set; 2],
        [&["DEL", "hot"]; 2],
        [set, &["EXPIRE", "hot", "100"]],
        [&["DEL", "other", "hot"], set_two],
    ];
    for pair in pairs {
        let asked = Rc::new(std::cell::Cell::new(0));
        let counts = Rc::clone(&asked);
        let _trap = Trap::set(cluster, move |sent| {
            counts.set(counts.get() + usize::from(sent.key == b"hot"));
            held_if(false)
        });
        replies(cluster.post(0, &pair.repeat(20))?, 40)?;
        ensure((1..20).contains(&asked.get()), &format!("{} requests for {pair:?}", asked.get()))?;
    }
    Ok(())
}

#[test]
fn pipelined_requests_about_one_key_share_their_messages() {
    Scenario(Layout::default(), repeat_one_key).holds();
}

/// Each request must see exactly the earlier ones of its connection, whichever of them share an operation.
fn mix_requests_about_two_keys(cluster: &Rc<Cluster>) -> Verdict {
    let (ok, text, number) = (Reply::ok, Reply::bulk, Reply::Integer);
    let steps: [(&[&str], Reply); 32] = [
        (&["SET", "a", "first"], ok()),
        (&["SET", "a", "second"], ok()),
        (&["GETDEL", "a"], text("second")),
        (&["SET", "a", "x"], ok()),
        (&["SET", "a", "40", "EX", "100"], ok()),
        (&["INCR", "a"], number(41)),
        (&["PERSIST", "a"], number(1)),
        (&["MSET", "b", "x", "a", "x"], ok()),
        (&["APPEND", "a", "y"], number(2)),
        (&["AT", "ONE", "SET", "a", "7"], ok()),
        (&["DEL", "none", "b", "a"], number(2)),
        (&["SET", "b", "1", "PXAT", "1"], ok()),
        (&["DEL", "a", "b"], number(0)),
        (&["SET", "a", "1"], ok()),
        (&["SET", "a", "2", "EX", "100"], ok()),
        (&["MSET", "a", "3", "b", "4"], ok()),
        (&["SET", "b", "5"], ok()),
        (&["TTL", "a"], number(-1)),
        (&["GET", "a"], text("3")),
        (&["MGET", "a", "b"], Reply::List(vec![text("3"), text("5")])),
        (&["STRLEN", "b"], number(1)),
        (&["SET", "a", "6"], ok()),
        (&["INCR", "a"], number(7)),
        (&["SET", "a", "8"], ok()),
        (&["GET", "a"], text("8")),
        (&["DEL", "a"], number(1)),
        (&["DEL", "a"], number(0)),
        (&["INCR", "a"], number(1)),
        (&["EXISTS", "a", "a", "b"], number(3)),
        (&["DEL", "b", "a"], number(2)),
        (&["EXISTS", "b"], number(0)),
        (&["GET", "a"], Reply::Null),
    ];
    let (commands, right): (Vec<_>, Vec<_>) = steps.into_iter().unzip();
    for node in 0..3 {
        let got = replies(cluster.post(node, &commands)?, commands.len())?;
        ensure(got == right, &format!("through n{node}: {got:?}"))?;
    }
    Ok(())
}

#[test]
fn requests_about_one_key_keep_their_order() {
    Scenario(Layout::default(), mix_requests_about_two_keys)
        .holds()
        .finds(SeededBug::CombinedWriteDropped, "through n0");
}

/// The proposer of one key gets no message for a while. Requests about other keys behind it reach the third node.
fn pass_a_slow_removal(cluster: &Rc<Cluster>) -> Verdict {
    let slow = key_at(cluster, 2)?;
    let trap = Trap::set(cluster, |sent| held_if((sent.from, sent.to) == (0, 2)));
    let client = cluster.post(0, &[&["DEL", &slow], &["EXISTS", "x", "y"], &["MSET", "a", "1", "b", "2"]])?;
    cluster.sleep_ms(50);
    let read = cluster.call(1, &["AT", "ONE", "GET", "b"]);
    drop(trap);
    ensure(read == Some(Reply::bulk("2")), "a write has waited for the removal of another key")?;
    ensure(replies(client, 3)? == [Reply::Integer(0), Reply::Integer(0), Reply::ok()], "wrong replies")
}

#[test]
fn commands_that_work_key_by_key_do_not_wait_for_other_keys() {
    Scenario(Layout::default(), pass_a_slow_removal).holds();
}

/// Node 0 misses a change of a hash, and is then asked for it.
fn read_a_hash_at_a_replica_that_is_behind(cluster: &Rc<Cluster>) -> Verdict {
    let key = key_at(cluster, 2)?;
    cluster.served(2, &["HSET", &key, "field", "old"])?;
    cluster.sleep_ms(20);
    let _trap = Trap::set(cluster, |sent| held_if(sent.to == 0 && sent.asks == Asks::Accept));
    cluster.served(2, &["HSET", &key, "field", "new"])?;
    ensure(cluster.served(0, &["HGET", &key, "field"])? == Reply::bulk("new"), STALE)
}

#[test]
fn a_collection_is_read_locally_only_if_another_replica_has_the_same_cell() {
    Scenario(Layout::default(), read_a_hash_at_a_replica_that_is_behind)
        .holds()
        .finds(SeededBug::OtherCellCompared, STALE);
}

const TAKEN_BACK: &str = "a read returns a value, and a later one the value before it";

/// While the answer to a comparison is held, the reader's replica alone accepts a change. Then its node is cut off.
fn read_a_hash_that_changes_at_the_replica_alone(cluster: &Rc<Cluster>) -> Verdict {
    let key = (0..500).map(|number| format!("hash:{number}")).find(|key| is_proposed_at_0(cluster, key));
    let key = key.ok_or("n0 proposes for no key")?;
    (0..3).try_for_each(|_| cluster.served(0, &["HINCRBY", &key, "field", "1"]).map(drop))?;
    cluster.sleep_ms(5);
    let trap = Trap::set(cluster, |sent| held_if(sent.to == 0 || sent.asks == Asks::Accept));
    let reader = cluster.post(0, &[&["HGET", &key, "field"]])?;
    cluster.sleep_ms(2);
    let _writer = cluster.post(0, &[&["HINCRBY", &key, "field", "1"]])?;
    cluster.sleep_ms(2);
    trap.release_from(|node| node != 0);
    cluster.sleep_ms(2);
    cluster.cut_power(0);
    let first = replies(reader, 1).unwrap_or_default();
    let later = cluster.served(1, &["HGET", &key, "field"])?;
    ensure(first != [Reply::bulk("4")] || later == Reply::bulk("4"), TAKEN_BACK)
}

fn is_proposed_at_0(cluster: &Cluster, key: &str) -> bool {
    let trap = Trap::set(cluster, |sent| held_if(sent.asks == Asks::Proposal));
    let client = cluster.post(0, &[&["DEL", key]]);
    let is_forwarded = trap.springs();
    drop(trap);
    client.and_then(|client| replies(client, 1)).is_ok() && !is_forwarded
}

#[test]
fn a_collection_is_not_read_from_a_cell_that_came_after_the_comparison() {
    Scenario(Layout::default(), read_a_hash_that_changes_at_the_replica_alone)
        .holds()
        .finds(SeededBug::ChangedCellEvaluated, TAKEN_BACK);
}

/// Reads of many hashes leave together, and changes between them keep their places.
fn read_many_hashes(cluster: &Rc<Cluster>) -> Verdict {
    let keys: Vec<String> = (0..20).map(|number| format!("hash:{number}")).collect();
    keys.iter().try_for_each(|key| cluster.served(0, &["HSET", key, "name", key]).map(drop))?;
    cluster.sleep_ms(20);
    let reads: Vec<[&str; 3]> = keys.iter().map(|key| ["HGET", key, "name"]).collect();
    let mut commands: Vec<&[&str]> = reads.iter().map(|read| &read[..]).collect();
    let before = cluster.info(0, "programs_at_proposer");
    let names: Vec<Reply> = keys.iter().map(Reply::bulk).collect();
    ensure(replies(cluster.post(0, &commands)?, 20)? == names, "wrong names")?;
    ensure(before.is_some() && cluster.info(0, "programs_at_proposer") == before, "a proposer was asked")?;
    commands.truncate(1);
    commands.extend([&["HDEL", "hash:0", "name"][..], &reads[0], &["HLEN", "none"], &reads[1]]);
    let right = [names[0].clone(), Reply::Integer(1), Reply::Null, Reply::Integer(0), names[1].clone()];
    ensure(replies(cluster.post(0, &commands)?, 5)? == right, "a read has overtaken a change")
}

#[test]
fn pipelined_reads_of_collections_need_no_proposer() {
    Scenario(Layout::default(), read_many_hashes).holds();
}

/// A key that was changed by consensus is then only written.
fn write_after_a_change(cluster: &Rc<Cluster>) -> Verdict {
    (0..3).try_for_each(|_| cluster.served(0, &["INCR", "key"]).map(drop))?;
    for _ in 0..20 {
        cluster.served(0, &["SET", "key", "0"])?;
        cluster.sleep_ms(2);
    }
    let handed_over = cluster.info(0, "writes_handed_over");
    ensure(handed_over.is_some_and(|count| count <= 2), &format!("{handed_over:?} writes took consensus"))
}

#[test]
fn plain_writes_leave_consensus_when_the_changes_of_their_key_have_ended() {
    Scenario(Layout::default(), write_after_a_change).holds();
}

/// The copy of a plain removal reaches the third replica before the value that consensus has just stored.
fn remove_plainly_after_a_change(cluster: &Rc<Cluster>) -> Verdict {
    for number in 0..30 {
        let key = format!("key:{number}");
        let replies = replies(cluster.post(0, &[&["INCR", &key], &["AT", "QUORUM", "DEL", &key]])?, 2)?;
        ensure(replies == [Reply::Integer(1), Reply::Integer(1)], &format!("{key}: {replies:?}"))?;
    }
    Ok(())
}

#[test]
fn a_plain_removal_counts_the_value_that_its_own_copy_has_overtaken() {
    Scenario(Layout::default(), remove_plainly_after_a_change).holds();
}

/// Counts at its first key, sends that number as a message, and returns it with the time and some odd replies.
const COUNTING: &str = "local n = redis.call('incr', KEYS[1]); if KEYS[2] then redis.call('set', KEYS[2], n) end; \
    redis.call('publish', 'counts', n); \
    return {n, table.concat(redis.call('time'), '.'), {ok = 'a\\nb'}, '*1\\r\\n', {}, false}";

/// A connection pipelines scripts on one key and on two, with one that fails and one that is unknown among them.
fn pipeline_scripts(cluster: &Rc<Cluster>) -> Verdict {
    let mut subscriber = cluster.post(1, &[&["SUBSCRIBE", "counts"]])?;
    subscriber.reply().map_err(|error| error.to_string())?;
    let unknown = "0".repeat(40);
    let programs =
        || ["programs_at_proposer", "transaction_commits"].map(|name| cluster.info(0, name).unwrap_or(0));
    for script in [&["EVAL", COUNTING, "1", "one"][..], &["EVAL", COUNTING, "2", "first", "second"]] {
        let mut commands = vec![script; 100];
        let [failing, missing] =
            [["EVAL", "return nosuch()"], ["EVALSHA", &unknown]].map(|it| [&it, &script[2..]].concat());
        commands.splice(50..50, [&failing[..], &missing]);
        let before = programs();
        let mut got = replies(cluster.post(0, &commands)?, commands.len())?;
        ensure(got.drain(50..52).all(|reply| matches!(reply, Reply::Error(_))), "a script has not failed")?;
        let mut times = BTreeSet::new();
        for (number, reply) in (1..).zip(got) {
            let Reply::List(parts) = &reply else { return Err(format!("script {number}: {reply:?}")) };
            ensure(
                parts[0] == Reply::Integer(number) && parts.len() == 6,
                &format!("script {number}: {reply:?}"),
            )?;
            times.insert(format!("{:?}", parts[1]));
            let message = ["message", "counts", &number.to_string()].map(Reply::bulk).to_vec();
            ensure(subscriber.reply().ok() == Some(Reply::List(message)), "a message is lost or repeated")?;
        }
        ensure(times.len() == 100, "two scripts have got the same time")?;
        let used = programs().iter().sum::<u64>() - before.iter().sum::<u64>();
        ensure((1..10).contains(&used), &format!("100 scripts have taken {used} programs"))?;
    }
    Ok(())
}

#[test]
fn pipelined_scripts_share_programs_and_each_runs_once_in_its_place() {
    Scenario(Layout::default(), pipeline_scripts).holds().finds(SeededBug::SharedProgramRepeated, "script ");
}

/// Scripts that scan are pipelined; then one waits behind a slow change, and takes a short lock.
fn pipeline_scans_and_a_lock(cluster: &Rc<Cluster>) -> Verdict {
    (0..5).try_for_each(|number| cluster.served(0, &["SET", &format!("key:{number}"), "v"]).map(drop))?;
    let remove_any = ["EVAL", "return redis.call('del', redis.call('randomkey'))", "0"];
    let got = replies(cluster.post(0, &[&remove_any[..]; 5])?, 5)?;
    ensure(got == vec![Reply::Integer(1); 5], &format!("a script has drawn a removed key: {got:?}"))?;
    let slow = key_at(cluster, 2)?;
    let trap = Trap::set(cluster, |sent| held_if((sent.from, sent.to) == (0, 2)));
    let lock = ["EVAL", "return redis.call('set', KEYS[1], 'x', 'PX', 100)", "1", "lock"];
    let client =
        cluster.post(0, &[&["HSET", &slow, "field", "v"], &lock, &["AT", "QUORUM", "GET", "lock"]])?;
    cluster.sleep_ms(150);
    drop(trap);
    let got = replies(client, 3)?;
    ensure(got[2] == Reply::bulk("x"), &format!("a lock has expired before it was taken: {got:?}"))
}

#[test]
fn a_pipelined_script_gets_its_own_scans_and_the_time_at_which_it_begins() {
    Scenario(Layout::default(), pipeline_scans_and_a_lock)
        .holds()
        .finds(SeededBug::RemovedKeysListed, "a script has drawn a removed key")
        .finds(SeededBug::ScriptKeepsEarlyTime, "a lock has expired before it was taken");
}
