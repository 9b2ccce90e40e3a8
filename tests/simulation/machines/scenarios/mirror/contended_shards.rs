//! No worker of a mirror sleeps on a shard, and a request that has waited for one gives no wrong answer.

use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::stalls::{Stalled, Stalls};
use super::{copying, crash, member, mirror, post, reply_within, roles, watch, write};
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::connection::Connection;
use crate::machines::scenarios::{Scenario, ensure};
use crate::machines::system::MachineId;

const ONE_BY_ONE: &str = "the requests of a series were committed one by one";
const MISSED: &str = "a scan has missed a key";

fn set_taken(cluster: &Cluster, node: MachineId, are_taken: bool) {
    cluster.machine(node, |machine| machine.taken_shards_percent = 100 * u32::from(are_taken));
}

/// Sends a command while all shards are locked. It must wait for them, and let the worker serve another client.
fn wait_for_shards(cluster: &Cluster, node: MachineId, client: &mut Connection, command: &[&str]) -> Verdict {
    set_taken(cluster, node, true);
    client.post(&[command]).map_err(|error| error.to_string())?;
    ensure(reply_within(post(cluster, node, &["PING"])?, 10).is_some(), "another client waits")?;
    client.set_patience_ms(10);
    ensure(client.reply().is_err(), "the worker has slept on a shard")?;
    client.set_patience_ms(1_000);
    Ok(())
}

#[test]
fn each_pass_of_a_capture_waits_for_its_shards_beside_the_event_loop() {
    let follow = |cluster: &Rc<Cluster>| {
        let [primary, ..] = roles(cluster)?;
        let mut client = cluster.connect(primary)?;
        // Reads a pass to its end, and returns whether that has had the key.
        let read_pass = |client: &mut Connection| {
            let mut bytes = Vec::new();
            while let Ok(Reply::List(reply)) = client.call(&["CAPTURE", "NEXT"])
                && let [_, Reply::Integer(is_end), Reply::Bulk(page)] = &reply[..]
            {
                bytes.extend_from_slice(page);
                if *is_end == 1 {
                    return Ok(bytes.windows(3).any(|it| it == b"key"));
                }
            }
            Err("the capture has ended")
        };
        // A helper takes over after some tries. No shard is locked for it, so it is held up instead.
        cluster.machine(primary, |machine| machine.new_threads_wait = Duration::from_millis(100));
        wait_for_shards(cluster, primary, &mut client, &["CAPTURE", "FOLLOW"])?;
        ensure(matches!(client.reply(), Ok(Reply::Integer(_))), "the capture has not begun")?;
        set_taken(cluster, primary, false);
        ensure(!read_pass(&mut client)?, "the first pass has a key")?;
        write(cluster, primary)?;
        wait_for_shards(cluster, primary, &mut client, &["CAPTURE", "NEXT"])?;
        set_taken(cluster, primary, false);
        let is_empty = |reply: &[Reply]| reply[1..] == [Reply::Integer(0), Reply::bulk("")];
        ensure(matches!(client.reply(), Ok(Reply::List(it)) if is_empty(&it)), "the pass has not begun")?;
        ensure(read_pass(&mut client)?, "the second pass lacks the change")
    };
    Scenario(mirror(Durability::None), follow).holds();
}

/// A scan waits on a follower, whose store is then emptied for a copy.
fn scan_until_a_copy(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, follower, behind], stalls) = (roles(cluster)?, Stalls::new(cluster));
    crash(cluster, behind);
    write(cluster, primary)?;
    let mut client = cluster.connect(follower)?;
    // The helper that takes over is held up until the copy has begun.
    cluster.machine(follower, |machine| machine.new_threads_wait = Duration::from_secs(10));
    wait_for_shards(cluster, follower, &mut client, &["AT", "ONE", "SCAN", "0"])?;
    cluster.machine(follower, |machine| machine.new_threads_wait = Duration::ZERO);
    // The primary restarts one group ahead, and without a backlog.
    stalls.stall(Stalled::Streams, primary, &[follower]);
    reply_within(post(cluster, primary, &["SET", "other", "v"])?, 50);
    crash(cluster, primary);
    stalls.end_all();
    stalls.stall(Stalled::Page, primary, &[follower]);
    cluster.start(primary);
    watch(cluster, "the copy begins", || stalls.has_caught())?;
    set_taken(cluster, follower, false);
    client.set_patience_ms(11_000);
    let reply = client.reply();
    ensure(
        matches!(&reply, Ok(Reply::Error(it)) if it.starts_with("TRYAGAIN")),
        &format!("{MISSED}: {reply:?}"),
    )
}

#[test]
fn a_read_that_waits_on_a_follower_is_not_answered_from_an_emptied_store() {
    Scenario(copying(Durability::Always), scan_until_a_copy)
        .holds()
        .finds(SeededBug::ReadOutlastsStore, MISSED);
}

/// Pipelines change one hash, whose shard is locked at most tries.
fn change_a_contended_hash(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, ..] = roles(cluster)?;
    write(cluster, primary)?;
    for (percent, round) in [85; 10].into_iter().chain([100]).zip(0..) {
        cluster.machine(primary, |machine| machine.taken_shards_percent = percent);
        let before = member(cluster, primary).position;
        let mut client = cluster.post(primary, &[&["HINCRBY", "hash", "field", "1"][..]; 20])?;
        for count in 1..=20 {
            ensure(
                client.reply().is_ok_and(|it| it == Reply::Integer(20 * round + count)),
                "a count is wrong",
            )?;
        }
        cluster.sleep_ms(60);
        let groups = member(cluster, primary).position - before;
        ensure(groups <= 10, &format!("{ONE_BY_ONE}: {groups} groups"))?;
    }
    Ok(())
}

#[test]
fn a_series_stays_one_commit_although_its_shard_is_often_taken() {
    Scenario(mirror(Durability::None), change_a_contended_hash)
        .holds()
        .finds(SeededBug::LockedShardEndsBatch, ONE_BY_ONE);
}
