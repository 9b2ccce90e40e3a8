//! The work that follows from a write joins its group, and a group that is left open for it is committed soon.

use std::time::Duration;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{member, mirror, roles, write};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::scenarios::{Scenario, ensure};

const APART: &str = "a write and what follows from it are several groups";
const ROUNDS: u64 = 12;

/// The requests of the clients that block, and those of the client that wakes them.
const JOBS: [(&[&str], &str); 8] = [
    (&["BRPOP q 0"], "LPUSH q x"),
    (&["BRPOP p q 0"], "MULTI;SADD queues q;LPUSH q x;EXEC"),
    (&["BRPOP q 0"; 3], "LPUSH q x y z"),
    (&["BRPOP q 0"; 3], "LPUSH q x;LPUSH q y;LPUSH q z"),
    (&["BLMOVE q r LEFT LEFT 0", "BLMOVE r s LEFT LEFT 0", "BLPOP s 0"], "LPUSH q x"),
    (&["BZPOPMIN z 0"], "ZADD z 1 m"),
    (&["XREADGROUP GROUP g c BLOCK 0 STREAMS x >", "XREAD BLOCK 0 STREAMS x $"], "XADD x * f v"),
    (&["BRPOP q 0;INCR done"], "LPUSH q x"),
];

fn send(client: &Connection, lines: &str) -> Verdict {
    let commands: Vec<Vec<&str>> = lines.split(';').map(|line| line.split(' ').collect()).collect();
    client.post(&commands.iter().map(Vec::as_slice).collect::<Vec<_>>()).map_err(|error| error.to_string())
}

fn receive(client: &mut Connection, lines: &str) -> Verdict {
    lines.split(';').try_for_each(|line| {
        let reply = client.reply().map_err(|error| error.to_string())?;
        ensure(!matches!(reply, Reply::Error(_) | Reply::Null), &format!("{line} gets {reply:?}"))
    })
}

/// Runs each job a few times. The mirror makes a few groups by itself meanwhile.
fn run_jobs(cluster: &Cluster, is_through_follower: bool) -> Verdict {
    let [primary, follower, _] = roles(cluster)?;
    let node = if is_through_follower { follower } else { primary };
    write(cluster, node)?;
    cluster.served(primary, &["XGROUP", "CREATE", "x", "g", "$", "MKSTREAM"])?;
    // Successive connections get different workers.
    let mut pusher = cluster.connect(primary)?;
    let mut waiters = (0..3).map(|_| cluster.connect(node)).collect::<Verdict<Vec<_>>>()?;
    // A member publishes its position from time to time.
    let position = || {
        cluster.sleep_ms(250);
        member(cluster, primary).position
    };
    for (blocks, wakes) in JOBS {
        let before = position();
        for _ in 0..ROUNDS {
            waiters.iter().zip(blocks).try_for_each(|(waiter, lines)| send(waiter, lines))?;
            cluster.sleep_ms(5);
            send(&pusher, wakes)?;
            receive(&mut pusher, wakes)?;
            waiters.iter_mut().zip(blocks).try_for_each(|(waiter, lines)| receive(waiter, lines))?;
        }
        let groups = position() - before;
        ensure(
            (ROUNDS..ROUNDS * 7 / 4).contains(&groups),
            &format!("{APART}: {groups} for {wakes} and {blocks:?}"),
        )?;
    }
    Ok(())
}

fn with_workers(workers: usize) -> Layout {
    Layout { workers, ..mirror(Durability::None) }
}

#[test]
fn a_push_and_the_pops_that_it_serves_are_one_group() {
    Scenario(with_workers(1), |cluster| run_jobs(cluster, false))
        .holds()
        .finds(SeededBug::PopFollowsCommit, APART)
        .finds(SeededBug::GroupClosedAtOnce, APART);
    Scenario(with_workers(1), |cluster| run_jobs(cluster, true)).holds();
}

#[test]
fn the_pops_of_other_workers_join_the_group_of_their_push() {
    Scenario(with_workers(2), |cluster| run_jobs(cluster, false))
        .holds()
        .finds(SeededBug::GroupClosedAtOnce, APART);
}

const SLOW: &str = "a reply has waited although nothing else was to join its group";

/// Fails unless the requests of a client take a few round trips on average.
fn be_quick(cluster: &Cluster, client: &mut Connection, lines: &str) -> Verdict {
    let mut taken = Duration::ZERO;
    for _ in 0..ROUNDS {
        cluster.sleep_ms(7);
        let began = cluster.system.elapsed();
        send(client, lines)?;
        receive(client, lines)?;
        taken += cluster.system.elapsed() - began;
    }
    let mean = taken / ROUNDS as u32;
    ensure(mean < Duration::from_millis(3), &format!("{SLOW}: {mean:?}"))
}

#[test]
fn a_write_that_wakes_a_client_of_another_worker_in_vain_is_committed() {
    Scenario(with_workers(2), |cluster| {
        let [primary, ..] = roles(cluster)?;
        cluster.served(primary, &["XGROUP", "CREATE", "x", "g", "$", "MKSTREAM"])?;
        let [writer, one, other] = [(); 3].map(|()| cluster.connect(primary));
        let waiters = [one?, other?];
        waiters.iter().try_for_each(|waiter| send(waiter, "XREAD BLOCK 0 STREAMS x 99999999999999-0"))?;
        be_quick(cluster, &mut writer?, "XADD x * f v")
    })
    .holds();
}

#[test]
fn the_write_of_a_helper_is_committed_at_once() {
    Scenario(with_workers(1), |cluster| {
        let [primary, ..] = roles(cluster)?;
        write(cluster, primary)?;
        cluster.machine(primary, |machine| machine.taken_shards_percent = 100);
        be_quick(cluster, &mut cluster.connect(primary)?, "INCR count")
    })
    .holds()
    .finds(SeededBug::LateReplyAwaitsNextTurn, SLOW);
}
