//! Clients of a slow and healthy ring, which fail at any error.
//!
//! Invariant: a request is a line. A semicolon separates pipelined commands, and a tilde is a blank within a word.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use annulus::server::simulated::Kernel;
use support::harness::Reply;

use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::connection::Connection;
use crate::machines::system::OUTSIDE;

pub(super) const ERROR: &str = "an error without a fault";
pub(super) const TWICE: &str = "was taken twice";

/// Makes the round trip between nodes, and each sync, take so many milliseconds more.
pub(super) fn slow_down(cluster: &Cluster, round_trip_ms: u64, sync_ms: u64) {
    tracing::info!("a round trip takes {round_trip_ms} ms, and a sync {sync_ms} ms");
    let distance = Duration::from_millis(round_trip_ms) / 2;
    // The window of TCP grows with the distance, so that a link carries at least 200 Mbit/s.
    let window_bytes = 25_000 * round_trip_ms as usize;
    cluster.system.with_network(|network, _| {
        (network.distance, network.window_bytes) = (distance, window_bytes.max(network.window_bytes));
    });
    (0..OUTSIDE)
        .for_each(|node| cluster.machine(node, |it| it.disk.sync_time = Duration::from_millis(sync_ms)));
}

/// A request, and its reply.
pub(super) type Exchange = (String, Reply);

pub(super) fn connect(cluster: &Cluster, node: usize) -> Verdict<Connection> {
    let open = cluster.connect(node)?;
    open.set_patience_ms(30_000);
    Ok(open)
}

/// Sends the commands of a line at once, and does not wait for their replies. Returns their number.
pub(super) fn post_all(open: &Connection, line: &str) -> Verdict<usize> {
    let words = |command: &str| command.split(' ').map(|word| word.replace('~', " ")).collect::<Vec<_>>();
    let commands: Vec<Vec<String>> = line.split("; ").map(words).collect();
    let commands: Vec<Vec<&str>> =
        commands.iter().map(|it| it.iter().map(String::as_str).collect()).collect();
    open.post(&commands.iter().map(Vec::as_slice).collect::<Vec<_>>()).map_err(|error| error.to_string())?;
    Ok(commands.len())
}

/// The same, and returns their replies, of which none may be an error.
pub(super) fn send_all(open: &mut Connection, line: &str) -> Verdict<Vec<Reply>> {
    let count = post_all(open, line)?;
    let take = |_| match open.reply() {
        reply @ (Err(_) | Ok(Reply::Error(_))) => {
            tracing::info!("{line:.200} gets {reply:?}");
            Err(format!("{ERROR}: {line:.200} gets {reply:?}"))
        }
        Ok(reply) => Ok(reply),
    };
    (0..count).map(take).collect()
}

/// A line with the commands that `unit` gives for so many numbers.
pub(super) fn line_of(count: usize, unit: impl Fn(usize) -> String) -> String {
    (0..count).map(unit).collect::<Vec<_>>().join("; ")
}

/// Has so many clients send so many requests each, through all nodes. `request` gets the number of the client and a
/// number that no other request has. Fails at any error.
pub(super) fn exchange(
    cluster: &Rc<Cluster>,
    (clients, requests): (usize, usize),
    request: impl Fn(&Cluster, usize, usize) -> String + 'static,
) -> Verdict<Vec<Exchange>> {
    exchange_through(cluster, cluster.layout.nodes, (clients, requests), request)
}

/// The same through the first few nodes.
pub(super) fn exchange_through(
    cluster: &Rc<Cluster>,
    nodes: usize,
    (clients, requests): (usize, usize),
    request: impl Fn(&Cluster, usize, usize) -> String + 'static,
) -> Verdict<Vec<Exchange>> {
    let all = cluster.at_once(clients, move |cluster, client| {
        let node = client % nodes;
        let mut open = connect(cluster, node)?;
        let send = |number| {
            let line = request(cluster, client, 1 + client * requests + number);
            let last = send_all(&mut open, &line)?.pop();
            Ok((line, last.expect("a line has a command")))
        };
        (0..requests).map(send).collect::<Verdict<Vec<_>>>()
    });
    Ok(all.into_iter().collect::<Verdict<Vec<_>>>()?.concat())
}

/// Fails if two replies to requests with this beginning have the same value.
pub(super) fn are_different(exchanges: &[Exchange], beginning: &str) -> Verdict {
    let (mut seen, mut replies) =
        (BTreeSet::new(), exchanges.iter().filter(|it| it.0.starts_with(beginning)));
    let again = replies.find(|(_, reply)| *reply != Reply::Null && !seen.insert(format!("{reply:?}")));
    again.map_or(Ok(()), |(line, reply)| Err(format!("{reply:?} {TWICE} by {line}")))
}

/// The first client writes tokens, and others take them.
pub(super) fn pass_token(cluster: &Cluster, client: usize, number: usize) -> String {
    cluster.sleep_ms(fastrand::u64(..3));
    if client == 0 { format!("SET token {number}") } else { "GETDEL token".into() }
}

/// Sends requests through the first node while `trouble` hits the others.
pub(super) fn exchange_beside(
    cluster: &Rc<Cluster>,
    trouble: fn(&Cluster) -> Verdict,
    request: impl Fn(usize, usize) -> String + Copy + 'static,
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

/// Moves 1 from the first of two keys to the second.
pub(super) const TRANSFER: &str = "EVAL redis.call('DECR',KEYS[1])~return~redis.call('INCR',KEYS[2]) 2";

/// Takes an id from a counter, and makes a key with it.
pub(super) const ADD_JOB: &str =
    "EVAL local~id=redis.call('INCR',KEYS[1])~redis.call('HSET','job:'..id,'f',1)~return~id 1 ids";

/// A transfer between two of so many accounts.
pub(super) fn transfer(accounts: usize) -> String {
    let (from, by) = (fastrand::usize(..accounts), fastrand::usize(1..accounts));
    format!("{TRANSFER} account:{from} account:{}", (from + by) % accounts)
}

/// Fails unless the transfers among so many accounts add up.
pub(super) fn are_balanced(cluster: &Cluster, accounts: usize) -> Verdict {
    let replies =
        send_all(&mut connect(cluster, 0)?, &line_of(accounts, |it| format!("INCRBY account:{it} 0")))?;
    let sum: i64 =
        replies.iter().map(|it| if let Reply::Integer(amount) = it { *amount } else { 1 << 40 }).sum();
    if sum == 0 { Ok(()) } else { Err(format!("the transfers do not add up: {replies:?}")) }
}
