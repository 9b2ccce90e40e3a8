//! Counts the round trips between nodes that requests to a ring take, and the bytes that they move.
//!
//! Invariant: the nodes are so far from each other that all other times together are a small part of a round trip.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::exchanges::{
    ADD_JOB, TRANSFER, are_balanced, connect, exchange, exchange_through, line_of, send_all, slow_down,
    transfer,
};
use super::{Scenario, ensure};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::system::Fate;

const ROUND_TRIP_MS: u64 = 40;
const SLOW: &str = "too many round trips";

fn nodes(nodes: usize, workers: usize) -> Layout {
    Layout { nodes, workers, has_few_promises: false, ..Layout::default() }
}

/// Moves the nodes apart, and has each measure its links.
fn prepare(cluster: &Rc<Cluster>) -> Verdict {
    slow_down(cluster, ROUND_TRIP_MS, 0);
    let warm = |_: &_, _, number| line_of(8, |it| format!("INCR warm:{number}:{it}"));
    exchange(cluster, (2 * cluster.layout.nodes, 4), warm).map(drop)
}

/// The round trips of some `work`.
fn time_of(cluster: &Cluster, work: impl FnOnce() -> Verdict) -> Verdict<f64> {
    let began = cluster.system.elapsed();
    work()?;
    Ok((cluster.system.elapsed() - began).div_duration_f64(Duration::from_millis(ROUND_TRIP_MS)))
}

/// Fails if the lines take more round trips together than a ring of three nodes, or of more, may need.
fn count(cluster: &Cluster, lines: &[&str], [of_three, of_more]: [u32; 2]) -> Verdict {
    let mut open = connect(cluster, 0)?;
    cluster.sleep_ms(5 * ROUND_TRIP_MS);
    let took = time_of(cluster, || lines.iter().try_for_each(|line| send_all(&mut open, line).map(drop)))?;
    let most = if cluster.layout.nodes == 3 { of_three } else { of_more };
    tracing::info!("{:.60}: {took:.1} round trips", lines[0]);
    ensure(took.round() <= most.into(), &format!("{SLOW}: {took:.1} for {:.60}", lines.join(", ")))
}

#[test]
fn a_transaction_takes_three_round_trips_or_four_through_a_node_without_replicas() {
    let transact = |cluster: &Rc<Cluster>| {
        prepare(cluster)?;
        (0..12).try_for_each(|number| {
            let commands = line_of([2, 10][number % 2], |it| format!("INCR key:{}:{it}", number % 6));
            count(cluster, &[&format!("MULTI; {commands}; EXEC")], [3, 4])
        })
    };
    Scenario(nodes(3, 2), transact)
        .holds()
        .finds(SeededBug::RepliedAfterTheLocks, SLOW)
        .finds(SeededBug::OtherWorkersAcceptLast, SLOW);
    Scenario(nodes(6, 1), transact).holds().finds(SeededBug::RecordsAnywhere, SLOW);
}

#[test]
fn a_plain_request_after_a_change_of_its_key_goes_the_short_way() {
    let follow = |cluster: &Rc<Cluster>| {
        prepare(cluster)?;
        (0..24).try_for_each(|number| {
            let plain =
                if number % 2 == 0 { format!("SET key:{number} 1") } else { format!("GET key:{number}") };
            count(cluster, &[&format!("INCR key:{number}"), &plain], [3, 4])
        })
    };
    Scenario(nodes(3, 1), follow).holds().finds(SeededBug::ChangedKeysForgotten, SLOW);
    Scenario(nodes(6, 1), follow).holds();
}

fn pipeline(cluster: &Rc<Cluster>) -> Verdict {
    prepare(cluster)?;
    let units = [
        ("SET a:# 1; PUBLISH news #", [40, 70]),
        ("SET b:# 1; GET b:#", [40, 70]),
        ("HSET c:# f 1; EXPIRE c:# 900", [40, 70]),
        ("GET a:#; HGET c:# f", [40, 70]),
        ("MULTI; INCR d:#; INCR e:#; EXEC", [60, 100]),
    ];
    units.into_iter().try_for_each(|(unit, most)| {
        count(cluster, &[&line_of(1_000, |it| unit.replace('#', &it.to_string()))], most)
    })
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_round_trips_of_a_pipeline_do_not_grow_with_its_commands() {
    Scenario(nodes(3, 1), pipeline).finds(SeededBug::PlainCommandsStayApart, SLOW).holds_with(0);
    Scenario(nodes(6, 1), pipeline).holds_with(0);
}

/// Fails if a hundred clients end fewer requests in a round trip than three nodes, or more, must serve.
fn rate(cluster: &Rc<Cluster>, request: fn() -> String, [of_three, of_more]: [f64; 2]) -> Verdict {
    prepare(cluster)?;
    exchange(cluster, (100, 1), move |_, _, _| request())?;
    let rate = 600.0 / time_of(cluster, || exchange(cluster, (100, 6), move |_, _, _| request()).map(drop))?;
    let least = if cluster.layout.nodes == 3 { of_three } else { of_more };
    ensure(rate >= least, &format!("{SLOW}: {rate:.1} requests end in one"))
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn contended_transactions_share_their_round_trips_at_a_home() {
    let contend =
        |cluster: &Rc<Cluster>| rate(cluster, || transfer(10), [6.0, 4.0]).and(are_balanced(cluster, 10));
    Scenario(nodes(3, 2), contend).finds(SeededBug::HomesIgnored, SLOW).holds_with(0);
    // The rate of six nodes differs between seeds by a factor of two, so the median is judged.
    let slow: Vec<_> = (0..3).filter_map(|seed| Scenario(nodes(6, 2), contend).verdict(seed).err()).collect();
    assert!(slow.len() <= 1 && slow.iter().all(|why| why.contains(SLOW)), "{slow:?}");
}

#[test]
fn scripts_that_take_ids_from_one_counter_share_their_round_trips() {
    let add = |cluster: &Rc<Cluster>| rate(cluster, || ADD_JOB.into(), [4.0, 3.0]);
    Scenario(nodes(3, 2), add).holds_with(0);
    Scenario(nodes(6, 1), add).holds_with(0);
}

/// Has so many clients of one node each pipeline so many scripts of about so many microseconds, all on the same keys.
fn run_scripts(cluster: &Rc<Cluster>, [clients, scripts, micros]: [usize; 3], most: f64) -> Verdict {
    prepare(cluster)?;
    (0..3).for_each(|node| cluster.machine(node, |it| it.work_time = Duration::from_micros(10)));
    let script = format!("{TRANSFER} from to").replace("EVAL ", &format!("EVAL for~i=1,{micros}00~do~end~"));
    let request = move |_: &_, _, _| line_of(scripts, |_| script.clone());
    let took = time_of(cluster, || exchange_through(cluster, 1, (clients, 1), request).map(drop))?;
    let moved = cluster.served(0, &["INCRBY", "to", "0"])?;
    ensure(moved == Reply::Integer((clients * scripts) as i64), "a script is lost or repeated")?;
    ensure(took <= most, &format!("{SLOW}: {took:.1}"))
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn scripts_that_take_time_share_their_round_trips() {
    Scenario(nodes(3, 1), |cluster| run_scripts(cluster, [1, 64, 150], 15.0))
        .holds()
        .finds(SeededBug::BatchTimedAsOneScript, SLOW);
    Scenario(nodes(3, 1), |cluster| run_scripts(cluster, [8, 32, 150], 20.0))
        .holds()
        .finds(SeededBug::LargeScriptSharesNoAttempt, SLOW);
    Scenario(nodes(3, 1), |cluster| run_scripts(cluster, [16, 1, 4_000], 25.0))
        .holds()
        .finds(SeededBug::LargeScriptSharesNoAttempt, SLOW);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn scripts_that_are_too_slow_together_run_in_smaller_groups() {
    Scenario(nodes(3, 1), |cluster| run_scripts(cluster, [1, 64, 600], 40.0))
        .holds()
        .finds(SeededBug::SlowBatchRunsOneByOne, SLOW);
    Scenario(nodes(3, 1), |cluster| run_scripts(cluster, [64, 1, 2_000], 50.0))
        .holds()
        .finds(SeededBug::SlowAttemptRunsOneByOne, SLOW);
}

#[test]
fn a_pop_on_many_queues_takes_few_round_trips() {
    let pop = |cluster: &Rc<Cluster>| {
        prepare(cluster)?;
        send_all(&mut connect(cluster, 1)?, "RPUSH queue:60 job; RPUSH queue:99 job")?;
        let queues: Vec<String> = (0..100).map(|it| format!("queue:{it}")).collect();
        // The time is over before the queues were looked at.
        let line = format!("BRPOP {} 0.001", queues.join(" "));
        for (popped, left) in [("queue:60", "queue:99"), ("queue:99", "none")] {
            count(cluster, &[&line], [5, 7])?;
            let exists = send_all(&mut connect(cluster, 1)?, &format!("EXISTS {popped}; EXISTS {left}"))?;
            let right = [0, i64::from(left != "none")].map(Reply::Integer);
            ensure(exists == right, "the pop has not taken from the first queue that has a job")?;
        }
        Ok(())
    };
    Scenario(nodes(3, 1), pop)
        .holds()
        .finds(SeededBug::QueuesTriedOneByOne, SLOW)
        .finds(SeededBug::LookedAtCountsAsEmpty, "has not taken");
}

/// Each of six nodes moves elements from a list of 400 KB to a short one.
fn move_from_a_long_list(cluster: &Rc<Cluster>) -> Verdict {
    let push = format!("RPUSH waiting {}", vec!["j".repeat(1_000); 400].join(" "));
    send_all(&mut connect(cluster, 0)?, &push)?;
    cluster.sleep_ms(100);
    let sent = Rc::new(Cell::new(0));
    let counts = Rc::clone(&sent);
    cluster.system.state.borrow_mut().network.filter = Some(Box::new(move |_, _, bytes: &[u8]| {
        counts.set(counts.get() + bytes.len());
        Fate::Passes
    }));
    (0..12).try_for_each(|number| {
        sent.set(0);
        send_all(&mut connect(cluster, number % 6)?, "LMOVE waiting active LEFT RIGHT; RPOP active")?;
        ensure(sent.get() <= 50_000, &format!("one element moves {} bytes", sent.get()))
    })
}

#[test]
fn a_program_travels_to_its_large_value() {
    Scenario(nodes(6, 2), move_from_a_long_list)
        .holds()
        .finds(SeededBug::ValuesTravelToPrograms, "one element");
}
