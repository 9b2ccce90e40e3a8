//! Which requests of a connection overlap, and which share an operation.

use std::rc::Rc;

use annulus::seeded_bug::SeededBug;
use support::harness::Reply;

use super::transactions::key_at;
use super::{Scenario, ensure};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::traps::{Trap, held_if};

const STALE: &str = "a read misses a write that was acknowledged before it began";

fn post(cluster: &Cluster, node: usize, commands: &[&[&str]]) -> Verdict<Connection> {
    let connection = Connection::resp(&cluster.system, node).map_err(|error| error.to_string())?;
    connection.post(commands).map_err(|error| error.to_string())?;
    Ok(connection)
}

fn replies(mut connection: Connection, count: usize) -> Verdict<Vec<Reply>> {
    (0..count).map(|_| connection.reply().map_err(|error| error.to_string())).collect()
}

/// The answers to a read through node 0 are held, while the key is written and then read there again.
fn read_behind_a_slow_read(cluster: &Rc<Cluster>) -> Verdict {
    cluster.served(0, &["AT", "ALL", "SET", "key", "old"])?;
    let trap = Trap::set(cluster, |sent| held_if(sent.to == 0));
    let first = post(cluster, 0, &[&["GET", "key"]])?;
    cluster.sleep_ms(30);
    cluster.served(1, &["SET", "key", "new"])?;
    let second = post(cluster, 0, &[&["GET", "key"]])?;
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
    for command in [&["GET", "hot"][..], &["EXISTS", "hot"], &["SET", "hot", "0"], &["DEL", "hot"]] {
        let asked = Rc::new(std::cell::Cell::new(0));
        let counts = Rc::clone(&asked);
        let _trap = Trap::set(cluster, move |sent| {
            counts.set(counts.get() + usize::from(sent.key == b"hot"));
            held_if(false)
        });
        replies(post(cluster, 0, &[command; 40])?, 40)?;
        ensure((1..20).contains(&asked.get()), &format!("{} requests for {command:?}", asked.get()))?;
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
    let steps: [(&[&str], Reply); 19] = [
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
        let got = replies(post(cluster, node, &commands)?, commands.len())?;
        ensure(got == right, &format!("through n{node}: {got:?}"))?;
    }
    Ok(())
}

#[test]
fn requests_about_one_key_keep_their_order() {
    Scenario(Layout::default(), mix_requests_about_two_keys).holds();
}

/// The proposer of one key gets no message for a while. Requests about other keys behind it reach the third node.
fn pass_a_slow_removal(cluster: &Rc<Cluster>) -> Verdict {
    let slow = key_at(cluster, 2)?;
    let trap = Trap::set(cluster, |sent| held_if((sent.from, sent.to) == (0, 2)));
    let client = post(cluster, 0, &[&["DEL", &slow], &["EXISTS", "x", "y"], &["MSET", "a", "1", "b", "2"]])?;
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
