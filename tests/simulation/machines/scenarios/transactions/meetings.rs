//! Programs that meet on their keys: who waits, what is locked, and what their homes tell.

use std::rc::Rc;
use std::time::Duration;

use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{NOT_ONCE, Pair};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::scenarios::exchanges::{
    ADD_JOB, ERROR, TRANSFER, connect, exchange, line_of, post_all, send_all, slow_down, transfer,
};
use crate::machines::scenarios::{Scenario, ensure, two_workers};
use crate::machines::traps::{Asks, Sent, Trap, held_if};

const NIL: &str = "a watch of an unchanged key fails";

/// Has one client watch a key that nobody changes, beside others that send this `request`.
fn watch_beside(cluster: &Rc<Cluster>, key: &'static str, request: &'static str) -> Verdict {
    slow_down(cluster, 2, 0);
    let line = move |_: &_, client, _| match client {
        0 => format!("WATCH {key}; GET {key}; MULTI; INCR own; EXEC"),
        _ => request.to_owned(),
    };
    let is_nil = |(line, reply): &(String, Reply)| line.starts_with("WATCH") && *reply == Reply::Null;
    ensure(!exchange(cluster, (7, 25), line)?.iter().any(is_nil), NIL)
}

#[test]
fn scripts_that_only_read_a_key_fail_no_watch_of_it() {
    let watch = |cluster: &Rc<Cluster>| {
        cluster.served(0, &["AT", "ALL", "SET", "config", "on"])?;
        watch_beside(
            cluster,
            "config",
            "EVAL redis.call('GET',KEYS[1])~return~redis.call('INCR',KEYS[2]) 2 config hits",
        )
    };
    Scenario(Layout::default(), watch).holds().finds(SeededBug::ReadKeysLocked, NIL);
}

#[test]
fn a_script_locks_no_key_whose_name_it_has_made_from_a_wrong_guess() {
    let watch = |cluster: &Rc<Cluster>| {
        cluster.served(0, &["AT", "ALL", "SET", "ids", "1000"])?;
        watch_beside(cluster, "job:1", ADD_JOB)
    };
    Scenario(Layout { nodes: 6, ..Layout::default() }, watch)
        .holds()
        .finds(SeededBug::GuessedNamesLocked, NIL);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_transaction_that_reads_many_keys_succeeds_beside_their_writers() {
    let read = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 20, 0);
        let verdicts = cluster.at_once(7, |cluster, client| {
            let mut open = connect(cluster, client % 3)?;
            if client == 0 {
                cluster.sleep_ms(100);
                let line = format!("MULTI; {}; EXEC", line_of(300, |it| format!("GET key:{it}")));
                return (0..3).try_for_each(|_| send_all(&mut open, &line).map(drop));
            }
            (0..130).try_for_each(|_| {
                send_all(&mut open, &format!("SET key:{} v", fastrand::u32(..300))).map(drop)
            })
        });
        verdicts.into_iter().collect()
    };
    Scenario(Layout { has_few_promises: false, ..Layout::default() }, read)
        .holds()
        .finds(SeededBug::ReadKeysNeverLocked, ERROR);
}

#[test]
fn transactions_of_different_homes_do_not_wait_in_a_circle() {
    let cross = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 2, 0);
        let request = |_: &_, _, _| {
            let (from, by) = (fastrand::u8(..6), fastrand::u8(1..6));
            format!("{TRANSFER} {{{from}}} {{{}}}", (from + by) % 6)
        };
        let began = cluster.system.elapsed();
        exchange(cluster, (12, 10), request)?;
        let resolved: u64 = (0..3).filter_map(|node| cluster.info(node, "transactions_resolved")).sum();
        let took = cluster.system.elapsed() - began;
        // A replica that is behind may resolve an attempt for which nobody waits.
        ensure(
            resolved <= 3 && took < Duration::from_secs(1),
            &format!("attempts wait until their deadlines: {resolved} were resolved in {took:?}"),
        )
    };
    Scenario(two_workers(), cross).holds().finds(SeededBug::AttemptsWaitForAll, "until their deadlines");
}

/// Returns whether the time in a key is later than its own, and stores its own. A second key makes it a transaction.
const STAMP: &str = "EVAL local~t=redis.call('TIME')~local~now=t[1]*1000000+t[2]~\
    if~KEYS[2]~then~redis.call('INCR',KEYS[2])~end~\
    return~tonumber(redis.call('GETSET',KEYS[1],string.format('%d',now))or~0)>=now";

#[test]
fn time_does_not_go_back_between_the_scripts_of_a_key() {
    let stamp = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 3, 0);
        let request = |_: &_, client, number| match client % 4 {
            0 => format!("{STAMP} 2 last own:{number}"),
            _ => format!("{STAMP} 1 last"),
        };
        ensure(
            exchange(cluster, (9, 30), request)?.iter().all(|it| it.1 == Reply::Null),
            "the time goes back",
        )
    };
    Scenario(Layout { nodes: 4, workers: 2, ..Layout::default() }, stamp)
        .holds()
        .finds(SeededBug::TimeGoesBack, "goes back");
}

/// A home has sent a commit, and hears nothing of it. The other nodes finish the transaction.
fn lose_the_answers_to_the_commit_of_a_home(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair { cluster, first: "account:0".into(), second: "account:1".into() };
    slow_down(cluster, 1, 0);
    exchange(cluster, (9, 5), |_, _, _| transfer(2))?;
    let homes = (0..3).filter(|node| cluster.info(*node, "programs_at_home") > Some(0));
    for node in homes.collect::<Vec<_>>() {
        pair.reset()?;
        let (mut home, mut is_sent) = (None, false);
        let trap = Trap::set(cluster, move |sent: &Sent<'_>| {
            home = home.or((sent.asks == Asks::Visit).then_some(sent.to));
            let is_answer = sent.key.is_empty() && sent.asks != Asks::Heartbeat;
            let is_held = is_sent && Some(sent.to) == home && is_answer;
            is_sent |= home.is_some() && sent.commits();
            held_if(is_held)
        });
        let mut open = connect(cluster, node)?;
        post_all(
            &open,
            "EVAL return~{redis.call('INCR',KEYS[1]),redis.call('INCR',KEYS[2])} 2 account:0 account:1",
        )?;
        let is_sprung = trap.springs();
        cluster.sleep_ms(if is_sprung { 3_200 } else { 0 });
        drop(trap);
        pair.is_all_or_nothing(open.reply().ok().as_ref(), 0)?;
        if is_sprung {
            return Ok(());
        }
    }
    Err("no program visits a home".into())
}

#[test]
fn a_program_whose_commit_at_a_home_is_in_doubt_is_not_repeated() {
    Scenario(Layout::default(), lose_the_answers_to_the_commit_of_a_home)
        .holds()
        .finds(SeededBug::DoubtfulVisitRepeated, NOT_ONCE);
}
