//! The requests that share the lane of a connection keep their order and their replies, and at `linearizable` all do.

use std::rc::Rc;

use support::harness::Reply;
use support::seeded_bug::{SeededBug, with_bug};

use super::exchanges::{connect, exchange, line_of, post_all, send_all, slow_down};
use super::transactions::key_at;
use super::{Scenario, ensure, one_replica};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::operator::order;
use crate::machines::simulate;
use crate::machines::traps::{Trap, held_if};

/// Commands of every kind that can join a command batch, and some that cannot. Each of them has few keys.
const MIXED: [&str; 30] = [
    "SET s# @",
    "SET s# @ NX",
    "GET s#",
    "GET s#",
    "INCR s#",
    "APPEND s# 1",
    "GETDEL s#",
    "DEL s# h#",
    "EXISTS s# h# l#",
    "MGET s# s0",
    "MSET s# @ t# @",
    "TYPE h#",
    "EXPIRE h# 1000",
    "PERSIST h#",
    "HSET h# f @",
    "HINCRBY h# g 1",
    "HGETALL h#",
    "GET h#",
    "LPUSH l# @",
    "RPOP l#",
    "LMOVE l# l0 LEFT RIGHT",
    "PUBLISH news @",
    "EVAL return~redis.call('INCR',KEYS[1]) 1 s#",
    "MULTI; INCR s#; HGET h# f; EXEC",
    "MULTI; HSET s# f 1; PUBLISH news @; EXEC",
    "MULTI; LLEN l#; EXEC",
    "MULTI; BLPOP l# 1; PING; EXEC",
    "MULTI; SET s# 1; GET; EXEC",
    "MULTI; SET s# 1; DISCARD",
    "CLIENT REPLY SKIP; INCR s#",
];

/// The replies to a random pipeline, and the messages that it has published.
fn replies_and_messages(cluster: &Rc<Cluster>, line: &str) -> Verdict<Vec<Reply>> {
    let (mut open, mut subscriber) = (connect(cluster, 0)?, connect(cluster, cluster.layout.nodes - 1)?);
    send_all(&mut subscriber, "SUBSCRIBE news")?;
    let replies = post_all(&open, line)? - 2 * line.matches("SKIP").count();
    let mut got: Vec<_> = (0..replies).map(|_| open.reply()).collect();
    got.extend((0..line.matches("PUBLISH").count()).map(|_| subscriber.reply()));
    got.into_iter().collect::<Result<_, _>>().map_err(|error| error.to_string())
}

/// Sends one pipeline to a ring and to a standalone node, and returns how their replies differ.
fn first_difference(seed: u64) -> Option<String> {
    let random = &mut fastrand::Rng::with_seed(seed);
    // Without the last few, command batch are long.
    let kinds = if random.bool() { MIXED.len() } else { MIXED.len() - 4 };
    let mut commands = vec![format!("CONSISTENCY {}", if random.bool() { "quorum" } else { "linearizable" })];
    commands.extend((0..300).map(|number: u32| {
        MIXED[random.usize(..kinds)]
            .replace('#', &random.u8(..8).to_string())
            .replace('@', &number.to_string())
    }));
    let (line, nodes) = (commands.join("; "), random.usize(3..=6));
    let run = |layout: Layout| {
        let line = line.clone();
        simulate(seed, false, || layout, move |cluster| replies_and_messages(cluster, &line))
    };
    let ring = run(Layout { nodes, workers: 2, ..Layout::default() });
    match (ring, run(Layout { nodes: 1, is_standalone: true, ..Layout::default() })) {
        (Ok(ring), Ok(alone)) => {
            let place = ring.iter().zip(&alone).position(|(one, other)| one != other)?;
            Some(format!("seed {seed}, reply {place}: {:?} instead of {:?}", ring[place], alone[place]))
        }
        (ring, alone) => Some(format!("seed {seed}: {:?}", ring.and(alone).err())),
    }
}

#[test]
fn a_mixed_pipeline_gets_the_replies_of_a_standalone_node() {
    assert_eq!((0..8).find_map(first_difference), None);
    let found = with_bug(SeededBug::QueuedRepliesOvertake, || first_difference(0));
    assert!(found.as_ref().is_some_and(|why| why.contains("instead of")), "{found:?}");
}

const OUT_OF_ORDER: &str = "a later request takes effect first";

/// Makes `linearizable` the default level.
fn keep_order(cluster: &Cluster) -> Verdict {
    ensure(order(cluster, &["CONFIG", "SET", "cluster-default-level", "linearizable"]), "it is not set")?;
    let has_it = |node| cluster.call(node, &["CONSISTENCY"]) == Some(Reply::bulk("linearizable"));
    cluster.wait_until("all nodes have the level", || (0..cluster.layout.nodes).all(has_it))
}

/// The first of two pipelined writes is slow.
fn follow_a_slow_write(cluster: &Rc<Cluster>) -> Verdict {
    let (data, flag) = (key_at(cluster, 2)?, key_at(cluster, 1)?);
    keep_order(cluster)?;
    // The second write arrives with the first, or while that is under way. A long one joins no command batch.
    for (number, (is_apart, bytes)) in [(false, 1), (true, 1), (false, 20_000)].into_iter().enumerate() {
        let value = number.to_string().repeat(bytes);
        let (mut open, lines) =
            (connect(cluster, 0)?, [&data, &flag].map(|key| format!("SET {key} {value}")));
        let trap = Trap::set(cluster, |sent| held_if((sent.from, sent.to) == (0, 2)));
        for line in if is_apart { lines.to_vec() } else { vec![lines.join("; ")] } {
            post_all(&open, &line)?;
            cluster.sleep_ms(10);
        }
        ensure(cluster.served(1, &["GET", &flag])? != Reply::bulk(&value), OUT_OF_ORDER)?;
        drop(trap);
        ensure(
            [open.reply().ok(), open.reply().ok()] == [Some(Reply::ok()), Some(Reply::ok())],
            "a write fails",
        )?;
    }
    Ok(())
}

#[test]
fn a_linearizable_pipeline_takes_effect_in_its_order() {
    Scenario(one_replica(), follow_a_slow_write)
        .holds()
        .finds(SeededBug::LinearizablePipelinesOverlap, OUT_OF_ORDER);
}

fn write_and_read_pairs(cluster: &Rc<Cluster>) -> Verdict {
    keep_order(cluster)?;
    slow_down(cluster, 2, 0);
    let request = |cluster: &Cluster, client, number| {
        cluster.sleep_ms(fastrand::u64(..4));
        match client {
            0 | 1 => format!("MSET a {number} b {number}"),
            2 => "DEL b a".into(),
            _ => "MGET a b".into(),
        }
    };
    let is_half = |(_, reply): &(String, Reply)| match reply {
        Reply::List(pair) => pair[0] != pair[1],
        reply => *reply == Reply::Integer(1),
    };
    ensure(!exchange(cluster, (8, 40), request)?.iter().any(is_half), "a command is seen half")
}

#[test]
fn linearizable_commands_of_several_keys_are_atomic() {
    Scenario(Layout { nodes: 5, ..Layout::default() }, write_and_read_pairs)
        .holds()
        .finds(SeededBug::LinearizableKeyByKey, "seen half");
}

#[test]
fn a_connection_has_the_default_level_until_it_chooses_one() {
    let choose = |cluster: &Rc<Cluster>| {
        let (mut early, mut own) = (connect(cluster, 1)?, connect(cluster, 2)?);
        send_all(&mut own, "CONSISTENCY quorum")?;
        keep_order(cluster)?;
        let levels =
            [send_all(&mut early, "CONSISTENCY")?, send_all(&mut own, "CONSISTENCY; RESET; CONSISTENCY")?];
        let right = [Reply::bulk("linearizable"), Reply::bulk("quorum"), Reply::Simple("RESET".into())];
        ensure(levels.concat() == [&right[..], &right[..1]].concat(), &format!("{levels:?}"))
    };
    Scenario(Layout::default(), choose).holds();
}

#[test]
fn a_pipeline_of_strings_that_seldom_repeats_a_key_needs_no_consensus() {
    let write = |cluster: &Rc<Cluster>| {
        let unit = |it| {
            if it % 20 == 0 { format!("SET key:{it} v; GET key:{it}") } else { format!("SET key:{it} v") }
        };
        send_all(&mut connect(cluster, 0)?, &format!("HGET hash f; {}", line_of(400, unit)))?;
        let programs = ["programs_at_proposer", "transaction_attempts"].map(|name| cluster.info(0, name));
        ensure(programs == [Some(0); 2], &format!("programs: {programs:?}"))
    };
    Scenario(Layout::default(), write).holds();
}

#[test]
fn a_read_in_a_series_has_the_time_of_its_turn_and_is_counted() {
    let read = |cluster: &Rc<Cluster>| {
        keep_order(cluster)?;
        slow_down(cluster, 20, 0);
        let mut open = connect(cluster, 0)?;
        let names = ["keyspace_hits", "keyspace_misses", "total_error_replies"];
        let counts = || names.map(|name| cluster.info(0, name).unwrap_or_default());
        let before = counts();
        post_all(&open, "SET a x; SET b 1 PX 9000; PTTL b; GET a; MGET a c; INCR a")?;
        let replies: Vec<_> = (0..6).filter_map(|_| open.reply().ok()).collect();
        ensure(matches!(replies[2], Reply::Integer(8_000..=9_000)), &format!("{replies:?}"))?;
        let counts: Vec<u64> = counts().into_iter().zip(before).map(|(now, before)| now - before).collect();
        ensure(counts == [2, 1, 1], &format!("{counts:?}"))
    };
    Scenario(Layout::default(), read).holds();
}

#[test]
fn the_writes_of_a_client_that_caches_without_its_own_changes_join_no_series() {
    let write = |cluster: &Rc<Cluster>| {
        let mut open = connect(cluster, 0)?;
        send_all(&mut open, "CLIENT TRACKING on BCAST NOLOOP")?;
        send_all(&mut open, &line_of(40, |it| format!("SET key:{it} v; GET key:{it}")))?;
        ensure(cluster.info(0, "transaction_attempts") == Some(0), "writes without versions")
    };
    Scenario(Layout::default(), write).holds();
}
