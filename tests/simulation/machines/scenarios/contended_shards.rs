//! Eviction and the removal of expired keys and fields go on although the tries of shards fail.

use std::rc::Rc;
use std::time::Duration;

use annulus::config::Eviction;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, fill, keys};
use crate::machines::cluster::{Cluster, Layout, Verdict};

const LIMIT_BYTES: usize = 1 << 20;

const REFUSED: &str = "a full cache has refused a write";
const EVICTED: &str = "the excess is evicted";
const GONE: &str = "what has expired is gone";

fn standalone() -> Layout {
    Layout { is_standalone: true, nodes: 1, workers: 2, ..Layout::default() }
}

fn cache() -> Layout {
    Layout { memory_bytes_max: Some(LIMIT_BYTES as u64), eviction: Eviction::All, ..standalone() }
}

fn set_taken_percent(cluster: &Cluster, percent: u32) {
    cluster.machine(0, |machine| machine.taken_shards_percent = percent);
}

/// The cache has so few keys that all their shards are often taken.
fn write_a_full_cache(cluster: &Rc<Cluster>) -> Verdict {
    let value = "v".repeat(LIMIT_BYTES / 20);
    for round in 0..24 {
        set_taken_percent(cluster, [90, 100][round % 2]);
        let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| format!("{name}:{round}"));
        let writes: [&[&str]; 4] = [
            &["SET", &a, &value],
            &["SETV", &b, &value],
            &["MSET", &c, &value],
            &["HSET", &d, "field", &value],
        ];
        for write in writes {
            let reply = cluster.call(0, write);
            let is_stored = matches!(&reply, Some(reply) if !matches!(reply, Reply::Error(_)));
            ensure(is_stored, &format!("{REFUSED}: {} gets {reply:?}", write[0]))?;
        }
        // The reply with the previous value is written before the eviction fails.
        let e = format!("e:{round}");
        let mut client = cluster.post(0, &[&["SET", &e, "old"], &["GETSET", &e, &value], &["PING"]])?;
        let replies = [(); 3].map(|()| client.reply().ok());
        ensure(!matches!(replies[1], Some(Reply::Error(_))), REFUSED)?;
        ensure(matches!(replies[2], Some(Reply::Simple(_))), "a repeated write has left a second reply")?;
    }
    ensure(cluster.info(0, "evicted_keys") > Some(50), "the cache was not full")
}

#[test]
fn a_full_cache_takes_all_writes_although_shards_are_taken() {
    Scenario(cache(), write_a_full_cache).holds().finds(SeededBug::LockedShardRefusesWrite, REFUSED);
}

const WAITED: &str = "writes have tried their shard for too long";

/// The worker's turns are long, and none of its tries gets the shard.
fn write_in_long_turns(cluster: &Rc<Cluster>) -> Verdict {
    const ROUNDS: i64 = 20;
    set_taken_percent(cluster, 100);
    cluster.machine(0, |machine| machine.preemption_odds = 1);
    let mut client = cluster.connect(0)?;
    let mut count = 0;
    for depth in [1, 8] {
        let began = cluster.system.elapsed();
        for _ in 0..ROUNDS {
            let mut pipeline = vec![&["HINCRBY", "hash", "field", "1"][..]; depth];
            pipeline.push(&["PING"]);
            client.post(&pipeline).map_err(|error| error.to_string())?;
            for _ in 0..depth {
                count += 1;
                ensure(client.reply().is_ok_and(|it| it == Reply::Integer(count)), "a count is wrong")?;
            }
            ensure(matches!(client.reply(), Ok(Reply::Simple(_))), "a write has run twice")?;
        }
        let mean = (cluster.system.elapsed() - began) / ROUNDS as u32;
        ensure(mean < Duration::from_millis(5), &format!("{WAITED}: {mean:?}"))?;
    }
    Ok(())
}

#[test]
fn a_write_gets_a_place_at_its_shard_soon_however_long_the_turns_are() {
    Scenario(standalone(), write_in_long_turns).holds().finds(SeededBug::TriesOutlastLongTurns, WAITED);
}

const TORN: &str = "KEYS has seen several moments";

/// One key moves between shards while KEYS locks them one at a time.
fn list_beside_renames(cluster: &Rc<Cluster>) -> Verdict {
    fill(cluster, 0, &["SET"])?;
    cluster.served(0, &["SET", "moves:0", "v"])?;
    let (mut mover, mut lister) = (cluster.connect(0)?, cluster.connect(0)?);
    cluster.machine(0, |machine| machine.preemption_odds = 2);
    for round in 0..20 {
        lister.post(&[&["KEYS", "moves:*"]]).map_err(|error| error.to_string())?;
        cluster.sleep_ms(1);
        let [from, to] = [round, round + 1].map(|number| format!("moves:{number}"));
        ensure(mover.call(&["RENAME", &from, &to]).is_ok_and(|it| it == Reply::ok()), "the key is gone")?;
        let listed = lister.reply();
        ensure(
            matches!(&listed, Ok(Reply::List(names)) if names.len() == 1),
            &format!("{TORN}: {listed:?}"),
        )?;
    }
    Ok(())
}

#[test]
fn keys_begins_again_if_a_key_moves_between_its_shards() {
    Scenario(standalone(), list_beside_renames).holds().finds(SeededBug::ChangedKeysUnnoticed, TORN);
}

fn let_keys_expire(cluster: &Rc<Cluster>) -> Verdict {
    fill(cluster, 0, &["SET"])?;
    keys().try_for_each(|key| cluster.served(0, &["PEXPIRE", &key, "1000"]).map(drop))?;
    set_taken_percent(cluster, 100);
    cluster.wait_until(GONE, || cluster.info(0, "expired_keys") == Some(keys().count() as u64))
}

fn let_fields_expire(cluster: &Rc<Cluster>) -> Verdict {
    for key in keys() {
        cluster.served(0, &["HSET", &key, "field", "v"])?;
        cluster.served(0, &["HPEXPIRE", &key, "1000", "FIELDS", "1", "field"])?;
    }
    set_taken_percent(cluster, 100);
    cluster.wait_until(GONE, || cluster.call(0, &["DBSIZE"]) == Some(Reply::Integer(0)))
}

#[test]
fn expired_keys_and_fields_are_removed_although_no_worker_gets_a_shard() {
    for scenario in [let_keys_expire, let_fields_expire] {
        Scenario(standalone(), scenario).holds().finds(SeededBug::SkippedShardStarves, GONE);
    }
}

fn lower_the_limit(cluster: &Rc<Cluster>) -> Verdict {
    let value = "v".repeat(LIMIT_BYTES / 50);
    keys().try_for_each(|key| cluster.served(0, &["SET", &key, &value]).map(drop))?;
    set_taken_percent(cluster, 100);
    cluster.served(0, &["CONFIG", "SET", "maxmemory", &(LIMIT_BYTES / 2).to_string()])?;
    cluster.wait_until(EVICTED, || cluster.info(0, "evicted_keys") >= Some(15))
}

#[test]
fn the_excess_of_a_cache_is_evicted_although_no_worker_gets_a_shard() {
    Scenario(cache(), lower_the_limit).holds().finds(SeededBug::SkippedShardStarves, EVICTED);
}
