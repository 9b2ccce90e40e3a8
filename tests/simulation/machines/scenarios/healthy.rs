//! A ring without faults gives no client an error, however far apart its nodes are and however hot its keys.
//!
//! Invariant: the nodes are only slow to hear each other, and their disks slow to sync. Where a node stops, the clients
//! use another one.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use annulus::seeded_bug::SeededBug;
use annulus::server::simulated::Kernel;
use support::harness::Reply;

use super::{Scenario, ensure};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::simulate;
use crate::machines::system::OUTSIDE;
use crate::seeds::{Total, fixed_and_fresh, hold, many, number_in_environment};

const ERROR: &str = "an error without a fault";
const TWICE: &str = "was taken twice";

/// Makes the round trip between nodes, and each sync, take so many milliseconds more.
fn slow_down(cluster: &Cluster, round_trip_ms: u64, sync_ms: u64) {
    tracing::info!("a round trip takes {round_trip_ms} ms, and a sync {sync_ms} ms");
    cluster.system.with_network(|network, _| network.distance = Duration::from_millis(round_trip_ms) / 2);
    (0..OUTSIDE)
        .for_each(|node| cluster.machine(node, |it| it.disk.sync_time = Duration::from_millis(sync_ms)));
}

/// A request, and its reply.
type Exchange = (String, Reply);

/// Has so many clients send so many requests each, through all nodes. `request` gets the number of the client and a
/// number that no other request has. Fails at any error.
fn exchange(
    cluster: &Rc<Cluster>,
    (clients, requests): (usize, usize),
    request: impl Fn(&Cluster, usize, usize) -> String + 'static,
) -> Verdict<Vec<Exchange>> {
    exchange_through(cluster, cluster.layout.nodes, (clients, requests), request)
}

/// The same through the first few nodes.
fn exchange_through(
    cluster: &Rc<Cluster>,
    nodes: usize,
    (clients, requests): (usize, usize),
    request: impl Fn(&Cluster, usize, usize) -> String + 'static,
) -> Verdict<Vec<Exchange>> {
    let all = cluster.at_once(clients, move |cluster, client| {
        let node = client % nodes;
        let mut open = Connection::resp(&cluster.system, node).map_err(|error| error.to_string())?;
        let send = |number| {
            let line = request(cluster, client, 1 + client * requests + number);
            match open.call(&line.split(' ').collect::<Vec<_>>()) {
                reply @ (Err(_) | Ok(Reply::Error(_))) => {
                    tracing::info!("{line} through n{node} gets {reply:?}");
                    Err(format!("{ERROR}: {line} gets {reply:?}"))
                }
                Ok(reply) => Ok((line, reply)),
            }
        };
        (0..requests).map(send).collect::<Verdict<Vec<_>>>()
    });
    Ok(all.into_iter().collect::<Verdict<Vec<_>>>()?.concat())
}

/// Fails if two replies to requests with this beginning have the same value.
fn are_different(exchanges: &[Exchange], beginning: &str) -> Verdict {
    let (mut seen, mut replies) =
        (BTreeSet::new(), exchanges.iter().filter(|it| it.0.starts_with(beginning)));
    let again = replies.find(|(_, reply)| *reply != Reply::Null && !seen.insert(format!("{reply:?}")));
    again.map_or(Ok(()), |(line, reply)| Err(format!("{reply:?} {TWICE} by {line}")))
}

#[test]
fn an_acceptance_that_is_slow_is_waited_for() {
    let count = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 30, 25);
        exchange(cluster, (3, 6), |_, _, number| format!("INCR counter:{}", number / 2)).map(drop)
    };
    let layout = Layout { durability: Durability::Always, ..Layout::default() };
    Scenario(layout, count).holds().finds(SeededBug::AnswerTimesIgnored, ERROR);
}

#[test]
fn the_writes_and_reads_of_a_hot_key_share_their_rounds() {
    let write_and_read = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 10, 0);
        let request =
            |_: &_, _, number| if fastrand::bool() { "GET hot".into() } else { format!("SET hot {number}") };
        // The second time, nothing waits for a first raise of the clock bound.
        exchange(cluster, (100, 2), request)?;
        let began = cluster.system.elapsed();
        let requests = exchange(cluster, (100, 40), request)?.len();
        let rate =
            requests as f64 / (cluster.system.elapsed() - began).div_duration_f64(Duration::from_millis(10));
        ensure(rate >= 20.0, &format!("only {rate:.1} requests end in a round trip"))
    };
    Scenario(Layout::default(), write_and_read).holds().finds(SeededBug::EachWriteHasItsRound, ERROR);
}

#[test]
fn a_proposer_whose_answer_takes_long_is_not_taken_for_silent() {
    let count = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 1, 170);
        cluster.served(0, &["SET", "counter", "0"])?;
        let is_counted = |node| {
            matches!(
                cluster.call(node, &["AT", "QUORUM", "DURABLE", "INCR", "counter"]),
                Some(Reply::Integer(_))
            )
        };
        ensure(
            (0..6).all(|node| cluster.served(0, &["SET", "counter", "0"]).is_ok() && is_counted(node % 3)),
            ERROR,
        )
    };
    let layout = Layout { durability: Durability::Always, ..Layout::default() };
    Scenario(layout, count).holds().finds(SeededBug::SilenceNotProbed, ERROR);
}

#[test]
fn a_node_whose_disk_hangs_is_taken_for_silent() {
    let count = |cluster: &Rc<Cluster>| {
        cluster.served(0, &["SET", "key", "0"])?;
        cluster.machine(2, |it| {
            (it.disk.stalled_until, it.disk.stalled_name) = (Duration::from_secs(3_600), "log");
        });
        let lost = || [0, 1].map(|node| cluster.info(node, "links_lost"));
        let before = lost();
        let are_counted = cluster.at_once(12, |cluster, client| {
            let key = format!("counter:{client}");
            (0..5).any(|_| matches!(cluster.call(0, &["INCR", &key]), Some(Reply::Integer(_))))
        });
        ensure(are_counted.into_iter().all(|it| it), "a key is never counted")?;
        cluster.sleep_ms(3_000);
        ensure(lost() != before, "nobody notices")
    };
    let layout = Layout { durability: Durability::Always, ..Layout::default() };
    Scenario(layout, count).holds().finds(SeededBug::HeartbeatPassesDisk, "nobody notices");
}

/// Has plain writes and changes of one key race.
fn race(cluster: &Rc<Cluster>) -> Verdict {
    slow_down(cluster, 12, 0);
    let request = |cluster: &Cluster, _, _| {
        cluster.sleep_ms(fastrand::u64(..150));
        ["SET key 1", "INCR key", "INCR key"][fastrand::usize(..3)].to_owned()
    };
    exchange(cluster, (9, 40), request).map(drop)
}

#[test]
fn the_replica_of_a_forwarding_node_disturbs_no_round() {
    Scenario(Layout::default(), race).holds().finds(SeededBug::OfferPassesPromise, ERROR);
}

/// The first client writes tokens, and others take them.
fn pass_token(cluster: &Cluster, client: usize, number: usize) -> String {
    cluster.sleep_ms(fastrand::u64(..3));
    if client == 0 { format!("SET token {number}") } else { "GETDEL token".into() }
}

#[test]
fn a_plain_write_takes_effect_once() {
    let pass = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 1, 0);
        are_different(&exchange(cluster, (3, 300), pass_token)?, "GETDEL")
    };
    Scenario(Layout::default(), pass).holds().finds(SeededBug::BuiltOnWriteStoredAgain, TWICE);
}

#[test]
fn a_flush_fails_no_write_of_another_database() {
    let flush = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 2, 0);
        let request = |_: &_, client, number| match (client, number % 3) {
            (0, 1) => "SELECT 1".into(),
            (0, _) => "FLUSHDB".into(),
            (_, 0) => format!("SET key:{client} v"),
            _ => format!("LPUSH list:{client} v"),
        };
        exchange(cluster, (9, 30), request).map(drop)
    };
    Scenario(Layout::default(), flush).holds().finds(SeededBug::FlushEndsAllWrites, ERROR);
}

/// Sends requests through the first node while `trouble` hits the others.
fn exchange_beside(
    cluster: &Rc<Cluster>,
    trouble: fn(&Cluster) -> Verdict,
    request: fn(usize, usize) -> String,
) -> Verdict<Vec<Exchange>> {
    let (own, ended) = (Rc::clone(cluster), Rc::new(Cell::new(None)));
    let ends = Rc::clone(&ended);
    let troubling = cluster.system.start(OUTSIDE, move || {
        own.sleep_ms(fastrand::u64(100..200));
        ends.set(Some(trouble(&own)));
    });
    let mut exchanges = Vec::new();
    while !cluster.system.is_finished(troubling) {
        let first = exchanges.len();
        exchanges.extend(exchange_through(cluster, 1, (12, 30), move |_, client, number| {
            request(client, first + number)
        })?);
    }
    ended.take().expect("it has ended").map(|()| exchanges)
}

fn restart_the_others(cluster: &Rc<Cluster>) -> Verdict {
    slow_down(cluster, fastrand::u64(1..=10), 0);
    let restart = |cluster: &Cluster| {
        (1..3).try_for_each(|node| {
            cluster.stop(node)?;
            cluster.start(node);
            cluster.wait_until_healthy()
        })
    };
    let request = |client, number| match number % 3 {
        0 => format!("LPUSH list:{} {number}", client % 6),
        1 => format!("RPOP list:{}", client % 6),
        _ => format!("INCR counter:{client}"),
    };
    are_different(&exchange_beside(cluster, restart, request)?, "RPOP")
}

#[test]
fn a_clean_restart_gives_the_clients_of_other_nodes_no_error() {
    Scenario(
        Layout { workers: 2, durability: Durability::Interval, ..Layout::default() },
        restart_the_others,
    )
    .holds()
    .finds(SeededBug::StopsWithoutHandOver, ERROR)
    .finds(SeededBug::GoodbyeIgnored, ERROR);
}

#[test]
fn reads_of_collections_go_on_when_their_proposer_dies() {
    let read = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 4, 0);
        exchange(cluster, (12, 1), |_, client, _| format!("HSET hash:{client} f v"))?;
        let kill = |cluster: &Cluster| {
            cluster.kill(1);
            Ok(())
        };
        exchange_beside(cluster, kill, |client, _| format!("HGETALL hash:{client}")).map(drop)
    };
    Scenario(Layout { nodes: 5, ..Layout::default() }, read)
        .holds()
        .finds(SeededBug::ShippedReadNotRepeated, ERROR);
}

/// Commands on single keys. Few keys take all of them.
const HOT: [&str; 18] = [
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
    "AT linearizable GET string",
    "EVAL return(redis.call('INCR',KEYS[1])) 1 string",
];

fn random_layout() -> Layout {
    let nodes = fastrand::usize(3..=OUTSIDE);
    Layout {
        nodes,
        replicas: if nodes >= 5 && fastrand::u8(..4) == 0 { 5 } else { 3 },
        workers: fastrand::usize(1..=3),
        durability: [Durability::Always, Durability::Interval, Durability::None][fastrand::usize(..3)],
        ..Layout::default()
    }
}

fn use_hot_keys(cluster: &Rc<Cluster>) -> Verdict<Requests> {
    slow_down(cluster, fastrand::u64(1..=[4, 40][fastrand::usize(..2)]), fastrand::u64(..=30));
    let request = |cluster: &Cluster, client, number: usize| match client {
        0 => pass_token(cluster, client, number),
        _ => HOT[fastrand::usize(..HOT.len())].replace('#', &number.to_string()),
    };
    let exchanges = exchange(cluster, (fastrand::usize(4..=24), 20), request)?;
    ["INCR counter", "GETDEL token", "RPOP list", "HINCRBY"]
        .iter()
        .try_for_each(|it| are_different(&exchanges, it))?;
    let counted = exchanges.iter().filter(|(line, _)| line == "INCR counter").count();
    ensure(
        cluster.served(0, &["INCRBY", "counter", "0"])? == Reply::Integer(counted as i64),
        "an increment is lost",
    )?;
    Ok(Requests(exchanges.len()))
}

#[derive(Default)]
struct Requests(usize);

impl Total for Requests {
    fn add(&mut self, other: &Self) {
        self.0 += other.0;
    }
}

fn run_and_tell(seeds: impl Iterator<Item = u64> + Send) {
    let (seeds, Requests(requests)) =
        hold("HEALTHY", seeds, |seed| match simulate(seed, false, random_layout, use_hot_keys) {
            Ok(requests) => (requests, None),
            Err(why) => (Requests::default(), Some(why)),
        });
    println!("{seeds} seeds of healthy rings: {requests} requests, and no error");
}

#[test]
fn hot_keys_of_a_healthy_ring_give_no_error() {
    match number_in_environment("HEALTHY_SEED") {
        Some(seed) => {
            _ = simulate(seed, true, random_layout, use_hot_keys).unwrap_or_else(|why| panic!("{why}"));
        }
        None => many("HEALTHY").map_or_else(|| run_and_tell(fixed_and_fresh(10)), run_and_tell),
    }
}
