//! The world of healthy rings: random distances, disks and sizes, hot keys with all kinds of commands, and sometimes a
//! node that restarts, joins or leaves. Hot keys make clients wait for each other, so a second load has none.
//!
//! Invariant: no client gets an error, nothing is taken twice, and nothing is lost.

use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::exchanges::{
    ADD_JOB, ERROR, Exchange, are_balanced, are_different, exchange, exchange_beside, line_of, pass_token,
    slow_down, transfer,
};
use super::{Scenario, ensure, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::system::OUTSIDE;
use crate::machines::{logs, operator, simulate};
use crate::seeds::{Total, fixed_and_fresh, hold, many, number_in_environment};

/// Commands on single keys. Few keys take all of them.
const HOT: [&str; 23] = [
    "INCR counter",
    "GET counter",
    "GETDEL token",
    "SET string #",
    "SET string # EX 100",
    "GET string",
    "GET string",
    "INCR string",
    "EXPIRE string 100",
    "GETSET string #",
    "DEL string",
    "LPUSH list #",
    "RPOP list",
    "LLEN list",
    "HINCRBY hash f 1",
    "HGETALL hash",
    "HSETEX hash PX 20 FIELDS 1 brief #",
    "PFADD sketch #",
    "PFCOUNT sketch",
    "GEOADD places 13 38 #",
    "GEOSEARCH places FROMLONLAT 14 38 BYRADIUS 500 km",
    "AT linearizable GET string",
    "EVAL return(redis.call('INCR',KEYS[1])) 1 string",
];

/// Requests on several keys.
const ACROSS_KEYS: [&str; 14] = [
    ADD_JOB,
    "LMOVE list taken LEFT RIGHT",
    "MULTI; HINCRBY hash g 1; LPUSH list #; EXEC",
    "MULTI; GET string; GET account:0; LLEN list; EXEC",
    "MULTI; INCR string; SADD set #; EXEC",
    "WATCH account:1; GET account:1; MULTI; INCR account:1; DECR account:2; EXEC",
    "AT linearizable MGET account:0 account:1 string",
    "MSET string # other #",
    "DEL string other",
    "SUNIONSTORE union set none",
    "SORT set BY weight:* GET page:* STORE sorted",
    "PFMERGE sketches sketch",
    "BLPOP none taken never not 0.01",
    "HSET session:# f v; EXPIRE session:# 100; PUBLISH news #",
];

/// Requests that a client repeats. Each has its own keys.
const STEADY: [&str; 12] = [
    "SET string:# v",
    "AT quorum DURABLE SET string:# v",
    "SET string:# v; GET string:#; DEL string:#",
    "INCR one:#; INCR two:#; INCR three:#",
    "AT quorum DURABLE INCR counter:#",
    "SETRANGE long:# 70000 v; GET long:#; GETDEL long:#",
    "HSET hash:# f v; HGETALL hash:#; EXPIRE hash:# 100",
    "LPUSH list:# v; BRPOP list:# 1",
    "MULTI; INCR from:#; DECR to:#; EXEC",
    "MSET one:# 1 two:# 2; MGET one:# two:#",
    "PUBLISH news #; AT linearizable GET string:#",
    "SCAN 0 COUNT 5; EXISTS string:#",
];

const ACCOUNTS: usize = 4;

fn random_request(number: usize) -> String {
    let any = |lines: &[&str]| lines[fastrand::usize(..lines.len())].replace('#', &number.to_string());
    match fastrand::u8(..32) {
        0 => line_of(12, |it| format!("SET page:{it} {number}; GET page:{it}; HINCRBY hash h 1")),
        1..5 => transfer(ACCOUNTS),
        5..14 => any(&ACROSS_KEYS),
        _ => any(&HOT),
    }
}

fn random_layout() -> Layout {
    let nodes = fastrand::usize(3..=OUTSIDE);
    Layout {
        nodes,
        replicas: if nodes >= 5 && fastrand::u8(..4) == 0 { 5 } else { 3 },
        workers: fastrand::usize(1..=3),
        has_few_promises: false,
        durability: [Durability::Always, Durability::Interval, Durability::None][fastrand::usize(..3)],
        ..Layout::default()
    }
}

/// Restarts another node than the first, has it leave, or has a new one join.
fn change_a_node(cluster: &Cluster) -> Verdict {
    let (Layout { nodes, replicas, .. }, node) =
        (cluster.layout.clone(), fastrand::usize(1..cluster.layout.nodes));
    match fastrand::u8(..3) {
        0 if nodes < OUTSIDE => cluster.start(nodes),
        1 if nodes > replicas.into() => operator::retire(cluster, node, "LEAVE")?,
        _ => {
            cluster.stop(node)?;
            cluster.start(node);
        }
    }
    cluster.wait_until_healthy()
}

fn use_hot_keys(cluster: &Rc<Cluster>) -> Verdict<Requests> {
    slow_down(cluster, fastrand::u64(1..=[4, 40][fastrand::usize(..2)]), fastrand::u64(..=30));
    let request = |cluster: &Cluster, client, number| match client {
        0 => pass_token(cluster, client, number),
        _ => random_request(number),
    };
    let exchanges = match fastrand::u8(..8) {
        0 => exchange_beside(cluster, change_a_node, |_, number| random_request(number))?,
        _ => exchange(cluster, (fastrand::usize(4..=24), 20), request)?,
    };
    judge(cluster, &exchanges).map(|()| Requests(exchanges.len()))
}

/// Most clients repeat one kind of request, so that it never pauses, while a node restarts, joins or leaves.
fn keep_a_steady_load(cluster: &Rc<Cluster>) -> Verdict<Requests> {
    slow_down(cluster, fastrand::u64(1..=40), fastrand::u64(..=30));
    let saves = cluster.layout.durability != Durability::None;
    let kinds: Vec<&str> = STEADY.into_iter().filter(|kind| saves || !kind.contains("DURABLE")).collect();
    let [common, rare] = [(); 2].map(|()| kinds[fastrand::usize(..kinds.len())]);
    let request =
        move |client, number: usize| if client < 8 { common } else { rare }.replace('#', &number.to_string());
    exchange_beside(cluster, change_a_node, request).map(|exchanges| Requests(exchanges.len()))
}

fn judge(cluster: &Cluster, exchanges: &[Exchange]) -> Verdict {
    ["INCR counter", "GETDEL token", "RPOP list", "LMOVE", "HINCRBY hash f", ADD_JOB]
        .iter()
        .try_for_each(|it| are_different(exchanges, it))?;
    for (request, key) in [("INCR counter", "counter"), (ADD_JOB, "ids")] {
        let counted = Reply::Integer(exchanges.iter().filter(|(line, _)| line == request).count() as i64);
        ensure(cluster.served(0, &["INCRBY", key, "0"])? == counted, "an increment is lost")?;
    }
    are_balanced(cluster, ACCOUNTS)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn programs_have_more_time_where_replicas_answer_slowly() {
    let contend = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 80, 60);
        let request = |_: &_, client, _| if client < 9 { ADD_JOB } else { "GET ids" }.into();
        exchange(cluster, (12, 5), request).map(drop)
    };
    Scenario(Layout { nodes: 6, ..saving(Durability::Always) }, contend)
        .holds()
        .finds(SeededBug::WaitsHaveFixedTime, ERROR)
        .finds(SeededBug::VisitsNotExtended, ERROR);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_home_that_stops_on_a_slow_network_finishes_its_programs() {
    let stop_slowly = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 80, 60);
        let stop = |cluster: &Cluster| {
            cluster.sleep_ms(3_000);
            cluster.stop(fastrand::usize(1..4))
        };
        exchange_beside(cluster, stop, |_, _| transfer(ACCOUNTS)).map(drop)
    };
    let layout = Layout { nodes: 4, workers: 3, ..saving(Durability::Always) };
    Scenario(layout, stop_slowly).holds().finds(SeededBug::StopCutsVisitorsShort, ERROR);
}

#[test]
fn a_node_that_lingers_after_its_goodbye_is_not_reported_as_out_of_reach() {
    const APART: &str = "do not reach each other";
    let linger = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 100, 0);
        let (_collects, lines) = logs::collect();
        let is_logged = |words| lines.try_iter().any(|line: String| line.contains(words));
        let own = Rc::clone(cluster);
        cluster.system.start(OUTSIDE, move || _ = own.stop(2));
        ensure(
            (0..500).inspect(|_| cluster.sleep_ms(1)).any(|_| is_logged("aborted")),
            "it says no goodbye",
        )?;
        cluster.system.hold_any_thread(2, Duration::from_millis(800));
        cluster.sleep_ms(2_000);
        ensure(!is_logged(APART), APART)
    };
    Scenario(Layout::default(), linger).holds().finds(SeededBug::StoppingNodeMissed, APART);
}

#[derive(Default)]
struct Requests(usize);

impl Total for Requests {
    fn add(&mut self, other: &Self) {
        self.0 += other.0;
    }
}

/// Runs a load with the seeds that the variables with the prefix `name` choose, or else with the `usual` ones.
fn run_and_tell(name: &str, load: fn(&Rc<Cluster>) -> Verdict<Requests>, usual: impl Iterator<Item = u64>) {
    if let Some(seed) = number_in_environment(&format!("{name}_SEED")) {
        simulate(seed, true, random_layout, load).unwrap_or_else(|why| panic!("{why}"));
        return;
    }
    let seeds: Vec<u64> = many(name).map_or_else(|| usual.collect(), Iterator::collect);
    let (seeds, Requests(requests)) =
        hold(name, seeds.into_iter(), |seed| simulate(seed, false, random_layout, load));
    println!("{seeds} seeds of healthy rings: {requests} requests, and no error");
}

/// A seed in which transactions lock a key one after the other, while a plain write waits for it.
const SERIES_OF_LOCKS: u64 = 23_002_237;
/// A seed in which a leave adds a replica while only one has accepted a plain write.
const WRITE_BESIDE_LEAVE: u64 = 24_002_042;
/// The same with a join, whose new replica cannot be asked yet.
const WRITE_BESIDE_JOIN: u64 = 27_003_281;
/// A seed in which one replica refuses a change for a plain write, while the other one says goodbye.
const CHANGE_BESIDE_GOODBYE: u64 = 32_005_110;
/// A seed in which a join ends when one replica has accepted a change, and a plain write follows.
const CHANGE_BESIDE_JOIN: u64 = 34_002_405;

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn hot_keys_of_a_healthy_ring_give_no_error() {
    let known =
        [SERIES_OF_LOCKS, WRITE_BESIDE_LEAVE, WRITE_BESIDE_JOIN, CHANGE_BESIDE_GOODBYE, CHANGE_BESIDE_JOIN];
    run_and_tell("HEALTHY", use_hot_keys, fixed_and_fresh(10).chain(known));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn changes_of_a_healthy_ring_under_steady_load_give_no_error() {
    run_and_tell("STEADY", keep_a_steady_load, fixed_and_fresh(4));
}
