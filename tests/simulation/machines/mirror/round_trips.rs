//! Counts the round trips between nodes that requests to a mirror take.
//!
//! Invariant: the nodes are so far from each other that all other times together are less than half a round trip.

use std::rc::Rc;
use std::time::Duration;

use support::harness::Reply;

use super::hits::primary;
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::simulate;
use crate::machines::system::MachineId;

const ROUND_TRIP: Duration = Duration::from_millis(40);

/// The most round trips that a pipeline takes in some tries, on a connection that has reached the primary before.
fn count(cluster: &Cluster, node: MachineId, commands: &[&[&str]]) -> Verdict<u32> {
    let mut open = Connection::resp(&cluster.system, node).map_err(|error| error.to_string())?;
    open.call(&["GET", "key"]).map_err(|error| error.to_string())?;
    let mut longest = Duration::ZERO;
    for _ in 0..5 {
        cluster.sleep_ms(fastrand::u64(50..100));
        let began = cluster.system.elapsed();
        open.post(commands).map_err(|error| error.to_string())?;
        for command in commands {
            if let reply @ (Err(_) | Ok(Reply::Error(_))) = open.reply() {
                return Err(format!("{command:?} gets {reply:?}"));
            }
        }
        longest = longest.max(cluster.system.elapsed().saturating_sub(began));
    }
    Ok(longest.div_duration_f64(ROUND_TRIP).round() as u32)
}

fn count_all(cluster: &Rc<Cluster>) -> Verdict {
    cluster
        .system
        .with_network(|network, _| (network.distance, network.window_bytes) = (ROUND_TRIP / 2, 4 << 20));
    let primary = primary(cluster).ok_or("there is no primary")?;
    let keys: Vec<String> = (0..1_000).map(|key| format!("hash:{key}")).collect();
    let pairs: Vec<Vec<&str>> =
        keys.iter().flat_map(|key| [vec!["HSET", key, "f", "v"], vec!["EXPIRE", key, "100"]]).collect();
    let pairs: Vec<&[&str]> = pairs.iter().map(Vec::as_slice).collect();
    let script = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])";
    let cases: [(&[&[&str]], u32); 6] = [
        (&[&["GET", "key"]], 0),
        (&[&["MGET", "a", "b"]], 0),
        (&[&["SET", "key", "v"]], 1),
        (&[&["EVAL", script, "2", "a", "b"]], 1),
        (&[&["MULTI"], &["INCR", "a"], &["INCR", "b"], &["EXEC"]], 1),
        (&pairs, 3),
    ];
    for (commands, most) in cases {
        let (direct, passed) =
            (count(cluster, primary, commands)?, count(cluster, (primary + 1) % 3, commands)?);
        println!("{:?}: {direct} at the primary, {passed} through a follower", commands[0]);
        if direct > most || passed > (direct + 1).max(2 * direct) {
            return Err(format!(
                "{:?} takes {direct} round trips, and {passed} through a follower",
                commands[0]
            ));
        }
    }
    Ok(())
}

#[test]
fn a_read_takes_no_round_trip_a_write_one_and_a_pipeline_few() {
    for seed in 0..2 {
        let layout = || Layout { is_mirror: true, workers: 2, ..Layout::default() };
        assert_eq!(simulate(seed, false, layout, count_all), Ok(()));
    }
}
