//! No client delays a planned change of the primary for long, or has other clients closed.

use std::rc::Rc;
use std::time::Duration;

use support::seeded_bug::SeededBug;

use super::switch_overs::{ask, client, everywhere, expect, message, next, says, scenario, send};
use super::{member, roles};
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::connection::Connection;
use crate::machines::scenarios::ensure;
use crate::machines::system::MachineId;

const DELAYED: &str = "the other clients have waited";

/// Switches over while a client counts. It may wait at most so long, and subscribers on all members must go on.
fn switch_within(cluster: &Cluster, heir: MachineId, longest_ms_max: u128) -> Verdict {
    let mut subscribers = everywhere(cluster, &["SUBSCRIBE news"])?;
    let mut counter = client(cluster, heir, &["DEL count"])?;
    let _operator = ask(cluster, heir)?;
    let mut is_done = false;
    for count in 1.. {
        let began = cluster.system.elapsed();
        expect(&says(&mut counter, "INCR count")?, &format!(":{count}"), "a command is lost")?;
        let waited_ms = (cluster.system.elapsed() - began).as_millis();
        ensure(waited_ms <= longest_ms_max, &format!("{DELAYED} {waited_ms} ms"))?;
        if std::mem::replace(&mut is_done, member(cluster, heir).is_primary) {
            break;
        }
    }
    says(&mut counter, "PUBLISH news after")?;
    subscribers.iter_mut().try_for_each(|it| expect(&next(it)?, &message("after"), "a subscriber suffers"))
}

fn is_closed(client: &mut Connection) -> bool {
    client.reply().is_err_and(|error| error.kind() == std::io::ErrorKind::UnexpectedEof)
}

/// A script holds its key for three seconds, and another client waits for that key.
fn run_a_long_script(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, heir, follower] = roles(cluster)?;
    cluster.machine(primary, |machine| machine.new_threads_wait = Duration::from_secs(3));
    let mut busy = client(cluster, follower, &[])?;
    let script = "redis.call('INCRBY', KEYS[1], 100) for i = 1, 2000000 do end";
    busy.post(&[&["INCR", "earlier"], &["EVAL", script, "1", "key"]]).map_err(|error| error.to_string())?;
    cluster.sleep_ms(50);
    let mut waiting = client(cluster, primary, &[])?;
    send(&waiting, &["INCR key"])?;
    cluster.sleep_ms(20);
    switch_within(cluster, heir, 700)?;
    expect(&next(&mut waiting)?, ":1", "the script has had an effect")?;
    expect(&next(&mut busy)?, ":1", "an earlier reply is lost")?;
    ensure(is_closed(&mut busy), "the script's client is not closed")?;
    cluster.sleep_ms(3_000);
    expect(&says(&mut waiting, "INCR key")?, ":2", "the script has had an effect")?;
    super::stores_agree(cluster)
}

#[test]
fn a_long_script_is_ended_without_effect_and_alone() {
    scenario(run_a_long_script)
        .holds()
        .finds(SeededBug::CommandDelaysHandOver, "a client gets no reply")
        .finds(SeededBug::LargeCommandsEndLast, "a client gets no reply");
}

/// A client on each member that has these replies, and leaves the later ones unread.
fn deaf_clients(cluster: &Cluster, lines: &[&str]) -> Verdict<Vec<Connection>> {
    cluster.system.with_network(|network, _| network.window_bytes = 64 << 10);
    everywhere(cluster, lines)
}

fn leave_monitors_unread(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, heir, _] = roles(cluster)?;
    let mut monitors = deaf_clients(cluster, &["MONITOR"])?;
    let mut writer = client(cluster, primary, &[])?;
    let line = format!("ECHO {}", "#".repeat(100));
    for _ in 0..60 {
        send(&writer, &[&line[..]; 100])?;
        (0..100).try_for_each(|_| next(&mut writer).map(drop))?;
    }
    switch_within(cluster, heir, 200)?;
    for monitor in &mut monitors {
        while !next(monitor)?.contains("after") {}
    }
    Ok(())
}

#[test]
fn a_monitor_that_does_not_read_delays_nobody_and_goes_on() {
    scenario(leave_monitors_unread).holds().finds(SeededBug::MonitorDelaysHandOver, DELAYED);
}

/// Clients with unread replies: some have been killed while they were blocked, and some while they were not.
fn kill_deaf_clients(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, heir, _] = roles(cluster)?;
    let mut operator =
        client(cluster, primary, &["SETRANGE long 9999 x", "ACL SETUSER deaf on nopass ~* +@all"])?;
    cluster.sleep_ms(200);
    let blocked = deaf_clients(cluster, &["AUTH deaf x"])?;
    let idle = deaf_clients(cluster, &["AUTH deaf x"])?;
    blocked.iter().chain(&idle).try_for_each(|client| send(client, &["GET long"; 25]))?;
    cluster.sleep_ms(100);
    for client in &blocked {
        send(client, &[&["GET long"; 15][..], &["BLPOP jobs 0"]].concat())?;
    }
    cluster.sleep_ms(100);
    expect(&says(&mut operator, "CLIENT KILL USER deaf")?, ":6", "the kill misses a client")?;
    switch_within(cluster, heir, 200)
}

#[test]
fn a_killed_client_that_does_not_read_delays_nobody() {
    scenario(kill_deaf_clients).holds().finds(SeededBug::ClosingClientDelaysHandOver, DELAYED);
}

/// A client of this member has queued a transaction that would take two seconds on the primary's links.
fn queue_much(cluster: &Cluster, member: usize) -> Verdict {
    let roles @ [primary, heir, _] = roles(cluster)?;
    cluster.system.with_network(|network, _| network.window_bytes = 64 << 10);
    let mut queuing = client(cluster, roles[member], &["MULTI"])?;
    let line = format!("SET key {}", "#".repeat(100_000));
    (0..40).try_for_each(|_| says(&mut queuing, &line).map(drop))?;
    cluster.system.with_network(|network, _| network.bytes_per_second[primary] = 2_000_000);
    switch_within(cluster, heir, 850)?;
    ensure(is_closed(&mut queuing), "the transaction has moved")
}

#[test]
fn a_large_transaction_that_does_not_move_in_time_is_closed_alone() {
    scenario(|it| queue_much(it, 0)).holds().finds(SeededBug::BulkySessionAwaited, DELAYED);
    scenario(|it| queue_much(it, 2)).holds().finds(SeededBug::BulkySessionAwaited, DELAYED);
}
