//! Many clients of all nodes send transactions on the same few keys, as fast as they can.

use std::rc::Rc;

use support::harness::Reply;

use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::connection::Connection;
use crate::machines::scenarios::{Scenario, ensure, two_workers};
use crate::machines::transactions::wait_until_resolved;

fn call(open: &mut Connection, command: &[&str]) -> Verdict<Reply> {
    match open.call(command) {
        Ok(Reply::Error(text)) => Err(format!("{command:?} fails in a healthy cluster: {text}")),
        reply => reply.map_err(|error| error.to_string()),
    }
}

/// The sum of the numbers in some keys, read at one moment.
fn sum_of(open: &mut Connection, keys: &[&str]) -> Verdict<i64> {
    let Reply::List(values) = call(open, &[&["AT", "LINEARIZABLE", "MGET"][..], keys].concat())? else {
        return Err("MGET returns no list".into());
    };
    let number = |value: &Reply| match value {
        Reply::Bulk(digits) => String::from_utf8_lossy(digits).parse::<i64>().expect("it is a number"),
        _ => 0,
    };
    Ok(values.iter().map(number).sum())
}

/// Scripts move amounts among four keys, which half of them do not declare. Between them all keys are read.
fn transfer_among_four_keys(cluster: &Rc<Cluster>) -> Verdict {
    const TRANSFER: &str = "redis.call('DECR', ARGV[1]) return redis.call('INCR', ARGV[2])";
    let verdicts = cluster.at_once(12, |cluster, client| -> Verdict {
        let mut open = Connection::resp(&cluster.system, client % 3).expect("it listens");
        let mut keys = ["a", "b", "c", "d"];
        for _ in 0..8 {
            fastrand::shuffle(&mut keys);
            let declared = if client % 2 == 0 { vec!["2", keys[0], keys[1]] } else { vec!["0"] };
            call(&mut open, &[&["EVAL", TRANSFER][..], &declared[..], &keys[..2]].concat())?;
            ensure(sum_of(&mut open, &keys)? == 0, "transfers do not add up")?;
        }
        Ok(())
    });
    verdicts.into_iter().collect::<Verdict>()?;
    wait_until_resolved(cluster)
}

#[test]
fn transactions_on_the_same_keys_all_succeed() {
    Scenario(two_workers(), transfer_among_four_keys).holds();
}

/// Each client increments two keys once, in a loop with `WATCH`.
fn watch_two_keys(cluster: &Rc<Cluster>) -> Verdict {
    const CLIENTS: usize = 24;
    let verdicts = cluster.at_once(CLIENTS, |cluster, client| -> Verdict {
        let mut open = Connection::resp(&cluster.system, client % 3).expect("it listens");
        // A loop fails if another one has succeeded meanwhile, and seldom otherwise.
        for _ in 0..2 * CLIENTS {
            call(&mut open, &["WATCH", "a", "b"])?;
            let next = (sum_of(&mut open, &["a"])? + 1).to_string();
            call(&mut open, &["MULTI"])?;
            call(&mut open, &["MSET", "a", &next, "b", &next])?;
            if call(&mut open, &["EXEC"])? != Reply::Null {
                return Ok(());
            }
        }
        Err("a loop makes no progress".into())
    });
    verdicts.into_iter().collect::<Verdict>()?;
    let mut open = Connection::resp(&cluster.system, 0).expect("it listens");
    ensure(sum_of(&mut open, &["a", "b"])? == 2 * CLIENTS as i64, "an increment is lost")
}

#[test]
fn loops_that_watch_the_same_keys_all_make_progress() {
    Scenario(two_workers(), watch_two_keys).holds();
}
